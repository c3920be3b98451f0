//! Guarantees, victims, long queues, shrinking and networks, through the real state machine.

use quorate_core::{
    AllocationId, AllocationState, Command, Holder, PartitionId, PoolChange, Reply,
    RequestAllocation, Resources, SessionId, TenantChange,
    fixtures::{chain, name, register_worker, resources},
    internal::lease::{Acquire, PoolCommand},
};
use quorate_plan::internal::describe_waits;

use super::leader::Leader;

/// The pool `p` with so many GPUs and ample memory. The tenants are `a`, `b`, and `g` with a guarantee of GPUs.
fn pool(gpus: u64, guarantee: u64) -> (Leader, SessionId) {
    let (mut leader, mut change) = (Leader::new(), PoolChange::default());
    change.capacity = [(name("gpu"), gpus), (name("memory"), 1_000)].into();
    change.tenants = ["a", "b", "g"].map(|it| (name(it), TenantChange::default())).into();
    change.tenants.get_mut(&name("g")).unwrap().guarantee = [(name("gpu"), guarantee)].into();
    leader.apply(Command::Pool(PoolCommand::Create(name("p"), Box::new(change))));
    let session = leader.open_session();
    (leader, session)
}

fn ask(
    leader: &mut Leader,
    session: SessionId,
    (tenant, priority): (&str, u32),
    amount: Resources,
) -> AllocationId {
    let (pool, tenant, holder) = (name("p"), name(tenant), Holder::Session(session));
    match leader.apply(Command::RequestAllocation(RequestAllocation {
        pool,
        tenant,
        amount,
        priority,
        holder,
        epoch: None,
    })) {
        Reply::RequestAllocation { id } => id,
        other => panic!("{other:?}"),
    }
}

fn gpus(count: u64) -> Resources {
    resources([("gpu", count)])
}

fn reason(leader: &Leader, id: &AllocationId) -> (u64, &'static str) {
    let wait = &describe_waits(&leader.state, &name("p"), leader.now_ms)[id];
    (wait.position, wait.reason)
}

#[test]
fn without_a_threshold_only_leases_are_protected_from_starvation() {
    let (mut leader, session) = pool(2, 0);
    let mut change = PoolChange::default();
    change.starving_after_ms = Some(0);
    leader.apply(Command::Pool(PoolCommand::Set(name("p"), Box::new(change))));
    ask(&mut leader, session, ("a", 0), gpus(1));
    leader.pass();
    ask(&mut leader, session, ("b", 1), gpus(2));
    leader.now_ms += 30_000;
    let small = ask(&mut leader, session, ("a", 0), gpus(1));
    assert_eq!(leader.pass().0, std::slice::from_ref(&small));
    let (pool, tenant) = (name("p"), name("g"));
    let lease = Acquire { pool, tenant, amount: gpus(2), priority: 0, session };
    leader.apply(Command::Pool(PoolCommand::Acquire(lease)));
    leader.now_ms += 30_000;
    leader.pass();
    leader.release(&small);
    let next = ask(&mut leader, session, ("a", 0), gpus(1));
    assert_eq!((leader.pass().0, reason(&leader, &next).1), (vec![], "reserved"));
}

#[test]
fn a_guarantee_counts_the_memory_of_its_victims_and_keeps_its_claim_when_they_queue_again() {
    let (mut leader, session) = pool(4, 2);
    let job = |gpus, memory| resources([("gpu", gpus), ("memory", memory)]);
    let held = [10, 10, 490, 490].map(|it| ask(&mut leader, session, ("a", 0), job(1, it)));
    leader.pass();
    let greedy = ask(&mut leader, session, ("g", 0), job(2, 990));
    assert_eq!(leader.pass(), (vec![], vec![]));
    let wait = &describe_waits(&leader.state, &name("p"), leader.now_ms)[&greedy];
    assert_eq!(wait.message, "it needs 990 memory, and 0 of 1000 are free");
    leader.release(&greedy);

    let claim = ask(&mut leader, session, ("g", 0), job(2, 900));
    assert_eq!(leader.pass().1, [held[3].clone(), held[2].clone()]);
    leader.release(&held[2]);
    ask(&mut leader, session, ("a", 0), job(1, 490));
    assert_eq!(leader.pass(), (vec![], vec![]));
    leader.release(&held[3]);
    assert_eq!(leader.pass().0, [claim]);
}

