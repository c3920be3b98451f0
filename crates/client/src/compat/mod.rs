//! Adapters for released APIs and for older clusters, and deprecated names. The modules that had these
//! items re-export them from here.

pub mod flow_options;
pub(crate) mod local_view;
pub(crate) mod network_file;
mod older_cluster;

use crate::{
    allocations::pools::{AllocationRequest, ReleaseAllocation},
    dataflow::scale::ScaleOutcome,
    keys::records::DeletedRecords,
    registry::{
        balance::BalanceOutcome,
        network::ApplyNetwork,
        workers::{ReleasePartition, WorkerRegistration},
    },
    sessions::{
        locks::{LockError, LockLoss},
        session::SessionLoss,
    },
};

/// The former name of [`BalanceOutcome`].
#[deprecated(note = "use `BalanceOutcome`")]
pub type Balanced = BalanceOutcome;

/// The former name of [`ApplyNetwork`].
#[deprecated(note = "use `ApplyNetwork`")]
pub type Apply = ApplyNetwork;

/// The former name of [`AllocationRequest`].
#[deprecated(note = "use `AllocationRequest`")]
pub type RequestOne = AllocationRequest;

/// The former name of [`ReleaseAllocation`].
#[deprecated(note = "use `ReleaseAllocation`")]
pub type ReleaseOne = ReleaseAllocation;

/// The former name of [`DeletedRecords`].
#[deprecated(note = "use `DeletedRecords`")]
pub type Deleted = DeletedRecords;

/// The former name of [`ScaleOutcome`].
#[deprecated(note = "use `ScaleOutcome`")]
pub type Scaled = ScaleOutcome;

/// The former name of [`SessionLoss`].
#[deprecated(note = "use `SessionLoss`")]
pub type Lost = SessionLoss;

/// The former name of [`WorkerRegistration`].
#[deprecated(note = "use `WorkerRegistration`")]
pub type Register = WorkerRegistration;

/// The former name of [`ReleasePartition`].
#[deprecated(note = "use `ReleasePartition`")]
pub type Release = ReleasePartition;

/// The former name of [`crate::locks`].
#[deprecated(note = "use `locks`")]
pub mod recipe {
    pub use crate::sessions::locks::{
        Leader, LeaderWatch, Leadership, Lock, LockError as NotTaken, LockLoss as Gone,
    };
}

/// The former name of [`LockLoss`].
#[deprecated(note = "use `LockLoss`")]
pub type Gone = LockLoss;

/// The former name of [`LockError`].
#[deprecated(note = "use `LockError`")]
pub type NotTaken = LockError;
