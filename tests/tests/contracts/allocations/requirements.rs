//! A network that names a pool: its partitions' needs become allocations, which are granted together.

use std::collections::BTreeMap;

use quorate_control::{
    activity::ControllerName,
    coordinator::Coordinator,
    network::{Planned, plan_apply},
};
use quorate_core::{
    AccessChange, AccountName, AllocationId, Command, Holder, Key, Kind, MemberId, Name,
    NetworkSpec, PartitionId, Pool, PoolPolicy, Reason, Record, RegisterWorker, Reply,
    RequestAllocation, Resources, Role, State, Tenant, fixtures::name, internal::Visible,
};
use quorate_plan::Strategies;
use quorate_proto::v1::{
    self, network_service_client::NetworkServiceClient,
    resource_service_client::ResourceServiceClient,
};
use quorate_replica::outcome::Freshness;
use quorate_testkit::{SimCluster, internal::simulated};
use tonic::Code;

use crate::{
    clients::assert_error,
    commands::{done, id, open, until_state},
    common::deadline,
};

const PARTITIONS: u32 = 4;

fn cpus(count: u64) -> Resources {
    [(name("cpu"), count)].into_iter().collect()
}

/// Creates a pool of five CPUs with one tenant.
async fn put_pool(coordinator: &Coordinator, idle_timeout_ms: u64) {
    let tenants = [(name("a"), Tenant::default())].into();
    let policy = PoolPolicy { idle_timeout_ms, ..PoolPolicy::default() };
    let pool = Pool { capacity: cpus(5), tenants, policy };
    assert_eq!(done(coordinator, Command::PutPool { name: name("p"), pool }).await, Reply::Done);
}

/// A network of four partitions that need one CPU each.
fn network(pool: &str, tenant: &str) -> v1::ApplyNetworkRequest {
    let needs = || Some(v1::Resources { amounts: [("cpu".to_owned(), 1)].into() });
    let process = |number| v1::Process {
        id: format!("p{number}"),
        component: "test".into(),
        needs: needs(),
        ..Default::default()
    };
    let policy = v1::PartitionPolicy {
        partitions: PARTITIONS,
        pool: pool.into(),
        tenant: tenant.into(),
        ..Default::default()
    };
    let spec = v1::NetworkSpec {
        processes: (0..PARTITIONS).map(process).collect(),
        policy: Some(policy),
        ..Default::default()
    };
    v1::ApplyNetworkRequest { name: "net".into(), spec: Some(spec), ..Default::default() }
}

/// The required allocations, by partition, and whether each is granted.
fn required(state: &State) -> BTreeMap<PartitionId, (AllocationId, bool)> {
    let all = state.records_of(Kind::Allocation).filter_map(|(key, record)| {
        let Record::Allocation(allocation) = &record.value else { return None };
        let Holder::Partition(id) = &allocation.holder else { return None };
        let of = (key.as_allocation()?, allocation.grant().is_some());
        allocation.required.then(|| (id.clone(), of))
    });
    all.collect()
}

/// How many are granted, and how many wait.
fn counts(state: &State) -> (usize, usize) {
    let all = required(state);
    let granted = all.values().filter(|(_, granted)| *granted).count();
    (granted, all.len() - granted)
}

async fn register(coordinator: &Coordinator, worker: &str) {
    let command = RegisterWorker {
        name: name(worker),
        session: open(coordinator).await,
        address: "127.0.0.1:1".into(),
        capacity: cpus(100),
        labels: BTreeMap::new(),
    };
    done(coordinator, Command::RegisterWorker(command)).await;
}

/// The reasons that the distributor recorded for its changes, in order.
fn reasons(state: &State) -> Vec<String> {
    let events = state.history().from(state.history().oldest());
    let its = events.filter(|event| event.origin.label.as_ref() == "distributor");
    its.map(|event| event.origin.reason.to_string()).collect()
}

