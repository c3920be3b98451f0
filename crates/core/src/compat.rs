//! Deprecated names of released items. The modules that had them re-export them from here.

use crate::{
    cluster::alert::AlertContent,
    connections::connection::{ConnectionAction, ConnectionObservation},
    registry::plan::{
        EvacuationCause, GranularityLimit, Obstacle, PartitionLayout, RejectedPartition,
    },
    streams::notice::{ChangedRecord, NoticeKind},
};

/// The old name of [`AlertContent`].
#[deprecated = "use AlertContent"]
pub type Raised = AlertContent;

/// The old name of [`ConnectionObservation`].
#[deprecated = "use ConnectionObservation"]
pub type Seen = ConnectionObservation;

/// The old name of [`ConnectionAction`].
#[deprecated = "use ConnectionAction"]
pub type Due = ConnectionAction;

/// The old name of [`ChangedRecord`].
#[deprecated = "use ChangedRecord"]
pub type SeenRecord<'a> = ChangedRecord<'a>;

/// The old name of [`PartitionLayout`].
#[deprecated = "use PartitionLayout"]
pub type LaidOut = PartitionLayout;

/// The old name of [`GranularityLimit`].
#[deprecated = "use GranularityLimit"]
pub type GranularityLimited = GranularityLimit;

/// The old name of [`EvacuationCause`].
#[deprecated = "use EvacuationCause"]
pub type Leaving = EvacuationCause;

/// The old name of [`RejectedPartition`].
#[deprecated = "use RejectedPartition"]
pub type Rejected = RejectedPartition;

/// The old name of [`Obstacle`].
#[deprecated = "use Obstacle"]
pub type Blocked = Obstacle;

impl NoticeKind {
    /// The old name of [`NoticeKind::PartitionReleaseRequested`].
    #[deprecated = "use PartitionReleaseRequested"]
    #[expect(non_upper_case_globals, reason = "it was a variant")]
    pub const PartitionAskedBack: Self = Self::PartitionReleaseRequested;
}
