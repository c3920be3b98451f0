//! Histories with planted violations.

use super::*;
use crate::{
    check::{
        Verdict,
        sample::{History, failed, stamp, unknown},
    },
    history::{
        Event, Process, Stamp, Step,
        shards::{Member, Roster, Stranded},
    },
};

fn counted(count: u64, host: u64) -> Step<CartAnswer> {
    let stamp = Stamp { member: MemberId(host), ..stamp(0) };
    Step::Ok { answer: CartAnswer::Counted { count }, stamp }
}

/// One increment after the other, of one cart.
fn sequence(steps: impl IntoIterator<Item = Step<CartAnswer>>) -> History {
    let mut history = History::started(0, 0, 0);
    for (process, step) in (0..).zip(steps) {
        history.operate(process, What::Cart, CartCall::Increment { cart: 0 }, step);
    }
    history
}

/// Members as (voter, host), where host 0 does not respond.
fn roster(members: &[(bool, u64)]) -> What {
    let member = |(id, (voter, host)): (u64, &(bool, u64))| Member {
        id: MemberId(id),
        voter: *voter,
        host: (*host > 0).then_some(MemberId(*host)),
    };
    What::Roster(Roster { members: (1..).zip(members).map(member).collect() })
}

/// A healed run in which `owner` says which host serves a cart.
fn healed(carts: u32, owner: fn(u64) -> u64) -> History {
    let mut history = History::started(0, 0, 0);
    history.add(What::Healed);
    for cart in 0..carts {
        let step = counted(1, owner(cart.into()));
        history.operate(cart.into(), What::Cart, CartCall::Increment { cart }, step);
    }
    history.add(roster(&[(true, 1), (true, 2), (true, 3)]));
    history
}

fn status(history: &mut History, node: u64, leader: u64, cluster: u64) {
    history.status(node, leader, 1, 1, 1);
    let What::Status(status) = &mut history.lines.last_mut().unwrap().what else { unreachable!() };
    status.cluster = Some(ClusterId(cluster));
}

#[test]
fn an_unknown_increment_may_count_at_any_later_time_or_never() {
    let steps = [unknown(), unknown(), counted(1, 1), failed(), counted(3, 2), counted(4, 2)];
    assert_eq!(sequence(steps).findings(check), []);
}

#[test]
fn concurrent_increments_may_end_in_any_order() {
    let mut history = History::started(0, 0, 0);
    let call = CartCall::Increment { cart: 0 };
    for (id, step) in [(1, Step::Invoke), (2, Step::Invoke), (1, counted(2, 1)), (2, counted(1, 1))]
    {
        history.add(What::Cart(Event { process: Process(id), node: None, call, step }));
    }
    assert_eq!(history.findings(check), []);
}

#[test]
fn a_counter_that_is_not_linearizable_is_found() {
    let planted = [
        (vec![counted(1, 1), counted(2, 2), counted(2, 1)], "returned twice"),
        (vec![unknown(), unknown(), counted(3, 2), counted(2, 1)], "went back"),
        (vec![counted(1, 1), failed(), counted(3, 1)], "exceeds the 2 increments"),
        (vec![counted(2, 1), unknown()], "exceeds the 1 increments"),
        (vec![unknown(), counted(2, 1), counted(4, 1)], "exceeds the 3 increments"),
        (vec![counted(0, 1)], "no positive count"),
    ];
    for (steps, message) in planted {
        sequence(steps).expect(check, Verdict::Invalid, message);
    }
}

#[test]
fn a_read_returns_the_current_count() {
    let (add, read) = (CartCall::Increment { cart: 0 }, CartCall::Read { cart: 0 });
    let history = |requests: &[(CartCall, Option<u64>)]| {
        let mut history = History::started(0, 0, 0);
        for (process, (call, count)) in (0..).zip(requests) {
            history.operate(
                process,
                What::Cart,
                *call,
                count.map_or_else(unknown, |it| counted(it, 1)),
            );
        }
        history
    };
    let valid = [
        (read, Some(0)),
        (add, Some(1)),
        (add, None),
        (read, Some(1)),
        (read, Some(1)),
        (read, Some(2)),
    ];
    assert_eq!(history(&valid).findings(check), []);
    let planted = [
        (vec![(add, Some(1)), (read, Some(0))], "went back"),
        (vec![(add, None), (read, Some(1)), (read, Some(0))], "went back"),
        (vec![(read, Some(1)), (add, Some(1))], "went back"),
        (vec![(read, None), (read, Some(1))], "exceeds the 0 increments"),
    ];
    for (requests, message) in planted {
        history(&requests).expect(check, Verdict::Invalid, message);
    }
}

#[test]
fn a_second_cluster_is_found_unless_the_first_was_never_used() {
    let founded_twice = |mut history: History, leader| {
        status(&mut history, 1, leader, 7);
        status(&mut history, 2, 2, 8);
        history
    };
    assert_eq!(founded_twice(sequence([]), 0).findings(check), []);
    founded_twice(sequence([]), 1).expect(check, Verdict::Invalid, "two clusters");
    founded_twice(sequence([counted(1, 1)]), 0).expect(check, Verdict::Invalid, "two clusters");
}

#[test]
fn a_stranded_seed_must_not_found_a_cluster() {
    let mut history = sequence([]);
    status(&mut history, 1, 1, 7);
    let stranded =
        |cluster| What::Stranded(Stranded { node: MemberId(2), cluster, waits_for: String::new() });
    history.add(stranded(None));
    assert_eq!(history.findings(check), []);
    history.add(stranded(Some(ClusterId(8))));
    history.expect(check, Verdict::Invalid, "two clusters");
}

#[test]
fn the_voters_never_shrink() {
    let mut history = sequence([]);
    history.add(roster(&[(true, 1), (true, 2), (true, 0), (true, 3)]));
    assert_eq!(history.findings(check), []);
    history.add(roster(&[(true, 1), (true, 2), (false, 3)]));
    history.expect(check, Verdict::Invalid, "fewer voters than seeds");
}

#[test]
fn after_healing_all_copies_serve_and_are_members() {
    let even = |cart| cart % 3 + 1;
    assert_eq!(healed(SHARDS, even).findings(check), []);
    healed(SHARDS - 1, even).expect(check, Verdict::Invalid, "only 63 of 64");
    healed(SHARDS, |cart| cart % 2 + 1).expect(check, Verdict::Invalid, "not spread");
    healed(SHARDS, |cart| cart.min(2) + 1).expect(check, Verdict::Invalid, "not spread");
    let mut history = healed(SHARDS, even);
    history.add(roster(&[(true, 1), (true, 2), (true, 0)]));
    history.expect(check, Verdict::Invalid, "membership is incomplete");
    history.lines.retain(|line| !matches!(line.what, What::Roster(_)));
    history.expect(check, Verdict::Invalid, "no copy lists the members");
}

#[test]
fn an_owner_must_change_unless_connections_are_only_held() {
    let needed = |nemeses: &[FaultClass]| {
        let What::Start(mut start) = History::started(0, 0, 2).lines.remove(0).what else {
            unreachable!()
        };
        start.nemeses = nemeses.to_vec();
        work(&[], &start, &BTreeMap::new())[0].needed
    };
    assert_eq!(needed(&[FaultClass::Hold]), 0);
    assert_eq!(needed(&[FaultClass::Hold, FaultClass::Kill]), 1);
}
