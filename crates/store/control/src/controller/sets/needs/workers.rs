//! The resources of workers, and workers that are reserved for one partition.

use quorate_core::{
    fixtures::{name, partition},
    internal::{policy::PolicyCommand, replicas::promotable},
    registry::plan::Verdict,
};
use quorate_plan::cluster::{BalancePolicy, ClusterView, explain_worker};

use super::super::{Cluster, LONG_S};

fn obstacle(cluster: &Cluster, id: &str, worker: &str) -> String {
    let view = ClusterView::of(&cluster.state).unwrap();
    match explain_worker(&view, &BalancePolicy::default(), &partition(id), &name(worker)) {
        Some(Verdict::Blocked(obstacle)) => obstacle.to_string(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_need_outside_the_pool_fits_only_a_worker_that_declares_it() {
    let mut cluster = Cluster::licensed(9, 2);
    cluster.join("ingest", "plain", None);
    cluster.add_with_gpus(&["a", "b"], 1);
    assert_eq!(cluster.run(5).len(), 2);
    let text = "no worker declares the resources that it needs, such as gpu";
    assert_eq!(cluster.hold("ingest/a"), ("worker", text.to_owned()));
    assert_eq!(obstacle(&cluster, "ingest/a", "ingest.plain"), "the worker is short of 1 gpu");

    cluster.join_with_gpus("strong", 1);
    cluster.run(LONG_S);
    assert!(cluster.names_on("ingest.strong").contains(&"a".to_owned()));
    let text = "no worker has capacity for it: worker ingest.strong has too little gpu left";
    assert_eq!(cluster.hold("ingest/b"), ("worker", text.to_owned()));
    cluster.assert_at_rest();
}

#[test]
fn partitions_that_wait_for_one_gpu_are_granted_one_licence() {
    let mut cluster = Cluster::licensed(20, 0);
    cluster.join_with_gpus("w0", 3);
    for gpus in 2..=3 {
        let names: Vec<String> = (0..10).map(|number| format!("g{gpus}-{number}")).collect();
        cluster.add_with_gpus(&names.iter().map(String::as_str).collect::<Vec<_>>(), gpus);
    }
    for _ in 0..6 {
        cluster.run(1);
        assert!(cluster.licences_in_use() <= 1);
    }
    assert_eq!(cluster.counts(), [1]);
    cluster.assert_at_rest();
}

#[test]
fn the_largest_needs_are_placed_first() {
    let mut cluster = Cluster::named(0, 0);
    cluster.add_with_gpus(&["a", "b"], 1);
    cluster.add_with_gpus(&["c"], 2);
    cluster.run(2);
    cluster.join_with_gpus("w0", 2);
    cluster.join_with_gpus("w1", 2);
    assert_eq!(cluster.run(5).len(), 3);
}

#[test]
fn a_failover_keeps_as_many_licences_as_the_survivor_has_gpus() {
    let mut cluster = Cluster::licensed(4, 0);
    let lost = cluster.join_with_gpus("w0", 3);
    cluster.join_with_gpus("w1", 3);
    cluster.add_with_gpus(&["a", "b", "c", "d"], 1);
    cluster.run(5);
    assert_eq!(cluster.counts(), [2, 2]);

    cluster.expire(lost.session);
    cluster.run(5);
    assert_eq!(cluster.counts(), [0, 3]);
    assert_eq!(cluster.licences_in_use(), 3);
    cluster.assert_at_rest();
}

#[test]
fn a_drain_waits_for_a_free_gpu() {
    let mut cluster = Cluster::licensed(2, 0);
    let drained = cluster.join_with_gpus("w0", 1);
    cluster.join_with_gpus("w1", 1);
    cluster.add_with_gpus(&["a", "b"], 1);
    cluster.run(5);

    cluster.policy(PolicyCommand::DrainServing(drained.worker));
    assert_eq!(cluster.run(30), []);
    assert_eq!(cluster.counts(), [1, 1]);
    cluster.join_with_gpus("w2", 1);
    cluster.run(10);
    assert_eq!(cluster.counts(), [0, 1, 1]);
}

#[test]
fn a_standby_is_on_a_worker_that_can_take_over_and_does_so_with_the_licence() {
    let mut cluster = Cluster::licensed(1, 0);
    cluster.configure(|options| options.standbys = Some(1));
    let owner = cluster.join_with_gpus("w0", 1);
    cluster.join("ingest", "w1", None);
    cluster.add_with_gpus(&["a"], 1);
    cluster.run(5);
    let id = partition("ingest/a");
    assert!(promotable(&cluster.state, &id).is_empty());

    cluster.join_with_gpus("w2", 1);
    cluster.run(10);
    assert_eq!(promotable(&cluster.state, &id), [&name("ingest.w2")]);
    let job = cluster.queue_job("team", 1);
    cluster.expire(owner.session);
    cluster.run(5);
    assert_eq!(cluster.counts(), [0, 0, 1]);
    assert!(!cluster.runs(&job));
}

#[test]
fn a_partition_that_is_pinned_alone_gets_its_worker_to_itself_until_it_is_unpinned() {
    let mut cluster = Cluster::named(13, 3);
    let noisy = partition(&format!("ingest/{}", cluster.names_on("ingest.w0")[0]));
    cluster.policy(PolicyCommand::PinAlone(noisy.clone(), name("ingest.w2")));
    cluster.run(60);
    assert_eq!(cluster.names_on("ingest.w2"), [noisy.name()]);
    assert_eq!(cluster.counts(), [6, 6, 1]);

    cluster.change(&["x", "y"], &[]);
    cluster.run(LONG_S);
    assert_eq!(cluster.counts(), [7, 7, 1]);
    assert_eq!(
        obstacle(&cluster, "ingest/x", "ingest.w2"),
        format!("the worker is reserved for {noisy}")
    );
    cluster.assert_at_rest();

    cluster.policy(PolicyCommand::Unpin(vec![noisy]));
    cluster.run(LONG_S);
    assert!(cluster.counts().iter().all(|count| (4..=6).contains(count)));
}

#[test]
fn a_pin_alone_to_a_full_worker_first_empties_it() {
    let mut cluster = Cluster::named(0, 0);
    cluster.join_with_gpus("w0", 3);
    cluster.join_with_gpus("w1", 1);
    cluster.add_with_gpus(&["a", "b", "c"], 1);
    cluster.run(5);
    assert_eq!(cluster.counts(), [2, 1]);

    let noisy = cluster.names_on("ingest.w0").remove(0);
    cluster
        .policy(PolicyCommand::PinAlone(partition(&format!("ingest/{noisy}")), name("ingest.w1")));
    cluster.run(60);
    assert_eq!(cluster.names_on("ingest.w1"), [noisy]);
    assert_eq!(cluster.counts(), [2, 1]);
}

#[test]
fn a_reserved_worker_takes_no_failover_but_gets_its_own_partition_back() {
    let mut cluster = Cluster::licensed(3, 3);
    let other = cluster.join("ingest", "w0", None);
    let reserved = cluster.join("ingest", "w1", None);
    cluster.run(5);
    cluster.policy(PolicyCommand::PinAlone(partition("ingest/t2"), reserved.worker));
    cluster.run(30);

    cluster.expire(other.session);
    cluster.expire(reserved.session);
    cluster.run(5);
    cluster.join("ingest", "w1", None);
    cluster.run(60);
    assert_eq!(cluster.owned(), ["ingest/t2"]);
    assert_eq!(cluster.licences_in_use(), 1);
    assert_eq!(cluster.hold("ingest/t0").0, "worker");
}
