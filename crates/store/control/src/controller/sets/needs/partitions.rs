//! The partitions of a set, and the allocations that they take from its pool.

use quorate_core::{
    Command, Holder, Owner, RequestAllocation,
    fixtures::{create_named_set, name, partition, resources},
    internal::{
        is_evicted, owned_by,
        policy::PolicyCommand,
        replicas,
        status::{Abilities, Report},
        watch::visited,
    },
};
use quorate_plan::internal::describe_waits;

use super::super::Cluster;

#[test]
fn only_granted_partitions_are_assigned_and_evenly_and_the_others_say_what_they_wait_for() {
    let mut cluster = Cluster::licensed(4, 30);
    cluster.join("ingest", "w0", None);
    cluster.join("ingest", "w1", None);
    assert_eq!(cluster.run(10).len(), 4);
    assert_eq!(cluster.counts(), [2, 2]);
    let text = "it waits for 1 licence from pool p, which has too little licence free";
    assert_eq!(cluster.hold("ingest/t9"), ("pool", text.to_owned()));
    cluster.assert_at_rest();

    cluster.set_licences(30);
    assert_eq!(cluster.run(5).len(), 26);
    assert_eq!(cluster.counts(), [15, 15]);
}

#[test]
fn a_licence_passes_on_only_when_its_removed_partition_is_released() {
    let mut cluster = Cluster::licensed(1, 2);
    cluster.join("ingest", "w0", None);
    assert_eq!(cluster.run(5), [partition("ingest/t0")]);

    cluster.releases = false;
    cluster.change(&[], &["t0"]);
    assert_eq!(cluster.run(5), []);
    cluster.releases = true;
    assert_eq!(cluster.run(5), [partition("ingest/t1")]);
}

#[test]
fn a_join_a_drain_and_a_failover_cost_no_partition_its_licence() {
    let mut cluster = Cluster::licensed(4, 4);
    let first = cluster.join("ingest", "w0", None);
    cluster.run(5);
    let job = cluster.queue_job("team", 1);

    let second = cluster.join("ingest", "w1", None);
    cluster.run(15);
    assert_eq!(cluster.counts(), [2, 2]);
    cluster.policy(PolicyCommand::DrainServing(first.worker));
    cluster.run(15);
    assert_eq!(cluster.counts(), [0, 4]);
    cluster.join("ingest", "w2", None);
    cluster.expire(second.session);
    cluster.run(15);
    assert_eq!(cluster.counts(), [0, 0, 4]);
    assert!(!cluster.runs(&job));
}

#[test]
fn a_licence_that_was_requested_by_hand_follows_its_partition_until_no_worker_is_left() {
    let mut cluster = Cluster::with_pool(2);
    create_named_set(&mut cluster.state, "ingest", 2);
    let first = cluster.join("ingest", "w0", None);
    cluster.run(5);
    for id in ["ingest/t0", "ingest/t1"] {
        cluster.submit(Command::RequestAllocation(RequestAllocation {
            pool: name("p"),
            tenant: name("team"),
            amount: resources([("licence", 1)]),
            priority: 0,
            holder: Holder::Partition(partition(id)),
            epoch: None,
        }));
    }
    cluster.run(1);
    let job = cluster.queue_job("team", 1);

    let second = cluster.join("ingest", "w1", None);
    cluster.run(15);
    assert_eq!(cluster.counts(), [1, 1]);
    assert!(!cluster.runs(&job));

    cluster.expire(first.session);
    cluster.expire(second.session);
    cluster.run(5);
    assert!(cluster.runs(&job));
}

#[test]
fn without_a_worker_nothing_is_hoarded_and_nothing_is_preempted() {
    let mut cluster = Cluster::licensed(2, 2);
    cluster.configure(|options| options.tenant = Some(name("vip")));
    let worker = cluster.join("ingest", "w0", None);
    cluster.run(5);
    let job = cluster.queue_job("team", 2);

    cluster.expire(worker.session);
    cluster.run(5);
    assert!(cluster.runs(&job));
    let text = "the only worker that could run it, ingest.w0, is down";
    assert_eq!(cluster.hold("ingest/t0"), ("worker", text.to_owned()));
    let waits = describe_waits(&cluster.state, &name("p"), cluster.state.time_ms());
    assert_eq!(waits.values().map(|wait| wait.reason).collect::<Vec<_>>(), ["no_worker"; 2]);
    cluster.assert_at_rest();

    cluster.join("ingest", "w0", None);
    cluster.run(2);
    assert!(!cluster.runs(&job), "the guarantee applies once a worker can use it");
}

