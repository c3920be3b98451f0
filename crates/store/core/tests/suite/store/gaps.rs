//! One large change leaves the history of other keys intact, and hides nothing from its own watchers.

use std::sync::Arc;

use bytes::Bytes;
use quorate_core::{
    Command, Event, Key, KeyRange, Level, Operation, Revision, Stamp, State, Transaction, apply,
    fixtures::{accept, empty_state},
    internal::{
        etcd::{self, EtcdCommand, EtcdReply, Op, Selection, Txn, oldest_start_in},
        gaps::first_retained,
        may_trim_much,
        watch::{Topic, missed_nothing},
    },
};

use crate::keys::{
    expiry::{put_entry, run},
    large_deletes::{delete, fill, prefix, set, txn},
};

const HISTORY_BYTES: u64 = 400_000;
/// Long after a large change had to be kept for its watchers.
const LATER_MS: u64 = 60_000;
const LEASE: i64 = 7;

fn state(level: u8) -> State {
    let mut state = empty_state();
    accept(&mut state, &Command::RaiseLevel { to: Level::new(level) });
    set(&mut state, "history_bytes_max", &HISTORY_BYTES.to_string());
    state
}

fn put(key: impl Into<Bytes>, bytes: usize, lease: i64) -> Op {
    let value = Some(vec![0; bytes].into());
    Op::Put { key: key.into(), value, lease: Some(lease), return_previous: false }
}

fn native(success: Vec<Operation>) -> Command {
    Command::Transaction(Transaction { success, ..Transaction::default() })
}

/// Fills the history with 100 keys of 5 KB below `a/`, which are bound to a lease.
fn filled(level: u8) -> State {
    let mut state = state(level);
    accept(&mut state, &Command::Etcd(EtcdCommand::Grant { id: LEASE, ttl_seconds: 600 }));
    for number in 0..100 {
        accept(&mut state, &txn([put(format!("a/{number}"), 5_000, LEASE)]));
    }
    state
}

/// The ways to change all of those keys at once.
fn large_changes(state: &State) -> [Command; 4] {
    let overwrite = |number| put_entry(&format!("a/{number}"), "".into());
    [
        txn([delete("a/")]),
        native(vec![Operation::Delete { range: prefix("a/"), return_previous: false }]),
        native((0..100).map(overwrite).collect()),
        Command::CloseSession { id: etcd::session_of_lease(state, LEASE).unwrap() },
    ]
}

/// The revisions and keys that a watch gets, or `None` if it is compacted.
fn watched(state: &State, range: &KeyRange, from: Revision) -> Option<Vec<(Revision, Key)>> {
    let topic = Topic::of_range(range.clone());
    let changes = state
        .history()
        .from(from)
        .flat_map(|event| topic.changes(state, event).map(|it| (event.revision, it.key.clone())));
    missed_nothing(state, [range.clone()], from)
        .then(|| changes.filter(|it| range.contains(&it.1)).collect())
}

fn read_at(state: &State, range: &KeyRange, revision: Revision) -> Option<Vec<etcd::KeyValue>> {
    let mut selection = Selection::default();
    selection.revision = Some(revision);
    let read = Txn::new(vec![], vec![Op::Range(range.clone(), selection)], vec![]);
    let EtcdReply::Txn { mut replies, .. } = etcd::read(state, &read).ok()? else { panic!() };
    let Some(EtcdReply::Range { found, .. }) = replies.pop() else { panic!() };
    Some(found)
}

#[test]
fn from_level_10_no_large_change_displaces_the_history_of_other_keys() {
    for level in [9, 10] {
        for (number, command) in large_changes(&filled(level)).iter().enumerate() {
            let (mut state, theirs) = (filled(level), prefix("b/"));
            accept(&mut state, &txn([put("b/1", 1, LEASE)]));
            let (from, was) = (state.revision(), read_at(&state, &theirs, state.revision()));
            accept(&mut state, &txn([put("b/1", 2, 0)]));
            run(&mut state, 0, command).unwrap();
            let large = state.revision();
            run(&mut state, LATER_MS, &txn([put("b/2", 1, 0)])).unwrap();

            assert!(state.history().bytes() <= HISTORY_BYTES);
            let seen = watched(&state, &theirs, from).map(|it| it.len());
            assert_eq!(seen, (level == 10).then_some(3), "{number}");
            assert_eq!(read_at(&state, &theirs, from), was.filter(|_| level == 10), "{number}");
            assert_eq!(watched(&state, &prefix("a/"), large), None);
            assert_eq!(read_at(&state, &prefix("a/"), from), None);
            assert_eq!(oldest_start_in(&state, &prefix("a/")), large.next());
        }
    }
}

