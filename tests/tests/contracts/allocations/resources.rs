//! Resource pools: fair shares, guarantees and idle grants. Grants never exceed the capacity.

use std::collections::BTreeMap;

use quorate_control::coordinator::Coordinator;
use quorate_core::{
    AllocationId, AllocationState, Command, Holder, Key, Kind, Load, LoadId, MemberId, Pool,
    PoolPolicy, Record, Reply, RequestAllocation, Resources, SessionId, State, Tenant,
    fixtures::name, internal::is_evicted,
};
use quorate_node::Node;
use quorate_proto::{
    Reason,
    v1::{self, resource_service_client::ResourceServiceClient},
};
use quorate_replica::outcome::Freshness;
use quorate_testkit::{SimCluster, internal::simulated};
use tonic::Code;

use crate::{
    clients::assert_error,
    commands::{open, propose, set, until_state},
    common::deadline,
};

fn amount(cpu: u64, memory: u64) -> Resources {
    [(name("cpu"), cpu), (name("memory"), memory)].into_iter().collect()
}

async fn put_pool(coordinator: &Coordinator, guarantee: Resources, policy: PoolPolicy) {
    let guaranteed = Tenant { guarantee, ..Tenant::default() };
    let tenants = [(name("a"), Tenant::default()), (name("b"), guaranteed)].into();
    let pool = Pool { capacity: amount(9, 18), tenants, policy };
    let done = propose(coordinator, Command::PutPool { name: name("p"), pool }).await;
    assert_eq!(done, Ok(Reply::Done));
}

async fn ask(
    coordinator: &Coordinator,
    session: SessionId,
    tenant: &str,
    amount: Resources,
) -> AllocationId {
    let request = RequestAllocation {
        pool: name("p"),
        tenant: name(tenant),
        amount,
        priority: 0,
        holder: Holder::Session(session),
        epoch: None,
    };
    match propose(coordinator, Command::RequestAllocation(request)).await {
        Ok(Reply::RequestAllocation { id }) => id,
        other => panic!("{other:?}"),
    }
}

/// How many grants each tenant has.
fn granted(state: &State) -> BTreeMap<String, usize> {
    let mut granted = BTreeMap::new();
    for (_, record) in state.records_of(Kind::Allocation) {
        if let Record::Allocation(allocation) = &record.value
            && allocation.grant().is_some()
        {
            *granted.entry(allocation.tenant.to_string()).or_default() += 1;
        }
    }
    granted
}

/// The releases of all grants that are being revoked.
fn revoked(state: &State) -> Vec<Command> {
    let ids = state.records_of(Kind::Allocation).filter_map(|(key, _)| key.as_allocation());
    let release = |id: AllocationId| match &state.allocation(&id)?.state {
        AllocationState::Revoking { grant, .. } => {
            Some(Command::ReleaseAllocation { epoch: Some(grant.epoch), id })
        }
        _ => None,
    };
    ids.filter_map(release).collect()
}

pub(super) async fn release_revoked(coordinator: &Coordinator) {
    let releases = revoked(&coordinator.view().state);
    for release in releases {
        propose(coordinator, release).await.unwrap();
    }
}

fn grants(expected: &[(&str, usize)]) -> BTreeMap<String, usize> {
    expected.iter().map(|(tenant, count)| ((*tenant).to_owned(), *count)).collect()
}

/// Replays the whole history, and asserts that the grants fit the capacity at every revision.
/// Returns how many revisions changed an allocation.
fn assert_within_capacity(state: &State) -> usize {
    let history = state.history();
    assert_eq!(history.oldest().get(), 1, "all of it is kept");
    let mut held: BTreeMap<Key, Resources> = BTreeMap::new();
    let (mut capacity, mut checked) = (Resources::default(), 0);
    for event in history.from(history.oldest()) {
        for change in &event.changes {
            match change.current.as_ref().map(|record| &record.value) {
                Some(Record::Pool(pool)) => capacity = pool.capacity.clone(),
                Some(Record::Allocation(it)) if it.grant().is_some() => {
                    held.insert(change.key.clone(), it.amount.clone());
                }
                _ => _ = held.remove(&change.key),
            }
        }
        if event.changes.iter().any(|change| change.key.kind == Kind::Allocation) {
            checked += 1;
            let mut sum = Resources::default();
            held.values().for_each(|amount| sum.add(amount, 1));
            for (resource, sum) in sum.iter() {
                assert!(sum <= capacity.get(resource), "{sum} {resource} at {}", event.revision);
            }
        }
    }
    checked
}

