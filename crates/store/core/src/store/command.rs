//! The commands of the state machine. Every change to the state is a [`Command`].
//!
//! A command is plain data that is logged, replicated and applied. It contains any ids, times and
//! random numbers that it needs. Its sizes and names are validated in [`crate::apply()`], so that
//! no sender can bypass the checks.

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Serialize};

use crate::{
    access::{AccessChange, quota::SetQuota},
    allocations::{
        grant::{PoolCommand, Units},
        pool::{Holder, Pool, Preemption},
    },
    base::{
        codec,
        id::{Epoch, MemberId, RestoreEpoch, Revision, Serial, SessionId, Term},
        key::{AllocationId, ConnectionId, Key, KeyRange, LoadId, PartitionId},
        level::Level,
        name::Name,
        resources::Resources,
        text,
    },
    cluster::{
        action::MemberAction,
        alert::{AlertContent, AlertId},
    },
    connections::{
        connection::{ConnectionReport, ConnectionStep},
        link::LinkCommand,
    },
    dataflow::{
        apply::definition::DefineNetwork, network::described::DescribedPartitions,
        throughput::Throughput,
    },
    keys::{etcd::EtcdCommand, expiry::ExpiryCommand},
    registry::{plan::Basis, policy::PolicyCommand, set::SetCommand},
    sessions::apply::eviction::Eviction,
    store::record::{Load, NetworkSpec, Owner, Record},
};