#[tokio::test(crate = "simulated")]
async fn partitions_are_granted_their_needs_together_once_a_worker_can_take_them() {
    let cluster = SimCluster::serving(1).await;
    let one = cluster.node(1).coordinator();
    let mut networks = NetworkServiceClient::new(cluster.channel(MemberId(1)));
    let mut pools = ResourceServiceClient::new(cluster.channel(MemberId(1)));

    let refused = networks.apply(network("p", "a")).await.unwrap_err();
    assert_error(&refused, Code::InvalidArgument, quorate_proto::Reason::InvalidField);
    assert!(refused.message().contains("policy.pool: there is no pool p"), "{refused}");
    put_pool(one, 1).await;
    let refused = networks.apply(network("p", "b")).await.unwrap_err();
    assert!(refused.message().contains("policy.tenant: pool p has no tenant b"), "{refused}");
    networks.apply(network("p", "a")).await.unwrap();
    until_state(one, |state| counts(state) == (0, 4)).await;
    register(one, "w").await;
    until_state(one, |state| counts(state) == (4, 0)).await;
    let is_owned = |state: &State, index| state.partition(&id(index)).unwrap().owner.is_some();
    until_state(one, |state| (0..PARTITIONS).all(|index| is_owned(state, index))).await;

    // While the network exists, its allocations cannot be released, nor its pool deleted.
    let all = required(&one.view().state);
    let (first, _) = &all[&id(0)];
    let epoch = one.view().state.allocation(first).unwrap().grant().map(|grant| grant.epoch);
    let release = Command::ReleaseAllocation { id: first.clone(), epoch };
    let refused = one.propose(release, deadline()).await.unwrap().outcome.result.unwrap_err();
    assert_eq!(refused.reason, Reason::PreconditionFailed);
    let delete = || v1::DeletePoolRequest { name: "p".into(), ..Default::default() };
    let refused = pools.delete_pool(delete()).await.unwrap_err();
    assert!(refused.message().contains("network net names pool p"), "{refused}");
    let listed = pools.list_allocations(v1::ListAllocationsRequest::default()).await.unwrap();
    let listed = listed.into_inner().allocations;
    let is_required = |record: &v1::Record| match &record.value {
        Some(v1::record::Value::Allocation(it)) => it.required,
        other => panic!("{other:?}"),
    };
    assert!(listed.len() == 4 && listed.iter().all(is_required));
    assert_eq!(
        reasons(&one.view().state),
        ["requirements of 4 partitions of net", "pool p: 1 by fair share"]
    );
    let done = one.activity().counts(ControllerName::Distributor).done;
    assert_eq!(done, [("granted", 4), ("required", 4)].into());

    let gone = v1::DeleteNetworkRequest { name: "net".into(), ..Default::default() };
    networks.delete(gone).await.unwrap();
    assert_eq!(counts(&one.view().state), (4, 0), "the worker still runs the partitions");
    let id = one.view().state.worker(&name("w")).unwrap().session.unwrap();
    crate::commands::done(one, Command::CloseSession { id }).await;
    until_state(one, |state| counts(state) == (0, 0) && state.pool_use(&name("p")).is_none()).await;
    pools.delete_pool(delete()).await.unwrap();
    cluster.shutdown().await;
}

#[tokio::test(crate = "simulated")]
async fn leader_changes_do_not_request_the_needs_of_partitions_again() {
    let cluster = SimCluster::serving(3).await;
    let one = cluster.node(1).coordinator();
    put_pool(one, 0).await;
    let (net, spec) = <(Name, NetworkSpec)>::try_from(network("p", "a")).unwrap();
    let planned = plan_apply(&one.view().state, &Strategies::builtin(), &net, spec);
    let Ok(Planned::Change(command, _)) = planned else { panic!("{planned:?}") };
    done(one, command).await;
    register(one, "w").await;
    until_state(one, |state| counts(state) == (4, 0)).await;
    let asked = |state: &State| {
        let all = reasons(state).into_iter();
        all.filter(|reason| reason.starts_with("requirements")).collect::<Vec<_>>()
    };
    let before = (required(&one.view().state), asked(&one.view().state));
    assert_eq!(before.1.len(), 1);
    let holder = Holder::Session(open(one).await);
    for turn in 0..10 {
        let target = MemberId(turn % 3 + 1);
        assert_eq!(one.transfer_leader(Some(target), deadline()).await, Ok(target));
        // A new grant shows that the new leader has made a reconcile pass.
        let request = RequestAllocation {
            pool: name("p"),
            tenant: name("a"),
            amount: cpus(1),
            priority: 9,
            holder: holder.clone(),
            epoch: None,
        };
        let leader = cluster.node(target.get()).coordinator();
        let reply = done(leader, Command::RequestAllocation(request)).await;
        let Reply::RequestAllocation { id } = reply else { panic!("{reply:?}") };
        let epoch = |state: &State| Some(state.allocation(&id)?.grant()?.epoch);
        until_state(leader, |state| epoch(state).is_some()).await;
        let epoch = epoch(&leader.view().state);
        done(leader, Command::ReleaseAllocation { id: id.clone(), epoch }).await;
    }
    let view = one.read(Freshness::Linearizable, deadline()).await.unwrap();
    assert_eq!((required(&view.state), asked(&view.state)), before);
    cluster.shutdown().await;
}

