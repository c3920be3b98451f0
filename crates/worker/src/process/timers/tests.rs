//! The rules of firing, without a store.

use super::*;
use crate::{message::MessageId, process::Output};

fn message(key: &str) -> Message {
    let (id, key, data) = (MessageId(1).into_stable(), key.to_owned().into(), Bytes::new());
    Message { id, key, data, origin: Origin::default(), hops: 1 }
}

fn change(timers: &mut Timers, key: &str, name: &str, at_ms: Option<u64>) -> Effects {
    timers.apply(&message(key), [(name.to_owned(), at_ms)].into(), &[]).unwrap()
}

fn fire(timers: &mut Timers, firing: &Message) -> Effects {
    let sent = Output::default().send("out", "x").clone();
    timers.apply(firing, TimerChanges::new(), &[sent]).unwrap()
}

#[test]
fn a_queued_firing_is_stale_after_a_reset_or_a_cancellation() {
    let mut timers = Timers::default();
    for key in ["reset", "cancelled", "same", "back"] {
        change(&mut timers, key, "w", Some(10));
    }
    assert!(timers.take_due(9).is_empty());
    let queued = timers.take_due(10);
    for (key, at_ms) in
        [("reset", Some(20)), ("cancelled", None), ("same", Some(10)), ("back", Some(20))]
    {
        change(&mut timers, key, "w", at_ms);
    }
    change(&mut timers, "back", "w", Some(10));
    let again = timers.take_due(10);
    let live = queued.iter().chain(&again).filter(|it| !timers.is_hidden(it));
    assert_eq!(live.map(|it| &it.key).collect::<Vec<_>>(), ["same", "back"]);
    for stale in queued.iter().filter(|it| it.key != "same") {
        assert_eq!(timers.finish(stale.origin.number), None, "its entry is still needed");
    }
    assert_eq!(timers.plan_wakeup(), 20);
}

#[test]
fn a_firing_is_settled_only_after_its_outputs_are_deleted() {
    let mut timers = Timers::default();
    for at_ms in 1..=3 {
        change(&mut timers, "k", &at_ms.to_string(), Some(at_ms));
    }
    let first = timers.take_due(1).remove(0);
    let effects = fire(&mut timers, &first);
    assert!(effects.slots[0].entry.is_some() && timers.is_hidden(&first));
    assert_eq!(timers.finish(1), effects.slots().next());
    assert_eq!(timers.take_due(2)[0].origin.settled, 0);
    timers.retire(&[1]);
    assert_eq!(timers.take_due(3)[0].origin.settled, 1);
}

#[test]
fn a_failed_firing_ends_its_timer_and_is_a_firing_when_retried() {
    let mut timers = Timers::default();
    let slot = change(&mut timers, "k", "w", Some(1)).slots().next();
    let firing = timers.take_due(1).remove(0);
    let refused = fire(&mut timers, &firing);
    timers.roll_back(&firing.key, refused);
    assert!(!timers.is_hidden(&firing));
    assert_eq!((timers.finish(1), timers.table.count_of(&firing.key)), (slot, 0));
    assert_ne!(change(&mut timers, "k", "w", Some(1)).slots().next(), slot);

    let retried = Message { origin: Origin::of_retry(1, 1), hops: 1, ..firing.clone() };
    assert_eq!((retried.timer(), timers.is_hidden(&retried)), (Some("w"), false));
    assert_eq!(Message { hops: 1, ..firing }.timer(), None, "an output with such an id");
}

#[test]
fn timers_that_are_due_together_wait_for_capacity_and_fire_in_order() {
    let mut timers = Timers::default();
    for at_ms in (0..3_000).rev() {
        change(&mut timers, &at_ms.to_string(), "w", Some(at_ms));
    }
    assert_eq!(timers.take_due(u64::MAX).len(), FLIGHTS_MAX);
    assert_eq!((timers.take_due(u64::MAX).len(), timers.plan_wakeup()), (0, u64::MAX));
    timers.retire(&[7]);
    let [next] = &timers.take_due(u64::MAX)[..] else { panic!("one place is free") };
    assert_eq!(next.key, FLIGHTS_MAX.to_string());
}

#[test]
fn changes_beyond_a_limit_are_refused_whole() {
    let mut timers = Timers::default();
    for number in 0..PER_KEY_MAX {
        change(&mut timers, "k", &number.to_string(), Some(5));
    }
    let set = |names: &[&str]| names.iter().map(|it| ((*it).to_owned(), Some(1))).collect();
    let many = (0..=PER_MESSAGE_MAX).map(|it| (it.to_string(), None)).collect();
    for (key, changes, why) in [
        ("k", set(&["0", "new"]), "at most 1000 timers"),
        ("k", many, "101 timers"),
        ("other", set(&[""]), "has 0 bytes"),
        ("other", set(&[&"n".repeat(257)]), "has 257 bytes"),
        (&"k".repeat(4_097), set(&["w"]), "has 4097 bytes"),
    ] {
        let refused = timers.apply(&message(key), changes, &[]).unwrap_err();
        assert!(refused.why.contains(why), "{refused}");
    }
    assert_eq!((timers.table.count_of(&"k".into()), timers.plan_wakeup()), (PER_KEY_MAX, 5));
    let swap = [("0".to_owned(), None), ("new".to_owned(), Some(1))].into();
    assert!(timers.apply(&message("k"), swap, &[]).is_ok());
}