/// A change to the state. Each creates at most one revision.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Reads and writes of entries and settings, under preconditions on any records.
    Transaction(Transaction),
    /// Creates or replaces a network with its partitions and their connections.
    ApplyNetwork(ApplyNetwork),
    /// Deletes a network with its options, its partitions and their connections.
    DeleteNetwork {
        /// The network.
        name: Name,
    },
    /// Opens a session. Its id is the revision of the command.
    OpenSession {
        /// The time to live after the last keep-alive, in milliseconds.
        ttl_ms: u64,
        /// A label that identifies the client. May be empty.
        label: String,
    },
    /// Ends a session at its holder's request.
    CloseSession {
        /// The session.
        id: SessionId,
    },
    /// Ends a session whose keep-alives have stopped. Accepted only from the leader of the log
    /// entry's term.
    ExpireSession {
        /// The session.
        id: SessionId,
        /// The term in which the proposer leads.
        term: Term,
    },
    /// Registers a worker, or updates its address, capacity and labels.
    RegisterWorker(RegisterWorker),
    /// Asks a worker to release its partitions, or cancels the drain.
    DrainWorker {
        /// The worker.
        name: Name,
        /// True: drain. False: take partitions again.
        drain: bool,
    },
    /// Removes a worker. Its partitions become unassigned.
    LeaveWorker {
        /// The worker.
        name: Name,
        /// The session that must hold the worker. With `None`, only a worker that is down can be
        /// removed.
        session: Option<SessionId>,
    },
    /// Records observed loads. Loads of unknown subjects are skipped.
    ReportLoads {
        /// The loads, each with its subject.
        loads: Vec<(LoadId, Load)>,
    },
    /// Grants unowned partitions. Grants that are no longer valid are skipped.
    AssignPartitions {
        /// The grants, at most one per partition.
        grants: Vec<Grant>,
    },
    /// Releases a partition's ownership.
    ReleasePartition {
        /// The partition.
        id: PartitionId,
        /// The epoch of the grant that ends.
        epoch: Epoch,
    },
    /// Asks the owner of partitions to release them.
    MovePartitions {
        /// The partitions, each with its target worker. `None` leaves the choice to placement.
        moves: Vec<(PartitionId, Option<Name>)>,
        /// The records that the moves were planned on. The command is rejected if they have
        /// changed. An empty basis checks nothing.
        basis: Basis,
    },
    /// Records a joining coordinator, so that its id is never reused.
    AddMember {
        /// The member id.
        id: MemberId,
        /// The address for peers, as `host:port`.
        peer: String,
        /// The address for clients, as `host:port`.
        client: String,
    },
    /// Records that a coordinator was permanently removed.
    RetireMember {
        /// The member id.
        id: MemberId,
    },
    /// Records connection states observed by the owner of one end. Reports for other epochs are
    /// skipped.
    ReportConnections {
        /// The session that owns one end of each connection.
        session: SessionId,
        /// The observations.
        reports: Vec<ConnectionReport>,
    },
    /// Applies connection timeouts and retries. Steps that are no longer due are skipped.
    ManageConnections {
        /// The due steps, at most one per connection.
        steps: Vec<ConnectionStep>,
    },
    /// Makes a broken or failed connection reconnect, with its attempt count reset.
    RetryConnection {
        /// The connection.
        id: ConnectionId,
    },
    /// Creates or replaces a pool. The new pool must cover existing grants and keep the tenants
    /// that networks name.
    PutPool {
        /// The pool name.
        name: Name,
        /// The new definition of the pool.
        pool: Pool,
    },
    /// Deletes a pool that has no allocations and that no set or network names.
    DeletePool {
        /// The pool name.
        name: Name,
    },
    /// Requests resources from a pool. The allocation waits until it is granted.
    RequestAllocation(RequestAllocation),
    /// Grants waiting allocations in order. Those that no longer fit are skipped.
    GrantAllocations {
        /// The allocations to grant.
        ids: Vec<AllocationId>,
    },
    /// Releases a granted allocation, or withdraws a waiting one. An allocation that a set or network
    /// requires cannot be released.
    ReleaseAllocation {
        /// The allocation.
        id: AllocationId,
        /// The epoch of its grant. `None` for a waiting allocation.
        epoch: Option<Epoch>,
    },
    /// Asks holders to release their grants within the pool's grace period. Grants that have
    /// already ended are skipped.
    RevokeAllocations {
        /// The grants to revoke.
        revocations: Vec<Revocation>,
    },
    /// Ends grants. Skips those that are in use, are within their grace period or have already
    /// ended.
    EndAllocations {
        /// The grants to end.
        ends: Vec<GrantEnd>,
    },
    /// Changes how many instances of processes run.
    ScaleProcesses(ScaleProcesses),
    /// Raises alerts and clears others.
    SetAlerts {
        /// The alerts to raise. One that is already active keeps its start time.
        raise: Vec<(AlertId, AlertContent)>,
        /// The alerts to clear. Those that are not active are skipped.
        clear: Vec<AlertId>,
    },
    /// Reconciles partitions' required allocations with their needs, and asks owners to release what no longer matches.
    /// Skips those that are up to date, or whose pool has reached `allocations_max`.
    RequireAllocations {
        /// The partitions to reconcile.
        partitions: Vec<PartitionId>,
    },
    /// Raises the cluster's feature level (cluster version). The leader proposes it once every
    /// member supports the level. A level that is already in effect changes nothing.
    RaiseLevel {
        /// The new feature level.
        to: Level,
    },
    /// Sets the state's clock back if it is ahead of wall-clock time. Otherwise changes nothing.
    SetClockBack {
        /// The wall-clock time, in milliseconds since the Unix epoch.
        to_ms: u64,
    },
    /// Changes a role, an account or a token.
    SetAccess(AccessChange),
    /// Records the throughput of partitions' processes. Unknown partitions are skipped.
    ReportThroughput {
        /// The throughput by partition.
        seen: Vec<(PartitionId, Arc<Throughput>)>,
    },
    /// Applies a network with a partitioning that differs from the one its author asked for.
    ReshapeNetwork(ReshapeNetwork),
    /// Creates or replaces a network together with its options.
    DefineNetwork(Box<DefineNetwork>),
    /// Sets or removes a quota, or reports a member's memory. A report creates no revision.
    SetQuota(SetQuota),
    /// Stops the renewal of a session, which then expires after its TTL.
    Evict(Eviction),
    /// A transaction, a lease or a compaction of etcd's API.
    Etcd(EtcdCommand),
    /// A cordon, a pin, or a step of another ownership policy.
    Policy(PolicyCommand),
    /// A transaction with entries that expire, or their expiry.
    Expiry(ExpiryCommand),
    /// A change of a pool, or a step of a lease.
    Pool(PoolCommand),
    /// Reports on links between workers, or forgets their failures.
    Link(LinkCommand),
    /// Records an operator's action on a coordinator, with the request's author and reason.
    RecordAction(MemberAction),
    /// Continues this cluster after a rival has served in its place: raises the restore epoch, which evicts all sessions,
    /// and grants nothing until the rival's leases have expired. Only the leader proposes it.
    #[doc(hidden)]
    Switch {
        /// The new restore epoch is higher than this one. If the current one already is, nothing changes.
        above: RestoreEpoch,
        /// The longest TTL of the rival's holders, in milliseconds.
        ttl_ms: u64,
        /// If the cluster's revision is lower, it is raised to this one, and the history is dropped.
        revision: Revision,
    },
    /// Like `OpenSession`, but idempotent. Until the client learns the session's id, its requests name it by `provisional`.
    #[doc(hidden)]
    OpenSessionOnce {
        /// The id that the client has made up.
        provisional: SessionId,
        /// The time to live after the last keep-alive, in milliseconds.
        ttl_ms: u64,
        /// A label that identifies the client. May be empty.
        label: String,
    },
    /// Opens a session that other clients can evict, but not close.
    #[doc(hidden)]
    OpenProtectedSession {
        /// The id that the client has made up, as in `OpenSessionOnce`.
        provisional: Option<SessionId>,
        /// The time to live after the last keep-alive, in milliseconds.
        ttl_ms: u64,
        /// A label that identifies the client. May be empty.
        label: String,
        /// The program that holds the session, if it has described itself.
        job: Option<Box<crate::allocations::grant::Job>>,
    },
    /// Creates, changes or deletes a shard set.
    Set(SetCommand),
    /// Like `RegisterWorker`, for a worker whose resources have named units. Their capacity is the number of their units.
    RegisterWithUnits(RegisterWorker, Units),
}

