//! Removes the stated causes in generated states, and checks that the planners then place or move the partition.
//!
//! `recipe` draws the states, `world` runs the planners on them, and `oracle` judges the reasons. `QUORATE_SEEDS=FROM..TO`
//! selects other seeds.

mod oracle;
pub(super) mod recipe;
pub(super) mod world;

use std::{collections::BTreeMap, ops::Range};

use self::{recipe::Recipe, world::World};
use super::ReasonCause;

#[expect(clippy::disallowed_methods, reason = "the environment only selects the seeds of a test")]
fn seeds() -> Range<u64> {
    let Ok(range) = std::env::var("QUORATE_SEEDS") else {
        return 0..if std::env::var_os("QUORATE_LONG").is_some() { 1_000 } else { 100 };
    };
    let (from, to) = range.split_once("..").expect("QUORATE_SEEDS is FROM..TO");
    from.parse().unwrap()..to.parse().unwrap()
}

#[test]
fn removing_the_stated_causes_places_or_moves_a_partition_and_each_removal_is_needed() {
    let mut stated = BTreeMap::<ReasonCause, usize>::new();
    let mut faults = Vec::new();
    let mut checked = 0;
    for seed in seeds() {
        let recipe = Recipe::draw(seed);
        let world = World::of(&recipe);
        for id in world.subjects() {
            checked += 1;
            match oracle::check(&world, &id) {
                Ok(causes) => {
                    for cause in causes {
                        *stated.entry(cause).or_default() += 1;
                    }
                }
                Err(fault) => {
                    println!("seed {seed}, {id}: {fault:?}\n  {recipe:?}\n  {}", world.owners());
                    faults.push((seed, id));
                }
            }
        }
    }

    println!(
        "reasons: seeds={:?} partitions={checked} faults={} {stated:?}",
        seeds(),
        faults.len()
    );
    assert_eq!(faults, []);
    if seeds().count() >= 100 {
        let unseen = oracle::GENERATED.iter().filter(|cause| !stated.contains_key(cause));
        assert_eq!(Vec::from_iter(unseen), [&ReasonCause::Pool; 0], "the generator misses these");
    }
}
