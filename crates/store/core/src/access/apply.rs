//! Roles and accounts.
//!
//! Invariants: an account refers only to existing roles; a token's secret is never stored.

use std::{collections::BTreeSet, sync::Arc};

use crate::{
    access::{
        AccessChange, Account, AccountName, Role, Token,
        lost_pools::{self, PoolChange},
    },
    base::{
        key::{Key, KeyRange, Kind},
        level::WITH_TEAMS,
        name::Name,
    },
    registry::policy::LostPools,
    store::{
        apply::draft::Draft,
        kind::RecordValue,
        record::Record,
        rejection::{Reason, Rejection},
        reply::Reply,
    },
};

/// Maximum number of permissions per role.
const PERMISSIONS_MAX: usize = 256;
/// Maximum number of roles in a cluster.
const ROLES_MAX: usize = 1_000;
/// Maximum number of roles per account.
const ACCOUNT_ROLES_MAX: usize = 64;
/// Maximum number of accounts in a cluster.
const ACCOUNTS_MAX: usize = 10_000;
/// Maximum number of tokens per account.
const TOKENS_MAX: usize = 16;

/// Applies a change to roles or accounts. Repeating it changes nothing.
pub(crate) fn set(draft: &mut Draft<'_>, change: &AccessChange) -> Result<Reply, Rejection> {
    match change {
        AccessChange::PutRole { name, role } => put_role(draft, name, role)?,
        AccessChange::DeleteRole { name } => delete_role(draft, name)?,
        AccessChange::PutAccount { name, roles } => put_account(draft, name, roles)?,
        AccessChange::DeleteAccount { name } => {
            account(draft, name)?;
            draft.delete(&Key::of::<Account>(name));
        }
        AccessChange::AddToken { account: name, id, token } => add_token(draft, name, id, token)?,
        AccessChange::RemoveToken { account: name, id } => {
            let mut account = account(draft, name)?;
            if account.tokens.remove(id).is_none() {
                return Err(missing("id", format!("account {name} has no token {id}")));
            }
            put(draft, name, account);
        }
    }

    // The leader then reconciles the allocations, so their number cannot block a revocation.
    for PoolChange { network, pool, is_lost } in lost_pools::after(draft.state(), change) {
        draft.remember_since(WITH_TEAMS, &LostPools(&network), |pools| {
            pools.remove(&pool);
            pools.extend(is_lost.then_some(pool));
        });
    }
    Ok(Reply::Done)
}

fn put_role(draft: &mut Draft<'_>, name: &Name, role: &Role) -> Result<(), Rejection> {
    at_most("permissions", role.permissions.len(), PERMISSIONS_MAX)?;
    for (at, permission) in role.permissions.iter().enumerate() {
        let invalid = |rule: String| Rejection::invalid(format!("permissions[{at}]"), rule);
        permission.validate().map_err(|error| invalid(error.to_string()))?;
    }
    let key = Key::of::<Role>(name);
    check_count_limit(draft, &key, ROLES_MAX)?;
    let record = Record::Role(Arc::new(role.clone()));
    if draft.get(&key).is_none_or(|known| known.value != record) {
        draft.put(&key, record);
    }
    Ok(())
}

fn delete_role(draft: &mut Draft<'_>, name: &Name) -> Result<(), Rejection> {
    let key = Key::of::<Role>(name);
    if draft.get(&key).is_none() {
        return Err(missing("name", format!("there is no role {name}")));
    }
    let all = KeyRange::all(Kind::Account);
    let has_it = |record: &Record| Account::of(record).is_some_and(|it| it.roles.contains(name));
    let holder = draft.range(&all).find(|(_, record)| has_it(&record.value));
    if let Some((holder, _)) = holder {
        let message = format!("{holder} has role {name}");
        return Err(Rejection::new(Reason::PreconditionFailed, message));
    }
    draft.delete(&key);
    Ok(())
}

fn put_account(
    draft: &mut Draft<'_>,
    name: &AccountName,
    roles: &BTreeSet<Name>,
) -> Result<(), Rejection> {
    at_most("roles", roles.len(), ACCOUNT_ROLES_MAX)?;
    for (at, role) in roles.iter().enumerate() {
        if draft.get(&Key::of::<Role>(role)).is_none() {
            return Err(missing(&format!("roles[{at}]"), format!("there is no role {role}")));
        }
    }
    let key = Key::of::<Account>(name);
    check_count_limit(draft, &key, ACCOUNTS_MAX)?;
    let known = account(draft, name).ok();
    if known.as_ref().is_none_or(|known| known.roles != *roles) {
        put(draft, name, Account { roles: roles.clone(), ..known.unwrap_or_default() });
    }
    Ok(())
}

fn add_token(
    draft: &mut Draft<'_>,
    name: &AccountName,
    id: &Name,
    token: &Token,
) -> Result<(), Rejection> {
    let mut account = account(draft, name)?;
    let now = draft.state().time_ms();
    if token.ends_ms <= now {
        return Err(Rejection::invalid("ends_ms", "must be in the future"));
    }
    // Drop expired tokens so that they do not count against the limit.
    account.tokens.retain(|_, known| known.ends_ms > now);
    match account.tokens.get(id) {
        Some(known) if known == token => return Ok(()),
        Some(_) => {
            let message = format!("account {name} has a token {id}");
            return Err(Rejection {
                field: "id".into(),
                ..Rejection::new(Reason::AlreadyExists, message)
            });
        }
        None => account.tokens.insert(id.clone(), token.clone()),
    };
    at_most("tokens", account.tokens.len(), TOKENS_MAX)?;
    put(draft, name, account);
    Ok(())
}

fn account(draft: &Draft<'_>, name: &AccountName) -> Result<Account, Rejection> {
    let found = draft.get(&Key::of::<Account>(name)).and_then(|it| Account::of(&it.value)).cloned();
    found.ok_or_else(|| missing("account", format!("there is no account {name}")))
}

fn put(draft: &mut Draft<'_>, name: &AccountName, account: Account) {
    draft.put(&Key::of::<Account>(name), Record::Account(Arc::new(account)));
}

/// Checks that writing `key` does not raise the number of records of its kind above `max`.
fn check_count_limit(draft: &Draft<'_>, key: &Key, max: usize) -> Result<(), Rejection> {
    if draft.get(key).is_some() {
        return Ok(());
    }
    let count = draft.range(&KeyRange::all(key.kind)).count() + 1;
    at_most("name", count, max)
}

fn at_most(field: &str, count: usize, max: usize) -> Result<(), Rejection> {
    if count <= max { Ok(()) } else { Err(Rejection::invalid(field, format!("at most {max}"))) }
}

fn missing(field: &str, message: String) -> Rejection {
    Rejection { field: field.into(), ..Rejection::new(Reason::NotFound, message) }
}
