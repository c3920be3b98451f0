//! Splits, merges and scaling, on request and by the controllers.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use quorate_control::{activity::ControllerName, coordinator::Coordinator};
use quorate_core::{
    ApplyNetwork, Command, Epoch, Guard, Key, Load, LoadId, Name, NetworkSpec, Parallelism,
    Partition, PartitionId, PartitionPolicy, PartitionState, Process, ProcessEdge, Record, Reply,
    Revision, State, Transaction, fixtures::name,
};
use quorate_proto::{
    Reason,
    v1::{self, partition_service_client::PartitionServiceClient},
};
use quorate_replica::outcome::Freshness;
use quorate_testkit::{SimCluster, internal::simulated};
use tonic::Code;

use crate::{
    clients::{Clients, assert_error},
    commands::{change_leaders, done, id, partition, reconciled, set, until_state, worker},
    common::deadline,
};

/// Partitions of four processes each, which may have up to four instances.
async fn network(coordinator: &Coordinator, partitions: u32) {
    let process = |at: u32| Process {
        parallelism: Parallelism { min: 1, max: 4 },
        ..Process::new(name(&format!("p{at:03}")), "test")
    };
    let edge = |at: u32| ProcessEdge {
        from: name(&format!("p{:03}", at - 1)),
        to: name(&format!("p{at:03}")),
        rate: 10,
    };
    let policy =
        PartitionPolicy { partitions, strategy: name("multilevel"), ..PartitionPolicy::default() };
    let spec = NetworkSpec {
        processes: (0..4 * partitions).map(process).collect(),
        connections: (1..4 * partitions).map(edge).collect(),
        policy,
        connection: quorate_core::ConnectionPolicy::default(),
    };
    let assignment = (0..4 * partitions).map(|at| at / 4).collect();
    let command = ApplyNetwork { name: name("net"), spec, assignment, basis: None };
    done(coordinator, Command::ApplyNetwork(command)).await;
}

fn all_assigned(state: &State, partitions: u32) -> bool {
    (0..partitions).all(|index| {
        state.partition(&id(index)).is_some_and(|it| it.state == PartitionState::Assigned)
    })
}

/// Replays the history after `since`. At each revision, every process is in exactly one partition of the
/// network, so that at most one worker is to run it.
fn assert_placed_once(
    state: &State,
    mut partitions: BTreeMap<PartitionId, Partition>,
    since: Revision,
) {
    let processes = |partitions: &BTreeMap<PartitionId, Partition>| -> Vec<Name> {
        let live = partitions.values().filter(|it| it.state != PartitionState::Deleted);
        live.flat_map(|it| it.processes.iter().map(|placed| placed.id.clone())).collect()
    };
    let all: BTreeSet<Name> = processes(&partitions).into_iter().collect();
    for event in state.history().from(since.next()) {
        for change in &event.changes {
            let Some(id) = change.key.as_partition() else {
                continue;
            };
            match change.current.as_ref().map(|record| &record.value) {
                Some(Record::Partition(now)) => _ = partitions.insert(id, now.as_ref().clone()),
                None if change.key == Key::partition(&id) => _ = partitions.remove(&id),
                _ => {}
            }
        }
        let now = processes(&partitions);
        assert_eq!(now.len(), all.len(), "at {}", event.revision);
        assert_eq!(now.into_iter().collect::<BTreeSet<_>>(), all, "at {}", event.revision);
    }
}

/// A write that is fenced with a partition's epoch.
async fn fenced_write(
    coordinator: &Coordinator,
    index: u32,
    epoch: Epoch,
) -> Result<Reply, quorate_core::Rejection> {
    let guards = vec![Guard::Partition { id: id(index), epoch }];
    let write = Command::Transaction(Transaction { guards, ..Transaction::default() });
    coordinator.propose(write, deadline()).await.unwrap().outcome.result
}

