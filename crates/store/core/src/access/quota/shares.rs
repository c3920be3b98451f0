//! Keeps one account from taking the last sessions, or the last memory for cached replies.
//!
//! There are no fixed shares. An account may grow while it holds no more than a multiple of what it leaves free, so a lone
//! account gets most of a resource, and one that holds nothing gets whatever is left. Only accounts that roles limit
//! are held to this.
//!
//! Source: A. Choudhury, E. Hahne, "Dynamic queue length thresholds for shared-memory packet switches", 1998.

use super::{
    enforce::store_reserve,
    usage::{Class, record_bytes},
};
use crate::{
    base::{id::SessionId, key::Key, level::WITH_SHARES},
    sessions::apply::eviction::is_evicted,
    store::{
        record::{Record, Session},
        rejection::{Reason, Rejection},
        state::State,
    },
};

/// An account may hold this many slots for each that it leaves free.
const HELD_PER_FREE_SLOT: u64 = 8;
/// Sessions up to the quota divided by this are not the reason why a store is full.
const QUOTA_PER_MODEST_BYTE: u64 = 8;
/// What the budget for replies has in addition to one of the largest size.
const SPARE_REPLY_BYTES: u64 = 4 << 20;

/// Returns whether an account that has `held` slots may take another, which would leave `free`.
#[must_use]
pub fn leaves_enough(held: u64, free: u64) -> bool {
    held <= free.saturating_mul(HELD_PER_FREE_SLOT)
}

impl State {
    /// Rejects a new session that would leave other accounts too few sessions, or too little of the store.
    pub(crate) fn within_session_share(
        &self,
        id: SessionId,
        session: &Session,
    ) -> Result<(), Rejection> {
        let who = session.attribution().filter(|it| it.is_limited && self.level >= WITH_SHARES);
        let Some(account) = who.map(|it| it.account) else { return Ok(()) };
        let held = self.requests.accounts.of(&account).sessions;
        let refusal = |reason, rule: String| {
            let message = format!(
                "account {account} has {held} sessions, and the rest of {rule} is kept for other \
                 accounts; close some, or raise the limit"
            );
            Err(Rejection { field: "sessions".into(), rule, ..Rejection::new(reason, message) })
        };

        let max = self.settings.sessions_max;
        if !leaves_enough(held, max.saturating_sub(self.sessions.len() as u64 + 1)) {
            return refusal(Reason::LimitExceeded, format!("sessions_max = {max}"));
        }

        let Some(limit) = self.effective_limit() else { return Ok(()) };
        let bytes = record_bytes(&Key::session(id), &Record::Session(session.clone()));
        let usage = self.quotas.usage.without(Class::Pending);
        let reserve = store_reserve(limit);
        let free = if held * bytes > limit / QUOTA_PER_MODEST_BYTE && usage.total() <= limit {
            limit - usage.total()
        } else {
            let in_total = (limit + reserve).saturating_sub(usage.total());
            in_total.max(reserve.saturating_sub(usage.bytes(Class::Control)))
        };
        if !leaves_enough(held, free.saturating_sub(bytes) / bytes) {
            return refusal(Reason::QuotaExceeded, format!("store quota = {limit}"));
        }
        Ok(())
    }

    /// Rejects a reply that the budget for replies, or the account's share of it, cannot take.
    pub(super) fn within_reply_share(
        &self,
        session: SessionId,
        bytes: u64,
    ) -> Result<(), Rejection> {
        if is_evicted(self, session) {
            let message = format!("session {session} was evicted, and caches only small responses");
            return Err(Rejection::new(Reason::QuotaExceeded, message));
        }
        let Some(budget) = self.reply_budget() else { return Ok(()) };
        let accounts = &self.requests.accounts;
        let owner = accounts.limited_owner(session);
        let held = owner.map_or(0, |it| accounts.of(it).reply_bytes);
        let total = self.requests.bytes();

        // Minimal replies are always cached, so many sessions can carry an account past its share. Others do not pay for that.
        let mut overdrawn = 0;
        if let Some(owner) = owner.filter(|_| total + held + bytes > budget) {
            let others = accounts.iter().filter(|(name, _)| *name != owner);
            overdrawn = others.map(|(_, it)| it.reply_bytes.saturating_sub(budget / 4 * 3)).sum();
        }
        // Replies differ widely in size, so an account must leave as much as it holds.
        if total + held + bytes <= budget + overdrawn {
            return Ok(());
        }

        let share =
            owner.map(|it| format!(", {held} of them by account {it},")).unwrap_or_default();
        let message = format!(
            "too many responses are cached for retries: {total} of {budget} bytes are in use{share} \
             and this request adds {bytes}; send `acknowledged` with each request, close unused \
             sessions, or raise the store quota"
        );
        let rule = format!("cached responses = {budget}");
        Err(Rejection { rule, ..Rejection::new(Reason::QuotaExceeded, message) })
    }

    /// Returns whether a session's account alone has more replies than the whole budget.
    pub(super) fn is_overdrawn(&self, session: SessionId) -> bool {
        let accounts = &self.requests.accounts;
        let owner = accounts.limited_owner(session).filter(|_| self.level >= WITH_SHARES);
        owner.zip(self.reply_budget()).is_some_and(|(it, max)| accounts.of(it).reply_bytes > max)
    }

    /// A quarter of the store's limit. A small store gets more, so that the largest reply still fits.
    fn reply_budget(&self) -> Option<u64> {
        let limit = self.effective_limit()?;
        let largest = self.settings.reply_bytes_max + SPARE_REPLY_BYTES;
        Some(largest.clamp(limit / 4, limit / 4 * 3).max(store_reserve(limit)))
    }

    /// The store quota, or the disks' limit if that is lower.
    fn effective_limit(&self) -> Option<u64> {
        let of_disk = self.quotas.disk.map(|it| it.store_bytes_max());
        self.quotas.store_limit().into_iter().chain(of_disk).min()
    }
}
