//! Records what the owners of partitions have measured.

use std::sync::Arc;

use crate::{
    base::key::{Key, PartitionId},
    dataflow::throughput::Throughput,
    registry::apply::ownership,
    store::{
        apply::draft::Draft,
        record::{PartitionState, Record},
        reply::Reply,
    },
};

/// Records the throughput of processes, skipping partitions that do not exist.
pub(crate) fn report(draft: &mut Draft<'_>, seen: &[(PartitionId, Arc<Throughput>)]) -> Reply {
    let mut changed = 0;
    for (id, throughput) in seen {
        if let Some(partition) = ownership::partition(draft, &Key::partition(id))
            && partition.state != PartitionState::Deleted
        {
            draft.put(&Key::throughput(id), Record::Throughput(throughput.clone()));
            changed += 1;
        }
    }
    Reply::Changed { changed }
}
