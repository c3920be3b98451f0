//! Chooses the restore epoch and the revision at which a cluster continues after a restore, a recovery or a switch.
//!
//! Two restores from one backup know nothing of each other, and share only the clock. So both numbers follow the clock:
//!
//! ```text
//! restore epoch   Unix time in seconds
//! revision        microseconds since ORIGIN_MS
//! fencing token   a million times the restore epoch, plus the revision
//! ```
//!
//! Invariant: no cluster uses a number before the clock has reached it. A cluster that begins waits for that, and afterwards
//! makes far fewer than a million revisions per second. So the numbers of any later start are higher than all that were used,
//! unless the clock went back. Even then, they are higher than those of the state that is continued.
//!
//! Must not read a clock: the caller passes the time, and does the waiting.

use std::time::Duration;

use crate::{
    base::id::{RESTORE_EPOCH_MAX, RestoreEpoch, Revision, SessionId},
    store::{
        apply::{Stamp, apply},
        command::Command,
        state::State,
    },
};

/// The Unix time of revision 0. It keeps revisions below 2^48 until 2032: release 0.6.0 has no lease ids for higher ones.
const ORIGIN_MS: u64 = 1_700_000_000_000;
const REVISIONS_PER_MS: u64 = 1_000;
const REVISIONS_PER_SECOND: u64 = 1_000 * REVISIONS_PER_MS;

/// How far a revision is raised if the clock is of no use: beyond any that the lost cluster is likely to have reached.
pub const BLIND_RAISE: u64 = 1_000_000_000;

/// No number is further ahead of a clock that never went back. A longer wait would only delay the start.
const WAIT_MS_MAX: u64 = 2_000;

/// The numbers with which a restored or recovered cluster begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RestoreNumbers {
    /// Its restore epoch.
    pub restore_epoch: RestoreEpoch,
    /// The revision after which it continues.
    pub revision: Revision,
}

impl RestoreNumbers {
    /// Returns the numbers for a cluster that is made from `source` now. They belong to the next second, since an unknown
    /// cluster may have used the present one.
    #[must_use]
    pub fn after(source: &State, now_ms: u64) -> Self {
        let used = source.identity().restore_epoch.get().max(now_ms / 1_000);
        Self::of_epoch(source, RestoreEpoch(used.saturating_add(1)))
    }

    /// Returns the numbers that belong to a restore epoch, so that members which are restored separately get the same.
    #[must_use]
    pub fn of_epoch(source: &State, restore_epoch: RestoreEpoch) -> Self {
        let mut revision = revision_at(start_ms(restore_epoch));
        if revision <= source.revision() {
            revision = Revision(source.revision().get().saturating_add(BLIND_RAISE));
        }
        Self { restore_epoch, revision }
    }
}

/// Returns how long to wait before a cluster may use this restore epoch.
#[must_use]
pub fn wait_for_epoch(restore_epoch: RestoreEpoch, now_ms: u64) -> Duration {
    wait_until(start_ms(restore_epoch), now_ms)
}

/// When and at which revision a cluster continues after a rival.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SwitchNumbers {
    /// The revision for `Command::Switch`.
    pub revision: Revision,
    /// How long to wait before that is proposed.
    pub wait: Duration,
}

impl SwitchNumbers {
    /// Returns the numbers for a switch from a rival that has used the restore epoch `above`, and no revision from `unused` on.
    #[must_use]
    pub fn after(above: RestoreEpoch, unused: Revision, now_ms: u64) -> Self {
        let epoch_ms = start_ms(RestoreEpoch(above.get().saturating_add(1)));
        let revision_ms = ORIGIN_MS + unused.get().div_ceil(REVISIONS_PER_MS);
        let due_ms = now_ms.max(epoch_ms).max(revision_ms);
        Self { revision: revision_at(due_ms).max(unused), wait: wait_until(due_ms, now_ms) }
    }
}

/// Returns a revision that this cluster does not reach before it has yielded to a rival. The rival continues there, or later.
#[must_use]
pub fn unused_revision(state: &State) -> Revision {
    let seconds = state.revision().get() / REVISIONS_PER_SECOND + 1;
    Revision(seconds.saturating_mul(REVISIONS_PER_SECOND))
}

/// Continues a restored state after `revision`. A watch from an earlier revision then fails instead of skipping changes, and no
/// later change of a key has a revision that a client remembers from the former cluster.
#[must_use]
pub fn with_raised_revision(mut restored: State, revision: Revision) -> State {
    debug_assert!(revision > restored.revision, "revisions only increase");
    restored.revision = revision;
    let mut state = restored.without_history();

    // A watch can start only at a revision in the history, and clients start at the revision they
    // have read, so create some events.
    let at = Stamp::at(state.time_ms);
    let ttl_ms = state.settings().session_ttl_ms_min;
    apply(&mut state, at, &Command::OpenSession { ttl_ms, label: "restore".into() });
    let id = SessionId { restore: state.identity.restore_epoch, revision: state.revision };
    apply(&mut state, at, &Command::CloseSession { id });
    state
}

fn start_ms(restore_epoch: RestoreEpoch) -> u64 {
    restore_epoch.get().saturating_mul(1_000)
}

fn revision_at(unix_ms: u64) -> Revision {
    let elapsed_ms = unix_ms.min(start_ms(RESTORE_EPOCH_MAX)).saturating_sub(ORIGIN_MS);
    Revision(elapsed_ms * REVISIONS_PER_MS)
}

fn wait_until(due_ms: u64, now_ms: u64) -> Duration {
    Duration::from_millis(due_ms.saturating_sub(now_ms).min(WAIT_MS_MAX))
}
