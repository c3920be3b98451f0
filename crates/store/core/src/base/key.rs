//! Keys: a record kind and the bytes of an id, totally ordered across all kinds.
//!
//! Entry keys are the user's bytes. The other kinds use their id's text: `net`, `net/0`, `set/acme`,
//! `net/0->net/1`, `pool/17`. [`Key::id`] parses the id; no other code should parse the bytes of a
//! key.

use std::{borrow::Cow, fmt, ops::Bound};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{
    allocations::pool::{Allocation, Pool},
    base::{
        id::{MemberId, Serial, SessionId},
        name::Name,
        partition::parse_index,
    },
    cluster::alert::{Alert, AlertId},
    connections::connection::{Connection, ConnectionStatus},
    dataflow::throughput::Throughput,
    registry::set::Set,
    store::{
        kind::{RecordId, RecordValue},
        record::{KeptReply, Load, Member, Network, Partition, Session, Window, Worker},
    },
};
pub use crate::{
    base::partition::PartitionId,
    store::kind::{Kind, UnknownKind},
};

/// The key of one record.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Key {
    /// The kind of record. Keys sort by kind first.
    pub kind: Kind,
    /// The user's bytes, or the id's text.
    pub bytes: Bytes,
}

impl Key {
    /// Builds a key from an id, with the kind given by the value type: `Key::of::<Partition>(&id)`.
    #[must_use]
    pub fn of<T: RecordValue + ?Sized>(id: &T::Id) -> Self {
        Self { kind: T::KIND, bytes: id.to_key() }
    }

    /// Parses the key's id, with the kind given by the value type: `key.id::<Partition>()`. Returns
    /// `None` if the key has another kind, or its bytes are not a canonical id.
    #[must_use]
    pub fn id<T: RecordValue + ?Sized>(&self) -> Option<T::Id> {
        (self.kind == T::KIND).then(|| T::Id::from_key(&self.bytes)).flatten()
    }

    /// Returns the id as text for display. Invalid UTF-8 is replaced.
    #[must_use]
    pub fn text(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(&self.bytes)
    }

    /// An entry's key.
    #[must_use]
    pub fn entry(bytes: impl Into<Bytes>) -> Self {
        Self { kind: Kind::Entry, bytes: bytes.into() }
    }

    /// A session's key.
    #[must_use]
    pub fn session(id: SessionId) -> Self {
        Self::of::<Session>(&id)
    }

    /// Returns the session id, if this is a session's key.
    #[must_use]
    pub fn as_session(&self) -> Option<SessionId> {
        self.id::<Session>()
    }

    /// The key of a coordinator's record.
    #[must_use]
    pub fn member(id: MemberId) -> Self {
        Self::of::<Member>(&id)
    }

    /// An alert's key.
    #[must_use]
    pub fn alert(id: &AlertId) -> Self {
        Self::of::<Alert>(id)
    }

    /// The key of an observed load.
    #[must_use]
    pub fn load(of: &LoadId) -> Self {
        Self::of::<Load>(of)
    }

    /// The key of a partition's throughput record.
    #[must_use]
    pub fn throughput(id: &PartitionId) -> Self {
        Self::of::<Throughput>(id)
    }

    /// A pool's key.
    #[must_use]
    pub fn pool(name: &Name) -> Self {
        Self::of::<Pool>(name)
    }

    /// An allocation's key.
    #[must_use]
    pub fn allocation(id: &AllocationId) -> Self {
        Self::of::<Allocation>(id)
    }

    /// Returns the allocation id, if this is an allocation's key.
    #[must_use]
    pub fn as_allocation(&self) -> Option<AllocationId> {
        self.id::<Allocation>()
    }

    pub(crate) fn window(session: SessionId) -> Self {
        Self::of::<Window>(&WindowId(session))
    }

    pub(crate) fn reply(session: SessionId, serial: Serial) -> Self {
        Self::of::<KeptReply>(&ReplyId { session, serial })
    }

