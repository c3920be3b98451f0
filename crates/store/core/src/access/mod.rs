//! Role-based access control (RBAC), and quotas on what the store may hold.
//!
//! ```text
//! account --> roles --> permissions: a right on an area, or on some names in it
//!                             |
//! command, filter, read --> needs: a permission must cover each, or the request is denied
//! ```
//!
//! This folder defines roles, accounts and the permissions that each command requires. For example,
//! an administrator sends `SetAccess` three times: to create a `Role` with the permission `write
//! keys:orders/*`, to create an `Account` with that role, and to add a token to it. The account may
//! then put `orders/1`, but not `billing/1`. A write is authorized when it arrives and again when
//! it is applied, so it fails if the role was removed in between. `SetQuota` can then limit the
//! bytes below `orders/`, or those of the whole store.
//!
//! # Invariants
//!
//! - Whatever no permission allows is denied to an account that roles limit.
//! - Every command declares the permissions that it needs. One that does not fails to compile.
//! - An account refers only to existing roles.
//! - A token's secret is never stored, only its SHA-256 hash.
//! - Apply enforces quotas, so concurrent writers cannot overshoot them. A command that makes
//!   nothing grow is never rejected for a quota, and sessions and locks have a reserve beyond it.
//!
//! This folder must not know how callers authenticate, or what unauthenticated callers may do.
//!
//! `need` maps commands and filters to permissions, and `attribution` records the account behind a
//! change or a session. `isolation` keeps tenants apart, `listing` omits from a list what its
//! reader may not see, and `lost_pools` tracks the networks that lose a pool when roles change.

mod account;
pub(crate) mod apply;
mod attribution;
pub(crate) mod isolation;
#[cfg(test)]
mod isolation_tests;
pub(crate) mod listing;
pub(crate) mod lost_pools;
mod need;
pub(crate) mod permission;
pub(crate) mod quota;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

pub use account::{AccountName, InvalidAccountName};
pub use attribution::{Attribution, account_and_label};
pub use need::Need;
pub use permission::{Area, InvalidPermission, Permission, Right};

use crate::{
    base::{
        id::{Revision, SessionId},
        key::{Key, KeyRange},
        level::{Level, WITH_ISOLATION, WITH_TEAMS},
        name::Name,
    },
    store::{
        command::{Call, Command},
        record::{Session, Worker},
        rejection::{Reason, Rejection},
        state::State,
    },
};

/// A set of permissions that can be assigned to accounts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Role {
    /// The granted permissions. Anything that none of them allows is denied.
    pub permissions: BTreeSet<Permission>,
}

/// A user of the cluster: a person or a program. Authenticates with the name in a certificate, or
/// with a token.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Account {
    /// The account's roles. It has the union of their permissions.
    pub roles: BTreeSet<Name>,
    /// The account's tokens, by id.
    pub tokens: BTreeMap<Name, Token>,
}

/// The stored form of a token. Only the holder knows the secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    /// The SHA-256 hash of the secret, which is 32 random bytes.
    pub sha256: [u8; 32],
    /// The expiry time, in milliseconds since the Unix epoch.
    pub ends_ms: u64,
}

/// A change to a role or an account.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccessChange {
    /// Creates or replaces a role.
    PutRole {
        /// The role name.
        name: Name,
        /// The new definition of the role.
        role: Role,
    },
    /// Deletes a role that is not assigned to any account.
    DeleteRole {
        /// The role name.
        name: Name,
    },
    /// Creates an account, or replaces its roles. Its tokens are kept.
    PutAccount {
        /// The account name.
        name: AccountName,
        /// The complete new set of roles.
        roles: BTreeSet<Name>,
    },
    /// Deletes an account with its tokens.
    DeleteAccount {
        /// The account name.
        name: AccountName,
    },
    /// Adds a token to an account.
    AddToken {
        /// The account.
        account: AccountName,
        /// The token's id within the account.
        id: Name,
        /// The token's hash and expiry time.
        token: Token,
    },
    /// Revokes one of an account's tokens.
    RemoveToken {
        /// The account.
        account: AccountName,
        /// The token's id within the account.
        id: Name,
    },
}

impl State {
    /// Returns the account with this name, if it exists.
    #[must_use]
    pub fn account(&self, name: &AccountName) -> Option<&Account> {
        self.value::<Account>(&Key::of::<Account>(name))
    }

    fn existing_account(&self, name: &AccountName) -> Result<&Account, Rejection> {
        self.account(name).ok_or_else(|| {
            denied(format!("there is no account {name}: an administrator can create it"))
        })
    }

    /// Returns whether any account exists. Without accounts, access is unrestricted.
    #[must_use]
    pub fn has_accounts(&self) -> bool {
        self.accounts > 0
    }

    /// Returns the revision of the last change to a role or an account, or a later revision.
    #[must_use]
    pub fn access_changed(&self) -> Revision {
        self.access_changed
    }