#[test]
fn a_guarantee_holds_beside_a_plentiful_resource_but_wins_no_larger_share_of_a_contested_one() {
    let (mut leader, session) = pool(2, 1);
    let held = ask(&mut leader, session, ("a", 0), resources([("gpu", 2), ("memory", 400)]));
    leader.pass();
    let other = ask(&mut leader, session, ("b", 0), resources([("memory", 700)]));
    let greedy = ask(&mut leader, session, ("g", 0), resources([("gpu", 1), ("memory", 601)]));
    assert_eq!(leader.pass(), (vec![], vec![]));
    leader.release(&greedy);
    leader.release(&other);
    let claim = ask(&mut leader, session, ("g", 0), resources([("gpu", 1), ("memory", 600)]));
    assert_eq!(leader.pass(), (vec![], vec![held.clone()]));
    assert_eq!(reason(&leader, &claim), (1, "revoking"));
    leader.release(&held);
    assert_eq!(leader.pass().0, [claim]);
}

#[test]
fn the_largest_tenant_gives_its_smallest_sufficient_grant_until_the_claim_is_withdrawn() {
    let (mut leader, session) = pool(12, 1);
    let grants = [("a", 9, 1), ("a", 9, 6), ("a", 9, 2), ("b", 0, 1), ("b", 0, 2)].map(
        |(tenant, priority, count)| {
            let id = ask(&mut leader, session, (tenant, priority), gpus(count));
            leader.pass();
            id
        },
    );
    let claim = ask(&mut leader, session, ("g", 0), gpus(1));
    assert_eq!(leader.pass().1, grants[..1]);
    let second = ask(&mut leader, session, ("g", 0), gpus(1));
    let is_revoked = |leader: &Leader| {
        matches!(
            leader.state.allocation(&grants[0]).unwrap().state,
            AllocationState::Revoking { .. }
        )
    };
    leader.release(&claim);
    assert_eq!(
        (leader.pass(), is_revoked(&leader)),
        ((vec![], vec![]), true),
        "another claim counts on it"
    );
    leader.release(&second);
    assert_eq!((leader.pass(), is_revoked(&leader)), ((vec![], vec![]), false));
}

#[test]
fn a_long_queue_hides_neither_a_request_that_fits_nor_a_claim() {
    let (mut leader, session) = pool(101, 40);
    let queue: Vec<_> = (0..700).map(|_| ask(&mut leader, session, ("a", 0), gpus(2))).collect();
    let small = ask(&mut leader, session, ("a", 0), gpus(1));
    assert_eq!(leader.pass().0, [&queue[..50], &[small]].concat());
    assert_eq!(reason(&leader, &queue[60]), (11, "pool_full"));
    (0..100).for_each(|_| drop(ask(&mut leader, session, ("g", 0), gpus(2))));
    assert_eq!(leader.pass().1.len(), 20);
}

#[test]
fn a_shrunk_pool_grants_nothing_above_its_capacity_and_still_keeps_its_guarantees() {
    let (mut leader, session) = pool(8, 1);
    let all: Vec<_> = (0..9).map(|_| ask(&mut leader, session, ("a", 0), gpus(1))).collect();
    leader.pass();
    let mut change = PoolChange::default();
    change.capacity.insert(name("gpu"), 6);
    leader.apply(Command::Pool(PoolCommand::Set(name("p"), Box::new(change))));
    leader.release(&all[0]);
    assert_eq!(leader.pass(), (vec![], vec![]));
    let claim = ask(&mut leader, session, ("g", 0), gpus(1));
    let revoked = leader.pass().1;
    assert_eq!(revoked.len(), 2);
    revoked.iter().for_each(|id| leader.release(id));
    assert_eq!((leader.pass().0, leader.state.check()), (vec![claim], Ok(())));
}

#[test]
fn a_starving_request_reserves_unless_a_network_holds_what_it_needs() {
    for has_network in [false, true] {
        let (mut leader, session) = pool(4, 0);
        if has_network {
            register_worker(&mut leader.state, "w");
            network(&mut leader, "n", "b");
        }
        ask(&mut leader, session, ("a", 0), gpus(1));
        leader.pass();
        ask(&mut leader, session, ("b", 0), gpus(4));
        leader.now_ms += 30_000;
        let small = ask(&mut leader, session, ("a", 0), gpus(1));
        assert_eq!(leader.pass().0.len(), usize::from(has_network));
        assert!(has_network || reason(&leader, &small) == (1, "reserved"));
    }
}

