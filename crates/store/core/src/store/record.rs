//! The value types of records, except for kinds that have their own module.
//!
//! Defines only the types. [`crate::store::kind`] lists the kinds, and [`crate::store::invariant`] checks the rules
//! that span records.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

pub use crate::store::kind::Record;
use crate::{
    base::{
        id::{Epoch, Generation, Revision, Serial, SessionId},
        name::Name,
        resources::Resources,
    },
    connections::connection::ConnectionPolicy,
    store::reply::Outcome,
};

/// A value with its revisions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Versioned<T> {
    /// The revision that created the record.
    pub created: Revision,
    /// The revision of the record's last change.
    pub modified: Revision,
    /// The number of writes since the record was created, starting at 1.
    pub version: u64,
    /// The stored value.
    pub value: T,
}

/// A user's own value.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The user's bytes.
    pub value: Bytes,
    /// The session that the entry is bound to and deleted with. `None` keeps it until it is deleted
    /// explicitly.
    pub session: Option<SessionId>,
}

impl<T: Into<Bytes>> From<T> for Entry {
    /// An entry that is bound to no session.
    fn from(value: T) -> Self {
        Self { value: value.into(), session: None }
    }
}

/// A client's lease, which stays alive through keep-alives.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Session {
    /// The time to live after the last keep-alive, in milliseconds.
    pub ttl_ms: u64,
    /// A label that identifies the client. May be empty.
    pub label: Arc<str>,
}

/// An observed load.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Load {
    /// The utilization, in parts per million of capacity.
    pub load_ppm: u64,
}

/// A coordinator that was added or removed at run time. The record prevents reuse of its id.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The address for peers, as `host:port`. Empty for an initial member that was removed.
    pub peer: String,
    /// The address for clients, as `host:port`. Empty for an initial member that was removed.
    pub client: String,
    /// Whether it may be part of the cluster.
    pub state: MemberState,
}

named_enums! {
    /// Whether a coordinator may be part of the cluster.
    MemberState {
        /// Added.
        Active = "active",
        /// Removed; its id is never used again.
        Removed = "removed",
    }
}

/// A session's deduplication window: how far its holder has acknowledged replies.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Window {
    /// The sequence number up to which the holder has all replies. Those replies are no longer
    /// cached.
    pub acknowledged: Serial,
    /// The accounted size of the cached replies, which `session_reply_bytes_max` limits.
    pub bytes: u64,
}

/// The cached first reply to a request, which is returned to retries.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptReply {
    /// The digest of the request.
    pub digest: u64,
    /// The outcome of the request.
    pub outcome: Outcome,
}

/// A process that can own partitions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Worker {
    /// The address for other workers, as `host:port`.
    pub address: String,
    /// The resources that the worker offers.
    pub capacity: Resources,
    /// Labels that placement matches against the requirements of processes, such as `zone=a`.
    pub labels: BTreeMap<String, String>,
    /// Whether partitions may be placed on it.
    pub state: WorkerState,
    /// The session that registered the worker. `None` if the worker is down.
    pub session: Option<SessionId>,
}

named_enums! {
    /// Whether partitions may be placed on a worker.
    WorkerState {
        /// Registered, not ready yet.
        Joining = "joining",
        /// Accepts partitions.
        Active = "active",
        /// Releases its partitions and accepts no new ones.
        Draining = "draining",
        /// Its session has ended.
        Down = "down",
    }
}

/// A network of processes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Network {
    /// The user's spec, in canonical order.
    pub spec: NetworkSpec,
    /// The version of the spec. Starts at 1 and increases with every change.
    pub generation: Generation,
}

/// The user's description of a network.
///
/// In canonical form, processes are sorted by id and connections by (from, to). [`crate::dataflow::network`]
/// defines what is valid.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkSpec {
    /// The processes.
    pub processes: Vec<Process>,
    /// The directed connections between them.
    pub connections: Vec<ProcessEdge>,
    /// The partitioning policy.
    pub policy: PartitionPolicy,
    /// The policy of connections between partitions. Unset fields default to the cluster's
    /// settings.
    pub connection: ConnectionPolicy,
}

/// The partitioning policy of a network. It is *chosen* once `partitions` and `strategy` are filled
/// in, which happens when the network is applied.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionPolicy {
    /// The number of partitions, from 1 to the number of processes.
    pub partitions: u32,
    /// The strategy's name.
    pub strategy: Name,
    /// The relative size of each partition, by number; each at least 1. Empty means equal sizes.
    pub shares: Vec<u32>,
    /// The pool that provides those resources of each partition's demand that it has, if any.
    pub pool: Option<Name>,
    /// The tenant that those allocations are charged to. Set if and only if `pool` is.
    pub tenant: Option<Name>,
}

