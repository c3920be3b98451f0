//! The oracle finds planted bugs. They affect the whole process, so run this test alone.

use quorate_core::store::mutation::{InternalMutation, Mutation, plant};

use crate::world::{TAKEN, Variant};

fn first_finding(variant: Variant) -> Option<(u64, String)> {
    let found =
        (0..60).find_map(|seed| Some((seed, crate::run(seed, variant).findings.remove(TAKEN)?)));
    plant(None);
    found
}

#[test]
#[ignore = "slow"]
fn a_late_release_an_early_expiry_and_an_early_return_are_found() {
    InternalMutation::LateReportReleases.plant();
    let found = first_finding(Variant::Hashed);
    println!("a late report releases: {found:?}");
    assert!(found.is_some(), "the late release has escaped");

    plant(Some(Mutation::EarlyExpiry));
    let found = first_finding(Variant::Hashed);
    println!("sessions expire early: {found:?}");
    assert!(found.is_some(), "the early expiry has escaped");

    InternalMutation::ReturnsBeforeRelease.plant();
    let found = first_finding(Variant::Named);
    println!("a name returns before its release: {found:?}");
    assert!(found.is_some(), "the early return has escaped");
}
