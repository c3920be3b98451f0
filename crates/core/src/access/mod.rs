//! Who may do what.
//!
//! ```text
//! account --> roles --> permissions: a right on an area, or on some names of it
//!                             |
//! command, filter, read --> needs: each is covered by a permission, or all is refused
//! ```
//!
//! Owns what roles and accounts hold, and what each command needs. Must not know how a caller shows which
//! account it has, or what callers without one may do.

mod account;
mod attribution;
pub(crate) mod isolation;
#[cfg(test)]
mod isolation_tests;
mod need;
mod permission;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

pub use account::{AccountName, InvalidAccountName};
pub use attribution::{Attribution, account_and_label};
pub use need::Need;
pub use permission::{Area, InvalidPermission, Permission, Right};

use crate::{
    command::{Call, Command},
    id::{Revision, SessionId},
    key::{Key, KeyRange},
    level::{Level, WITH_ACCESS, WITH_ISOLATION},
    name::Name,
    record::{Session, Worker},
    rejection::{Reason, Rejection},
    state::State,
};

/// What accounts that have it may do.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Role {
    /// Each allows something; what none allows is refused.
    pub permissions: BTreeSet<Permission>,
}

/// Somebody who uses the cluster: a person or a program. Known by the name in a certificate, or by a token.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Account {
    /// Its roles: it may do what any of them allows.
    pub roles: BTreeSet<Name>,
    /// Its tokens.
    pub tokens: BTreeMap<Name, Token>,
}

/// What is kept of a token. The token itself is known to its holder alone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    /// The SHA-256 hash of its secret, which is random and as long.
    pub sha256: [u8; 32],
    /// It is worth nothing from then on, milliseconds since 1970.
    pub ends_ms: u64,
}

/// A change of roles and accounts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccessChange {
    /// Creates or replaces a role.
    PutRole {
        /// Its name.
        name: Name,
        /// What it should be.
        role: Role,
    },
    /// Deletes a role that no account has.
    DeleteRole {
        /// Its name.
        name: Name,
    },
    /// Creates an account, or gives it other roles. Its tokens stay.
    PutAccount {
        /// Its name.
        name: AccountName,
        /// Its roles.
        roles: BTreeSet<Name>,
    },
    /// Deletes an account with its tokens.
    DeleteAccount {
        /// Its name.
        name: AccountName,
    },
    /// Adds a token to an account.
    AddToken {
        /// The account.
        account: AccountName,
        /// What the token is called.
        id: Name,
        /// The token.
        token: Token,
    },
    /// Takes a token from an account.
    RemoveToken {
        /// The account.
        account: AccountName,
        /// What the token is called.
        id: Name,
    },
}

impl State {
    /// An account.
    #[must_use]
    pub fn account(&self, name: &AccountName) -> Option<&Account> {
        self.value::<Account>(&Key::of::<Account>(name))
    }

    fn existing_account(&self, name: &AccountName) -> Result<&Account, Rejection> {
        self.account(name).ok_or_else(|| {
            denied(format!("there is no account {name}: an administrator can create it"))
        })
    }

    /// Whether there are any accounts. Without them, nobody is limited.
    #[must_use]
    pub fn has_accounts(&self) -> bool {
        self.accounts > 0
    }

    /// Whether there can be accounts, and changes can name theirs.
    #[must_use]
    pub fn has_access(&self) -> bool {
        self.level() >= WITH_ACCESS
    }

    /// When roles or accounts changed last, or a revision after that.
    #[must_use]
    pub fn access_changed(&self) -> Revision {
        self.access_changed
    }

    /// Whether an account may do all of this.
    ///
    /// # Errors
    /// [`Reason::PermissionDenied`]: says which permission it lacks.
    pub fn allows<'a>(
        &self,
        name: &AccountName,
        needs: impl IntoIterator<Item = &'a Need>,
    ) -> Result<(), Rejection> {
        let mut needs = needs.into_iter().filter(|need| !need.is_of_nothing()).peekable();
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

    /// Whether an account may ask for a command. None: somebody without an account, who may do everything but use
    /// the sessions of others.
    ///
    /// # Errors
    /// [`Reason::PermissionDenied`].
    pub fn permits(
        &self,
        who: Option<&Attribution>,
        command: &Command,
        call: Option<&Call>,
    ) -> Result<(), Rejection> {
        self.permits_at(Level::NEWEST, who, command, call)
    }

    /// [`Self::permits`] by the rules that all members of this feature level know.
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

    /// Whether somebody may use a session. One that was opened without an account belongs to everybody.
    ///
    /// # Errors
    /// [`Reason::PermissionDenied`]: it is somebody else's.
    pub fn owns_session(
        &self,
        account: Option<&AccountName>,
        id: SessionId,
    ) -> Result<(), Rejection> {
        let owner = self.session(id).and_then(Session::attribution).map(|it| it.account);
        match owner {
            Some(owner) if account != Some(&owner) => {
                Err(denied(format!("session {id} belongs to another account")))
            }
            _ => Ok(()),
        }
    }

    /// Whether the account of a worker may run partitions of a network.
    #[must_use]
    pub fn may_run(&self, worker: &Worker, network: &Name) -> bool {
        let need = Need::new(Right::Write, KeyRange::Single(Key::network(network)));
        worker.session.is_none_or(|session| self.session_allows(session, &need).is_ok())
    }

    /// Whether who opened a session may do this.
    pub(crate) fn session_allows(&self, id: SessionId, need: &Need) -> Result<(), Rejection> {
        match self.session(id).and_then(Session::attribution) {
            Some(Attribution { account, is_limited: true }) => self.allows(&account, [need]),
            _ => Ok(()),
        }
    }
}

/// What the name of a label begins with that says which network a worker may run: for placement, no worker has it.
const PERMISSION_LABEL: &str = "permission for network ";

/// The value of such a label.
pub const PERMISSION_VALUE: &str = "granted";

/// The name of the label that says that a worker may run a network.
#[must_use]
pub fn permission_label(network: &Name) -> String {
    format!("{PERMISSION_LABEL}{network}")
}

/// What such a label stands for, for a person. None: it is another label.
pub(crate) fn permission_text(label: &str) -> Option<&str> {
    label
        .strip_suffix(PERMISSION_VALUE)?
        .strip_suffix('=')
        .filter(|it| it.starts_with(PERMISSION_LABEL))
}

fn denied(message: String) -> Rejection {
    Rejection::new(Reason::PermissionDenied, message)
}