impl PartitionPolicy {
    /// The strategy's name that leaves the choice to the coordinator. Never in a stored network.
    pub const CHOOSE: &'static str = "default";

    /// Returns the requested number of partitions: `partitions`, or else the number of shares. 0
    /// means unspecified.
    #[must_use]
    pub fn count(&self) -> u32 {
        match self.partitions {
            0 => u32::try_from(self.shares.len()).unwrap_or(u32::MAX),
            partitions => partitions,
        }
    }

    /// Returns the pool and the tenant, if the policy names them.
    #[must_use]
    pub fn source(&self) -> Option<(&Name, &Name)> {
        self.pool.as_ref().zip(self.tenant.as_ref())
    }
}

/// Leaves all choices to the coordinator, like a spec without a policy: 0 partitions, equal sizes,
/// the strategy [`PartitionPolicy::CHOOSE`] and no pool.
impl Default for PartitionPolicy {
    fn default() -> Self {
        let strategy = Name::new(Self::CHOOSE).expect("the text is a valid name");
        Self { partitions: 0, strategy, shares: Vec::new(), pool: None, tenant: None }
    }
}

/// One process of a network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Process {
    /// The process id, unique within its network.
    pub id: Name,
    /// The name of the component to run, which the worker must know.
    pub component: String,
    /// The resources that one instance needs.
    pub needs: Resources,
    /// How many instances may run in parallel.
    pub parallelism: Parallelism,
    /// The labels that its worker must have.
    pub requires: BTreeMap<String, String>,
    /// Its affinity group, whose processes all share one partition. Groups are scoped to one
    /// network.
    pub affinity: Option<Name>,
    /// Its anti-affinity group: no two of its processes are in one partition, and no two of those
    /// partitions on one worker.
    pub anti_affinity: Option<Name>,
}

impl Process {
    /// Creates a process with one instance, no resource needs and no constraints.
    #[must_use]
    pub fn new(id: Name, component: impl Into<String>) -> Self {
        Self {
            id,
            component: component.into(),
            needs: Resources::default(),
            parallelism: Parallelism { min: 1, max: 1 },
            requires: BTreeMap::new(),
            affinity: None,
            anti_affinity: None,
        }
    }
}

/// Bounds of parallelism: `1 <= min <= max`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Parallelism {
    /// The minimum number of instances.
    pub min: u32,
    /// The maximum number of instances.
    pub max: u32,
}

/// A directed connection from one process to another. At most one per ordered pair.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessEdge {
    /// The process that sends.
    pub from: Name,
    /// The process that receives.
    pub to: Name,
    /// Expected traffic in bytes per second.
    pub rate: u64,
}

/// A part of the work that one worker owns: a shard of a set, or processes of a network that run together.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Partition {
    /// The processes, sorted by id. Empty exactly in a shard of a [`Set`](crate::Set).
    pub processes: Vec<PlacedProcess>,
    /// The total resources that the processes need, including their parallelism. For a shard, what it needs of its worker.
    pub demand: Resources,
    /// The declared load: the [`Resources::dominant_share_ppm`] of the network's demand at minimum
    /// parallelism, so that scaling one process changes no other partition. 0 in a set.
    pub load_ppm: u64,
    /// The current owner, if any.
    pub owner: Option<Owner>,
    /// The epoch of the last grant, or of the last change to the processes since the first grant.
    pub epoch: Option<Epoch>,
    /// The ownership state.
    pub state: PartitionState,
    /// The target worker, while the partition is being moved. In the state `Assigned`, the target is
    /// warming up.
    pub target: Option<Name>,
    /// The labels that its worker must have: all that its processes require, or those of its shard.
    pub requires: BTreeMap<String, String>,
    /// The anti-affinity groups of its processes. No other partition of the network with one of them
    /// is on the same worker.
    pub apart: BTreeSet<Name>,
}

/// The owner of a partition: one incarnation of a worker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owner {
    /// The worker.
    pub worker: Name,
    /// Its session.
    pub session: SessionId,
}

/// A process in a partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlacedProcess {
    /// The process.
    pub id: Name,
    /// How many parallel instances run.
    pub parallelism: u32,
}

named_enums! {
    /// The ownership state of a partition.
    PartitionState {
        /// The partition has no owner.
        Unassigned = "unassigned",
        /// Its owner runs it.
        Assigned = "assigned",
        /// Its owner is asked to release it.
        Releasing = "releasing",
        /// A tombstone: the network no longer has the partition, and its owner is asked to release
        /// it. The record is deleted when the ownership ends.
        Deleted = "deleted",
    }
}