#[test]
fn a_request_of_higher_priority_lets_no_other_through_a_reservation() {
    let (mut leader, session) = pool(4, 0);
    ask(&mut leader, session, ("g", 0), gpus(1));
    leader.pass();
    ask(&mut leader, session, ("a", 0), gpus(4));
    leader.now_ms += 30_000;
    ask(&mut leader, session, ("a", 0), gpus(1));
    ask(&mut leader, session, ("b", 0), gpus(1));
    assert_eq!(leader.pass().0, []);
    let urgent = ask(&mut leader, session, ("a", 5), gpus(1));
    assert_eq!(leader.pass().0, [urgent]);
}

fn set(leader: &mut Leader, edit: impl FnOnce(&mut PoolChange)) {
    let mut change = PoolChange::default();
    edit(&mut change);
    leader.apply(Command::Pool(PoolCommand::Set(name("p"), Box::new(change))));
}

/// Short jobs of `small` keep four GPUs busy, and `a` asks for all. Tenant `holder` has the only licence, and ten older
/// requests of each of `waiters` wait for it. Everything needs some memory. Returns whether the large job runs in time.
fn large_job_runs(small: &str, holder: &str, waiters: &[&str]) -> bool {
    let (mut leader, session) = pool(4, 0);
    set(&mut leader, |change| change.capacity = [(name("licence"), 1)].into());
    let licence = resources([("licence", 1), ("memory", 1)]);
    let job = |gpus| resources([("gpu", gpus), ("memory", 10)]);
    ask(&mut leader, session, (holder, 0), licence.clone());
    leader.pass();
    for waiter in waiters.repeat(10) {
        ask(&mut leader, session, (waiter, 0), licence.clone());
    }
    leader.pass();
    leader.now_ms += 3_600_000;

    for _ in 0..6 {
        ask(&mut leader, session, (small, 0), job(1));
    }
    let mut running = leader.pass().0;
    let large = ask(&mut leader, session, ("a", 0), job(4));
    for _ in 0..40 {
        leader.now_ms += 1_000;
        leader.release(&running.remove(0));
        ask(&mut leader, session, (small, 0), job(1));
        running.extend(leader.pass().0);
        if running.contains(&large) {
            return true;
        }
    }
    false
}

#[test]
fn a_large_job_does_not_starve_whoever_holds_or_awaits_another_resource() {
    for small in ["a", "b"] {
        for holder in ["a", "b", "g"] {
            for waiters in [&[][..], &["a"], &["b"], &["g"], &["a", "b"]] {
                let case = format!("{small} runs small jobs, {holder} holds, {waiters:?} wait");
                assert!(large_job_runs(small, holder, waiters), "{case}");
            }
        }
    }
}

#[test]
fn a_request_that_names_other_resources_keeps_its_place_in_a_long_queue() {
    let (mut leader, session) = pool(20, 0);
    let queue: Vec<_> = (0..20).map(|_| ask(&mut leader, session, ("a", 0), gpus(1))).collect();
    ask(&mut leader, session, ("a", 0), resources([("gpu", 12), ("memory", 1)]));
    leader.now_ms += 30_000;
    assert_eq!(leader.pass().0, queue);
}

#[test]
fn nothing_is_reserved_for_a_request_that_an_earlier_reservation_of_its_tenant_excludes() {
    let (mut leader, session) = pool(4, 0);
    ask(&mut leader, session, ("g", 0), resources([("memory", 1_000)]));
    leader.pass();
    ask(&mut leader, session, ("a", 0), resources([("gpu", 1), ("memory", 1)]));
    ask(&mut leader, session, ("a", 0), gpus(4));
    leader.now_ms += 30_000;
    let small = ask(&mut leader, session, ("b", 0), gpus(1));
    assert_eq!(leader.pass().0, [small]);
}

fn list_gpus(leader: &mut Leader, names: &[&str]) {
    let names = names.iter().map(ToString::to_string).collect();
    set(leader, |change| change.units = [(name("gpu"), names)].into());
}

#[test]
fn a_grant_of_a_removed_unit_neither_occupies_the_pool_nor_is_preempted() {
    let (mut leader, session) = pool(4, 2);
    list_gpus(&mut leader, &["0", "1", "2", "3"]);
    let held = [1, 2].map(|count| ask(&mut leader, session, ("a", 0), gpus(count)));
    leader.pass();
    list_gpus(&mut leader, &["2", "3"]);
    let first = ask(&mut leader, session, ("g", 0), gpus(1));
    assert_eq!(leader.pass(), (vec![first], vec![]));

    let second = ask(&mut leader, session, ("g", 0), gpus(1));
    assert_eq!(leader.pass(), (vec![], vec![held[1].clone()]));
    leader.release(&held[1]);
    assert_eq!((leader.pass().0, leader.state.check()), (vec![second], Ok(())));
}