/// A network whose partitions the leader splits or merges.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReshapeNetwork {
    /// The network with its new partitions.
    pub network: ApplyNetwork,
    /// The partitioning that the network's author asked for.
    pub described: DescribedPartitions,
}

/// A request for resources from a pool.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestAllocation {
    /// The pool.
    pub pool: Name,
    /// The tenant that the allocation is charged to.
    pub tenant: Name,
    /// The requested resources.
    pub amount: Resources,
    /// The priority among the same tenant's requests. Higher values are served first.
    pub priority: u32,
    /// The allocation is released when this holder ends.
    pub holder: Holder,
    /// If the holder is a partition, the ownership epoch that fences the request. `None` accepts
    /// any owner, or none.
    pub epoch: Option<Epoch>,
}

/// A request that a holder release its grant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revocation {
    /// The allocation.
    pub id: AllocationId,
    /// The epoch of its grant.
    pub epoch: Epoch,
    /// The reason for the preemption.
    pub why: Preemption,
}

/// A grant that is ended without its holder releasing it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GrantEnd {
    /// The allocation.
    pub id: AllocationId,
    /// The epoch of its grant.
    pub epoch: Epoch,
    /// The reason why the grant ends.
    pub why: EndReason,
}

/// The reason why a grant is ended without its holder releasing it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum EndReason {
    /// The grant was revoked and its grace period has expired. The allocation returns to waiting.
    GraceOver,
    /// The grant was unused for the pool's idle timeout. The allocation is deleted.
    Idle,
}

/// A proposal: a command, with the information about its sender that apply needs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// The command to apply.
    pub command: Command,
    /// The deduplication id. If set, the command is applied at most once, however often it is sent.
    pub call: Option<Call>,
    /// The sender and its reason for the change.
    pub origin: Origin,
}

impl From<Command> for Request {
    /// Wraps a command without deduplication: if it is sent twice, it is applied twice.
    fn from(command: Command) -> Self {
        Self { command, call: None, origin: Origin::default() }
    }
}

/// The id of a request within its session, used for deduplication.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Call {
    /// The session.
    pub session: SessionId,
    /// The request's sequence number, unique within the session.
    pub serial: Serial,
    /// The sequence number up to which the client has received all replies, or no longer wants
    /// them.
    pub acknowledged: Serial,
    /// The [`digest`] of the client's request, which detects a sequence number reused for a
    /// different request.
    pub digest: u64,
}

/// Returns the digest of a client's request: the 64-bit XXH3 hash of its encoding.
#[must_use]
pub fn digest<T: Serialize>(asked: &T) -> u64 {
    xxhash_rust::xxh3::xxh3_64(&codec::encode_within(&mut [0; 1024], asked))
}

/// The author of a change and the reason for it, stored with every revision.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// The client's label. May be empty. If the client has an account, the account name is a
    /// prefix: [`Origin::attribution`] and [`Origin::own_label`] return the two parts.
    #[serde(with = "crate::base::text")]
    pub label: Arc<str>,
    /// A human-readable reason for the change. May be empty.
    #[serde(with = "crate::base::text")]
    pub reason: Arc<str>,
}

impl Origin {
    /// Creates an origin from a client's label and its reason for the change.
    #[must_use]
    pub fn new(label: &str, reason: &str) -> Self {
        Self { label: text::shared(label), reason: text::shared(reason) }
    }
}

