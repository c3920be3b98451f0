//! The oracle finds planted bugs of suspension and of the gate. They affect the whole process, so run this test alone.

use quorate_core::store::mutation::{InternalMutation, plant};

#[test]
#[ignore = "slow"]
fn an_ignored_suspension_a_stale_state_and_a_bypassed_gate_are_found() {
    for (mutation, rule) in [
        (InternalMutation::ActsWhileSuspended, "two owners"),
        (InternalMutation::ResumesUnconfirmed, "two owners"),
        (InternalMutation::KeepsStaleState, "two owners"),
        (InternalMutation::BypassesGate, "outage by moves"),
    ] {
        mutation.plant();
        let find = |seed| Some((seed, crate::run(seed).findings.remove(rule)?));
        let found = (0..60).find_map(find);
        plant(None);
        println!("{mutation:?}: {found:?}");
        assert!(found.is_some(), "{mutation:?} has escaped");
    }
}
