//! Change streams: watch requests, and the events that subscribers receive.
//!
//! Events are encoded in [`crate::encoded`], because that is done once for all subscribers.

use std::{sync::Arc, time::Duration};

use quorate_core::{
    ClusterId, Filter, Key, KeyedRecord, Name, Origin, Record, RestoreEpoch, Revision, Versioned,
};

use super::{
    ConvertError, Within, access,
    fields::Field,
    key,
    key::record_key,
    optional_name,
    record::{keyed_record, keyed_records},
    required,
};
use crate::v1;

/// The position of a stream: all matching changes up to and including `revision` were delivered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ResumeToken {
    /// The cluster that issued the token.
    pub cluster_id: ClusterId,
    /// The cluster's restore epoch when the token was issued.
    pub restore_epoch: RestoreEpoch,
    /// The last revision covered.
    pub revision: Revision,
}

impl ResumeToken {
    /// Parses the text that `Display` writes. Returns `None` if `text` is no resume token.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (cluster_id, rest) = text.split_once('-')?;
        let (restore_epoch, revision) = rest.split_once('-')?;
        Some(Self {
            cluster_id: ClusterId(u64::from_str_radix(cluster_id, 16).ok()?),
            restore_epoch: RestoreEpoch(restore_epoch.parse().ok()?),
            revision: Revision(revision.parse().ok()?),
        })
    }
}

/// The text that `quorate watch` and the Python library use.
impl std::fmt::Display for ResumeToken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:x}-{}-{}", self.cluster_id.get(), self.restore_epoch, self.revision)
    }
}

impl From<ResumeToken> for v1::ResumeToken {
    fn from(token: ResumeToken) -> Self {
        Self {
            cluster_id: token.cluster_id.get(),
            restore_epoch: token.restore_epoch.get(),
            revision: token.revision.get(),
        }
    }
}

impl From<v1::ResumeToken> for ResumeToken {
    fn from(token: v1::ResumeToken) -> Self {
        Self {
            cluster_id: ClusterId(token.cluster_id),
            restore_epoch: RestoreEpoch(token.restore_epoch),
            revision: Revision(token.revision),
        }
    }
}

/// Where a stream starts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Start {
    /// Every change after the cluster's revision at the time of the call. In the client library, that is the call of
    /// `watch`, however much later the first event is read.
    #[default]
    Now,
    /// Every change from this revision on, inclusive. 0 is the same as 1.
    From(Revision),
    /// The matching records as of some revision, then every change after it.
    Snapshot,
    /// Every change after the token's revision.
    Resume(ResumeToken),
}

/// The parameters of a watch.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WatchSpec {
    /// Where to start.
    pub start: Start,
    /// Which changes to deliver.
    pub filter: Filter,
    /// Whether each change includes the previous record.
    pub with_previous: bool,
    /// Whether compacted history causes a resync instead of an error.
    pub resync: bool,
    /// Interval of progress events on an idle stream. Zero means the server's default.
    pub progress_interval: Duration,
    /// The largest message that the caller accepts, in bytes, if it exceeds gRPC's default of 4
    /// MiB.
    pub message_bytes_max: usize,
    /// The only set or network for which changes of partitions and their statuses are wanted.
    pub partitions_of: Option<Name>,
}

impl From<WatchSpec> for v1::WatchRequest {
    fn from(spec: WatchSpec) -> Self {
        use v1::watch_request::Start as S;
        let start = match spec.start {
            Start::Now => S::Now(true),
            Start::From(revision) => S::FromRevision(revision.get()),
            Start::Snapshot => S::Snapshot(true),
            Start::Resume(token) => S::Resume(token.into()),
        };
        let interval = u32::try_from(spec.progress_interval.as_millis()).unwrap_or(u32::MAX);
        Self {
            start: Some(start),
            filter: Some(spec.filter.into()),
            with_previous: spec.with_previous,
            resync: spec.resync,
            progress_interval_ms: interval,
            message_bytes_max: u64::try_from(spec.message_bytes_max).unwrap_or(u64::MAX),
            partitions_of: spec.partitions_of.map(String::from).unwrap_or_default(),
        }
    }
}