/// A worker's registration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegisterWorker {
    /// The worker's name.
    pub name: Name,
    /// The session that keeps the worker alive.
    pub session: SessionId,
    /// The address for other workers, as `host:port`.
    pub address: String,
    /// The resources that the worker offers.
    pub capacity: Resources,
    /// Labels that placement matches against the requirements of processes.
    pub labels: BTreeMap<String, String>,
}

/// The assignment of a partition to a worker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    /// The partition.
    pub partition: PartitionId,
    /// The new owner.
    pub owner: Owner,
}

/// An atomic transaction: runs `success` if all preconditions hold, otherwise `failure`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transaction {
    /// The conditions that select the branch. All must hold for `success`; an empty list holds.
    pub preconditions: Vec<Precondition>,
    /// The operations to run if all preconditions hold.
    pub success: Vec<Operation>,
    /// The operations to run otherwise.
    pub failure: Vec<Operation>,
    /// Fencing conditions. The transaction is rejected unless all hold.
    pub guards: Vec<Guard>,
}

/// A fencing condition: a session or an ownership that the sender of a transaction must still hold.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Guard {
    /// The session must be alive. Otherwise the transaction is rejected with `SessionExpired`.
    Session(SessionId),
    /// The partition must be owned in this epoch. Otherwise the transaction is rejected with
    /// `StaleEpoch`.
    Partition {
        /// The partition.
        id: PartitionId,
        /// The epoch of the sender's grant.
        epoch: Epoch,
    },
    /// Like `Partition`, with the epoch's [token](Epoch::token).
    Token {
        /// The partition.
        id: PartitionId,
        /// The fencing token of the sender's grant.
        token: i64,
    },
}

/// A condition on the records in a range.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Precondition {
    /// The records to test.
    pub target: KeyRange,
    /// The test that they must pass.
    pub test: Test,
}

/// The test that a precondition applies to its records.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Test {
    /// At least one exists.
    Exists,
    /// None exists.
    Absent,
    /// At least one exists, and every one was changed last at this revision.
    ModifiedAt(crate::base::id::Revision),
    /// At least one exists, and every one holds these bytes (entries, and settings as text).
    Value(bytes::Bytes),
}

/// One operation of a transaction. It sees the effects of the preceding operations.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operation {
    /// Reads records in key order, at most `limit` (0: the limit in the settings).
    Get {
        /// The records to read.
        range: KeyRange,
        /// The maximum number of records. 0 means `range_records_max`.
        limit: u32,
    },
    /// Writes one record: an entry or a setting.
    Put {
        /// The key to write.
        key: Key,
        /// The new record, whose kind must match the key's.
        record: Record,
        /// Whether to return the previous record.
        return_previous: bool,
    },
    /// Deletes records: entries or settings.
    Delete {
        /// The records to delete.
        range: KeyRange,
        /// Whether to return the deleted records.
        return_previous: bool,
    },
}

/// Creates or replaces a network. The plan (which process is in which partition) was made by the
/// sender; apply derives everything else from it: the partitions' demand and the connections.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApplyNetwork {
    /// The network.
    pub name: Name,
    /// The new spec. Apply sorts it into canonical order.
    pub spec: NetworkSpec,
    /// The plan: for each process of the canonical (sorted by id) spec, its partition's number.
    /// As many numbers occur as `spec.policy.partitions` says. `dataflow::network::numbers` has their rules.
    pub assignment: Vec<u32>,
    /// The `modified` revision of the network's record that the plan was based on, or `None` if the
    /// network must not exist. On a mismatch the command is rejected as a stale plan.
    pub basis: Option<crate::base::id::Revision>,
}

/// Changes how many instances of a network's processes run in parallel.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScaleProcesses {
    /// The network.
    pub network: Name,
    /// The processes, each at most once.
    pub changes: Vec<ScaledProcess>,
    /// The records that the changes were planned on. The command is rejected if they have changed.
    /// An empty basis checks nothing.
    pub basis: Basis,
}

/// The new parallelism of one process.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScaledProcess {
    /// The number of its partition.
    pub partition: u32,
    /// The process.
    pub process: Name,
    /// The number of instances, within the bounds of the process.
    pub parallelism: u32,
}

/// The payload of one log entry: requests that were proposed together, in order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch {
    /// The leader's wall clock when it proposed this, in milliseconds since 1970.
    pub time_ms: u64,
    /// The requests.
    pub requests: Vec<Request>,
}
