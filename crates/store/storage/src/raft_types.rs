//! The types that parameterize openraft. They stay inside `storage` and `node`: the wire and disk
//! formats have their own.

use std::{fmt, time::Duration};

use bytes::Bytes;
use quorate_core::{Batch, Level, LogIndex, Outcome, Request, Term, base::codec};

openraft::declare_raft_types!(
    /// Quorate's choice of openraft types. One leader per term: `leader_id_std`.
    pub TypeConfig:
        D = Proposal,
        R = Outcomes,
        NodeId = u64,
        Node = MemberAddress,
        Term = u64,
        LeaderId = openraft::impls::leader_id_std::LeaderId<Self::Term, Self::NodeId>,
        AsyncRuntime = crate::runtime::Runtime,
);

/// A position in the log.
pub type LogId = openraft::type_config::alias::LogIdOf<TypeConfig>;
/// A Raft vote: a term, a candidate, and whether a quorum granted it.
pub type Vote = openraft::type_config::alias::VoteOf<TypeConfig>;
/// An entry of the log.
pub type Entry = openraft::type_config::alias::EntryOf<TypeConfig>;
/// A Raft membership: the voters, the learners and their addresses.
pub type Membership = openraft::Membership<u64, MemberAddress>;
/// A membership with the position of its entry.
pub type StoredMembership = openraft::type_config::alias::StoredMembershipOf<TypeConfig>;

/// Which log entries and which membership a checkpoint covers.
pub type SnapshotMeta = openraft::type_config::alias::SnapshotMetaOf<TypeConfig>;
/// A checkpoint with its metadata: an openraft snapshot.
pub type Snapshot =
    openraft::type_config::alias::SnapshotOf<TypeConfig, crate::checkpoint::Checkpoint>;

/// A request, encoded once by the member that receives it. Clones share the bytes.
#[derive(Clone, PartialEq, Eq)]
pub struct EncodedRequest(Bytes);

impl EncodedRequest {
    /// Encodes a request.
    #[must_use]
    pub fn new(request: &Request) -> Self {
        Self(codec::encode_at(request.command.since(), request).into())
    }

    /// Returns the lowest feature level that supports the request.
    #[must_use]
    pub fn since(&self) -> Level {
        codec::level(&self.0).unwrap_or_default()
    }

    /// Validates and wraps bytes received from a peer.
    ///
    /// # Errors
    /// Fails if the bytes are not a request in a format that this build reads.
    pub fn from_bytes(bytes: Bytes) -> Result<Self, codec::DecodeError> {
        Ok(Self::decode(bytes)?.0)
    }

    /// Like [`EncodedRequest::from_bytes`], but also returns the decoded request.
    #[doc(hidden)]
    pub fn decode(bytes: Bytes) -> Result<(Self, Request), codec::DecodeError> {
        let request = codec::decode(&bytes)?;
        Ok((Self(bytes), request))
    }

    /// Returns the encoded bytes, to send to a peer.
    #[must_use]
    pub fn bytes(&self) -> &Bytes {
        &self.0
    }

    /// Returns the encoded size in bytes.
    #[must_use]
    #[expect(clippy::len_without_is_empty, reason = "an encoded request is never empty")]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns the bytes without the format version, which a batch stores only once.
    fn body(&self) -> &[u8] {
        self.0.get(1..).unwrap_or_default()
    }
}

impl fmt::Debug for EncodedRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "EncodedRequest({} bytes)", self.0.len())
    }
}

/// An encoded [`Batch`]. Encoded once by the leader; the same bytes go to the log, to the
/// followers and to apply. A clone shares them.
#[derive(Clone, PartialEq, Eq)]
pub struct Proposal(Bytes);

impl Proposal {
    /// Encodes a batch.
    #[must_use]
    pub fn new(batch: &Batch) -> Self {
        let requests = batch.requests.iter();
        let level = requests.map(|request| request.command.since()).max().unwrap_or_default();
        Self(codec::encode_at(level, batch).into())
    }

