//! Grants: allocations with their units and their holders.

use serde::{Deserialize, Serialize};

use super::source::{Source, read};
use crate::{
    allocations::{
        grant::AllocationStatus,
        pool::{Allocation, Holder},
    },
    base::{
        key::{AllocationId, PartitionId},
        name::Name,
    },
    store::record::{Partition, Session},
};

/// An allocation, granted or waiting, with its units and its holder.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Grant {
    /// The allocation's id.
    pub id: AllocationId,
    /// Its tenant, amount and state.
    pub allocation: Allocation,
    /// Its units, its lease and its job. Empty if it has none of them.
    pub status: AllocationStatus,
    /// The label of the holder's session. May be empty.
    pub holder_label: String,
    /// The account that opened that session. Empty if it is unknown.
    pub holder_account: String,
    /// The worker that has the grant, if a partition holds the allocation.
    pub holder_worker: Option<Name>,
}

/// Returns the row of an allocation without a status, whose holder is unknown.
#[must_use]
pub fn bare_grant(id: AllocationId, allocation: Allocation) -> Grant {
    Grant {
        id,
        allocation,
        status: AllocationStatus::default(),
        holder_label: String::new(),
        holder_account: String::new(),
        holder_worker: None,
    }
}

pub(super) fn grant(source: &dyn Source, id: &AllocationId) -> Option<Grant> {
    let mut grant = bare_grant(id.clone(), read(source, id, Allocation::clone)?);
    grant.status = read(source, id, AllocationStatus::clone).unwrap_or_default();

    // A partition that waits has no session, so a change of its owner alone changes no row.
    let Some(session) = grant.allocation.session() else { return Some(grant) };
    if let Some(session) = read(source, &session, Session::clone) {
        grant.holder_label = session.own_label().into();
        grant.holder_account = session.account().unwrap_or_default().into();
    }
    let owner =
        grant.partition().and_then(|id| read(source, id, |it: &Partition| it.owner.clone())?);
    grant.holder_worker = owner.map(|it| it.worker);
    Some(grant)
}

impl Grant {
    /// Returns the partition that holds the allocation.
    pub(crate) fn partition(&self) -> Option<&PartitionId> {
        match &self.allocation.holder {
            Holder::Partition(id) => Some(id),
            Holder::Session(_) => None,
        }
    }
}
