//! Tracks how far each member has acknowledged the log, so that a member whose data was restored
//! from an older copy is detected and stops. The positions also tell which entries can leave the memory.
//!
//! ```text
//! leader: what each member confirmed, as far as it is committed --> with every heartbeat --> kept by all
//! member: hears that it had confirmed more than it holds        --> its data is an older copy: it stops
//! ```
//!
//! Invariant: a committed entry that a member acknowledged stays on its disk. A member that holds
//! less has lost data, and perhaps a vote. This module must not know how peers are queried
//! ([`super::readmission`]).

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use openraft::async_runtime::watch::WatchReceiver;
use parking_lot::Mutex;
use quorate_core::MemberId;
use quorate_proto::v1;
use quorate_storage::{
    Confirmations, LogId, Published, Storage,
    internal::{is_in_memory, release_entries},
};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::{Raft, wire};
use crate::transport::{PeerError, PeerErrorKind};
use quorate_platform::log;

/// How often the known positions are persisted.
const SAVE_EVERY: Duration = Duration::from_secs(10);

/// The last committed log position that each member is known to have acknowledged.
pub(crate) struct Confirmed {
    me: MemberId,
    storage: Storage,
    known: Mutex<Confirmations>,
    /// Description of this member's data loss, once detected.
    lost: watch::Sender<Option<String>>,
}

impl Confirmed {
    /// Loads the persisted positions.
    pub(crate) fn new(me: MemberId, storage: Storage) -> Self {
        let known = Mutex::new(storage.confirmations());
        Self { me, storage, known, lost: watch::Sender::new(None) }
    }

    /// Returns the position that member `id` is known to have acknowledged.
    pub(crate) fn of(&self, id: MemberId) -> Option<v1::LogId> {
        self.known.lock().get(&id).copied().map(wire::to_log_id)
    }

    /// Returns the position of member `id`, if the entries after it are still in memory.
    pub(super) fn recent_of(&self, id: MemberId) -> Option<LogId> {
        let last = self.known.lock().get(&id).copied()?;
        is_in_memory(&self.storage, last.index + 1).then_some(last)
    }

    /// Returns the last entry that any member is known to have acknowledged. It is committed.
    pub(super) fn last_index(&self) -> Option<u64> {
        self.known.lock().values().map(|last| last.index).max()
    }

    /// Returns whether an entry is committed that this member has not acknowledged.
    pub(super) fn is_behind(&self) -> bool {
        let known = self.known.lock();
        known.get(&self.me) < known.values().max()
    }

    /// Returns all known positions, to be sent with a heartbeat.
    pub(crate) fn all(&self) -> Vec<v1::Confirmation> {
        let known = self.known.lock();
        let row = |(id, last): (&MemberId, &LogId)| v1::Confirmation {
            member_id: id.get(),
            last: Some(wire::to_log_id(*last)),
        };
        known.iter().map(row).collect()
    }

    /// Records the positions in the leader's request, and checks this member's own against its log.
    ///
    /// # Errors
    /// Fails if this member has lost entries; see [`Confirmed::check`].
    pub(crate) fn take(
        &self,
        request: &v1::AppendRequest,
        published: &Published,
    ) -> Result<(), PeerError> {
        let leader = MemberId(request.header.map_or(0, |header| header.from));
        let reported = request.confirmed.iter();
        let reported = reported.filter_map(|it| Some((MemberId(it.member_id), it.last?)));
        if let Some((_, last)) = reported.clone().find(|(id, _)| *id == self.me) {
            let view = published.load();
            let applied = LogId::new_term_index(view.term.get(), view.index.get());
            self.check(last, leader, Some(applied))?;
        }
        self.add(reported.map(|(id, last)| (id, wire::log_id(last))));
        Ok(())
    }

    fn add(&self, reported: impl Iterator<Item = (MemberId, LogId)>) {
        let mut known = self.known.lock();
        for (id, last) in reported {
            let before = known.entry(id).or_insert(last);
            *before = last.max(*before);
        }
    }

    /// Checks that this member still holds `confirmed`, the entry that `from` recorded as
    /// acknowledged. `applied` counts too, because an installed checkpoint is in place before the
    /// log reflects it.
    ///
    /// # Errors
    /// Fails if this member holds less. It then stops participating.
    pub(crate) fn check(
        &self,
        confirmed: v1::LogId,
        from: MemberId,
        applied: Option<LogId>,
    ) -> Result<(), PeerError> {
        let confirmed = wire::log_id(confirmed);
        let holds = self.storage.last_entry().max(applied);
        if holds.is_some_and(|holds| covers(holds, confirmed)) {
            return Ok(());
        }
        let message = shortfall(holds, confirmed, from);
        self.lost.send_if_modified(|lost| lost.replace(message.clone()).is_none());
        let message = format!("member {} has lost entries: {message}", self.me);
        Err(PeerError::new(PeerErrorKind::NotReady, message))
    }

