//! Rules for tenant isolation and access revocation, in addition to the permissions that a command
//! itself requires.
//!
//! Coordinators check them when a request arrives, at any feature level. Apply checks them only from
//! [`WITH_ISOLATION`](crate::base::level::WITH_ISOLATION) on, because members of older releases do not know them.

use super::{AccountName, Attribution, Need, Right, Role, listing::Visible, permission::is_within};
use crate::{
    allocations::{grant::PoolCommand, needs::source_of, pool::Holder},
    base::{
        id::SessionId,
        key::{AllocationId, Key, KeyRange, Kind, LoadId},
        name::Name,
    },
    registry::{
        policy::PolicyCommand,
        set::{Set, SetCommand, ShardSetOptions, declared::newly_declared},
    },
    store::{
        command::{ApplyNetwork, Command},
        record::{Network, Session},
        rejection::{Reason, Rejection},
        state::State,
    },
};

/// Checks that `account` exists and has permissions for all of `needs`.
///
/// # Errors
/// Fails with [`Reason::PermissionDenied`], which names the missing permission.
pub fn authorize(state: &State, account: &AccountName, needs: &[Need]) -> Result<(), Rejection> {
    state.existing_account(account)?;
    if !needs.iter().any(|need| need.is_partial) {
        return authorize_whole(state, account, needs);
    }
    let visible = Visible::to(state, account);
    let whole = needs.iter().filter(|need| !(need.is_partial && visible.overlaps(need)));
    authorize_whole(state, account, &whole.cloned().collect::<Vec<_>>())
}

fn authorize_whole(state: &State, account: &AccountName, needs: &[Need]) -> Result<(), Rejection> {
    state.allows(account, needs)?;
    let implied: Vec<_> = needs.iter().flat_map(subjects_of_loads).collect();
    if implied.is_empty() || state.allows(account, [&Need::read(KeyRange::all(Kind::Load))]).is_ok()
    {
        return Ok(());
    }
    state.allows(account, &implied)
}

/// Runs [`authorize_holdings`] for the account that opened the session, if it was limited by roles at
/// that time. The result changes only with [`State::access_changed`], or when the session releases
/// a record.
///
/// # Errors
/// Fails with [`Reason::PermissionDenied`], which names the missing permission.
pub fn authorize_renewal(state: &State, id: SessionId) -> Result<(), Rejection> {
    let opened_by = state.session(id).and_then(Session::attribution);
    let Some(Attribution { account, is_limited: true }) = opened_by else { return Ok(()) };
    authorize_holdings(state, &account, id)
}

/// Checks that an account exists, and may write everything that a session holds.
///
/// # Errors
/// Fails with [`Reason::PermissionDenied`], which names the missing permission.
pub fn authorize_holdings(
    state: &State,
    account: &AccountName,
    id: SessionId,
) -> Result<(), Rejection> {
    // The leader grants a partition's allocation to the owner, who needs no permission for that.
    let is_of_partition = |key: &Key| {
        let allocation = key.as_allocation().and_then(|id| state.allocation(&id));
        allocation.is_some_and(|it| matches!(it.holder, Holder::Partition(_)))
    };
    let held = state.bound_to(id).into_iter().flatten().filter(|key| !is_of_partition(key));
    let needs: Vec<_> = held.map(|key| Need::of(Right::Write, key.clone())).collect();
    authorize(state, account, &needs)
}

/// Checks the permissions that a command requires because of the records it refers to.
pub(super) fn authorize_targets(
    state: &State,
    account: &AccountName,
    command: &Command,
) -> Result<(), Rejection> {
    match command {
        Command::RequestAllocation(it) => may_use_tenant(state, account, &it.pool, &it.tenant),
        Command::Pool(PoolCommand::Acquire(it) | PoolCommand::AcquireFor(it, _)) => {
            may_use_tenant(state, account, &it.pool, &it.tenant)
        }
        Command::ReleaseAllocation { id, epoch: _ } => may_release(state, account, id),
        Command::ApplyNetwork(network) => may_charge(state, account, network),
        Command::ReshapeNetwork(it) => may_charge(state, account, &it.network),
        Command::DefineNetwork(it) => may_charge(state, account, &it.network),
        Command::Set(SetCommand::Create { options, .. }) => {
            may_charge_set(state, account, &Set::default(), options)
        }
        Command::Policy(PolicyCommand::Configure(name, change)) => {
            let Some(set) = state.value(&Key::set(name)) else { return Ok(()) };
            may_charge_set(state, account, set, change)
        }
        Command::Set(SetCommand::Declare { name, options }) => {
            let Some(set) = state.value::<Set>(&Key::set(name)) else { return Ok(()) };
            let change = newly_declared(state, name, options);
            if set.with(&change) != *set {
                state.allows(account, [&Need::of(Right::Admin, Key::network(name))])?;
            }
            may_charge_set(state, account, set, &change)
        }
        Command::Set(SetCommand::Add { name, needs, .. }) if !needs.needs.is_empty() => {
            let pool = state.value::<Set>(&Key::set(name)).and_then(|set| set.pool.as_ref());
            pool.map_or(Ok(()), |pool| may_use_pool(state, account, pool))
        }
        _ => Ok(()),
    }
}