/// Guarantees 19 and 22.
#[tokio::test(crate = "simulated")]
async fn splits_and_merges_keep_each_process_in_exactly_one_partition() {
    let cluster = SimCluster::serving(3).await;
    let one = cluster.node(1).coordinator();
    worker(one, "a").await;
    worker(one, "b").await;
    network(one, 3).await;
    until_state(one, |state| all_assigned(state, 3)).await;
    let view = one.view();
    let (since, before) = (view.state.revision(), [0, 2].map(|it| partition(&view.state, it)));
    let places = (0..3).map(|index| (id(index), partition(&view.state, index))).collect();
    let divided = partition(&view.state, 1);
    assert!(fenced_write(one, 1, divided.epoch.unwrap()).await.is_ok());
    let clients = Clients::of(&cluster, 2);
    let mut service = PartitionServiceClient::new(clients.channel.clone());
    let plan = v1::PlanSplitRequest { partition: "net/1".into(), into: 2, read: None };
    let planned = service.plan_split(plan).await.unwrap().into_inner().reshaping.unwrap();
    let split = v1::SplitPartitionRequest { partition: "net/1".into(), into: 2, context: None };
    let split = service.split(split).await.unwrap().into_inner().reshaping.unwrap();
    assert_eq!(split, planned, "a dry run shows what is done");
    assert_eq!((split.cut_rate_before, split.cut_rate_after), (20, 30));
    until_state(one, |state| all_assigned(state, 4)).await;
    let state = one.view();
    assert_eq!([0, 2].map(|it| partition(&state.state, it)), before, "all others stay");
    let kept = partition(&state.state, 1);
    assert_eq!(kept.owner, divided.owner, "the remaining part keeps its owner");
    // Writes with the epoch from before the split are fenced.
    let refused = fenced_write(one, 1, divided.epoch.unwrap()).await.unwrap_err();
    assert_eq!(refused.reason, quorate_core::Reason::StaleEpoch);
    assert!(fenced_write(one, 1, kept.epoch.unwrap()).await.is_ok());

    let ids: Vec<String> = ["net/0", "net/1"].map(str::to_owned).into();
    let merge = v1::MergePartitionsRequest { partitions: ids.clone(), context: None };
    let others = [2, 3].map(|it| partition(&one.view().state, it));
    let merged = service.merge(merge).await.unwrap().into_inner().reshaping.unwrap();
    assert_eq!((merged.partitions_before, merged.partitions_after), (4, 3));
    assert_eq!([2, 3].map(|it| partition(&one.view().state, it)), others);
    // The merged partition stays until its owner releases it.
    let gone = |state: &State| state.partition(&id(1)).is_none();
    let releasing = partition(&one.view().state, 1);
    assert_eq!(releasing.state, PartitionState::Deleted);
    let release = Command::ReleasePartition { id: id(1), epoch: releasing.epoch.unwrap() };
    done(one, release).await;
    until_state(one, gone).await;
    assert_placed_once(&one.view().state, places, since);

    let refused = service.merge(v1::MergePartitionsRequest::default()).await.unwrap_err();
    assert_eq!(refused.code(), tonic::Code::InvalidArgument);
    let merge = v1::MergePartitionsRequest { partitions: vec![ids[0].clone()], context: None };
    let refused = service.merge(merge).await.unwrap_err();
    assert_error(&refused, Code::InvalidArgument, Reason::InvalidField);
    cluster.shutdown().await;
}

fn runs(state: &State, index: u32) -> Vec<u32> {
    partition(state, index).processes.iter().map(|placed| placed.parallelism).collect()
}

async fn report(coordinator: &Coordinator, index: u32, load_ppm: u64) {
    let loads = vec![(LoadId::Partition(id(index)), Load { load_ppm })];
    done(coordinator, Command::ReportLoads { loads }).await;
}

#[tokio::test(crate = "simulated")]
async fn the_scaler_scales_up_under_load_and_down_after_the_stabilisation_window() {
    let cluster = SimCluster::serving(1).await;
    let one = cluster.node(1).coordinator();
    worker(one, "a").await;
    network(one, 2).await;
    until_state(one, |state| all_assigned(state, 2)).await;
    report(one, 0, 1_400_000).await;
    until_state(one, |state| runs(state, 0) == [2; 4]).await;
    let scaled = one.view();
    let record = scaled.state.get(&Key::partition(&id(0))).unwrap();
    let event = scaled.state.history().get(record.modified).unwrap();
    assert_eq!(&*event.origin.label, "scaler");
    assert!(event.origin.reason.contains("is above the target"), "{}", event.origin.reason);
    report(one, 0, 100_000).await;
    let window = Duration::from_millis(one.view().state.settings().scale_down_stabilisation_ms);
    tokio::time::sleep(window - Duration::from_secs(1)).await;
    assert_eq!(runs(&one.view().state, 0), [2; 4], "the stabilisation window is not over");
    until_state(one, |state| runs(state, 0) == [1; 4]).await;
    assert_eq!(runs(&one.view().state, 1), [1; 4], "it has no reported load");
    // An action is counted shortly after it becomes visible.
    reconciled(one, ControllerName::Scaler, 2).await;
    let acts = one.activity().counts(ControllerName::Scaler);
    assert_eq!((acts.done["up"], acts.done["down"]), (4, 4), "{acts:?}");

    set(one, "maintenance", 1).await;
    let clients = Clients::of(&cluster, 1);
    report(one, 1, 1_400_000).await;
    let plan = v1::PlanScaleRequest { name: "net".into(), read: None };
    let plan = clients.network.clone().plan_scale(plan).await.unwrap().into_inner();
    assert_eq!(plan.decisions.iter().filter(|it| it.wanted == 2).count(), 4);
    let scale = v1::ScaleNetworkRequest { name: "net".into(), context: None };
    let done = clients.network.clone().scale(scale.clone()).await.unwrap().into_inner();
    assert_eq!(
        (done.changed, &done.decisions),
        (4, &plan.decisions),
        "a request overrides maintenance"
    );
    assert_eq!(runs(&one.view().state, 1), [2; 4]);
    let scale = v1::ScaleNetworkRequest { name: "other".into(), ..scale };
    let missing = clients.network.clone().scale(scale).await.unwrap_err();
    assert_error(&missing, Code::NotFound, Reason::NotFound);
    cluster.shutdown().await;
}

