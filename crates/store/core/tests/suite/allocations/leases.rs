//! Leases, named units and partial changes of pools.

use quorate_core::{
    AllocationId, Command, EndReason, Grant, GrantEnd, Level, Owner, PoolChange, Preemption,
    Reason, Reply, Revocation, RevocationCause, SessionId, Stamp, State, TenantChange, apply,
    fixtures::{
        accept, chain, empty_state, name, open_session, partition, register_worker, resources,
    },
    internal::{
        is_evicted,
        lease::{ALLOWANCE_MS, Acquire, PoolCommand, Use, status_of},
    },
};

fn run(state: &mut State, after_ms: u64, command: Command) -> Result<Reply, Reason> {
    let applied = apply(state, Stamp::at(state.time_ms() + after_ms), &command);
    assert_eq!(state.check(), Ok(()));
    applied.outcome.result.map_err(|it| it.reason)
}

fn change(edit: impl FnOnce(&mut PoolChange)) -> Box<PoolChange> {
    let mut change = Box::default();
    edit(&mut change);
    change
}

fn set(state: &mut State, edit: impl FnOnce(&mut PoolChange)) -> Result<Reply, Reason> {
    run(state, 0, Command::Pool(PoolCommand::Set(name("p"), change(edit))))
}

fn units(names: &[&str]) -> impl FnOnce(&mut PoolChange) {
    |it| _ = it.units.insert(name("gpu"), names.iter().map(ToString::to_string).collect())
}

fn with_pool(edit: impl FnOnce(&mut PoolChange)) -> State {
    let mut state = empty_state();
    accept(&mut state, &Command::RaiseLevel { to: Level::NEWEST });
    accept(&mut state, &Command::Pool(PoolCommand::Create(name("p"), change(edit))));
    state
}

fn acquire(
    state: &mut State,
    session: SessionId,
    tenant: &str,
    amount: (&str, u64),
) -> Result<AllocationId, Reason> {
    let lease = Acquire {
        pool: name("p"),
        tenant: name(tenant),
        amount: resources([amount]),
        priority: 0,
        session,
    };
    match run(state, 0, Command::Pool(PoolCommand::Acquire(lease)))? {
        Reply::RequestAllocation { id } => Ok(id),
        other => panic!("{other:?}"),
    }
}

/// Requests GPUs in a new session, and grants them if they fit.
fn lease(state: &mut State, gpus: u64) -> (AllocationId, SessionId) {
    let session = open_session(state, "");
    let id = acquire(state, session, "default", ("gpu", gpus)).unwrap();
    run(state, 0, Command::GrantAllocations { ids: vec![id.clone()] }).unwrap();
    (id, session)
}

fn units_of(state: &State, id: &AllocationId) -> String {
    status_of(state, id).unwrap().units.values().map(|it| it.join(",")).collect()
}

fn preempt(state: &mut State, id: &AllocationId) {
    let epoch = state.allocation(id).unwrap().grant().unwrap().epoch;
    let why = Preemption { request: id.clone(), tenant: name("other"), resource: name("gpu") };
    run(
        state,
        0,
        Command::RevokeAllocations { revocations: vec![Revocation { id: id.clone(), epoch, why }] },
    )
    .unwrap();
}

#[test]
fn neither_a_deadline_nor_an_operator_ends_a_lease_before_its_session() {
    for cause in [RevocationCause::Preempted, RevocationCause::Idle, RevocationCause::Released] {
        let mut state = with_pool(|it| {
            (it.capacity, it.idle_timeout_ms) = ([(name("gpu"), 1)].into(), Some(1_000))
        });
        let (id, session) = lease(&mut state, 1);
        let epoch = state.allocation(&id).unwrap().grant().unwrap().epoch;
        let end =
            |why| Command::EndAllocations { ends: vec![GrantEnd { id: id.clone(), epoch, why }] };
        match cause {
            RevocationCause::Preempted => preempt(&mut state, &id),
            RevocationCause::Idle => drop(run(&mut state, 1_000, end(EndReason::Idle))),
            _ => drop(run(
                &mut state,
                0,
                Command::ReleaseAllocation { id: id.clone(), epoch: Some(epoch) },
            )),
        }
        assert_eq!(status_of(&state, &id).unwrap().cause, Some(cause));
        let enforce = || Command::Pool(PoolCommand::Enforce(id.clone()));
        assert_eq!(
            run(&mut state, 30_000, end(EndReason::GraceOver)),
            Ok(Reply::Changed { changed: 0 })
        );
        assert_eq!(run(&mut state, ALLOWANCE_MS - 1, enforce()), Ok(Reply::Changed { changed: 0 }));
        run(&mut state, 1, enforce()).unwrap();
        run(&mut state, 0, Command::Pool(PoolCommand::Restore(vec![(id.clone(), epoch)]))).unwrap();
        assert!(is_evicted(&state, session));
        assert_eq!(state.allocation(&id).unwrap().state.as_str(), "revoking");
        run(&mut state, 0, Command::CloseSession { id: session }).unwrap();
        assert!(state.pool_use(&name("p")).is_none());
    }
}

