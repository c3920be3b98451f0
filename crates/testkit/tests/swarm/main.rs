//! Swarm testing of a sharded service (Groce et al., ISSTA 2012): each seed turns on a random subset of the features,
//! the operator's actions and the misbehaviours of the user's code.
//!
//! ```text
//!   seed -> plan -> operator -> copies: the real library, with default settings -> world -> oracle
//! ```
//!
//! `QUORATE_SEEDS=FROM..TO` selects the seeds, and `RUST_LOG=swarm=info,quorate=warn` shows what happens.

#![expect(clippy::unwrap_used, reason = "tests")]

mod copy;
mod moves;
mod neighbours;
mod operator;
mod oracle;
mod plan;
#[cfg(feature = "mutations")]
mod planted;
mod recovery;
mod shared;
mod world;

use std::{collections::BTreeMap, thread, time::Duration};

use quorate_testkit::simulate;

use crate::oracle::Verdict;

fn run(seed: u64) -> Verdict {
    // A seed repeats its execution only on a fresh thread.
    let running = thread::spawn(move || simulate(seed, operator::run(seed)).unwrap());
    running.join().unwrap_or_else(|_| Verdict {
        findings: [("panic", "see above".to_owned())].into(),
        ..Verdict::default()
    })
}

fn distribution(mut values: Vec<f64>) -> String {
    values.sort_by(f64::total_cmp);
    let Some(last) = values.len().checked_sub(1) else { return "none".to_owned() };
    let [median, p90, p99, max] = [50, 90, 99, 100].map(|percent| values[last * percent / 100]);
    format!("n={} median={median:.1} p90={p90:.1} p99={p99:.1} max={max:.1}", values.len())
}

#[test]
#[ignore = "slow"]
fn healthy_owners_keep_their_state() {
    let filter = tracing_subscriber::EnvFilter::try_from_default_env();
    if let Ok(filter) = filter {
        tracing_subscriber::fmt().with_env_filter(filter).without_time().with_ansi(false).init();
    }
    let range = std::env::var("QUORATE_SEEDS").unwrap_or_else(|_| "4..10".to_owned());
    let (from, to) = range.split_once("..").expect("QUORATE_SEEDS is FROM..TO");
    let seeds = from.parse::<u64>().unwrap()..to.parse().unwrap();
    assert!(!seeds.is_empty(), "QUORATE_SEEDS selects no seed: 5..6 is seed 5");

    let mut failed = Vec::new();
    let mut counts = BTreeMap::<String, u64>::new();
    let mut recoveries = Vec::new();
    let mut unserved = Vec::new();
    for seed in seeds.clone() {
        let verdict = run(seed);
        tracing::info!(seed, ?verdict.recoveries, verdict.unserved, "measured");
        recoveries.extend(verdict.recoveries.iter().map(Duration::as_secs_f64));
        unserved.push(verdict.unserved * 100.0);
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
    println!("recovery, in seconds: {}", distribution(recoveries));
    println!("key-time unserved, in percent: {}", distribution(unserved));
    println!("swarm: seeds={} failed={}", seeds.count(), failed.len());
    assert!(failed.is_empty(), "failed seeds: {failed:?}");
}
