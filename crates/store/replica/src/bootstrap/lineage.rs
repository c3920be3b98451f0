//! Stores the origin of a restored or recovered cluster.
//!
//! The command writes it, and every other member copies it from a peer. The ids in `former_clusters`
//! are written too, since enrollment passes them on.

use std::io;

use prost::Message as _;
use quorate_proto::v1::Lineage;
use quorate_storage::{Disk, NodeIdentity, internal::LINEAGE};

use super::former_clusters;
use quorate_platform::log;

/// Reads the lineage of this member's cluster. If only the former ids are stored, the result has
/// cluster id 0, and a start at the time of the restore.
pub(crate) fn read(disk: &dyn Disk, identity: &NodeIdentity) -> Option<Lineage> {
    let stored = disk.read_file(LINEAGE).and_then(|bytes| {
        bytes.map(|bytes| Lineage::decode(bytes).map_err(io::Error::other)).transpose()
    });
    let stored = stored.unwrap_or_else(|error| {
        log::warn!(%error, file = LINEAGE, "cannot read the cluster's origin; asking the peers");
        None
    });
    // An older release leaves the file behind when it archives the data.
    stored.filter(|it| it.cluster_id == identity.cluster_id.get()).or_else(|| {
        let lineage = Lineage {
            former_cluster_ids: former_clusters::read(disk).iter().map(|id| id.get()).collect(),
            started_ms: identity.restore_epoch.get().saturating_mul(1_000).max(1),
            ..Default::default()
        };
        (!lineage.former_cluster_ids.is_empty()).then_some(lineage)
    })
}

/// Writes the lineage. Durable when it returns.
pub(crate) fn write(disk: &dyn Disk, lineage: &Lineage) -> io::Result<()> {
    let former = lineage.former_cluster_ids.iter().copied().map(quorate_core::ClusterId);
    former_clusters::write(disk, &former.collect::<Vec<_>>())?;
    disk.write_file(LINEAGE, &lineage.encode_to_vec())
}
