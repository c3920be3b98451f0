//! Tells whether the scheduler is working off a backlog of grants. Pure.

use quorate_core::{
    Change, Partition, RecordValue as _, Revision, State,
    internal::{timing::RETRY_MS, unsettled},
};

/// With more unowned partitions than this, the scheduler has a backlog.
const BACKLOG_MIN: usize = 1_000;

/// Follows how many partitions begin or cease to wait for an owner.
///
/// A backlog goes first while it grows or shrinks, and for [`RETRY_MS`] longer. After that its partitions fit nowhere, and a move
/// may make room for them.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// The last revision that was read. `None` on a new leader.
    seen: Option<Revision>,
    /// The number of such partitions since `until_ms` was last set.
    changed: usize,
    /// Until when a backlog goes first, on the leader's monotonic clock.
    until_ms: u64,
}

impl Backlog {
    /// Reads the new events.
    pub(super) fn follow(&mut self, state: &State, elapsed_ms: u64) {
        let seen = self.seen.replace(state.revision());
        if let Some(seen) = seen {
            let events = state.history().from(seen.next().max(state.history().oldest()));
            let changes = events.flat_map(|event| &event.changes);
            self.changed += changes.filter(|it| changes_backlog(it)).take(BACKLOG_MIN + 1).count();
        }
        if seen.is_none() || self.changed > BACKLOG_MIN {
            self.changed = 0;
            self.until_ms = elapsed_ms + RETRY_MS;
        }
    }

    /// Returns whether there is a backlog that the scheduler may make progress with.
    pub(super) fn goes_first(&self, state: &State, elapsed_ms: u64) -> bool {
        let unowned = || unsettled::<Partition>(state).filter(|(.., it)| it.owner.is_none());
        elapsed_ms < self.until_ms && unowned().nth(BACKLOG_MIN).is_some()
    }
}

fn changes_backlog(change: &Change) -> bool {
    let [waited, waits] = [&change.previous, &change.current].map(|record| {
        let partition = record.as_deref().and_then(|record| Partition::of(&record.value));
        partition.is_some_and(|partition| partition.owner.is_none())
    });
    waited != waits
}