    /// A worker's key.
    #[must_use]
    pub fn worker(name: &Name) -> Self {
        Self::of::<Worker>(name)
    }

    /// A network's key.
    #[must_use]
    pub fn network(name: &Name) -> Self {
        Self::of::<Network>(name)
    }

    /// A set's key.
    #[must_use]
    pub fn set(name: &Name) -> Self {
        Self::of::<Set>(name)
    }

    /// A partition's key.
    #[must_use]
    pub fn partition(id: &PartitionId) -> Self {
        Self::of::<Partition>(id)
    }

    /// Returns the partition id, if this is a partition's key.
    #[must_use]
    pub fn as_partition(&self) -> Option<PartitionId> {
        self.id::<Partition>()
    }

    /// A connection's key.
    #[must_use]
    pub fn connection(id: &ConnectionId) -> Self {
        Self::of::<Connection>(id)
    }

    /// The key of a connection's status.
    #[must_use]
    pub fn connection_status(id: &ConnectionId) -> Self {
        Self::of::<ConnectionStatus>(id)
    }

    /// Returns the connection id, if this is the key of a connection or of its status.
    #[must_use]
    pub fn as_connection(&self) -> Option<ConnectionId> {
        self.id::<Connection>().or_else(|| self.id::<ConnectionStatus>())
    }

    /// A setting's key.
    #[must_use]
    pub fn setting(name: &Name) -> Self {
        Self::of::<str>(name)
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind, self.text())
    }
}

/// Returns the bytes before and after the last separator.
pub(crate) fn split_at_last(text: &[u8], separator: u8) -> Option<(&[u8], &[u8])> {
    let at = text.iter().rposition(|byte| *byte == separator)?;
    Some((&text[..at], &text[at + 1..]))
}

/// Builds the bytes of a key with one allocation and no formatter, since every lookup by id does it.
pub(crate) fn concat(parts: &[&[u8]]) -> Bytes {
    parts.concat().into()
}

impl RecordId for ConnectionId {
    fn from_key(bytes: &Bytes) -> Option<Self> {
        Self::from_bytes(bytes)
    }

    fn to_key(&self) -> Bytes {
        let network = self.network.as_bytes();
        let [from, to] = &mut [itoa::Buffer::new(); 2];
        let from = from.format(self.from).as_bytes();
        let to = to.format(self.to).as_bytes();
        concat(&[network, b"/", from, b"->", network, b"/", to])
    }
}

impl RecordId for SessionId {
    fn from_key(bytes: &Bytes) -> Option<Self> {
        Self::parse(str::from_utf8(bytes).ok()?)
    }

    fn to_key(&self) -> Bytes {
        let [restore, revision] = &mut [itoa::Buffer::new(); 2];
        let restore = restore.format(self.restore.0).as_bytes();
        concat(&[restore, b".", revision.format(self.revision.0).as_bytes()])
    }
}

impl RecordId for LoadId {
    fn from_key(bytes: &Bytes) -> Option<Self> {
        Self::parse(str::from_utf8(bytes).ok()?)
    }

    fn to_key(&self) -> Bytes {
        match self {
            Self::Worker(name) => name.to_key(),
            Self::Partition(id) => id.to_key(),
            Self::Allocation(_) => self.to_string().into(),
            Self::Connection(id) => id.to_key(),
        }
    }
}

/// The id of an allocation: `pool/17`, or `pool/17.1` if one command created several in the pool.
/// Using the revision as the number needs no counter, and sorts ids in order of arrival.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct AllocationId {
    /// The pool.
    pub pool: Name,
    /// The revision at which the allocation was requested.
    pub number: u64,
    /// The zero-based index among the pool's allocations created at that revision.
    pub part: u32,
}

impl fmt::Display for AllocationId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { pool, number, part } = self;
        match part {
            0 => write!(f, "{pool}/{number}"),
            part => write!(f, "{pool}/{number}.{part}"),
        }
    }
}

