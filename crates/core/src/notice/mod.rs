//! What a person wants to hear of a revision: a worker was lost, a partition has an owner again.
//!
//! ```text
//! changes of one revision (record before, record after) --> notices, in the order of the changes
//! ```
//!
//! Owns the list of what is told, with stable names, and how it follows from the changes. Which kinds
//! of records have notices is in [`crate::kind`]; the others speak for themselves on a change stream.
//!
//! Invariant: notices follow from the changes of one revision alone, so that whoever reads it, now
//! or later, from wherever, hears the same. Must not know how they are shown or counted.

mod partition;
mod record;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

pub(crate) use partition::partition;
pub(crate) use record::{account, alert, member, network, role, session, setting, worker};

use crate::{
    command::Origin,
    event::{Change, Event},
    id::{Revision, SessionId},
    key::Key,
    kind::{Kind, RecordValue},
    name::Name,
    record::{Record, WorkerState},
};

#[expect(deprecated, reason = "released paths")]
pub use crate::compat::SeenRecord as Seen;

macro_rules! kinds {
    ($($(#[$doc:meta])+ $name:ident = $text:literal,)+) => {
        /// What a notice tells. The texts are an interface: never renamed.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[non_exhaustive]
        pub enum NoticeKind {
            $($(#[$doc])+ $name,)+
        }

        impl NoticeKind {
            /// All of them.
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
    /// A worker left as it should.
    WorkerLeft = "worker_left",
    /// The session of a worker ended without its leaving.
    WorkerLost = "worker_lost",
    /// A worker gives its partitions away.
    WorkerDraining = "worker_draining",
    /// A worker takes partitions again.
    WorkerActive = "worker_active",
    /// A partition was granted: for the first time, or to the worker that it was moved to.
    PartitionAssigned = "partition_assigned",
    /// The owner of a partition was asked to release it.
    PartitionReleaseRequested = "partition_asked_back",
    /// The owner of a partition keeps it, although it was asked to release it.
    PartitionKept = "partition_kept",
    /// The owner of a partition gave it up.
    PartitionReleased = "partition_released",
    /// A partition has no owner, because its owner was lost.
    PartitionFailed = "partition_failed",
    /// A partition that had none has an owner again.
    PartitionRecovered = "partition_recovered",
    /// A network was created.
    NetworkCreated = "network_created",
    /// A network was changed.
    NetworkChanged = "network_changed",
    /// A network was deleted.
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
    /// An alert was raised, or matters more or less than before.
    AlertRaised = "alert_raised",
    /// An alert was cleared.
    AlertCleared = "alert_cleared",
    /// What a role allows was changed, or it was deleted.
    RoleChanged = "role_changed",
    /// An account was created, changed or deleted.
    AccountChanged = "account_changed",
    /// A session was evicted, and expires after its TTL.
    SessionEvicted = "session_evicted",
}

impl NoticeKind {
    /// The kind of that name.
    #[must_use]
    pub fn from_text(text: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|kind| kind.as_str() == text)
    }
}

/// Something that a person wants to hear.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Notice {
    /// When: the revision.
    pub revision: Revision,
    /// When: the leader's clock, milliseconds since 1970.
    pub time_ms: u64,
    /// What.
    pub kind: NoticeKind,
    /// About what: a name or an id.
    pub subject: String,
    /// In words.
    pub text: String,
    /// Who made the change, and why.
    pub origin: Origin,
    /// The network that it is about, if it is about one.
    pub network: Option<Name>,
    /// The worker that it is about, if it is about one.
    pub worker: Option<Name>,
}

/// A record before and after a change, borrowed from wherever it came.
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
    /// What it held before and holds after, as a value of one kind.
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

/// The kinds of records that have notices. [`of_changes`] needs the changes of all of them: what
/// happened to a partition follows from what happened to its worker.
pub fn kinds() -> impl Iterator<Item = Kind> {
    Kind::ALL.into_iter().filter(|kind| kind.notice().is_some())
}

/// What there is to hear of an event.
#[must_use]
pub fn of_event(event: &Event) -> Vec<Notice> {
    let changes = event.changes.iter().map(ChangedRecord::from);
    of_changes((event.revision, event.time_ms), &event.origin, changes)
}

/// What there is to hear of the changes of one revision, made at a time (milliseconds since 1970).
/// All changes of workers, partitions and sessions must be among them.
pub fn of_changes<'a>(
    at: (Revision, u64),
    origin: &Origin,
    changes: impl Iterator<Item = ChangedRecord<'a>> + Clone,
) -> Vec<Notice> {
    let context = Context::of(changes.clone());
    let (revision, time_ms) = at;
    let bodies = changes.filter_map(|change| change.key.kind.notice()?(change, &context));
    bodies
        .map(|NoticeBody { kind, subject, text, network, worker }| {
            let origin = origin.clone();
            Notice { revision, time_ms, kind, subject, text, origin, network, worker }
        })
        .collect()
}

/// What one change says in a notice. When it was made and by whom is that of all changes.
pub(crate) struct NoticeBody {
    kind: NoticeKind,
    subject: String,
    text: String,
    network: Option<Name>,
    worker: Option<Name>,
}

/// Makes the notice of one change, if there is one.
pub(crate) type MakeNotice = fn(ChangedRecord<'_>, &Context) -> Option<NoticeBody>;

/// What a single change does not tell.
pub(crate) struct Context {
    /// Sessions that ended.
    ended: BTreeSet<SessionId>,
}

impl Context {
    fn of<'a>(changes: impl Iterator<Item = ChangedRecord<'a>>) -> Self {
        let mut ended = BTreeSet::new();
        for ChangedRecord { key, previous, current } in changes {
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
        Self { ended }
    }
}
