//! A few short simulations, and that a seed repeats its course. Many seeds: the command `simulate`.
#![expect(clippy::unwrap_used, reason = "a test that cannot set itself up fails")]

use std::time::Duration;

use quorate_testkit::{
    repeats,
    simulation::{Report, Simulation, run},
};

fn simulate(seed: u64, members: u64) -> Report {
    let simulation = Simulation { seed, length: Duration::from_secs(10), members };
    // A thread of its own: nothing that ran before may matter.
    std::thread::spawn(move || run(simulation)).join().unwrap().unwrap()
}

#[test]
fn every_invariant_holds_under_faults() {
    for (seed, members) in [(1, 3), (2, 5)] {
        let report = simulate(seed, members);
        println!("{report}");
        assert_eq!(report.violations, [], "seed {seed}");
    }
}

#[test]
fn equal_seeds_take_equal_courses() {
    if !repeats() {
        return quorate_skip::dependency("built without --cfg tokio_unstable (.cargo/config.toml)");
    }
    let first = simulate(7, 3);
    assert_eq!(simulate(7, 3), first);
    assert_ne!(simulate(8, 3).trace, first.trace);
}
