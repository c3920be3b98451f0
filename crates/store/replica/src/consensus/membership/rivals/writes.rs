//! Orders the last writes of related clusters. Pure.
//!
//! A write of a later cluster is later than any of its predecessors. So a cluster whose last write is later than
//! another's has data that the other lacks, through any chain of restores.

use std::cmp::Ordering;

use quorate_core::{
    Identity, State,
    internal::restore::{founding_identity, last_write},
};
use quorate_proto::v1::{Lineage, WritePosition};

pub(super) fn compare(one: &WritePosition, other: &WritePosition) -> Ordering {
    if one.cluster_id == other.cluster_id {
        return (one.term, one.revision).cmp(&(other.term, other.revision));
    }
    (one.restore_epoch, one.cluster_id).cmp(&(other.restore_epoch, other.cluster_id))
}

/// Returns the last write as `state` has it.
pub(super) fn of_state(state: &State) -> WritePosition {
    let write = last_write(state);
    WritePosition {
        restore_epoch: write.restore_epoch,
        cluster_id: write.cluster_id,
        term: write.term,
        revision: write.revision,
        count: write.count,
    }
}

/// Returns the last write that a new cluster inherits from `state`, whose cluster has this lineage.
pub(crate) fn inherited_write(state: &State, lineage: Option<&Lineage>) -> WritePosition {
    let mut write = attributed(of_state(state), founding_identity(state), lineage);
    // An unrecorded write may be followed by deletions, which the state includes but does not show.
    if write.term == 0 && write.cluster_id == state.identity().cluster_id.get() {
        write.revision = state.revision().get();
    }
    write
}

pub(super) fn at_revision(cluster: Identity, revision: u64) -> WritePosition {
    WritePosition {
        restore_epoch: cluster.restore_epoch.get(),
        cluster_id: cluster.cluster_id.get(),
        revision,
        ..Default::default()
    }
}

/// Returns `write` if `cluster` has accepted it, and otherwise what it has inherited.
pub(super) fn attributed(
    write: WritePosition,
    cluster: Identity,
    lineage: Option<&Lineage>,
) -> WritePosition {
    // Releases before 0.4.0 did not store where a cluster began, so all its data counts as its own.
    let Some(lineage) = lineage.filter(|it| it.cluster_id != 0) else { return write };
    if write.cluster_id == lineage.cluster_id && write.revision > lineage.first_revision {
        return write;
    }
    // A forced rollback counts as a write, so that a later recovery does not undo it.
    if lineage.is_forced {
        let mut rollback = at_revision(cluster, lineage.first_revision);
        rollback.count = write.count;
        return rollback;
    }

    lineage.source_writes.first().copied().unwrap_or_else(|| {
        // Release 0.4.0 stored no restore epoch of the source. Only its order matters.
        let mut source = at_revision(cluster, lineage.source_revision);
        let was_restored = lineage.former_cluster_ids.len() > 1;
        source.cluster_id = lineage.former_cluster_ids.first().copied().unwrap_or_default();
        source.restore_epoch =
            if was_restored { source.restore_epoch.saturating_sub(1) } else { 0 };
        source
    })
}