#[test]
fn a_request_is_idempotent_and_an_impossible_one_is_refused() {
    let mut state = with_pool(units(&["0", "1"]));
    let session = open_session(&mut state, "");
    assert_eq!(acquire(&mut state, session, "default", ("gpu", 3)), Err(Reason::CapacityExceeded));
    assert_eq!(acquire(&mut state, session, "default", ("gpus", 1)), Err(Reason::CapacityExceeded));
    assert_eq!(acquire(&mut state, session, "team", ("gpu", 1)), Err(Reason::NotFound));
    let first = acquire(&mut state, session, "default", ("gpu", 2)).unwrap();
    assert_eq!(acquire(&mut state, session, "default", ("gpu", 2)), Ok(first));
    let mut limited = TenantChange::default();
    limited.limit.insert(name("gpu"), Some(1));
    set(&mut state, |it| _ = it.tenants.insert(name("team"), limited)).unwrap();
    let session = open_session(&mut state, "");
    assert_eq!(acquire(&mut state, session, "default", ("gpu", 1)), Err(Reason::NotFound));
    assert_eq!(acquire(&mut state, session, "team", ("gpu", 2)), Err(Reason::CapacityExceeded));
}

#[test]
fn each_grant_has_its_own_units_and_a_removed_unit_is_not_granted_again() {
    let mut state = with_pool(units(&["a", "b", "c", "d"]));
    let [(first, holder), (second, _)] = [2, 1].map(|gpus| lease(&mut state, gpus));
    assert_eq!([&first, &second].map(|it| units_of(&state, it)), ["a,b", "c"]);
    set(&mut state, units(&["b", "d"])).unwrap();
    let [(free, _), (third, _)] = [1, 1].map(|gpus| lease(&mut state, gpus));
    assert_eq!([&free, &third].map(|id| units_of(&state, id)), ["d", ""]);
    run(&mut state, 0, Command::CloseSession { id: holder }).unwrap();
    run(&mut state, 0, Command::GrantAllocations { ids: vec![third.clone()] }).unwrap();
    assert_eq!(units_of(&state, &third), "b");
    assert_eq!(
        set(&mut state, |it| _ = it.capacity.insert(name("gpu"), 9)),
        Err(Reason::PreconditionFailed)
    );
    for wrong in [&["a", "a"][..], &["a,b"], &[""]] {
        assert_eq!(set(&mut state, units(wrong)), Err(Reason::InvalidField), "{wrong:?}");
    }
}

#[test]
fn creating_a_pool_again_never_changes_it() {
    let mut state = with_pool(units(&["a", "b"]));
    let create = |state: &mut State, names| {
        let command = Command::Pool(PoolCommand::Create(name("p"), change(units(names))));
        crate::keys::expiry::run(state, 1, &command)
    };
    assert_eq!(create(&mut state, &["a", "b"]), Ok(()));

    set(&mut state, units(&["b"])).unwrap();
    let revision = state.revision();
    for names in [&["a", "b"][..], &["a"]] {
        assert_eq!(create(&mut state, names), Err(Reason::AlreadyExists));
    }
    assert_eq!(state.revision(), revision);
}

#[test]
fn a_granted_unit_cannot_be_renamed() {
    let mut state = with_pool(units(&["0", "1"]));
    lease(&mut state, 1);
    assert_eq!(set(&mut state, units(&["a", "1"])), Err(Reason::PreconditionFailed));

    // A free unit can be renamed, and a granted one replaced in two changes.
    for names in [&["0", "b"][..], &["0", "b", "c"], &["b", "c"], &["0", "b"]] {
        assert_eq!(set(&mut state, units(names)), Ok(Reply::Done), "{names:?}");
    }

    let mut old = empty_state();
    accept(&mut old, &Command::RaiseLevel { to: Level::new(12) });
    accept(&mut old, &Command::Pool(PoolCommand::Create(name("p"), change(units(&["0"])))));
    lease(&mut old, 1);
    assert_eq!(
        set(&mut old, units(&["a"])),
        Ok(Reply::Done),
        "an old log replays as it was applied"
    );
}

#[test]
fn below_level_12_a_removed_unit_takes_capacity_while_it_is_granted() {
    let mut state = empty_state();
    accept(&mut state, &Command::RaiseLevel { to: Level::new(11) });
    accept(&mut state, &Command::Pool(PoolCommand::Create(name("p"), change(units(&["a", "b"])))));
    lease(&mut state, 1);
    set(&mut state, units(&["b"])).unwrap();
    let (waiting, _) = lease(&mut state, 1);
    assert_eq!(units_of(&state, &waiting), "");
}

