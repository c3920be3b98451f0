//! Notices: human-readable events derived from a revision, such as a lost worker or a recovered
//! partition.
//!
//! ```text
//! changes of one revision (record before, record after) --> notices, in the order of the changes
//! ```
//!
//! Defines the kinds of notices, their stable names, and how they derive from changes.
//! [`crate::store::kind`] says which record kinds have notices; changes to the others appear only on
//! change streams.
//!
//! Invariant: notices depend only on the changes of one revision, so every reader derives the same
//! ones, at any time and on any member. Must not know how they are displayed or counted.

mod action;
mod partition;
pub(crate) mod record;
mod set;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

pub(crate) use partition::{partition, partition_status};
pub(crate) use record::{account, alert, member, network, role, session, setting, worker};
pub(crate) use set::{edge, set};

use crate::{
    base::{
        id::{Revision, SessionId},
        key::Key,
        name::Name,
    },
    registry::set::filling::CONVERTER_LABEL,
    store::{
        command::Origin,
        kind::{Kind, RecordValue},
        record::{Record, WorkerState},
    },
    streams::event::{Change, Event},
};

macro_rules! kinds {
    ($($(#[$doc:meta])+ $name:ident = $text:literal,)+) => {
        /// The kind of a notice. The names are a stable interface and never change.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[non_exhaustive]
        pub enum NoticeKind {
            $($(#[$doc])+ $name,)+
        }

        impl NoticeKind {
            /// All notice kinds.
            pub const ALL: &'static [Self] = &[$(Self::$name,)+];

            /// The stable name.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$name => $text,)+
                }
            }
        }
    };
}

kinds! {
    /// A worker registered, or came back after it was down.
    WorkerJoined = "worker_joined",
    /// A worker left gracefully.
    WorkerLeft = "worker_left",
    /// A worker's session ended although the worker had not left.
    WorkerLost = "worker_lost",
    /// A worker started draining its partitions.
    WorkerDraining = "worker_draining",
    /// A worker accepts partitions again.
    WorkerActive = "worker_active",
    /// A partition was granted: for the first time, or to the worker that it was moved to.
    PartitionAssigned = "partition_assigned",
    /// The owner of a partition was asked to release it.
    PartitionReleaseRequested = "partition_asked_back",
    /// The owner of a partition keeps it, although it was to move or to be released.
    PartitionKept = "partition_kept",
    /// The owner of a partition released it.
    PartitionReleased = "partition_released",
    /// A partition has no owner, because its owner was lost.
    PartitionFailed = "partition_failed",
    /// A partition that had lost or been released by its owner has an owner again.
    PartitionRecovered = "partition_recovered",
    /// A network or shard set was created.
    NetworkCreated = "network_created",
    /// A network was changed, or a shard set was resized.
    NetworkChanged = "network_changed",
    /// A network or shard set was deleted.
    NetworkDeleted = "network_deleted",
    /// A session ended.
    SessionEnded = "session_ended",
    /// A setting was changed.
    SettingChanged = "setting_changed",
    /// Maintenance began.
    MaintenanceOn = "maintenance_on",
    /// Maintenance ended.
    MaintenanceOff = "maintenance_off",
    /// A coordinator was added.
    MemberAdded = "member_added",
    /// A coordinator was removed.
    MemberRemoved = "member_removed",
    /// An alert was raised, or its severity changed.
    AlertRaised = "alert_raised",
    /// An alert was cleared.
    AlertCleared = "alert_cleared",
    /// A role's permissions were set, or the role was deleted.
    RoleChanged = "role_changed",
    /// An account was created, changed or deleted.
    AccountChanged = "account_changed",
    /// A session was evicted, and expires after its TTL.
    SessionEvicted = "session_evicted",
    /// A partition is to move to a worker, and no owner has been asked to release it yet.
    PartitionMovePlanned = "partition_move_planned",
    /// An owner reported that it cannot load, serve or save a partition.
    PartitionError = "partition_error",
    /// A worker was cordoned.
    WorkerCordoned = "worker_cordoned",
    /// A worker's cordon was removed.
    WorkerUncordoned = "worker_uncordoned",
    /// A partition was pinned to a worker.
    PartitionPinned = "partition_pinned",
    /// A partition's pin was removed.
    PartitionUnpinned = "partition_unpinned",
    /// A partition's holds were ended.
    PartitionResumed = "partition_resumed",
    /// A connection was asked to reconnect.
    ConnectionRetried = "connection_retried",
    /// The parallelism of a network's processes was changed.
    ProcessesScaled = "processes_scaled",
    /// Only the options of a network or shard set were changed, or what a shard set is connected to.
    NetworkOptionsChanged = "network_options_changed",
    /// A network change was accepted, and waits for a drain.
    NetworkChangeRequested = "network_change_requested",
    /// A network was paused.
    NetworkPaused = "network_paused",
    /// A network was resumed.
    NetworkResumed = "network_resumed",
    /// A rewind, reset or rename began to change a network's saved state.
    NetworkStateChanged = "network_state_changed",
    /// A failed message was retried or dropped.
    DeadLetterRemoved = "dead_letter_removed",
    /// A pool was created.
    PoolCreated = "pool_created",
    /// A pool was changed.
    PoolChanged = "pool_changed",
    /// A pool was deleted.
    PoolDeleted = "pool_deleted",
    /// An allocation was released or withdrawn with a reason, or under another label than its holder's.
    AllocationReleased = "allocation_released",
    /// A quota was set. The subject is its prefix, which is empty for the store.
    QuotaSet = "quota_set",
    /// A quota was removed, or returned to its default.
    QuotaReset = "quota_reset",
    /// An operator transferred leadership to a coordinator.
    LeaderTransferred = "leader_transferred",
    /// An operator promoted a learner.
    MemberPromoted = "member_promoted",
    /// A coordinator was elected after the former leader had failed or was cut off.
    LeaderElected = "leader_elected",
    /// A partition was added to a named set.
    PartitionAdded = "partition_added",
    /// A partition was removed from a named set. Its owner, if any, was asked to save and release it.
    PartitionRemoved = "partition_removed",
    /// A shard set that an earlier release had stored as a network became a record.
    SetConverted = "set_converted",
}

impl NoticeKind {
    /// Returns the kind with this name, if any.
    #[must_use]
    pub fn from_text(text: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|kind| kind.as_str() == text)
    }
}

/// A human-readable event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Notice {
    /// The revision of the change.
    pub revision: Revision,
    /// The leader's clock at that revision, in milliseconds since the Unix epoch.
    pub time_ms: u64,
    /// The kind of event.
    pub kind: NoticeKind,
    /// The name or id of the affected record.
    pub subject: String,
    /// A human-readable description.
    pub text: String,
    /// The author of the change and the reason for it.
    pub origin: Origin,
    /// The affected network, if any.
    pub network: Option<Name>,
    /// The affected worker, if any.
    pub worker: Option<Name>,
}