    /// Joins requests that were encoded one by one: the same bytes as [`Proposal::new`] of a batch
    /// of them, since a list is encoded as its length and its elements.
    #[must_use]
    pub fn join(time_ms: u64, commands: &[EncodedRequest]) -> Self {
        let count = commands.len() as u64;
        let bytes = commands.iter().map(EncodedRequest::len).sum::<usize>();
        let level = commands.iter().map(EncodedRequest::since).max().unwrap_or_default();
        let mut joined = codec::encode_at(level, &(time_ms, count));
        joined.reserve_exact(bytes);
        for command in commands {
            joined.extend_from_slice(command.body());
        }
        Self(joined.into())
    }

    /// Wraps bytes that came from a log or a peer.
    #[must_use]
    pub fn from_bytes(bytes: Bytes) -> Self {
        Self(bytes)
    }

    /// Returns the encoded bytes.
    #[must_use]
    pub fn bytes(&self) -> &Bytes {
        &self.0
    }

    /// Decodes the batch.
    ///
    /// # Errors
    /// Fails if the bytes are not a batch in a format that this build reads.
    pub fn decode(&self) -> Result<Batch, codec::DecodeError> {
        self.decode_at(Level::NEWEST)
    }

    /// Decodes the batch, for a coordinator that supports feature levels up to `known`.
    ///
    /// # Errors
    /// Fails if the bytes are not a batch, or its feature level is higher than `known`.
    pub fn decode_at(&self, known: Level) -> Result<Batch, codec::DecodeError> {
        if let Some(level) = codec::level(&self.0).filter(|level| *level > known) {
            return Err(codec::DecodeError::Newer { level, known });
        }
        codec::decode(&self.0)
    }
}

impl fmt::Debug for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Proposal({} bytes)", self.0.len())
    }
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// The results of one log entry's commands, in order. Empty for an entry without commands.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Outcomes {
    /// The term of the entry.
    pub term: Term,
    /// The index of the entry.
    pub index: LogIndex,
    /// One result per command.
    pub outcomes: Vec<Outcome>,
    /// How long the entry has waited for a CPU while it was applied. Zero for an entry that was cheap enough to apply inline.
    pub cpu_wait: Duration,
}

impl fmt::Display for Outcomes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} outcomes at {}.{}", self.outcomes.len(), self.term, self.index)
    }
}

/// A member's addresses, as `host:port`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MemberAddress {
    /// The address for other members.
    pub peer: String,
    /// The address for clients.
    pub client: String,
}

impl fmt::Display for MemberAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "peer {} client {}", self.peer, self.client)
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::{Command, Key, Operation, Record, Transaction};

    use super::*;

    fn put(number: usize) -> Request {
        let key = Key::entry(format!("key-{number}"));
        let record = Record::Entry(vec![7u8; number].into());
        let operation = Operation::Put { key, record, return_previous: number.is_multiple_of(2) };
        Command::Transaction(Transaction { success: vec![operation], ..Transaction::default() })
            .into()
    }

    #[test]
    fn joined_commands_are_the_batch() {
        for (count, level) in [(0, 5), (1, 5), (2, 6), (300, 6)] {
            let mut requests: Vec<Request> = (0..count).map(put).collect();
            if level > Level::OLDEST.get() {
                requests[1] = Command::RaiseLevel { to: Level::new(level) }.into();
            }
            let encoded: Vec<_> = requests.iter().map(EncodedRequest::new).collect();
            let batch = Batch { time_ms: 1_700_000_000_123, requests };
            let joined = Proposal::join(batch.time_ms, &encoded);
            assert_eq!(joined, Proposal::new(&batch));
            assert_eq!(joined.decode().unwrap(), batch);
            assert_eq!(joined.bytes()[0], level, "the highest that any of them needs");
            let known = joined.decode_at(Level::OLDEST);
            assert_eq!(known.is_ok(), level == Level::OLDEST.get());
        }
    }

    #[test]
    fn a_peers_bytes_must_be_a_request() {
        let encoded = EncodedRequest::new(&put(3));
        assert_eq!(EncodedRequest::from_bytes(encoded.bytes().clone()).unwrap(), encoded);
        assert!(EncodedRequest::from_bytes(Bytes::from_static(b"\x01\xff")).is_err());
        assert!(EncodedRequest::from_bytes(Bytes::new()).is_err());
    }
}