#[tokio::test(crate = "simulated")]
async fn leader_changes_do_not_shorten_the_stabilisation_window() {
    let cluster = SimCluster::serving(3).await;
    let one = cluster.node(1).coordinator();
    // Twenty passes at the default interval would outlast the stabilisation window.
    set(one, "scale_interval_ms", 100).await;
    worker(one, "a").await;
    network(one, 2).await;
    until_state(one, |state| all_assigned(state, 2)).await;
    report(one, 0, 1_400_000).await;
    until_state(one, |state| runs(state, 0) == [2; 4]).await;
    report(one, 0, 100_000).await;
    assert_leader_changes_write_nothing(&cluster, ControllerName::Scaler).await;
    cluster.shutdown().await;
}

/// Asserts that `controller` writes nothing under ten successive leaders.
async fn assert_leader_changes_write_nothing(cluster: &SimCluster, controller: ControllerName) {
    let one = cluster.node(1).coordinator();
    let settled = one.read(Freshness::Linearizable, deadline()).await.unwrap().state.revision();
    change_leaders(cluster, controller, 0).await;
    let view = one.read(Freshness::Linearizable, deadline()).await.unwrap();
    assert_eq!(view.state.revision(), settled, "nothing has changed");
}

/// After a split, some partitions are still overloaded and others could be merged.
#[tokio::test(crate = "simulated")]
async fn leader_changes_do_not_shorten_the_split_cooldown() {
    let cluster = SimCluster::serving(3).await;
    let one = cluster.node(1).coordinator();
    // Twenty passes at the default interval would outlast the cooldown.
    set(one, "split_interval_ms", 100).await;
    // Automatic merges are off by default.
    set(one, "merge_load_ppm_below", 200_000).await;
    worker(one, "a").await;
    // The first split need not wait for the cooldown of a new network.
    set(one, "split_cooldown_ms", 0).await;
    network(one, 3).await;
    until_state(one, |state| all_assigned(state, 3)).await;
    report(one, 0, 1_400_000).await;
    until_state(one, |state| all_assigned(state, 4)).await;
    set(one, "split_cooldown_ms", 600_000).await;
    for (index, load) in [(0, 1_300_000), (1, 50_000), (2, 50_000), (3, 1_300_000)] {
        report(one, index, load).await;
    }
    assert_leader_changes_write_nothing(&cluster, ControllerName::Partitioner).await;
    // Only the cooldown has prevented the next split.
    set(one, "split_cooldown_ms", 0).await;
    until_state(one, |state| state.partition(&id(4)).is_some()).await;
    cluster.shutdown().await;
}

/// A worker that is down is not removed before its time, whoever leads.
#[tokio::test(crate = "simulated")]
async fn leader_changes_do_not_remove_a_down_worker_early() {
    let cluster = SimCluster::serving(3).await;
    let one = cluster.node(1).coordinator();
    // Twenty passes at the default interval would take twenty minutes.
    set(one, "janitor_interval_ms", 100).await;
    worker(one, "a").await;
    let lost = worker(one, "b").await;
    network(one, 2).await;
    until_state(one, |state| all_assigned(state, 2)).await;
    done(one, Command::CloseSession { id: lost }).await;
    until_state(one, |state| all_assigned(state, 2)).await;
    assert_leader_changes_write_nothing(&cluster, ControllerName::Janitor).await;
    // Only the grace period has kept the worker.
    set(one, "janitor_worker_down_ms", 1).await;
    until_state(one, |state| state.worker(&name("b")).is_none()).await;
    cluster.shutdown().await;
}