impl AllocationId {
    /// Parses `pool/17`. Returns `None` if `text` is invalid or not in canonical form.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (pool, numbers) = text.split_once('/')?;
        let (number, part) = numbers.split_once('.').unwrap_or((numbers, "0"));
        let (number, part) = (number.parse().ok()?, part.parse().ok()?);
        let id = Self { pool: Name::new(pool).ok()?, number, part };
        (id.to_string() == text).then_some(id)
    }
}

/// The subject of a load: a worker name, a partition id, a connection id, or `allocation:` followed
/// by an allocation id. These are unambiguous because the names of workers, sets and networks contain neither slash nor
/// colon, and no partition has the id of a connection.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum LoadId {
    /// A worker.
    Worker(Name),
    /// A partition.
    Partition(PartitionId),
    /// An allocation.
    Allocation(AllocationId),
    /// A connection. Its load is the used fraction of its flow-control window.
    Connection(ConnectionId),
}

impl fmt::Display for LoadId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Worker(name) => fmt::Display::fmt(name, f),
            Self::Partition(id) => fmt::Display::fmt(id, f),
            Self::Allocation(id) => write!(f, "{}{id}", Self::ALLOCATION),
            Self::Connection(id) => fmt::Display::fmt(id, f),
        }
    }
}

impl LoadId {
    /// The prefix of an allocation's id.
    pub(crate) const ALLOCATION: &'static str = "allocation:";

    /// Parses a worker name, or the id of a partition, a connection or an allocation.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        if let Some(id) = text.strip_prefix(Self::ALLOCATION) {
            return AllocationId::parse(id).map(Self::Allocation);
        }
        if let Some(id) = ConnectionId::parse(text) {
            return Some(Self::Connection(id));
        }
        if text.contains('/') {
            return PartitionId::parse(text).map(Self::Partition);
        }
        Name::new(text).ok().map(Self::Worker)
    }
}

/// The id of a connection: `net/0->net/1`. Both ends are in the same network.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ConnectionId {
    /// The network.
    pub network: Name,
    /// The number of the sending partition.
    pub from: u32,
    /// The number of the receiving partition.
    pub to: u32,
}

impl fmt::Display for ConnectionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { network, from, to } = self;
        write!(f, "{network}/{from}->{network}/{to}")
    }
}

impl ConnectionId {
    /// Returns the sending and the receiving partition.
    #[must_use]
    pub fn ends(&self) -> [PartitionId; 2] {
        [self.from, self.to].map(|index| PartitionId::new(self.network.clone(), index))
    }

    /// Parses `net/0->net/1`. Returns `None` if `text` is invalid or not in canonical form.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        Self::from_bytes(text.as_bytes())
    }

    pub(crate) fn from_bytes(text: &[u8]) -> Option<Self> {
        let (from, to) = split_at_last(text, b'>')?;
        let (network, from) = split_at_last(from.strip_suffix(b"-")?, b'/')?;
        let (from, network) = (parse_index(from)?, Name::from_bytes(network)?);
        let to = parse_index(to.strip_prefix(network.as_bytes())?.strip_prefix(b"/")?)?;
        Some(Self { network, from, to })
    }
}

/// The id of a session's deduplication window. Its key is the session's bytes, so windows sort in
/// the order in which sessions were opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WindowId(pub SessionId);

impl RecordId for WindowId {
    fn from_key(bytes: &Bytes) -> Option<Self> {
        (bytes.len() == 16).then(|| SessionId::from_bytes(bytes)).flatten().map(Self)
    }

    fn to_key(&self) -> Bytes {
        Bytes::copy_from_slice(&self.0.to_bytes())
    }
}

/// The id of a cached reply. Its key is the session's bytes followed by the sequence number's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReplyId {
    /// The session.
    pub session: SessionId,
    /// The sequence number of the request.
    pub serial: Serial,
}

