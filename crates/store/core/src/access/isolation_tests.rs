//! Tenants of a shared pool, deleted accounts, renewals and evictions.

use super::{
    isolation::{authorize, authorize_renewal},
    tests::{account, allow, ask, bound, state},
    *,
};
use crate::{
    AllocationId, ApplyNetwork, Grant, Holder, Kind, NoticeKind, PartitionState, Pool, Reply,
    RequestAllocation, SetCommand, Stamp, Tenant,
    allocations::clearance::{Awaited, Clearance},
    apply,
    fixtures::{accept, chain, name, partition, register_worker, resources},
    registry::policy::PolicyCommand,
    sessions::apply::eviction::{Eviction, is_evicted},
    streams::notice::of_event,
};

/// `alice` and `bob` have the role `some`. The pool `shared` has the tenants `alice`, `bob`, `some`, `other`
/// (a role that nobody has) and `open`.
fn with_pool(permissions: &[&str]) -> State {
    let mut state = state(permissions);
    let bob = AccessChange::PutAccount { name: account("bob"), roles: [name("some")].into() };
    let other = AccessChange::PutRole { name: name("other"), role: Role::default() };
    let tenants = ["alice", "bob", "some", "other", "open"].map(|it| (name(it), Tenant::default()));
    let pool =
        Pool { capacity: resources([("gpu", 9)]), tenants: tenants.into(), ..Pool::default() };
    let pool = Command::PutPool { name: name("shared"), pool };
    for command in [Command::SetAccess(bob), Command::SetAccess(other), pool] {
        accept(&mut state, &command);
    }
    state
}

fn open(state: &mut State, who: &str) -> SessionId {
    let open = Command::OpenSession { ttl_ms: 5_000, label: String::new() };
    match ask(state, who, open, None).outcome.result {
        Ok(Reply::OpenSession { id, .. }) => id,
        other => panic!("{other:?}"),
    }
}

fn request(tenant: &str, holder: Holder) -> Command {
    let (pool, tenant, amount) = (name("shared"), name(tenant), resources([("gpu", 1)]));
    let request = RequestAllocation { pool, tenant, amount, priority: 0, holder, epoch: None };
    Command::RequestAllocation(request)
}

fn allocate(state: &mut State, holder: Holder) -> AllocationId {
    match accept(state, &request("open", holder)) {
        Reply::RequestAllocation { id } => id,
        other => panic!("{other:?}"),
    }
}

fn is_denied(state: &State, who: &str, command: &Command) -> bool {
    let result = ask(&mut state.clone(), who, command.clone(), None).outcome.result;
    result.is_err_and(|it| it.reason == Reason::PermissionDenied)
}

/// Denied by apply, and on arrival also below the level at which apply denies it.
fn assert_denied_since_level_8(state: &State, who: &str, command: &Command) {
    assert!(is_denied(state, who, command), "{command:?}");
    let older = State { level: Level::new(7), ..state.clone() };
    assert!(!is_denied(&older, who, command), "old members apply the old rule");
    let who = Attribution { account: account(who), is_limited: true };
    assert!(older.permits(Some(&who), command, None).is_err());
}

#[test]
fn a_tenant_named_like_an_account_or_role_is_reserved() {
    let mut state = with_pool(&["write pools:shared", "admin networks"]);
    let session = Holder::Session(open(&mut state, "alice"));
    let network = |tenant: &str| {
        let mut network: ApplyNetwork = chain("n", 1);
        network.spec.policy.pool = Some(name("shared"));
        network.spec.policy.tenant = Some(name(tenant));
        Command::ApplyNetwork(network)
    };
    for tenant in ["alice", "some", "open"] {
        for command in [request(tenant, session.clone()), network(tenant)] {
            assert!(!is_denied(&state, "alice", &command), "{tenant}");
        }
    }
    for tenant in ["bob", "other"] {
        for command in [request(tenant, session.clone()), network(tenant)] {
            assert_denied_since_level_8(&state, "alice", &command);
        }
    }
    accept(&mut state, &network("other"));
    assert!(!is_denied(&state, "alice", &network("other")), "an administrator chose it");
    allow(&mut state, &["admin pools:shared"]);
    assert!(!is_denied(&state, "alice", &request("bob", session)));
}

