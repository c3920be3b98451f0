//! Who this coordinator is: written once, before anything else, and read before anything else.
//!
//! It stands in two files, so that damage to one of them keeps nobody from starting.

use std::io;

use quorate_core::{ClusterId, MemberId, RestoreEpoch};
use serde::{Deserialize, Serialize};

use crate::{
    disk::Disk,
    error::OpenError,
    format::{seal, unseal},
};

/// The two files. Data directories of the first release have the first one only.
const FILES: [&str; 2] = ["identity", "identity.copy"];

/// Who this coordinator is and to which cluster it belongs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeIdentity {
    /// This member.
    pub member_id: MemberId,
    /// Its cluster.
    pub cluster_id: ClusterId,
    /// Grows with every restore from a backup.
    pub restore_epoch: RestoreEpoch,
    /// The cluster's name.
    pub cluster_name: String,
    /// Hash of the initial members, so that two different configurations are noticed.
    pub members_hash: u64,
    /// Whether the cluster is known to have been initialised, by anybody.
    pub initialized: bool,
}

impl NodeIdentity {
    /// What of it is replicated.
    #[must_use]
    pub fn cluster(&self) -> quorate_core::Identity {
        quorate_core::Identity { cluster_id: self.cluster_id, restore_epoch: self.restore_epoch }
    }
}

/// Reads the identity from whichever file has it. None: neither is there. Changes nothing.
pub(crate) fn read(disk: &dyn Disk) -> Result<Option<NodeIdentity>, OpenError> {
    let mut damaged = None;
    for file in FILES {
        let Some(bytes) = disk.read_file(file)? else { continue };
        match unseal(&bytes) {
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

/// Writes the files that do not have it. Durable when it returns.
pub(crate) fn write(disk: &dyn Disk, identity: &NodeIdentity) -> io::Result<()> {
    let bytes = seal(identity);
    for file in FILES {
        if disk.read_file(file)?.is_none_or(|found| *found != *bytes) {
            disk.write_file(file, &bytes)?;
        }
    }
    Ok(())
}
