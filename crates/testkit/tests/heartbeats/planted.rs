//! The oracle finds planted bugs. They affect the whole process, so run this test alone.

use quorate_core::store::mutation::{InternalMutation, Mutation, plant};

use crate::{
    links::INVENTED,
    records::WRONG_MAP,
    units::TWO_USERS,
    world::{TAKEN, Variant},
};

/// Requires that the planted bug breaks a rule with one of the first seeds, and removes the bug.
#[expect(clippy::print_stdout, reason = "the report of a test")]
fn require_found(bug: &str, variant: Variant, rule: &str) {
    let found =
        (0..60).find_map(|seed| Some((seed, crate::run(seed, variant).findings.remove(rule)?)));
    plant(None);
    println!("{bug}: {found:?}");
    assert!(found.is_some(), "{bug} has escaped");
}

#[test]
#[ignore = "slow"]
fn planted_bugs_of_the_registry_the_allocations_and_the_connections_are_found() {
    for (bug, variant) in [
        (Mutation::EarlyExpiry, Variant::Hashed),
        (Mutation::MoveWithoutRelease, Variant::Connected),
    ] {
        plant(Some(bug));
        require_found(bug.name(), variant, TAKEN);
    }

    for (bug, variant, rule) in [
        (InternalMutation::LateReportReleases, Variant::Hashed, TAKEN),
        (InternalMutation::ReturnsBeforeRelease, Variant::Named, TAKEN),
        (InternalMutation::SharesWorkerUnit, Variant::Connected, TWO_USERS),
        (InternalMutation::RevokesBeforeRelease, Variant::Connected, TWO_USERS),
        (InternalMutation::AcceptsStalePeerToken, Variant::Connected, INVENTED),
        (InternalMutation::KeepsUnusedLink, Variant::Connected, WRONG_MAP),
    ] {
        bug.plant();
        require_found(&format!("{bug:?}"), variant, rule);
    }
}
