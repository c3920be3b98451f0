//! What a holder knows of allocations and their statuses, from a watch. Pure: the caller passes the time in.
//!
//! A grace period is timed on the holder's own clock, from when it hears of it. One that it learns of from a snapshot may be
//! over, and counts as over.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use quorate_core::{
    Allocation, AllocationId, AllocationState, AllocationStatus, Filter, Key, Kind,
    RecordValue as _, Revision,
};
use quorate_proto::convert::WatchEvent;
use tokio::time::Instant;

use crate::streams::mirror::Mirror;

/// The allocations of one watch.
#[derive(Debug, Default)]
pub struct GrantView {
    mirror: Mirror,
    is_loaded: bool,
    /// The ends of grace periods, on the cluster's clock and on this one.
    deadlines: BTreeMap<AllocationId, (u64, Instant)>,
}

/// One allocation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Observed {
    /// Its record.
    pub allocation: Allocation,
    /// Its status, or an empty one.
    pub status: AllocationStatus,
    /// The last change of either.
    pub modified: Revision,
    /// The end of its grace period, if it is being revoked.
    pub deadline: Option<Instant>,
}

impl GrantView {
    /// Returns the filter for the allocations whose ids start with `prefix`.
    #[must_use]
    pub fn filter(prefix: String) -> Filter {
        Filter {
            kinds: vec![Kind::Allocation, Kind::AllocationStatus],
            key_prefix: prefix.into(),
            ..Filter::default()
        }
    }

    /// Applies an event. Returns the allocations that it has changed, or `None` if it completes no update.
    pub fn apply(&mut self, event: WatchEvent, now: Instant) -> Option<BTreeSet<AllocationId>> {
        let time_ms = match event {
            WatchEvent::Changes { time_ms, .. } => time_ms,
            _ => u64::MAX,
        };
        let mut changed = BTreeSet::new();
        self.mirror.apply(event, |key, _, _| {
            changed.extend(key.as_allocation().or_else(|| key.id::<AllocationStatus>()))
        })?;
        self.is_loaded = true;
        for id in &changed {
            let known = self.deadlines.remove(id);
            if let Some(AllocationState::Revoking { until_ms, .. }) =
                self.get(id).map(|it| it.allocation.state)
            {
                let left =
                    Duration::from_millis(until_ms.saturating_sub(time_ms).min(u32::MAX.into()));
                self.deadlines.insert(
                    id.clone(),
                    known.filter(|it| it.0 == until_ms).unwrap_or((until_ms, now + left)),
                );
            }
        }
        Some(changed)
    }

    /// Returns whether an update has completed.
    #[must_use]
    pub fn is_loaded(&self) -> bool {
        self.is_loaded
    }

    /// Returns an allocation, if it exists.
    #[must_use]
    pub fn get(&self, id: &AllocationId) -> Option<Observed> {
        let records = self.mirror.records();
        let (record, status) =
            (records.get(&Key::allocation(id))?, records.get(&Key::of::<AllocationStatus>(id)));
        Some(Observed {
            allocation: Allocation::of(&record.value)?.clone(),
            status: status
                .and_then(|it| AllocationStatus::of(&it.value))
                .cloned()
                .unwrap_or_default(),
            modified: status.map_or(record.modified, |it| it.modified.max(record.modified)),
            deadline: self.deadlines.get(id).map(|(_, at)| *at),
        })
    }
}