    /// Checks that the account has permissions for all of `needs`.
    ///
    /// # Errors
    /// [`Reason::PermissionDenied`]: says which permission it lacks.
    pub fn allows<'a>(
        &self,
        name: &AccountName,
        needs: impl IntoIterator<Item = &'a Need>,
    ) -> Result<(), Rejection> {
        let mut needs = needs.into_iter().filter(|need| !need.is_empty_range()).peekable();
        if needs.peek().is_none() {
            return Ok(());
        }
        let account = self.existing_account(name)?;
        let roles = account.roles.iter().filter_map(|role| self.value(&Key::of::<Role>(role)));
        let permissions: Vec<&Permission> =
            roles.flat_map(|role: &Role| &role.permissions).collect();
        match needs.find(|need| !permissions.iter().any(|it| it.covers(need))) {
            None => Ok(()),
            Some(need) => {
                let roles: Vec<_> = account.roles.iter().map(Name::as_str).collect();
                let roles = match roles.as_slice() {
                    [] => "which has no roles".to_owned(),
                    roles => format!("whose roles are {}", roles.join(", ")),
                };
                let lacked = need.permission().to_string();
                let message = format!("account {name}, {roles}, lacks the permission {lacked:?}");
                Err(Rejection { rule: lacked, ..denied(message) })
            }
        }
    }

    /// Checks that `who` may submit `command`. `None` is a caller without an account, which may do
    /// everything except use the sessions of accounts.
    ///
    /// # Errors
    /// Fails with [`Reason::PermissionDenied`] if a permission is missing or a session belongs to
    /// another account.
    pub fn permits(
        &self,
        who: Option<&Attribution>,
        command: &Command,
        call: Option<&Call>,
    ) -> Result<(), Rejection> {
        self.permits_at(Level::NEWEST, who, command, call).map_err(for_whole_queue)
    }

    /// Like [`Self::permits`], but uses only the rules that all members at feature level `level`
    /// know.
    pub(crate) fn permits_at(
        &self,
        level: Level,
        who: Option<&Attribution>,
        command: &Command,
        call: Option<&Call>,
    ) -> Result<(), Rejection> {
        let (needs, sessions) = command.all_needs();
        let account = who.map(|who| &who.account);
        let sessions = sessions.into_iter().chain(call.map(|call| call.session));
        for session in sessions {
            self.owns_session(account, session)?;
        }
        let Some(Attribution { account, is_limited: true }) = who else { return Ok(()) };
        if level < WITH_ISOLATION {
            return self.allows(account, &needs);
        }
        isolation::authorize(self, account, &needs)?;
        isolation::authorize_targets(self, account, command)
    }

    /// Checks that `account` may use the session. Any caller may use a session that was opened
    /// without an account.
    ///
    /// # Errors
    /// [`Reason::PermissionDenied`]: it is somebody else's.
    pub fn owns_session(
        &self,
        account: Option<&AccountName>,
        id: SessionId,
    ) -> Result<(), Rejection> {
        let id = self.real_session_id(id);
        let owner = self.session(id).and_then(Session::attribution).map(|it| it.account);
        match owner {
            Some(owner) if account != Some(&owner) => {
                Err(denied(format!("session {id} belongs to another account")))
            }
            _ => Ok(()),
        }
    }

    /// Returns whether the worker's account may run partitions of `network`.
    #[must_use]
    pub fn may_run(&self, worker: &Worker, network: &Name) -> bool {
        let need = Need::new(Right::Write, KeyRange::Single(Key::network(network)));
        worker.session.is_none_or(|session| self.session_allows(session, &need).is_ok())
    }

    /// Like [`Self::may_run`], for the rules of apply that once counted the workers of all teams.
    pub(crate) fn counts_for(&self, worker: &Worker, network: &Name) -> bool {
        self.level() < WITH_TEAMS || self.may_run(worker, network)
    }

    /// Checks that the account that opened the session has permission for `need`.
    pub(crate) fn session_allows(&self, id: SessionId, need: &Need) -> Result<(), Rejection> {
        match self.session(id).and_then(Session::attribution) {
            Some(Attribution { account, is_limited: true }) => self.allows(&account, [need]),
            _ => Ok(()),
        }
    }
}

/// The name prefix of the synthetic labels that tell placement which networks a worker may run. No
/// worker has such a label itself.
const PERMISSION_LABEL: &str = "permission for network ";

/// The value of a synthetic permission label (see `permission_label`).
pub const PERMISSION_VALUE: &str = "granted";

/// Returns the name of the synthetic label that marks a worker as permitted to run `network`.
#[must_use]
pub fn permission_label(network: &Name) -> String {
    format!("{PERMISSION_LABEL}{network}")
}

/// Returns the human-readable meaning of a permission label, or `None` for any other label.
pub(crate) fn permission_text(label: &str) -> Option<&str> {
    label
        .strip_suffix(PERMISSION_VALUE)?
        .strip_suffix('=')
        .filter(|it| it.starts_with(PERMISSION_LABEL))
}

/// A waiter's key in the queue of a lock or an election, `QUEUE/SESSION/NUMBER`, is never used again, so its denial names
/// `QUEUE/*` instead. Apply keeps the released text, since it caches rejections in the state.
fn for_whole_queue(denial: Rejection) -> Rejection {
    let parts: Vec<_> = denial.rule.rsplitn(3, '/').collect();
    let [number, session, queue] = parts[..] else { return denial };
    if number.parse::<u64>().is_err() || SessionId::parse(session).is_none() {
        return denial;
    }
    let rule = format!("{queue}/*");
    let message = denial.message.replace(&format!("{:?}", denial.rule), &format!("{rule:?}"));
    Rejection { rule, message, ..denial }
}

fn denied(message: String) -> Rejection {
    Rejection::new(Reason::PermissionDenied, message)
}
