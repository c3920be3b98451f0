//! The results of commands. They are deterministic, and identical on every replica.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{
    base::{
        id::{Generation, Revision, SessionId},
        key::{AllocationId, Key},
    },
    keys::etcd::EtcdReply,
    store::{
        record::{Record, Versioned},
        rejection::Rejection,
    },
};

/// A record with its key.
pub type KeyedRecord = (Key, Arc<Versioned<Record>>);

/// The outcome of a command, with the revision of the state right after it: the command's own
/// revision if it changed a record, else the one before.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    /// The revision of the state right after the command.
    pub revision: Revision,
    /// The reply, or the reason why the command was rejected.
    pub result: Result<Reply, Rejection>,
}

/// The result of an accepted command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Reply {
    /// The result of a transaction.
    Transaction(TransactionReply),
    /// The result of applying a network.
    ApplyNetwork {
        /// Whether the network was created, updated or unchanged.
        outcome: ApplyOutcome,
        /// The network's generation now.
        generation: Generation,
    },
    /// The result of deleting a network.
    DeleteNetwork {
        /// The number of partitions that were deleted with it.
        partitions: u32,
        /// The number of connections that were deleted with it.
        connections: u32,
    },
    /// The result of opening a session.
    OpenSession {
        /// The session.
        id: SessionId,
        /// The time to live after the last keep-alive, in milliseconds.
        ttl_ms: u64,
    },
    /// Success, for a command that returns no data.
    Done,
    /// The result of a command that affects several records.
    Changed {
        /// The number of records that were changed.
        changed: u32,
    },
    /// The result of reporting connections.
    ReportConnections {
        /// The number of reports that changed a status.
        changed: u32,
        /// The number of reports for other epochs, or for connections that do not exist.
        stale: u32,
    },
    /// The result of requesting an allocation.
    RequestAllocation {
        /// The id of the new allocation.
        id: AllocationId,
    },
    /// The result of applying a network with its options.
    #[non_exhaustive]
    DefineNetwork {
        /// Whether the spec was created, updated or unchanged.
        outcome: ApplyOutcome,
        /// The network's generation now.
        generation: Generation,
        /// Whether its options changed.
        options_changed: bool,
    },
    /// The result of evicting a session.
    #[non_exhaustive]
    Evict {
        /// The session.
        id: SessionId,
        /// The time to live after the last renewal, in milliseconds.
        ttl_ms: u64,
    },
    /// The result of a command of etcd's API.
    Etcd(EtcdReply),
}

named_enums! {
    /// What applying a network did.
    ApplyOutcome {
        /// The network is new.
        Created = "created",
        /// The network has a new generation.
        Updated = "updated",
        /// The spec was the same; nothing changed.
        Unchanged = "unchanged",
    }
}

/// What a transaction returns.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransactionReply {
    /// Whether the preconditions held.
    pub succeeded: bool,
    /// One result for each operation that ran, in order.
    pub results: Vec<OperationReply>,
}

/// The result of one operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum OperationReply {
    /// The result of a get.
    Get {
        /// The records, in key order.
        records: Vec<KeyedRecord>,
        /// Whether the limit left records out.
        more: bool,
    },
    /// The result of a put.
    Put {
        /// The previous record, if `return_previous` was set and the key existed.
        previous: Option<Arc<Versioned<Record>>>,
    },
    /// The result of a delete.
    Delete {
        /// How many records were deleted.
        deleted: u64,
        /// The deleted records if `return_previous` was set, otherwise empty.
        previous: Vec<KeyedRecord>,
    },
}
