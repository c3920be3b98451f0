//! Tells whether the scheduler is working off a backlog of grants. Pure.

use quorate_core::{
    Change, Partition, RecordValue as _, Revision, State,
    internal::{timing::RETRY_MS, unsettled},
};

/// With more unowned partitions than this, the scheduler has a backlog.
const BACKLOG_MIN: usize = 1_000;

/// The progress of the scheduler, judged once in each period of [`RETRY_MS`].
#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// The time on the leader's monotonic clock and the revision at which the present period began. `None` without a backlog.
    period: Option<(u64, Revision)>,
    /// Whether the last period brought few grants. The unowned partitions then fit nowhere, and a move may make room for them.
    is_stuck: bool,
}

impl Backlog {
    /// Returns whether there is a backlog that the scheduler makes progress with.
    pub(super) fn goes_first(&mut self, state: &State, elapsed_ms: u64) -> bool {
        let mut unowned = unsettled::<Partition>(state).filter(|(.., it)| it.owner.is_none());
        if unowned.nth(BACKLOG_MIN).is_none() {
            *self = Self::default();
            return false;
        }

        let now = (elapsed_ms, state.revision());
        let (began_ms, revision) = *self.period.get_or_insert(now);
        if began_ms + RETRY_MS <= elapsed_ms {
            let events = state.history().from(revision.next().max(state.history().oldest()));
            let mut grants = events.flat_map(|event| &*event.changes).filter(|it| is_grant(it));
            self.is_stuck = grants.nth(BACKLOG_MIN).is_none();
            self.period = Some(now);
        }
        !self.is_stuck
    }
}

fn is_grant(change: &Change) -> bool {
    let [before, after] = [&change.previous, &change.current]
        .map(|record| Some(Partition::of(&record.as_deref()?.value)?.owner.is_some()));
    before == Some(false) && after == Some(true)
}