#[test]
fn a_restart_grace_keeps_the_licence_until_it_ends() {
    let mut cluster = Cluster::licensed(1, 1);
    cluster.configure(|options| options.restart_grace_ms = Some(20_000));
    let worker = cluster.join("ingest", "w0", None);
    cluster.run(5);
    let job = cluster.queue_job("team", 1);

    cluster.expire(worker.session);
    cluster.run(18);
    assert!(!cluster.runs(&job));
    cluster.run(5);
    assert!(cluster.runs(&job));
}

#[test]
fn a_preempted_partition_is_released_and_returns_when_the_job_has_ended() {
    let mut cluster = Cluster::licensed(3, 3);
    cluster.join("ingest", "w0", None);
    cluster.run(5);

    let job = cluster.queue_job("vip", 1);
    assert_eq!(cluster.run(5), []);
    assert!(cluster.runs(&job));
    assert_eq!(cluster.counts(), [2]);
    cluster.assert_at_rest();

    cluster.expire(job.session);
    assert_eq!(cluster.run(5).len(), 1);
}

#[test]
fn an_owner_that_ignores_a_revocation_is_evicted_even_if_the_claim_is_withdrawn() {
    let mut cluster = Cluster::licensed(1, 1);
    let worker = cluster.join("ingest", "w0", None);
    cluster.run(5);

    cluster.releases = false;
    let job = cluster.queue_job("vip", 1);
    cluster.run(2);
    assert_eq!(cluster.hold("ingest/t0").0, "revoked");
    assert!(!cluster.runs(&job));
    cluster.expire(job.session);
    cluster.run(4);
    assert!(!is_evicted(&cluster.state, worker.session));
    cluster.run(5);
    assert!(is_evicted(&cluster.state, worker.session));
    assert_eq!(cluster.licences_in_use(), 1, "it may be in use until the session has ended");
}

/// Reports that a worker serves all that it owns.
fn serve(cluster: &mut Cluster, owner: &Owner) {
    let owned = owned_by(&cluster.state, &owner.worker);
    let reports = owned
        .filter_map(|(key, _, found)| Some((key.as_partition()?, Report::Serving(found.epoch?))))
        .collect();
    cluster.policy(PolicyCommand::Report(owner.session, reports));
}

#[test]
fn new_needs_reach_the_next_partition_only_when_the_last_one_is_served_again() {
    let mut cluster = Cluster::licensed(20, 10);
    let owner = cluster.join("ingest", "w0", None);
    cluster.policy(PolicyCommand::Declare(owner.session, Abilities::new(true, true)));
    cluster.run(5);
    serve(&mut cluster, &owner);

    cluster.configure(|options| options.needs = [(name("licence"), 2)].into());
    assert_eq!(cluster.run(20).len(), 1);
    assert_eq!(cluster.licences_in_use(), 11);
    assert_eq!(cluster.hold("ingest/t9").0, "gate");

    for _ in 0..10 {
        serve(&mut cluster, &owner);
        cluster.run(4);
    }
    assert_eq!(cluster.counts(), [10]);
    assert_eq!(cluster.licences_in_use(), 20);
}

const KEPT: &str = "it is served with its former needs until the new ones can be met";

#[test]
fn all_partitions_keep_serving_until_the_pool_can_grant_their_new_needs() {
    let mut cluster = Cluster::licensed(10, 10);
    cluster.join("ingest", "w0", None);
    cluster.run(5);

    cluster.configure(|options| options.needs = [(name("licence"), 11)].into());
    assert_eq!(cluster.run(30), []);
    assert_eq!(cluster.counts(), [10]);
    let text = "pool p can never grant them: it needs 11 licence, and the pool has only 10";
    assert_eq!(cluster.hold("ingest/t0"), ("needs", format!("{KEPT}: {text}")));
    cluster.assert_at_rest();

    cluster.set_licences(110);
    cluster.run(60);
    assert_eq!(cluster.counts(), [10]);
    assert_eq!(cluster.licences_in_use(), 110);
    cluster.assert_at_rest();
}