impl TryFrom<v1::WatchRequest> for WatchSpec {
    type Error = ConvertError;

    fn try_from(request: v1::WatchRequest) -> Result<Self, ConvertError> {
        use v1::watch_request::Start as S;
        let start = match request.start {
            None | Some(S::Now(true)) => Start::Now,
            Some(S::Now(false)) => return Err(ConvertError::new("now", "must be true")),
            Some(S::Snapshot(false)) => return Err(ConvertError::new("snapshot", "must be true")),
            Some(S::FromRevision(revision)) => Start::From(Revision(revision.max(1))),
            Some(S::Snapshot(true)) => Start::Snapshot,
            Some(S::Resume(token)) => Start::Resume(token.into()),
        };
        Ok(Self {
            start,
            filter: request
                .filter
                .map_or_else(|| Ok(Filter::default()), TryInto::try_into)
                .within("filter")?,
            with_previous: request.with_previous,
            resync: request.resync,
            progress_interval: Duration::from_millis(request.progress_interval_ms.into()),
            message_bytes_max: usize::try_from(request.message_bytes_max).unwrap_or(usize::MAX),
            partitions_of: optional_name(&request.partitions_of, "partitions_of")?,
        })
    }
}

impl From<Filter> for v1::WatchFilter {
    fn from(filter: Filter) -> Self {
        let kinds = filter.kinds.into_iter().map(|kind| v1::Kind::from(kind).into()).collect();
        Self {
            kinds,
            key_prefix: filter.key_prefix,
            network: filter.network.map(String::from).unwrap_or_default(),
            partition: filter.partition.map(|id| id.to_string()).unwrap_or_default(),
            worker: filter.worker.map(String::from).unwrap_or_default(),
        }
    }
}

impl TryFrom<v1::WatchFilter> for Filter {
    type Error = ConvertError;

    fn try_from(filter: v1::WatchFilter) -> Result<Self, ConvertError> {
        let kind = |number| {
            key::kind(number)?
                .ok_or_else(|| ConvertError::new("", "KIND_UNSPECIFIED is not a valid kind"))
        };
        let kinds = super::each(filter.kinds, "kinds", kind)?;
        let network = optional_name(&filter.network, "network")?;
        let worker = optional_name(&filter.worker, "worker")?;
        let partition = Field::decode(filter.partition).within("partition")?;
        Ok(Self { kinds, key_prefix: filter.key_prefix, network, partition, worker })
    }
}

/// A change to one record, as delivered to a subscriber.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WatchedChange {
    /// The record's key.
    pub key: Key,
    /// The record after the change, or `None` if it was deleted.
    pub current: Option<Arc<Versioned<Record>>>,
    /// Whether the key was absent before and is present now.
    pub created: bool,
    /// The record before the change. `None` if there was none, or if it was not requested or was
    /// left out.
    pub previous: Option<Arc<Versioned<Record>>>,
}

/// One event of a change stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WatchEvent {
    /// All matching changes of one revision, in the order they were made.
    Changes {
        /// The revision of the changes.
        revision: Revision,
        /// The changes.
        changes: Vec<WatchedChange>,
        /// Who made the changes, and why.
        origin: Origin,
        /// The leader's clock at the revision, in milliseconds since the Unix epoch.
        time_ms: u64,
        /// Whether previous records were requested but omitted, because the message would have been
        /// larger than the caller accepts.
        previous_left_out: bool,
    },
    /// Records of the snapshot at `revision`; more may follow.
    Snapshot {
        /// The revision of the snapshot.
        revision: Revision,
        /// Some of its records, in key order.
        records: Vec<KeyedRecord>,
    },
    /// The snapshot is complete; changes after it follow.
    SnapshotEnd {
        /// The revision of the snapshot.
        revision: Revision,
    },
    /// Every matching change up to `revision` has been delivered.
    Progress {
        /// The revision that the stream has reached.
        revision: Revision,
    },
    /// The subscriber missed changes that were compacted. It must discard its records; a new
    /// snapshot follows.
    Resync {
        /// The revision of the snapshot that follows.
        revision: Revision,
    },
}

