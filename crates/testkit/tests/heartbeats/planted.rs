//! The oracle finds planted bugs. They affect the whole process, so run this test alone.

use quorate_core::store::mutation::{InternalMutation, Mutation, plant};

use crate::world::TAKEN;

fn first_finding() -> Option<(u64, String)> {
    let found = (0..60).find_map(|seed| Some((seed, crate::run(seed).findings.remove(TAKEN)?)));
    plant(None);
    found
}

#[test]
#[ignore = "slow"]
fn a_late_release_and_an_early_expiry_are_found() {
    InternalMutation::LateReportReleases.plant();
    let found = first_finding();
    println!("a late report releases: {found:?}");
    assert!(found.is_some(), "the late release has escaped");

    plant(Some(Mutation::EarlyExpiry));
    let found = first_finding();
    println!("sessions expire early: {found:?}");
    assert!(found.is_some(), "the early expiry has escaped");
}
