//! Workers that own shards through `PartitionService.Heartbeat`, beside a copy of the library. Their requests and responses are lost,
//! late and repeated, and they send wrong reports, while an operator moves shards and coordinators fail.
//!
//! ```text
//!   seed -> operator -> workers -> unreliable calls -> coordinators
//!                          \-> what each uses -> oracle <- the committed state
//! ```
//!
//! The set is hashed or named. In a named set, an editor adds, removes and syncs names meanwhile, and all workers have state.
//! A third variant connects a set of each kind, and gives their partitions units: see `records`.
//!
//! `QUORATE_SEEDS=FROM..TO` selects the seeds, and `RUST_LOG=heartbeats=info` shows what happens.

#![expect(clippy::unwrap_used, reason = "tests")]

mod calls;
mod copy;
mod editor;
mod grants;
mod job;
mod ledger;
mod links;
mod names;
mod operator;
#[cfg(feature = "mutations")]
mod planted;
mod records;
mod role;
mod units;
mod worker;
mod world;

use std::{collections::BTreeMap, ops::Range, thread};

use quorate_testkit::simulate;

use crate::world::{UNSAVED, Variant, Verdict, World};

fn run(seed: u64, variant: Variant) -> Verdict {
    let simulation = async move || {
        let world = World::new(seed, variant);
        match variant {
            Variant::Hashed => operator::run(world).await,
            Variant::Named | Variant::NamedWithSkippedSaves => names::run(world).await,
            Variant::Connected => records::run(world).await,
        }
    };
    // A seed repeats its execution only on a fresh thread.
    let running = thread::spawn(move || simulate(seed, simulation()).unwrap());
    running.join().unwrap_or_else(|_| Verdict {
        findings: [("panic", "see above".to_owned())].into(),
        counts: BTreeMap::new(),
    })
}

#[test]
#[ignore = "slow"]
fn no_shard_is_taken_from_a_worker_that_uses_it() {
    check_seeds(Variant::Hashed, seeds_or(0..6));
}

#[test]
#[ignore = "slow"]
fn names_come_and_go_with_one_owner_and_their_state() {
    let is_long = std::env::var_os("QUORATE_LONG").is_some();
    check_seeds(Variant::Named, if is_long { 0..300 } else { seeds_or(0..2) });
}

#[test]
#[ignore = "slow"]
fn a_worker_that_releases_a_removed_name_without_saving_is_found() {
    let find = |seed| run(seed, Variant::NamedWithSkippedSaves).findings.remove(UNSAVED);
    let found = (0..10).find_map(find);
    println!("a removed name is not saved: {found:?}");
    assert!(found.is_some(), "the skipped save has escaped");
}

#[test]
#[ignore = "slow"]
fn units_have_one_user_and_the_connection_map_becomes_true() {
    let is_long = std::env::var_os("QUORATE_LONG").is_some();
    check_seeds(Variant::Connected, if is_long { 0..300 } else { seeds_or(0..2) });
}

fn seeds_or(usual: Range<u64>) -> Range<u64> {
    let Ok(range) = std::env::var("QUORATE_SEEDS") else { return usual };
    let (from, to) = range.split_once("..").expect("QUORATE_SEEDS is FROM..TO");
    from.parse().unwrap()..to.parse().unwrap()
}

#[expect(clippy::print_stdout, reason = "the report of a test")]
fn check_seeds(variant: Variant, seeds: Range<u64>) {
    if let Ok(filter) = tracing_subscriber::EnvFilter::try_from_default_env() {
        let logger = tracing_subscriber::fmt().with_env_filter(filter).without_time();
        // The other test may have installed one.
        drop(logger.with_ansi(false).try_init());
    }
    assert!(!seeds.is_empty(), "QUORATE_SEEDS selects no seed: 5..6 is seed 5");

    let mut failed = Vec::new();
    let mut counts = BTreeMap::<&str, u64>::new();
    for seed in seeds.clone() {
        let verdict = run(seed, variant);
        for (rule, finding) in &verdict.findings {
            println!("seed {seed}: {rule}: {finding}");
        }
        if !verdict.findings.is_empty() {
            failed.push(seed);
        }
        for (what, count) in verdict.counts {
            *counts.entry(what).or_default() += count;
        }
    }
    println!("ran: {counts:?}");
    println!("heartbeats: seeds={} failed={}", seeds.count(), failed.len());
    assert!(failed.is_empty(), "failed seeds: {failed:?}");
}
