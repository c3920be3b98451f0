//! What the owner of a partition reports about it.
//!
//! ```text
//!             grant               report              the ownership ends
//!   (none) ----------> loading ------------> serving -------------------> (none)
//!                       ^   \                 /
//!                 grant  \   +--> failed <---+   the owner gives it back
//!                         +--------+
//! ```
//!
//! An owned partition without a status counts as served: its owner has nothing to load, or does not report.
//!
//! Invariant: a status is `Failed` exactly while its partition has no owner.

use serde::{Deserialize, Serialize};

use crate::{
    base::{
        extensible::{Since, extensible},
        id::{Epoch, Revision},
        key::{Key, PartitionId},
        level::{WITH_BREAKERS, WITH_PROTECTED_SESSIONS, WITH_REPLICAS, WITH_REPORTS},
        name::Name,
    },
    store::{
        mutation::InternalMutation,
        record::{Partition, PartitionState},
        state::State,
    },
};

/// The maximum length of a reported error, in bytes.
pub const ERROR_BYTES_MAX: usize = 512;
/// The maximum number of reports in one command.
pub const REPORTS_MAX: usize = 1_000;

named_enums! {
    /// How far a partition's owner has got with it.
    OwnerState {
        /// The owner serves it.
        Serving = "serving",
        /// It was granted, and the owner does not serve it yet.
        Loading = "loading",
        /// Its last owner could not serve it, and gave it back.
        Failed = "failed",
    }
}

#[expect(clippy::derivable_impls, reason = "the macro that defines the enum takes no default")]
impl Default for OwnerState {
    fn default() -> Self {
        Self::Serving
    }
}

impl Since for OwnerState {}

extensible! {
    /// Whether a partition is really served. Without one, an owned partition counts as served.
    pub struct PartitionStatus {
        /// Its state.
        1 => state: OwnerState, since WITH_REPORTS;
        /// Its owner, or the worker that gave it back.
        2 => worker: Option<Name>, since WITH_REPORTS;
        /// The last error of an owner. Once the partition is served, it stays for 30 s at most.
        3 => error: String, since WITH_REPORTS;
        /// How many owners in a row have given it back.
        4 => failures: u32, since WITH_REPORTS;
    }
}

extensible! {
    /// What a session declares about its worker.
    pub struct Abilities {
        /// Whether the partitions that it is granted are loading until it reports them served.
        1 => reports_loads: bool, since WITH_REPORTS;
        /// Whether it can be a standby.
        2 => keeps_standbys: bool, since WITH_REPLICAS;
        /// Whether it has state in memory, which is lost unless it is saved.
        3 => keeps_state: bool, since WITH_BREAKERS;
        /// The file lock that it has while it lives, if any. The cluster only compares this text.
        4 => run_lock: String, since WITH_PROTECTED_SESSIONS;
    }
}

impl Abilities {
    /// Takes the first fields in their order.
    #[must_use]
    pub fn new(reports_loads: bool, keeps_standbys: bool) -> Self {
        Self { reports_loads, keeps_standbys, ..Self::default() }
    }
}

/// One fact that a worker reports about a partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Report {
    /// It serves the partition in this epoch.
    Serving(Epoch),
    /// It has stopped, and gives the partition back because of this error.
    Failed(Epoch, String),
    /// It cannot save the partition, and would rather keep it.
    SaveFailed(Epoch, String),
    /// It cannot prepare for the partition that is moving to it, or cannot be its standby.
    PreloadFailed(String),
    /// Whether it has caught up, as the standby that it is since this epoch.
    Standby(Epoch, bool),
    /// It owns the partition in this epoch, and the standby with this name or address has fallen behind.
    Lagging(Epoch, String),
    /// It has stopped, as the partition's record asked it to at this revision. If the record has changed since, the request may
    /// have been withdrawn, and the worker may serve again. So the report then counts for nothing.
    Released(Epoch, Revision),
    /// It serves the partition, but the partition's task keeps failing with this error. It repeats the report while that lasts.
    TaskFailed(Epoch, String),
    /// It serves the partition in this epoch, with the state that it has kept from the epoch before.
    Kept(Epoch),
    /// It has discarded unsaved state of the partition, for this reason. It may not own the partition any more.
    StateLost(String),
    /// It has stopped for good, and releases the partition whether or not it is asked to.
    Stopped(Epoch),
}

impl Report {
    /// Returns the error, which is empty for a success.
    #[must_use]
    pub fn error(&self) -> &str {
        match self {
            Self::Serving(_)
            | Self::Kept(_)
            | Self::Standby(..)
            | Self::Lagging(..)
            | Self::Released(..)
            | Self::Stopped(_) => "",
            Self::Failed(_, error)
            | Self::SaveFailed(_, error)
            | Self::TaskFailed(_, error)
            | Self::PreloadFailed(error)
            | Self::StateLost(error) => error,
        }
    }
}

/// Returns whether the owner of a partition is asked to release it, and knew that request at revision `seen`. `modified` is
/// the revision of the partition's record.
#[must_use]
pub fn is_release_known(partition: &Partition, modified: Revision, seen: Revision) -> bool {
    let is_asked = matches!(partition.state, PartitionState::Releasing | PartitionState::Deleted);
    is_asked && (modified <= seen || InternalMutation::LateReportReleases.is_planted())
}

/// Makes any text a valid error: one line without control characters, of at most [`ERROR_BYTES_MAX`].
#[must_use]
pub fn error_text(text: &str) -> String {
    let mut line = String::new();
    for character in text.trim().chars().map(|it| if it.is_control() { ' ' } else { it }) {
        if line.len() + character.len_utf8() > ERROR_BYTES_MAX {
            break;
        }
        line.push(character);
    }
    line
}

/// Returns the status of a partition, if it has one.
#[must_use]
pub fn of_partition<'a>(state: &'a State, id: &PartitionId) -> Option<&'a PartitionStatus> {
    state.value(&Key::of::<PartitionStatus>(id))
}
