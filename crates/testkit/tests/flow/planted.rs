//! Faults that are planted one at a time: each must be found.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::PoisonError,
};

use quorate_core::store::mutation::{Mutation, plant};

use crate::{
    ALL, PLANTED,
    world::{Faults, World},
};

/// How many seeds a fault has to be found in.
const SEEDS: u64 = 60;
/// Needs saved state: a test of it in the worker library finds it.
const ELSEWHERE: Mutation = Mutation::CountedTwice;

#[test]
#[ignore = "slow"]
fn planted_faults_are_found() {
    let _alone = PLANTED.write().unwrap_or_else(PoisonError::into_inner);
    let faults = Faults { breaks_links: true, moves: true, loses_workers: true };
    for mutation in Mutation::OF_MESSAGES.into_iter().filter(|it| *it != ELSEWHERE) {
        plant(Some(mutation));
        let found = (0..SEEDS).find(|seed| {
            ALL.iter().any(|network| {
                let run = || World::run(*seed, network(), faults).check(faults);
                catch_unwind(AssertUnwindSafe(run)).is_err()
            })
        });
        plant(None);
        println!("{mutation}: found in seed {found:?}");
        assert!(found.is_some(), "{mutation}: {}", mutation.broken());
    }
}
