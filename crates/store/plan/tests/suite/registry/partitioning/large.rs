//! Networks that are too large for exact tables and comparisons still get even partitions.

use quorate_core::Process;
use quorate_plan::{NetworkView, PartitionRequest, Seed, Strategies, partition};

use super::support::{name, numbered};

const PROCESSES: u32 = 8_400;

/// Checks that no strategy gives a partition more than `most` of the equal processes.
fn assert_even(partitions: u32, most: u32, change: impl Fn(u32, &mut Process)) {
    let mut spec = numbered(PROCESSES, []);
    (0..).zip(&mut spec.processes).for_each(|(at, process)| change(at, process));
    let view = NetworkView::new(&spec).unwrap();
    let request =
        PartitionRequest { view: &view, partitions, shares: &[], seed: Seed(1), current: None };

    let strategies = Strategies::builtin();
    for strategy in strategies.names() {
        let plan = partition(strategies.get(strategy).unwrap(), &request).unwrap();
        let largest = plan.facts.partitions.iter().map(|it| it.processes).max().unwrap();
        assert!(largest <= most, "{strategy}: a partition has {largest} processes");
    }
}

#[test]
fn processes_with_a_device_each_are_spread_evenly() {
    assert_even(4, PROCESSES / 4 * 105 / 100, |at, it| {
        it.needs = [(name(&format!("camera{at}")), 1)].into_iter().collect();
    });
}

#[test]
#[ignore = "slow"]
fn a_shortlist_finds_a_partition_for_each_label_value() {
    assert_even(PROCESSES, 1, |at, it| {
        it.requires.insert("host".into(), at.to_string());
    });
}

#[test]
#[ignore = "slow"]
fn a_shortlist_fills_all_partitions_of_a_label_value_evenly() {
    assert_even(PROCESSES / 4, 5, |at, it| {
        it.requires.insert("zone".into(), (at < PROCESSES / 2).to_string());
    });
}