/// Gives an account a role of the same name.
async fn allow(coordinator: &Coordinator, who: &str, permissions: &[&str]) {
    let role = Role { permissions: permissions.iter().map(|it| it.parse().unwrap()).collect() };
    let account = AccessChange::PutAccount {
        name: AccountName::new(who).unwrap(),
        roles: [name(who)].into(),
    };
    for change in [AccessChange::PutRole { name: name(who), role }, account] {
        done(coordinator, Command::SetAccess(change)).await;
    }
}

#[tokio::test(crate = "simulated")]
async fn a_network_loses_and_regains_a_pool_with_its_team() {
    const MEMBER: [&str; 2] = ["admin networks:net", "write pools:p"];
    let cluster = SimCluster::serving(1).await;
    let one = cluster.node(1).coordinator();
    put_pool(one, 0).await;
    NetworkServiceClient::new(cluster.channel(MemberId(1))).apply(network("p", "a")).await.unwrap();
    register(one, "w").await;
    let raw = RequestAllocation {
        pool: name("p"),
        tenant: name("a"),
        amount: cpus(1),
        priority: 0,
        holder: Holder::Partition(PartitionId::parse("net/0").unwrap()),
        epoch: None,
    };
    for _ in 0..2 {
        cluster.client().request_allocation(raw.clone()).await.unwrap();
    }
    let allocations = async || {
        tokio::time::sleep(std::time::Duration::from_secs(60)).await;
        one.view().state.records_of(Kind::Allocation).count()
    };

    allow(one, "operator", &["admin all"]).await;
    allow(one, "neighbor", &["admin networks:other", "write pools:p"]).await;
    allow(one, "leaver", &MEMBER).await;
    cluster.client().delete_account(&AccountName::new("leaver").unwrap()).await.unwrap();
    assert_eq!(allocations().await, 6, "a deleted account takes nothing along");

    allow(one, "first", &MEMBER).await;
    allow(one, "second", &MEMBER).await;
    allow(one, "first", &MEMBER[..1]).await;
    assert_eq!(allocations().await, 6, "another member has the pool");

    allow(one, "second", &MEMBER[..1]).await;
    assert_eq!(allocations().await, 5, "the owner may still use all that was granted");
    for index in 0..PARTITIONS {
        let epoch = one.view().state.partition(&id(index)).unwrap().epoch.unwrap();
        done(one, Command::ReleasePartition { id: id(index), epoch }).await;
    }
    assert_eq!(allocations().await, 0);
    assert!(cluster.client().request_allocation(raw).await.is_err());
    let alerts = cluster.client().list_alerts().await.unwrap().value;
    assert!(alerts.iter().any(|it| it.alert.message.contains("write pools:p")), "{alerts:?}");
    let alert = Key { kind: Kind::Alert, bytes: "pool_lost/net".into() };
    for (who, is_shown) in [("first", true), ("neighbor", false)] {
        let state = &one.view().state;
        let visible = Visible::to(state, &AccountName::new(who).unwrap());
        assert_eq!(visible.shows(state, &alert), is_shown, "{who}");
    }

    allow(one, "first", &MEMBER).await;
    assert_eq!(allocations().await, 4);
}