/// A borrowed view of a record before and after a change.
#[derive(Debug, Clone, Copy)]
pub struct ChangedRecord<'a> {
    /// The key.
    pub key: &'a Key,
    /// The record before; None: absent.
    pub previous: Option<&'a Record>,
    /// The record after; None: deleted.
    pub current: Option<&'a Record>,
}

impl<'a> ChangedRecord<'a> {
    /// Returns the previous and the current value as type `T`.
    fn values<T: RecordValue + ?Sized>(self) -> (Option<&'a T>, Option<&'a T>) {
        (self.previous.and_then(T::of), self.current.and_then(T::of))
    }
}

impl<'a> From<&'a Change> for ChangedRecord<'a> {
    fn from(change: &'a Change) -> Self {
        Self {
            key: &change.key,
            previous: change.previous.as_deref().map(|record| &record.value),
            current: change.current.as_deref().map(|record| &record.value),
        }
    }
}

/// Returns the record kinds that have notices. [`of_changes`] needs the changes of all of them,
/// because a partition's notice depends on what happened to its worker.
pub fn kinds() -> impl Iterator<Item = Kind> {
    Kind::ALL.into_iter().filter(|kind| kind.notice().is_some() || *kind == Kind::Action)
}

/// Returns the notices of an event.
#[must_use]
pub fn of_event(event: &Event) -> Vec<Notice> {
    let changes = event.changes.iter().map(ChangedRecord::from);
    of_changes((event.revision, event.time_ms), &event.origin, changes)
}

/// Returns the notices for one revision's changes. `at` is the revision and its time in
/// milliseconds since the Unix epoch. `changes` must include all changes of workers, partitions,
/// sessions, sets and networks.
pub fn of_changes<'a>(
    at: (Revision, u64),
    origin: &Origin,
    changes: impl Iterator<Item = ChangedRecord<'a>> + Clone,
) -> Vec<Notice> {
    let context = Context::of(origin, changes.clone());
    let (revision, time_ms) = at;
    let bodies = changes.flat_map(|change| {
        let own = change.key.kind.notice().and_then(|make| make(change, &context));
        own.into_iter().chain(action::bodies(change))
    });
    bodies
        .map(|NoticeBody { kind, subject, text, network, worker }| {
            let origin = origin.clone();
            Notice { revision, time_ms, kind, subject, text, origin, network, worker }
        })
        .collect()
}

/// The part of a notice that is specific to one change. Time and origin are shared by the whole
/// revision.
pub(crate) struct NoticeBody {
    kind: NoticeKind,
    subject: String,
    text: String,
    network: Option<Name>,
    worker: Option<Name>,
}

/// Makes the notice of one change, if there is one.
pub(crate) type MakeNotice = fn(ChangedRecord<'_>, &Context) -> Option<NoticeBody>;

/// Facts about the whole revision that a single change does not reveal.
pub(crate) struct Context {
    /// Sessions that ended.
    ended: BTreeSet<SessionId>,
    /// The keys of the sets and networks whose own records changed.
    definitions: BTreeSet<Key>,
    /// Whether the leader gives a hashed set the shards that it lacks.
    is_filling: bool,
}

impl Context {
    fn of<'a>(origin: &Origin, changes: impl Iterator<Item = ChangedRecord<'a>>) -> Self {
        let mut ended = BTreeSet::new();
        let mut definitions = BTreeSet::new();
        for ChangedRecord { key, previous, current } in changes {
            if matches!(key.kind, Kind::Set | Kind::Network) {
                definitions.insert(key.clone());
            }
            match (previous, current) {
                (Some(Record::Worker(before)), Some(Record::Worker(after)))
                    if after.state == WorkerState::Down =>
                {
                    ended.extend(before.session);
                }
                (Some(Record::Session(_)), None) => ended.extend(key.as_session()),
                _ => {}
            }
        }
        let is_filling = *origin.label == *CONVERTER_LABEL && origin.attribution().is_none();
        Self { ended, definitions, is_filling }
    }
}