#[test]
fn only_as_many_partitions_get_their_new_needs_as_the_pool_has_room_for() {
    // The gate of so many partitions admits several at a time.
    let mut cluster = Cluster::licensed(63, 60);
    cluster.join("ingest", "w0", None);
    cluster.run(5);

    cluster.configure(|options| options.needs = [(name("licence"), 3)].into());
    assert_eq!(cluster.run(30).len(), 1);
    assert_eq!(cluster.counts(), [60]);
    assert_eq!(cluster.licences_in_use(), 62);
    let text = format!("{KEPT}: pool p has too little licence free");
    assert_eq!(cluster.hold("ingest/t9"), ("needs", text));
}

#[test]
fn a_need_that_no_worker_has_takes_no_partition_down_even_when_one_joins_or_is_drained() {
    let mut cluster = Cluster::licensed(4, 4);
    let first = cluster.join_with_gpus("w0", 4);
    cluster.run(5);

    cluster.configure(|options| options.needs = [(name("gpus"), 1)].into());
    assert_eq!(cluster.run(10), []);
    let text = format!("{KEPT}: no worker can meet them; its own declares no gpus");
    assert_eq!(cluster.hold("ingest/t0"), ("needs", text));
    cluster.join_with_gpus("w1", 4);
    cluster.run(30);
    assert_eq!(cluster.counts(), [4, 0]);
    cluster.policy(PolicyCommand::DrainServing(first.worker));
    cluster.run(30);
    assert_eq!(cluster.counts(), [4, 0]);

    cluster.configure(|options| options.needs = [(name("gpus"), 0), (name("gpu"), 1)].into());
    cluster.run(60);
    assert_eq!(cluster.counts(), [0, 4]);
}

#[test]
fn only_as_many_partitions_get_their_new_needs_as_the_workers_have_room_for() {
    let mut cluster = Cluster::licensed(60, 60);
    cluster.join_with_gpus("w0", 2);
    cluster.run(5);

    cluster.configure(|options| options.needs = [(name("gpu"), 1)].into());
    assert_eq!(cluster.run(30).len(), 2);
    assert_eq!(cluster.counts(), [60]);

    // The operator overrules the wait.
    cluster.policy(PolicyCommand::Resume(vec![partition("ingest/t9")]));
    cluster.run(5);
    assert_eq!(cluster.counts(), [59]);
}

#[test]
fn a_partition_that_loses_its_turn_in_the_queue_keeps_the_others_from_following_it() {
    let mut cluster = Cluster::licensed(4, 4);
    cluster.configure(|options| options.tenant = Some(name("vip")));
    cluster.join("ingest", "w0", None);
    cluster.run(5);
    for _ in 0..4 {
        cluster.queue_job("vip", 1);
    }

    cluster.configure(|options| options.tenant = Some(name("team")));
    cluster.run(30);
    assert_eq!(cluster.counts(), [3]);
}

#[test]
fn a_shard_splits_only_when_its_children_have_their_licences() {
    let mut cluster = Cluster::with_pool(4);
    cluster.create_licensed(Some(2));
    cluster.join("ingest", "w0", None);
    let job = cluster.queue_job("team", 1);
    cluster.run(5);

    cluster.policy(PolicyCommand::Resize(name("ingest"), 4));
    cluster.run(30);
    assert_eq!(cluster.owned(), ["ingest/0", "ingest/1", "ingest/2"]);
    let unsplit = replicas::of_partition(&cluster.state, &partition("ingest/1"));
    assert_eq!(unsplit.unwrap().splits_into, Some(4));

    cluster.expire(job.session);
    cluster.run(30);
    assert_eq!(cluster.counts(), [4]);
}

/// Counts the records that are read when a licence passes from one partition to the next, and when one is added to the queue.
fn cost_of_changes(licences: u64, partitions: u32) -> u64 {
    let mut cluster = Cluster::licensed(licences, partitions);
    cluster.join("ingest", "w0", None);
    cluster.run(10);

    cluster.change(&["new"], &["t0"]);
    cluster.work();
    let before = visited();
    let mut leader = std::mem::take(&mut cluster.leader);
    for _ in 0..4 {
        cluster.pass(&mut leader.distributor);
        cluster.pass(&mut leader.scheduler);
    }
    assert_eq!(cluster.granted.len(), 1);
    visited() - before
}

#[test]
#[ignore = "slow"]
fn passing_a_licence_on_reads_neither_the_queue_nor_the_other_grants() {
    let small = cost_of_changes(20, 40);
    let large = cost_of_changes(1_000, 2_000);
    assert!(large <= small * 3 / 2, "{large}, {small}");
}