#[test]
fn the_watchers_of_a_large_change_get_time_to_read_it() {
    let mut state = filled(10);
    run(&mut state, 0, &txn([delete("a/")])).unwrap();
    let large = state.revision();
    run(&mut state, 4_000, &txn([put("b/1", 1, 0)])).unwrap();
    assert_eq!(watched(&state, &prefix("a/"), large).map(|it| it.len()), Some(100));
}

#[test]
fn a_delete_that_is_too_large_for_an_event_leaves_only_a_gap() {
    let mut state = state(10);
    set(&mut state, "command_changes_max", "100");
    ["a/", "c/"].into_iter().for_each(|it| fill(&mut state, it, 100, 1));
    fill(&mut state, "b/", 1, 1);
    let from = state.revision();
    run(&mut state, 0, &txn([delete("c/"), delete("a/")])).unwrap();
    let seen = ["a/", "b/", "c/"].map(|it| watched(&state, &prefix(it), from).map(|it| it.len()));
    assert_eq!(seen, [None, Some(1), None]);
}

#[test]
fn a_series_of_large_changes_displaces_at_most_half_of_the_history() {
    let mut state = filled(10);
    fill(&mut state, "b/", 30, 5_000);
    let from = Revision(state.revision().0 - 29);
    for _ in 0..8 {
        let puts = (0..10).map(|number| put(format!("a/{number}"), 5_000, 0));
        run(&mut state, 0, &txn(puts)).unwrap();
    }
    assert_eq!(watched(&state, &prefix("b/"), from).map(|it| it.len()), Some(30));
    assert_eq!(watched(&state, &prefix("a/"), state.revision()).map(|it| it.len()), Some(10));
}

#[test]
fn a_gap_is_made_in_the_background() {
    let mut state = state(10);
    set(&mut state, "history_bytes_max", "4000000");
    fill(&mut state, "a/", 9_000, 1);
    accept(&mut state, &txn([delete("a/")]));
    assert!(may_trim_much(&state, LATER_MS));
    apply(&mut state, Stamp::at(LATER_MS), &txn([put("b/1", 1, 0)]));
    assert!(first_retained(&state) < state.history().oldest());
    assert!(!may_trim_much(&state, LATER_MS));
}

#[test]
fn watches_and_past_reads_are_exact_or_compacted() {
    let mut random = 1_u64;
    let mut below = |bound: u64| {
        random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (random >> 33) % bound
    };
    let (mut state, mut across_gaps) = (state(10), 0);
    let mut past: Vec<(Arc<Event>, State)> = Vec::new();
    for round in 0..300 {
        let tenant = ["a/", "b/", "c/1", "c/2"][usize::try_from(below(4)).unwrap()];
        let command = match below(8) {
            0 => txn([delete(tenant)]),
            1 => txn((0..below(120)).map(|it| put(format!("{tenant}{it}"), 2_000, 0))),
            _ => txn([put(format!("{tenant}{}", below(150)), 2_000, 0)]),
        };
        let event = apply(&mut state, Stamp::at(round * 2_000), &command).event;
        past.extend(event.map(|it| (it, state.clone())));
        assert_eq!(state.check(), Ok(()));
        for (at, (event, then)) in past.iter().enumerate().rev().take(80).step_by(7) {
            let key = KeyRange::Single(Key::entry(format!("a/{}", below(150))));
            for range in [prefix("a/"), prefix("b/1"), prefix("c/"), prefix("c/2"), key] {
                let all = past[at..].iter().flat_map(|(event, _)| {
                    event.changes.iter().map(|it| (event.revision, it.key.clone()))
                });
                if let Some(seen) = watched(&state, &range, event.revision) {
                    assert_eq!(seen, Vec::from_iter(all.filter(|it| range.contains(&it.1))));
                    let gaps = first_retained(&state)..state.history().oldest();
                    across_gaps += usize::from(gaps.contains(&event.revision));
                }
                let found = read_at(&state, &range, event.revision);
                assert!(found.is_none() || found == read_at(then, &range, event.revision));
            }
        }
    }
    assert!(across_gaps > 100, "{across_gaps}");
}
