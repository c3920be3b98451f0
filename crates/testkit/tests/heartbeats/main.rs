//! Workers that own shards through `PartitionService.Heartbeat`, beside a copy of the library. Their requests and responses are lost,
//! late and repeated, and they send wrong reports, while an operator moves shards and coordinators fail.
//!
//! ```text
//!   seed -> operator -> workers -> unreliable calls -> coordinators
//!                          \-> what each uses -> oracle <- the committed state
//! ```
//!
//! `QUORATE_SEEDS=FROM..TO` selects the seeds, and `RUST_LOG=heartbeats=info` shows what happens.

#![expect(clippy::unwrap_used, reason = "tests")]

mod calls;
mod operator;
#[cfg(feature = "mutations")]
mod planted;
mod worker;
mod world;

use std::{collections::BTreeMap, thread};

use quorate_testkit::simulate;

use crate::world::Verdict;

fn run(seed: u64) -> Verdict {
    // A seed repeats its execution only on a fresh thread.
    let running = thread::spawn(move || simulate(seed, operator::run(seed)).unwrap());
    running.join().unwrap_or_else(|_| Verdict {
        findings: [("panic", "see above".to_owned())].into(),
        counts: BTreeMap::new(),
    })
}

#[test]
#[ignore = "slow"]
fn no_shard_is_taken_from_a_worker_that_uses_it() {
    if let Ok(filter) = tracing_subscriber::EnvFilter::try_from_default_env() {
        tracing_subscriber::fmt().with_env_filter(filter).without_time().with_ansi(false).init();
    }
    let range = std::env::var("QUORATE_SEEDS").unwrap_or_else(|_| "0..6".to_owned());
    let (from, to) = range.split_once("..").expect("QUORATE_SEEDS is FROM..TO");
    let seeds = from.parse::<u64>().unwrap()..to.parse().unwrap();
    assert!(!seeds.is_empty(), "QUORATE_SEEDS selects no seed: 5..6 is seed 5");

    let mut failed = Vec::new();
    let mut counts = BTreeMap::<&str, u64>::new();
    for seed in seeds.clone() {
        let verdict = run(seed);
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