    /// Waits until this member is found to have lost acknowledged entries, and returns the
    /// evidence.
    pub(crate) async fn lost(&self) -> String {
        let mut lost = self.lost.subscribe();
        let found = lost.wait_for(Option::is_some).await.ok().and_then(|message| message.clone());
        match found {
            Some(message) => message,
            None => std::future::pending().await,
        }
    }

    /// Persists the known positions periodically, until `stop`.
    pub(crate) async fn keep(self: Arc<Self>, raft: Raft, stop: CancellationToken) {
        let mut saved = self.known.lock().clone();
        while !stop.is_cancelled() {
            stop.run_until_cancelled(tokio::time::sleep(SAVE_EVERY)).await;
            self.learn(&raft);
            self.save(&mut saved).await;
        }
    }

    async fn save(&self, saved: &mut Confirmations) {
        let known = self.known.lock().clone();
        if known == *saved {
            return;
        }
        match self.storage.save_confirmations(known.clone()).await {
            Ok(()) => *saved = known,
            // A failing disk already stops this coordinator through the writes that it must
            // acknowledge.
            Err(error) => {
                log::debug!(%error, "cannot persist the log positions that members acknowledged")
            }
        }
    }

    /// Frees the memory of the log entries that this member has applied and all others have acknowledged.
    pub(super) fn release_entries(&self, raft: &Raft) {
        let needed_from = {
            let metrics = raft.metrics();
            let metrics = metrics.borrow_watched();
            let known = self.known.lock();

            let members = metrics.membership_config.nodes().map(|(id, _)| MemberId(*id));
            let others = members.filter(|id| *id != self.me);
            let positions = others.map(|id| known.get(&id).copied());
            positions.fold(metrics.last_applied, Ord::min)
        };
        release_entries(&self.storage, needed_from.map_or(0, |entry| entry.index));
    }

    /// Forgets removed members and, on the leader, updates the positions from replication progress.
    pub(super) fn learn(&self, raft: &Raft) {
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        let members = metrics.membership_config.membership();
        if members.nodes().next().is_some() {
            self.known.lock().retain(|id, _| members.get_node(&id.get()).is_some());
        }
        if let (Some(replication), Some(committed)) =
            (&metrics.replication, metrics.cluster_committed)
        {
            self.add(committed_of(replication, committed));
        }
    }
}

/// Describes how a log that ends with `holds` differs from the position that `from` recorded.
fn shortfall(holds: Option<LogId>, confirmed: LogId, from: MemberId) -> String {
    let (last, index) = (holds.map_or(0, |holds| holds.index), confirmed.index);
    if last < index {
        return format!(
            "its log ends at entry {last}, but member {from} recorded that it had acknowledged \
             entry {index}"
        );
    }
    format!(
        "its log has diverged from that of member {from}, at or before entry {index}. Keep this \
         data directory: if another member was restored from an older copy, this one may hold \
         writes that the cluster has lost"
    )
}

/// Returns each member's acknowledged position, capped at the commit index.
fn committed_of(
    replication: &BTreeMap<u64, Option<LogId>>,
    committed: LogId,
) -> impl Iterator<Item = (MemberId, LogId)> {
    let matched = replication.iter().filter_map(|(id, matched)| Some((*id, (*matched)?)));
    matched.map(move |(id, matched)| {
        let last = if matched.index <= committed.index { matched } else { committed };
        (MemberId(id), last)
    })
}

/// Whether a log that ends with `last` can contain `entry`. Terms never decrease along a log.
pub(super) fn covers(last: LogId, entry: LogId) -> bool {
    last.index >= entry.index && last.committed_leader_id() >= entry.committed_leader_id()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(term: u64, index: u64) -> LogId {
        LogId::new_term_index(term, index)
    }

    #[test]
    fn only_what_is_committed_has_to_stay() {
        let matched = BTreeMap::from([(1, Some(at(3, 9))), (2, Some(at(2, 5))), (3, None)]);
        let known: Vec<_> = committed_of(&matched, at(3, 7)).collect();
        assert_eq!(known, [(MemberId(1), at(3, 7)), (MemberId(2), at(2, 5))]);
    }

    #[test]
    fn a_log_that_is_long_enough_is_reported_as_diverged() {
        let message = |holds| shortfall(holds, at(3, 9), MemberId(3));
        assert!(message(Some(at(3, 8))).starts_with("its log ends at entry 8, but member 3"));
        assert!(message(Some(at(2, 10))).starts_with("its log has diverged from that of member 3"));
    }

    #[test]
    fn a_log_that_ends_earlier_or_in_an_older_term_has_lost_something() {
        assert!(covers(at(3, 7), at(3, 7)) && covers(at(4, 8), at(3, 7)));
        assert!(!covers(at(3, 6), at(3, 7)) && !covers(at(2, 9), at(3, 7)));
        assert!(!covers(at(4, 6), at(3, 7)));
    }
}