#[test]
fn a_change_leaves_the_rest_of_a_pool_alone() {
    let mut state = with_pool(|it| {
        (it.capacity, it.grace_ms) = ([(name("gpu"), 4), (name("seat"), 1)].into(), Some(7))
    });
    let edits: [fn(&mut TenantChange); 2] =
        [|it| it.weight = Some(3), |it| _ = it.guarantee.insert(name("gpu"), 2)];
    for (tenant, edit) in [("a", edits[0]), ("b", edits[0]), ("a", edits[1])] {
        set(&mut state, |it| edit(it.tenants.entry(name(tenant)).or_default())).unwrap();
    }
    set(&mut state, |it| _ = it.capacity.insert(name("gpu"), 3)).unwrap();
    let pool = state.pool(&name("p")).unwrap();
    assert_eq!(
        (&pool.capacity, pool.policy.grace_ms, pool.policy.starving_after_ms),
        (&resources([("gpu", 3), ("seat", 1)]), 7, 30_000)
    );
    assert_eq!(
        pool.tenants.values().map(|it| (it.weight, it.guarantee.len())).collect::<Vec<_>>(),
        [(3, 1), (3, 0)]
    );
    assert_eq!(
        set(&mut state, |it| _ = it.capacity.insert(name("gpu"), 1)),
        Err(Reason::InvalidField)
    );
    assert_eq!(
        set(&mut state, |it| _ = it.removed_tenants.insert(name("c"))),
        Err(Reason::NotFound)
    );
}

/// Applies the network `n`, whose one partition needs so many GPUs, and reconciles its requirement.
fn need(state: &mut State, gpus: u64) {
    let mut network = chain("n", 1);
    network.spec.processes[0].needs = resources([("gpu", gpus)]);
    (network.spec.policy.pool, network.spec.policy.tenant) = (Some(name("p")), Some(name("t")));
    network.basis = state.get(&quorate_core::Key::network(&name("n"))).map(|it| it.modified);
    run(state, 0, Command::ApplyNetwork(network)).unwrap();
    run(state, 0, Command::RequireAllocations { partitions: vec![partition("n/0")] }).unwrap();
}

fn report(state: &mut State, (id, owner): &(AllocationId, Owner), gpus: u64) {
    let uses =
        vec![Use { id: id.clone(), basis: state.revision(), amount: resources([("gpu", gpus)]) }];
    assert_eq!(
        run(state, 0, Command::Pool(PoolCommand::Report(owner.session, uses))),
        Ok(Reply::Changed { changed: 1 })
    );
}

fn leased_partition() -> (State, (AllocationId, Owner)) {
    let mut state = with_pool(|it| {
        (it.capacity, it.tenants) =
            ([(name("gpu"), 3)].into(), [(name("t"), TenantChange::default())].into())
    });
    need(&mut state, 2);
    let (owner, id) = (
        register_worker(&mut state, "w"),
        state.required_by(&partition("n/0")).next().unwrap().clone(),
    );
    accept(&mut state, &Command::GrantAllocations { ids: vec![id.clone()] });
    accept(
        &mut state,
        &Command::AssignPartitions {
            grants: vec![Grant { partition: partition("n/0"), owner: owner.clone() }],
        },
    );
    let held = (id, owner);
    report(&mut state, &held, 2);
    (state, held)
}

fn granted(state: &State) -> u128 {
    state.pool_use(&name("p")).map_or(0, |it| it.granted.get(&name("gpu")))
}

#[test]
fn a_workers_lease_shrinks_after_its_report_and_ends_with_its_release() {
    let (mut state, held) = leased_partition();
    need(&mut state, 1);
    assert_eq!(granted(&state), 2);
    report(&mut state, &held, 1);
    need(&mut state, 1);
    assert_eq!(granted(&state), 1);
    let unused = |state: &State| {
        let uses = vec![Use { id: held.0.clone(), basis: state.revision(), amount: resources([]) }];
        Command::Pool(PoolCommand::Report(held.1.session, uses))
    };
    need(&mut state, 4);
    assert_eq!(status_of(&state, &held.0).unwrap().cause, Some(RevocationCause::Changed));
    let unused = unused(&state);
    run(&mut state, 0, unused).unwrap();
    assert_eq!(granted(&state), 1);
    let epoch = state.partition(&partition("n/0")).unwrap().epoch.unwrap();
    run(&mut state, 0, Command::ReleasePartition { id: partition("n/0"), epoch }).unwrap();
    assert_eq!(granted(&state), 0);
}

#[test]
fn the_lease_of_a_deleted_network_lasts_until_its_owner_has_stopped() {
    let (mut state, _) = leased_partition();
    run(&mut state, 0, Command::DeleteNetwork { name: name("n") }).unwrap();
    assert_eq!(granted(&state), 2);
    let epoch = state.partition(&partition("n/0")).unwrap().epoch.unwrap();
    run(&mut state, 0, Command::ReleasePartition { id: partition("n/0"), epoch }).unwrap();
    assert!(state.pool_use(&name("p")).is_none());
}
