//! Many workers, one flow of messages, seeded faults: nothing is lost, and nothing repeated without a reason.

#![expect(clippy::unwrap_used, reason = "a test that fails says so by panicking")]

mod ledger;
mod network;
mod world;

use std::sync::{PoisonError, RwLock};

use self::{
    network::Network,
    world::{Faults, World},
};

fn seeds() -> std::ops::Range<u64> {
    let text = std::env::var("QUORATE_SEEDS").unwrap_or_else(|_| "0..25".to_owned());
    let (first, end) = text.split_once("..").expect("QUORATE_SEEDS is FIRST..END");
    let seeds = first.parse::<u64>().unwrap()..end.parse().unwrap();
    assert!(!seeds.is_empty(), "QUORATE_SEEDS selects no seed: 5..6 is seed 5");
    seeds
}

#[cfg(feature = "mutations")]
mod planted;

/// Held to write while a fault is planted, which is one for all tests of this program.
static PLANTED: RwLock<()> = RwLock::new(());

fn run(networks: &[fn() -> Network], faults: Faults) {
    let _sound = PLANTED.read().unwrap_or_else(PoisonError::into_inner);
    let (mut repeated, mut forced) = (0, 0);
    for seed in seeds() {
        for network in networks {
            let world = World::run(seed, network(), faults);
            repeated += world.check(faults);
            forced += world.forced;
        }
    }
    assert_eq!(repeated > 0, faults.loses_workers || forced > 0);
}

const ALL: [fn() -> Network; 4] =
    [Network::line, Network::diamond, Network::cycle, Network::clickstream];

#[test]
fn without_faults_every_message_is_handled_once() {
    run(&ALL, Faults::default());
}

#[test]
fn broken_links_new_epochs_and_moves_repeat_nothing() {
    run(&ALL, Faults { breaks_links: true, moves: true, ..Faults::default() });
}

#[test]
fn lost_workers_lose_nothing() {
    run(&ALL, Faults { breaks_links: true, moves: true, loses_workers: true });
}
