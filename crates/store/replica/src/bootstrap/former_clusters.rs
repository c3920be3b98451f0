//! The clusters that this member's cluster has replaced, through recoveries and restores.
//!
//! This part of the `lineage` is all that data from before 0.4.0 has. A member that joins through
//! seeds gets it with its enrollment, before it has the rest.

use std::io;

use quorate_core::ClusterId;
use quorate_storage::{Disk, internal::FORMER_CLUSTERS};

use quorate_platform::log;

/// Reads the ids. An unreadable file is logged and does not prevent a start: members of other clusters never take part anyway.
pub(crate) fn read(disk: &dyn Disk) -> Vec<ClusterId> {
    let bytes = disk.read_file(FORMER_CLUSTERS).unwrap_or_else(|error| {
        log::warn!(%error, "cannot read the ids of the former clusters");
        None
    });
    let text = String::from_utf8_lossy(bytes.as_deref().unwrap_or_default());
    let ids = text.lines().filter_map(|line| u64::from_str_radix(line, 16).ok());
    // 0 is what a coordinator without a cluster sends.
    ids.filter(|id| *id != 0).map(ClusterId).collect()
}

/// Writes one id per line, in hexadecimal. Durable when it returns.
pub(crate) fn write(disk: &dyn Disk, ids: &[ClusterId]) -> io::Result<()> {
    let lines: Vec<_> = ids.iter().map(|id| format!("{:016x}\n", id.get())).collect();
    disk.write_file(FORMER_CLUSTERS, lines.concat().as_bytes())
}