#[test]
fn a_set_takes_from_a_pool_only_with_the_right_to_the_pool_and_its_tenant() {
    let options = |tenant: &str| crate::ShardSetOptions {
        pool: Some(name("shared")),
        tenant: Some(name(tenant)),
        ..Default::default()
    };
    let create = |tenant: &str| {
        Command::Set(SetCommand::Create { name: name("s"), count: None, options: options(tenant) })
    };
    let configure = |change| Command::Policy(PolicyCommand::Configure(name("s"), change));
    let mut state = with_pool(&["write pools:shared", "admin networks"]);
    assert!(is_denied(&state, "alice", &create("bob")));
    assert!(!is_denied(&state, "alice", &create("alice")));

    accept(&mut state, &create("open"));
    assert!(is_denied(&state, "alice", &configure(options("bob"))));
    let gpu = || [(name("gpu"), 1)].into();
    let needs = crate::PartitionNeeds { needs: gpu(), ..Default::default() };
    let more = [
        configure(crate::ShardSetOptions { needs: gpu(), ..Default::default() }),
        Command::Set(SetCommand::Add { name: name("s"), names: vec!["a".into()], needs }),
    ];
    assert!(more.iter().all(|command| !is_denied(&state, "alice", command)));
    let remove = Vec::new();
    let add = Command::Set(SetCommand::Change { name: name("s"), add: vec!["a".into()], remove });
    accept(&mut state, &add);
    accept(&mut state, &more[0]);

    allow(&mut state, &["admin networks"]);
    assert!(is_denied(&state, "alice", &more[1]) && is_denied(&state, "alice", &create("open")));
    assert!(!is_denied(&state, "alice", &add));
    let awaited = Clearance::of(&state).awaited(&partition("s/a"));
    assert!(matches!(awaited, Some(Awaited::Permission(_))), "{awaited:?}");
}

#[test]
fn a_worker_needs_to_administer_its_set_only_if_its_declaration_changes_it() {
    let standbys = |count| crate::ShardSetOptions { standbys: Some(count), ..Default::default() };
    let declare =
        |count| Command::Set(SetCommand::Declare { name: name("s"), options: standbys(count) });
    let mut state = with_pool(&["write networks:s"]);
    let create = SetCommand::Create { name: name("s"), count: None, options: standbys(1) };
    accept(&mut state, &Command::Set(create));
    assert!(!is_denied(&state, "alice", &declare(1)));
    assert!(is_denied(&state, "alice", &declare(2)));

    accept(&mut state, &declare(1));
    accept(&mut state, &Command::Policy(PolicyCommand::Configure(name("s"), standbys(3))));
    assert!(!is_denied(&state, "alice", &declare(1)));
    allow(&mut state, &["admin networks:s"]);
    assert!(!is_denied(&state, "alice", &declare(2)));
}

#[test]
fn an_allocation_is_released_by_its_holder_or_an_administrator() {
    let mut state = with_pool(&["write pools:shared", "write networks:own"]);
    for network in ["own", "foreign"] {
        accept(&mut state, &Command::ApplyNetwork(chain(network, 1)));
    }
    let [alice, bob] = ["alice", "bob"].map(|who| Holder::Session(open(&mut state, who)));
    let [own, foreign] = ["own/0", "foreign/0"].map(|id| Holder::Partition(partition(id)));
    let releases = [alice, own, bob, foreign]
        .map(|holder| Command::ReleaseAllocation { id: allocate(&mut state, holder), epoch: None });
    assert!(releases[..2].iter().all(|release| !is_denied(&state, "alice", release)));
    releases[2..].iter().for_each(|release| assert_denied_since_level_8(&state, "alice", release));
    allow(&mut state, &["admin pools:shared"]);
    assert!(releases.iter().all(|release| !is_denied(&state, "alice", release)));
}

