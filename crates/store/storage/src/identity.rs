//! The coordinator's identity: written once before any other data, and read first.
//!
//! It is stored in two files, so that corruption of one does not prevent a start.

use std::io;

use quorate_core::{ClusterId, MemberId, RestoreEpoch};
use serde::{Deserialize, Serialize};

use crate::{
    disk::Disk,
    error::OpenError,
    format::{decode_checked, encode_checked},
};

/// The two identity files. Data directories of the first release have only the first.
const FILES: [&str; 2] = ["identity", "identity.copy"];

/// The persistent identity of a coordinator: its member id and its cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeIdentity {
    /// The id of this member.
    pub member_id: MemberId,
    /// The id of the member's cluster.
    pub cluster_id: ClusterId,
    /// A counter that increases with every restore from a backup.
    pub restore_epoch: RestoreEpoch,
    /// The cluster's name.
    pub cluster_name: String,
    /// Hash of the initial members, used to detect conflicting configurations.
    pub members_hash: u64,
    /// Whether the cluster is known to have been initialized, by any member.
    pub initialized: bool,
}

impl NodeIdentity {
    /// Returns the part of the identity that is in the replicated state.
    #[must_use]
    pub fn cluster(&self) -> quorate_core::Identity {
        quorate_core::Identity { cluster_id: self.cluster_id, restore_epoch: self.restore_epoch }
    }
}

/// Reads the identity from the first valid file. Returns `None` if neither exists. Modifies
/// nothing.
pub(crate) fn read(disk: &dyn Disk) -> Result<Option<NodeIdentity>, OpenError> {
    let mut damaged = None;
    for file in FILES {
        let Some(bytes) = disk.read_file(file)? else { continue };
        match decode_checked(&bytes) {
            Ok(identity) => return Ok(Some(identity)),
            Err(error) => {
                tracing::warn!(file, %error, "an identity record cannot be read");
                damaged.get_or_insert(error);
            }
        }
    }
    match damaged {
        Some(error) => Err(OpenError::Damaged(format!("the identity cannot be read: {error}"))),
        None => Ok(None),
    }
}

/// Writes the identity to each file that is missing or differs. Durable when it returns.
pub(crate) fn write(disk: &dyn Disk, identity: &NodeIdentity) -> io::Result<()> {
    let bytes = encode_checked(identity);
    for file in FILES {
        if disk.read_file(file)?.is_none_or(|found| *found != *bytes) {
            disk.write_file(file, &bytes)?;
        }
    }
    Ok(())
}
