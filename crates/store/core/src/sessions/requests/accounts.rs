//! The sessions and cached replies of each account.
//!
//! Invariant: derived from the records, so it is neither stored nor hashed. It is empty in a cluster without accounts.

use imbl::OrdMap;

use crate::{
    access::{AccountName, Attribution},
    base::id::SessionId,
};

/// What an account's sessions use.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct AccountUsage {
    /// The number of live sessions.
    pub sessions: u64,
    /// The accounted size of their cached replies.
    pub reply_bytes: u64,
}

/// The usage of all accounts that have a session.
#[derive(Debug, Clone, Default)]
pub(crate) struct Accounts {
    owners: OrdMap<SessionId, Attribution>,
    usage: OrdMap<AccountName, AccountUsage>,
}

impl Accounts {
    pub(crate) fn of(&self, account: &AccountName) -> AccountUsage {
        self.usage.get(account).copied().unwrap_or_default()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&AccountName, &AccountUsage)> {
        self.usage.iter()
    }

    /// Returns the account that opened a session, if roles limited it.
    pub(crate) fn limited_owner(&self, session: SessionId) -> Option<&AccountName> {
        self.owners.get(&session).filter(|it| it.is_limited).map(|it| &it.account)
    }

    /// Counts a new session, before it caches anything.
    pub(crate) fn open(&mut self, session: SessionId, owner: Attribution) {
        self.usage.entry(owner.account.clone()).or_default().sessions += 1;
        self.owners.insert(session, owner);
    }

    /// Follows a change in the size of a session's replies. Wraps, since a corrupt checkpoint may have any sizes.
    pub(super) fn resize(&mut self, session: SessionId, before: u64, after: u64) {
        let Some(owner) = self.owners.get(&session) else { return };
        if let Some(usage) = self.usage.get_mut(&owner.account) {
            usage.reply_bytes = usage.reply_bytes.wrapping_add(after).wrapping_sub(before);
        }
    }

    pub(super) fn close(&mut self, session: SessionId, reply_bytes: u64) {
        self.resize(session, reply_bytes, 0);
        let Some(Attribution { account, .. }) = self.owners.remove(&session) else { return };
        match self.usage.get_mut(&account) {
            Some(usage) if usage.sessions > 1 => usage.sessions -= 1,
            _ => _ = self.usage.remove(&account),
        }
    }
}