#[test]
fn a_removed_unit_still_counts_for_its_tenants_guarantee_and_limit() {
    let (mut leader, session) = pool(4, 1);
    list_gpus(&mut leader, &["0", "1", "2", "3"]);
    let mut limited = TenantChange::default();
    limited.limit = [(name("gpu"), Some(1))].into();
    set(&mut leader, |change| change.tenants = [(name("b"), limited)].into());
    for tenant in ["g", "b", "a"] {
        ask(&mut leader, session, (tenant, 0), gpus(1));
        leader.pass();
    }
    list_gpus(&mut leader, &["2", "3"]);
    let over = ask(&mut leader, session, ("b", 0), gpus(1));
    assert_eq!(leader.pass(), (vec![], vec![]));
    let wait = &describe_waits(&leader.state, &name("p"), leader.now_ms)[&over];
    assert_eq!(wait.message, "tenant b is limited to 1 gpu");

    list_gpus(&mut leader, &["2"]);
    ask(&mut leader, session, ("g", 0), gpus(1));
    assert_eq!(leader.pass(), (vec![], vec![]));
}

#[test]
fn a_victim_whose_unit_is_removed_is_spared() {
    let (mut leader, session) = pool(2, 1);
    list_gpus(&mut leader, &["0", "1"]);
    let held = [1, 1].map(|count| ask(&mut leader, session, ("a", 0), gpus(count)));
    leader.pass();
    ask(&mut leader, session, ("g", 0), gpus(1));
    assert_eq!(leader.pass().1, held[1..]);
    list_gpus(&mut leader, &["0"]);
    assert_eq!(leader.pass().1, held[..1]);
    let spared = leader.state.allocation(&held[1]).unwrap();
    assert!(matches!(spared.state, AllocationState::Granted(_)));
}

#[test]
fn a_network_on_removed_units_leaves_the_listed_ones_to_others() {
    let (mut leader, session) = pool(4, 1);
    list_gpus(&mut leader, &["0", "1", "2", "3"]);
    register_worker(&mut leader.state, "w");
    network(&mut leader, "n", "b");
    leader.pass();
    list_gpus(&mut leader, &["2", "3"]);
    let claim = ask(&mut leader, session, ("g", 0), gpus(1));
    let other = ask(&mut leader, session, ("a", 0), gpus(1));
    assert_eq!(leader.pass(), (vec![claim, other], vec![]));
    assert_eq!(leader.state.check(), Ok(()));
}

/// Applies a network of two partitions that need one GPU each, and returns their allocations.
fn network(leader: &mut Leader, network: &str, tenant: &str) -> Vec<AllocationId> {
    let mut applied = chain(network, 2);
    applied.spec.processes.iter_mut().for_each(|it| it.needs = gpus(1));
    applied.spec.policy.pool = Some(name("p"));
    applied.spec.policy.tenant = Some(name(tenant));
    leader.apply(Command::ApplyNetwork(applied));

    let partitions = [0, 1].map(|index| PartitionId::new(name(network), index));
    leader.apply(Command::RequireAllocations { partitions: partitions.to_vec() });
    partitions.iter().flat_map(|it| leader.state.required_by(it)).cloned().collect()
}

#[test]
fn a_network_is_granted_once_a_worker_can_take_it_and_revoked_as_a_unit() {
    let (mut leader, session) = pool(3, 2);
    let ids = network(&mut leader, "first", "a");
    assert_eq!((leader.pass().0, reason(&leader, &ids[0])), (vec![], (0, "no_worker")));
    register_worker(&mut leader.state, "w");
    network(&mut leader, "second", "b");
    assert_eq!(leader.pass().0, ids);
    assert_eq!(leader.pass().0, [], "the other network must not take half");
    ask(&mut leader, session, ("g", 0), gpus(2));
    assert_eq!(leader.pass().1, ids);
}

#[test]
fn of_two_networks_with_half_a_grant_the_newer_one_yields() {
    let (mut leader, _) = pool(2, 0);
    register_worker(&mut leader.state, "w");
    let first = network(&mut leader, "first", "a");
    let second = network(&mut leader, "second", "b");
    // As after an update that has added a partition to each.
    leader.apply(Command::GrantAllocations { ids: vec![first[0].clone(), second[0].clone()] });
    assert_eq!(leader.pass(), (vec![], vec![second[0].clone()]));
    assert_eq!(leader.pass(), (first[1..].to_vec(), vec![]));
}