/// Checks that `account` may use a set's pool if it changes what the set takes from it, and the tenant if it changes that.
fn may_charge_set(
    state: &State,
    account: &AccountName,
    stored: &Set,
    change: &ShardSetOptions,
) -> Result<(), Rejection> {
    let changed = stored.with(change);
    let Some((pool, tenant)) = source_of(&changed) else { return Ok(()) };
    if source_of(&changed) != source_of(stored) {
        may_use_pool(state, account, &pool)?;
        may_use_tenant(state, account, &pool, &tenant)
    } else if changed.needs != stored.needs {
        may_use_pool(state, account, &pool)
    } else {
        Ok(())
    }
}

fn may_use_pool(state: &State, account: &AccountName, pool: &Name) -> Result<(), Rejection> {
    state.allows(account, [&Need::of(Right::Write, Key::pool(pool))])
}

/// Checks that `account` may use the network's tenant. A network may always keep its current
/// tenant.
fn may_charge(
    state: &State,
    account: &AccountName,
    network: &ApplyNetwork,
) -> Result<(), Rejection> {
    let stored = state.value::<Network>(&Key::network(&network.name));
    let stored = stored.and_then(|it| it.spec.policy.source());
    match network.spec.policy.source() {
        Some((pool, tenant)) if stored != Some((pool, tenant)) => {
            may_use_tenant(state, account, pool, tenant)
        }
        _ => Ok(()),
    }
}

/// A tenant with the name of an account or a role is reserved for that account and the holders of that role.
fn may_use_tenant(
    state: &State,
    account: &AccountName,
    pool: &Name,
    tenant: &Name,
) -> Result<(), Rejection> {
    let is_reserved = state.get(&Key::of::<Role>(tenant)).is_some()
        || AccountName::parse(tenant.as_str()).is_some_and(|it| state.account(&it).is_some());
    let is_member = account.as_str() == tenant.as_str()
        || state.account(account).is_some_and(|it| it.roles.contains(tenant));
    if !is_reserved || is_member {
        return Ok(());
    }
    let why = format!("tenant {tenant} is reserved for the account or role of that name");
    administers(state, account, pool, &why)
        .map_err(|denied| Rejection { field: "tenant".into(), ..denied })
}

fn may_release(state: &State, account: &AccountName, id: &AllocationId) -> Result<(), Rejection> {
    let is_own = match state.allocation(id).map(|it| &it.holder) {
        None => true,
        Some(Holder::Session(session)) => state.owns_session(Some(account), *session).is_ok(),
        Some(Holder::Partition(partition)) => {
            state.allows(account, [&Need::of(Right::Write, Key::partition(partition))]).is_ok()
        }
    };
    if is_own {
        return Ok(());
    }
    administers(state, account, &id.pool, &format!("allocation {id} belongs to another account"))
}

/// Checks that `account` administers `pool`, and so may act for all its tenants. `why` goes into
/// the error message.
fn administers(
    state: &State,
    account: &AccountName,
    pool: &Name,
    why: &str,
) -> Result<(), Rejection> {
    state.allows(account, [&Need::of(Right::Admin, Key::pool(pool))]).map_err(|denied| {
        let message = format!("{why}, and {}", denied.message);
        Rejection { rule: denied.rule, ..Rejection::new(Reason::PermissionDenied, message) }
    })
}

/// The loads of workers and allocations share their keys with those of networks: `networks:a*` also matches
/// the worker `a1` and `allocation:pool/7`. Reading those needs the permission for their subjects.
fn subjects_of_loads(need: &Need) -> Vec<Need> {
    let reads_loads = |range: &&KeyRange| range.kind() == Kind::Load && !need.is_empty_range();
    let Some(range) = need.range.as_ref().filter(reads_loads) else { return Vec::new() };
    let start = match range {
        KeyRange::Single(key) => &key.bytes,
        KeyRange::Prefix(_, start) | KeyRange::Bounds { start, .. } => start,
    };
    let first_allocation = Key { kind: Kind::Load, bytes: LoadId::ALLOCATION.into() };
    let has_allocations =
        start.starts_with(&first_allocation.bytes) || range.contains(&first_allocation);
    let network = start.iter().position(|byte| *byte == b'/').map(|slash| &start[..=slash]);
    let has_workers = !network.is_some_and(|network| is_within(range, network));
    let subjects = [(has_allocations, Kind::Allocation), (has_workers, Kind::Worker)];
    let subjects = subjects.into_iter().filter(|(has, _)| *has);
    subjects.map(|(_, kind)| Need::read(KeyRange::all(kind))).collect()
}