#[tokio::test(crate = "simulated")]
async fn contending_tenants_get_fair_shares_and_a_closed_session_frees_its_grants() {
    let cluster = SimCluster::serving(3).await;
    let coordinator = cluster.node(2).coordinator();
    put_pool(coordinator, amount(0, 0), PoolPolicy::default()).await;
    // The distributor is paused so that all requests compete in one pass.
    set(coordinator, "distribute_enabled", 0).await;
    let (a, b) = (open(coordinator).await, open(coordinator).await);
    for _ in 0..6 {
        ask(coordinator, a, "a", amount(1, 4)).await;
        ask(coordinator, b, "b", amount(3, 1)).await;
    }
    assert_eq!(granted(&coordinator.view().state), grants(&[]), "the distributor is paused");
    set(coordinator, "distribute_enabled", 1).await;
    until_state(coordinator, |state| granted(state) == grants(&[("a", 3), ("b", 2)])).await;

    propose(coordinator, Command::CloseSession { id: b }).await.unwrap();
    let view = coordinator.read(Freshness::Linearizable, deadline()).await.unwrap();
    assert_eq!(granted(&view.state).get("b"), None, "released with the session");
    until_state(coordinator, |state| granted(state) == grants(&[("a", 4)])).await;
    for coordinator in cluster.nodes().map(Node::coordinator) {
        let view = coordinator.read(Freshness::Linearizable, deadline()).await.unwrap();
        assert!(assert_within_capacity(&view.state) >= 14);
        assert_eq!(view.state.check(), Ok(()));
    }
    cluster.shutdown().await;
}

/// Guarantee 28.
#[tokio::test(crate = "simulated")]
async fn a_preempted_raw_request_is_granted_to_nobody_else_until_its_holder_releases_it() {
    let cluster = SimCluster::serving(3).await;
    let coordinator = cluster.node(1).coordinator();
    let policy = PoolPolicy { grace_ms: 300, ..PoolPolicy::default() };
    put_pool(coordinator, amount(3, 0), policy).await;
    let (a, b) = (open(coordinator).await, open(coordinator).await);
    for _ in 0..3 {
        ask(coordinator, a, "a", amount(3, 0)).await;
    }
    until_state(coordinator, |state| granted(state) == grants(&[("a", 3)])).await;
    let wanted = ask(coordinator, b, "b", amount(3, 0)).await;
    until_state(coordinator, |state| is_evicted(state, a)).await;
    assert_eq!(granted(&coordinator.view().state), grants(&[("a", 3)]));
    release_revoked(coordinator).await;
    let shares = grants(&[("a", 2), ("b", 1)]);
    until_state(coordinator, |state| granted(state) == shares).await;
    let view = coordinator.view();
    assert_within_capacity(&view.state);
    let mut revoked_at = None;
    let mut ended = None;
    for event in view.state.history().from(view.state.history().oldest()) {
        for change in &event.changes {
            if let Some(Record::Allocation(it)) = change.current.as_ref().map(|it| &it.value)
                && let AllocationState::Revoking { until_ms, why, .. } = &it.state
            {
                assert_eq!((&why.request, event.origin.label.as_ref()), (&wanted, "distributor"));
                assert_eq!(event.origin.reason.as_ref(), "pool p: b below guarantee");
                assert_eq!(*until_ms, event.time_ms + 300);
                revoked_at = Some((change.key.clone(), *until_ms));
            } else if revoked_at.as_ref().is_some_and(|(key, _)| *key == change.key) {
                ended = ended.or(Some(event.time_ms));
            }
        }
    }
    let (_, until_ms) = revoked_at.expect("one was revoked");
    assert!(ended.expect("it ended") >= until_ms, "not before its grace period was over");
    cluster.shutdown().await;
}

#[tokio::test(crate = "simulated")]
async fn an_idle_grant_is_revoked_for_a_waiting_request() {
    let cluster = SimCluster::serving(1).await;
    let coordinator = cluster.node(1).coordinator();
    let policy = PoolPolicy { idle_timeout_ms: 400, ..PoolPolicy::default() };
    put_pool(coordinator, amount(0, 0), policy).await;
    let (a, b) = (open(coordinator).await, open(coordinator).await);
    let used = ask(coordinator, a, "a", amount(3, 0)).await;
    let idle = ask(coordinator, a, "a", amount(6, 0)).await;
    until_state(coordinator, |state| granted(state) == grants(&[("a", 2)])).await;
    let of = LoadId::Allocation(used.clone());
    let loads = vec![(of, Load { load_ppm: 500_000 })];
    assert_eq!(
        propose(coordinator, Command::ReportLoads { loads }).await,
        Ok(Reply::Changed { changed: 1 })
    );
    let waits = ask(coordinator, b, "b", amount(6, 0)).await;
    let has = |state: &State, id: &AllocationId| {
        state.allocation(id).is_some_and(|it| it.grant().is_some())
    };
    until_state(coordinator, |state| !revoked(state).is_empty()).await;
    tokio::time::sleep(std::time::Duration::from_secs(5)).await;
    assert!(has(&coordinator.view().state, &idle), "its holder may still use it");
    release_revoked(coordinator).await;
    until_state(coordinator, |state| has(state, &waits)).await;
    let view = coordinator.view();
    assert!(view.state.allocation(&idle).is_none() && has(&view.state, &used));
    assert_within_capacity(&view.state);
    cluster.shutdown().await;
}