impl RecordId for ReplyId {
    fn from_key(bytes: &Bytes) -> Option<Self> {
        let (session, serial) = bytes.split_at_checked(16)?;
        let serial = Serial(u64::from_be_bytes(serial.try_into().ok()?));
        SessionId::from_bytes(session).map(|session| Self { session, serial })
    }

    fn to_key(&self) -> Bytes {
        [&self.session.to_bytes()[..], &self.serial.0.to_be_bytes()].concat().into()
    }
}

/// One record or a range of records of one kind.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyRange {
    /// Exactly this key.
    Single(Key),
    /// Every key of the kind that begins with these bytes.
    Prefix(Kind, Bytes),
    /// Every key of the kind in [start, end). An empty end means no upper bound.
    Bounds {
        /// The kind of records.
        kind: Kind,
        /// The first key in the range.
        start: Bytes,
        /// The first key after the range.
        end: Bytes,
    },
}

impl KeyRange {
    /// Returns the range of all keys of a kind.
    #[must_use]
    pub const fn all(kind: Kind) -> Self {
        Self::Prefix(kind, Bytes::new())
    }

    /// Returns the range of a network's keys of one kind. It is empty if the kind does not belong
    /// to networks.
    #[must_use]
    pub fn in_network(kind: Kind, network: &Name) -> Self {
        let nothing = || Self::Bounds { kind, start: "0".into(), end: "0".into() };
        kind.place().map_or_else(nothing, |place| place.range(kind, network))
    }

    /// Returns the range of a pool's allocations.
    #[must_use]
    pub fn of_pool(pool: &Name) -> Self {
        Self::Prefix(Kind::Allocation, format!("{pool}/").into())
    }

    /// Returns the range of a partition's outgoing connections.
    #[must_use]
    pub fn from_partition(id: &PartitionId) -> Self {
        Self::Prefix(Kind::Connection, format!("{id}->").into())
    }

    /// Returns the kind of the records in the range.
    #[must_use]
    pub fn kind(&self) -> Kind {
        match self {
            Self::Single(key) => key.kind,
            Self::Prefix(kind, _) | Self::Bounds { kind, .. } => *kind,
        }
    }

    /// Returns whether the range contains this key.
    #[must_use]
    pub fn contains(&self, key: &Key) -> bool {
        match self {
            Self::Single(single) => single == key,
            Self::Prefix(kind, prefix) => *kind == key.kind && key.bytes.starts_with(prefix),
            Self::Bounds { kind, start, end } => {
                *kind == key.kind && *start <= key.bytes && (end.is_empty() || key.bytes < *end)
            }
        }
    }

    /// Returns the lower bound for a scan. Iterate from it while [`Self::contains`] holds.
    #[must_use]
    pub fn start(&self) -> Bound<Key> {
        Bound::Included(self.first())
    }

    /// Returns the lowest key that the range can contain.
    pub(crate) fn first(&self) -> Key {
        match self {
            Self::Single(key) => key.clone(),
            Self::Prefix(kind, bytes) | Self::Bounds { kind, start: bytes, .. } => {
                Key { kind: *kind, bytes: bytes.clone() }
            }
        }
    }
}

#[test]
fn keys_of_partitions_and_connections_are_their_canonical_text() {
    for from in [0, 1, 9, 10, 99, 100, 12_345, u32::MAX] {
        let id = ConnectionId { network: Name::new("a-").unwrap(), from, to: from / 2 };
        assert_eq!(id.to_key(), id.to_string());
        assert_eq!(id.ends()[0].to_key(), id.ends()[0].to_string());
        assert_eq!(ConnectionId::from_key(&id.to_key()), Some(id));
    }
    for text in ["a/01->a/1", "a/1->a/+1", "a/1>a/2", "a/1->ab/2", "a/->a/1", "a/1->a/00"] {
        assert_eq!(ConnectionId::parse(text), None, "{text}");
    }
}