impl WatchEvent {
    /// Returns the revision of the event.
    #[must_use]
    pub fn revision(&self) -> Revision {
        match self {
            Self::Changes { revision, .. }
            | Self::Snapshot { revision, .. }
            | Self::SnapshotEnd { revision }
            | Self::Progress { revision }
            | Self::Resync { revision } => *revision,
        }
    }
}

impl TryFrom<v1::Event> for WatchEvent {
    type Error = ConvertError;

    fn try_from(event: v1::Event) -> Result<Self, ConvertError> {
        let revision = Revision(event.revision);
        match v1::EventType::try_from(event.r#type) {
            Ok(v1::EventType::Changes) => {
                let changes = super::each(event.changes, "changes", TryInto::try_into)?;
                let origin = origin(Origin::new(&event.label, &event.reason), &event.account);
                let v1::Event { time_ms, previous_left_out, .. } = event;
                Ok(Self::Changes { revision, changes, origin, time_ms, previous_left_out })
            }
            Ok(v1::EventType::Snapshot) => {
                Ok(Self::Snapshot { revision, records: keyed_records(event.records, "records")? })
            }
            Ok(v1::EventType::SnapshotEnd) => Ok(Self::SnapshotEnd { revision }),
            Ok(v1::EventType::Progress) => Ok(Self::Progress { revision }),
            Ok(v1::EventType::Resync) => Ok(Self::Resync { revision }),
            Ok(v1::EventType::Unspecified) | Err(_) => {
                Err(ConvertError::new("type", format!("unknown value {}", event.r#type)))
            }
        }
    }
}

/// Adds `account`, if there is one, to the label and reason that the client supplied.
pub(crate) fn origin(own: Origin, account: &str) -> Origin {
    match (!account.is_empty()).then(|| access::attribution(account)).flatten() {
        Some(who) => own.by(&who),
        None => own,
    }
}

impl TryFrom<v1::Change> for WatchedChange {
    type Error = ConvertError;

    fn try_from(change: v1::Change) -> Result<Self, ConvertError> {
        let record = required(change.record, "record")?;
        let (key, current) = match v1::ChangeOp::try_from(change.op) {
            Ok(v1::ChangeOp::Put) => {
                let (key, current) = keyed_record(record).within("record")?;
                (key, Some(current))
            }
            Ok(v1::ChangeOp::Delete) => (record_key(record.key).within("record")?, None),
            Ok(v1::ChangeOp::Unspecified) | Err(_) => {
                return Err(ConvertError::new("op", format!("unknown value {}", change.op)));
            }
        };
        let previous = change.previous.map(keyed_record).transpose().within("previous")?;
        let previous = previous.map(|(_, previous)| previous);
        Ok(Self { key, current, created: change.created, previous })
    }
}

/// Encodes a change that was made at `revision`.
#[must_use]
pub fn change(
    change: &quorate_core::Change,
    revision: Revision,
    with_previous: bool,
) -> v1::Change {
    let (op, message) = match &change.current {
        Some(current) => (v1::ChangeOp::Put, super::record::record(&change.key, current)),
        None => {
            let key = Some(change.key.clone().into());
            let deleted = v1::Record { key, modified: revision.get(), ..v1::Record::default() };
            (v1::ChangeOp::Delete, deleted)
        }
    };
    let previous = change.previous.as_deref().filter(|_| with_previous);
    v1::Change {
        op: op.into(),
        created: change.created(),
        record: Some(message),
        previous: previous.map(|previous| super::record::record(&change.key, previous)),
    }
}