#[tokio::test(crate = "simulated")]
async fn leader_changes_revoke_no_grant() {
    let cluster = SimCluster::serving(3).await;
    let coordinator = cluster.node(1).coordinator();
    let policy = PoolPolicy { idle_timeout_ms: 60_000, ..PoolPolicy::default() };
    put_pool(coordinator, amount(0, 0), policy).await;
    let a = open(coordinator).await;
    for _ in 0..4 {
        ask(coordinator, a, "a", amount(1, 4)).await;
    }
    until_state(coordinator, |state| granted(state) == grants(&[("a", 4)])).await;
    let epochs = |state: &State| -> Vec<_> {
        let all = state.records_of(Kind::Allocation);
        all.map(|(key, record)| (key.clone(), record.modified)).collect()
    };
    let before = epochs(&coordinator.view().state);
    for turn in 0..10 {
        let target = MemberId(turn % 3 + 1);
        let leads = coordinator.transfer_leader(Some(target), deadline()).await;
        assert_eq!(leads, Ok(target));
        // A new grant shows that the new leader has made a reconcile pass.
        let mark = ask(cluster.node(target.get()).coordinator(), a, "a", amount(0, 1)).await;
        until_state(coordinator, |state| {
            state.allocation(&mark).is_some_and(|it| it.grant().is_some())
        })
        .await;
        let epoch = coordinator.view().state.allocation(&mark).unwrap().grant().unwrap().epoch;
        let release = Command::ReleaseAllocation { id: mark, epoch: Some(epoch) };
        assert_eq!(propose(coordinator, release).await, Ok(Reply::Done));
    }
    let view = coordinator.read(Freshness::Linearizable, deadline()).await.unwrap();
    assert_eq!(epochs(&view.state), before, "the same grants");
    cluster.shutdown().await;
}

#[tokio::test(crate = "simulated")]
async fn the_resource_service_lists_in_pages_and_refuses_invalid_changes() {
    let cluster = SimCluster::serving(1).await;
    let coordinator = cluster.node(1).coordinator();
    let mut client = ResourceServiceClient::new(cluster.channel(MemberId(1)));
    let resources = |cpu: u64| v1::Resources { amounts: [("cpu".to_owned(), cpu)].into() };
    let pool = |cpu| v1::Pool {
        capacity: Some(resources(cpu)),
        tenants: [("a".to_owned(), v1::Tenant::default())].into(),
        ..v1::Pool::default()
    };
    let put_pool =
        |cpu| v1::PutPoolRequest { name: "p".into(), pool: Some(pool(cpu)), ..Default::default() };
    client.put_pool(put_pool(4)).await.unwrap();
    let held = open(coordinator).await;
    let holder = Some(v1::AllocationHolder {
        holder: Some(v1::allocation_holder::Holder::Session(held.into())),
    });
    let request = |tenant: &str, cpu| v1::RequestAllocationRequest {
        pool: "p".into(),
        tenant: tenant.into(),
        amount: Some(resources(cpu)),
        holder: holder.clone(),
        ..Default::default()
    };
    let first = client.request(request("a", 3)).await.unwrap().into_inner().allocation;
    let second = client.request(request("a", 3)).await.unwrap().into_inner().allocation;
    until_state(coordinator, |state| granted(state) == grants(&[("a", 1)])).await;
    let refused = client.request(request("nobody", 1)).await.unwrap_err();
    assert_eq!(refused.code(), Code::NotFound);
    let shrunk = client.put_pool(put_pool(2)).await.unwrap_err();
    assert_error(&shrunk, Code::ResourceExhausted, Reason::CapacityExceeded);

    let pools = client.list_pools(v1::ListPoolsRequest::default()).await.unwrap().into_inner();
    assert_eq!((pools.pools[0].grants, pools.pools[0].waiting), (1, 1));
    assert_eq!(pools.pools[0].granted, Some(resources(3)));
    // Page by page.
    let mut seen = Vec::new();
    let mut page = v1::ListAllocationsRequest { pool: "p".into(), limit: 1, ..Default::default() };
    loop {
        let answer = client.list_allocations(page.clone()).await.unwrap().into_inner();
        assert_eq!(answer.allocations.len(), 1);
        let key = answer.allocations[0].key.clone().unwrap().key;
        page.after = String::from_utf8(key.to_vec()).unwrap();
        seen.push(page.after.clone());
        if !answer.more {
            break;
        }
    }
    seen.sort();
    let mut both = vec![first.clone(), second.clone()];
    both.sort();
    assert_eq!(seen, both);
    let gone = v1::ListPoolsRequest { name: "q".into(), ..Default::default() };
    assert_eq!(client.list_pools(gone).await.unwrap_err().code(), Code::NotFound);
    // A waiting request is released without an epoch. A granted one needs its epoch.
    let release = |allocation: &str| v1::ReleaseAllocationRequest {
        allocation: allocation.into(),
        ..Default::default()
    };
    client.release(release(&second)).await.unwrap();
    let stale = client.release(release(&first)).await.unwrap_err();
    assert_eq!(stale.code(), Code::FailedPrecondition);
    let used = client.delete_pool(v1::DeletePoolRequest { name: "p".into(), context: None }).await;
    assert_eq!(used.unwrap_err().code(), Code::FailedPrecondition);
    cluster.shutdown().await;
}