#[test]
fn a_session_is_renewed_while_its_account_may_write_what_it_holds() {
    let all = ["write keys:bound", "write pools:shared"];
    let mut state = with_pool(&all);
    let session = open(&mut state, "alice");
    accept(&mut state, &bound(session));
    allocate(&mut state, Holder::Session(session));
    assert_eq!(authorize_renewal(&state, session), Ok(()));
    for (kept, lost) in [(all[0], all[1]), (all[1], all[0])] {
        allow(&mut state, &[kept]);
        assert_eq!(authorize_renewal(&state, session).unwrap_err().rule, lost);
    }

    let empty = open(&mut state, "alice");
    assert_eq!(authorize_renewal(&state, empty), Ok(()));
    accept(&mut state, &Command::SetAccess(AccessChange::DeleteAccount { name: account("alice") }));
    assert!(authorize_renewal(&state, empty).is_err());
    let open = Command::OpenSession { ttl_ms: 5_000, label: String::new() };
    assert_denied_since_level_8(&state, "alice", &open);
}

#[test]
fn a_prefix_of_networks_does_not_cover_the_loads_of_workers_and_allocations() {
    let reads = |permissions: &[&str], prefix: &'static str| {
        let need = Need::read(KeyRange::Prefix(Kind::Load, prefix.into()));
        authorize(&state(permissions), &account("alice"), &[need]).is_ok()
    };
    assert!(reads(&["read networks:a*"], "ads/"));
    assert!(!reads(&["read networks:a*"], "ads"));
    assert!(reads(&["read networks:a*", "read workers"], "ads"));
    for prefix in ["a", "allocation:pool/"] {
        assert!(!reads(&["read networks:a*", "read workers"], prefix));
        assert!(reads(&["read networks:a*", "read workers", "read pools"], prefix));
        assert!(reads(&["read networks"], prefix));
    }
}

/// 21.
#[test]
fn an_eviction_frees_nothing_before_the_session_ends() {
    let mut state = state(&[]);
    let owner = register_worker(&mut state, "w");
    accept(&mut state, &Command::ApplyNetwork(chain("n", 1)));
    let grants = vec![Grant { partition: partition("n/0"), owner: owner.clone() }];
    accept(&mut state, &Command::AssignPartitions { grants });
    let evict = Command::Evict(Eviction::Worker(name("w")));
    let older = State { level: Level::new(7), ..state.clone() };
    assert_eq!(older.admits(&evict).unwrap_err().reason, Reason::LevelTooLow);

    assert!(!is_evicted(&state, owner.session));
    let event = apply(&mut state, Stamp::at(1), &evict).event.unwrap();
    assert_eq!(of_event(&event)[0].kind, NoticeKind::SessionEvicted);
    assert!(is_evicted(&state, owner.session));
    let held = state.partition(&partition("n/0")).unwrap();
    assert_eq!((held.owner.as_ref(), held.state), (Some(&owner), PartitionState::Releasing));
    assert_eq!(state.check(), Ok(()));
    let again = apply(&mut state, Stamp::at(1), &Command::Evict(Eviction::Session(owner.session)));
    assert!(again.outcome.result.is_ok() && again.event.is_none());

    accept(&mut state, &Command::CloseSession { id: owner.session });
    let down = apply(&mut state, Stamp::at(1), &evict).outcome.result.unwrap_err();
    assert_eq!(down.message, "worker w is already down");
}

#[test]
fn a_pending_definition_needs_the_permissions_that_applying_it_needs() {
    use crate::dataflow::deployment::{Deployment, PendingDefinition, pending_key};
    let pending = |pool: Option<&str>| {
        let mut spec = chain("n", 1).spec;
        spec.policy.pool = pool.map(name);
        let value = Deployment::Pending(PendingDefinition::new(spec, None, false).into()).encode();
        let entry = crate::Entry { value: value.into(), session: None };
        crate::fixtures::put(
            crate::Key::entry(pending_key(&name("n"))),
            crate::Record::Entry(entry),
        )
    };
    assert!(is_denied(&with_pool(&["write networks:n"]), "alice", &pending(None)));
    let admin = with_pool(&["admin networks:n"]);
    assert!(!is_denied(&admin, "alice", &pending(None)));
    assert!(is_denied(&admin, "alice", &pending(Some("shared"))));
}
