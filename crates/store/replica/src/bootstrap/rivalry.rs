//! Stores the clusters that this member has yielded to, and the operator's choice, so that a restart changes neither.

use std::io;

use prost::Message as _;
use quorate_core::ClusterId;
use quorate_proto::v1::Rivalry;
use quorate_storage::{Disk, internal::RIVALRY};

use quorate_platform::log;

/// Reads the record of a member of `cluster`. An unreadable one is logged, and rebuilt from those of the peers.
pub(crate) fn read(disk: &dyn Disk, cluster: ClusterId) -> Rivalry {
    let stored = disk
        .read_file(RIVALRY)
        .and_then(|bytes| Rivalry::decode(bytes.unwrap_or_default()).map_err(io::Error::other));
    let stored = stored.inspect_err(|error| {
        log::warn!(%error, file = RIVALRY, "cannot read the known rivals; asking the peers");
    });

    // An older release leaves the file behind when it archives the data.
    let mut rivalry = stored.ok().filter(|it| it.cluster_id == cluster.get()).unwrap_or_default();
    rivalry.cluster_id = cluster.get();
    rivalry
}

/// Writes the record. Durable when it returns.
pub(crate) fn write(disk: &dyn Disk, rivalry: &Rivalry) -> io::Result<()> {
    disk.write_file(RIVALRY, &rivalry.encode_to_vec())
}
