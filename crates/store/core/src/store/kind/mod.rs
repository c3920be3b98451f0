//! The kinds of records, each defined once.
//!
//! ```text
//! definition --> Kind, Record, TypedRecord, the ids in keys, filters and their ranges, limits,
//!                session binding, notices, the tag on the wire and on disk
//! ```
//!
//! To add a kind, append its definition to the list. Every field of a definition is mandatory, and
//! other code that must handle every kind matches on a [`TypedRecord`], so an omission does not
//! compile.
//!
//! Invariant: the numbers and the order of the list are part of the stored format. A kind is never
//! moved or renumbered.

#[macro_use]
mod define;
mod value;

use std::{fmt, sync::Arc};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

pub use value::{RecordId, RecordValue};

use crate::{
    access::{
        Account, AccountName, Area, Role,
        quota::{QuotaId, QuotaLimit},
    },
    allocations::{
        grant::{AllocationStatus, PoolUnits},
        holding::Holding,
        needs::PartitionNeeds,
        pool::{Allocation, Pool},
    },
    base::{
        id::{MemberId, SessionId},
        key::{AllocationId, ConnectionId, Key, LoadId, PartitionId, ReplyId, WindowId},
        level::{
            Level, WITH_ACCESS, WITH_ACTIONS, WITH_DELETIONS, WITH_DESCRIPTIONS, WITH_EXPIRY,
            WITH_LAST_WRITE, WITH_LEASES, WITH_LINKS, WITH_NEEDS, WITH_POLICIES,
            WITH_PROVISIONAL_IDS, WITH_QUOTAS, WITH_REPLICAS, WITH_REPORTS, WITH_SETS,
            WITH_SWITCHES, WITH_THROUGHPUT, WITH_VIEWS,
        },
        name::Name,
    },
    cluster::{
        action::Action,
        alert::{Alert, AlertId},
        restore::{switch::LastSwitch, writes::LastWrite},
    },
    connections::{
        connection::{Connection, ConnectionStatus},
        edge::{Edge, EdgeId},
        link::{Link, LinkId},
    },
    dataflow::{network::described::DescribedPartitions, throughput::Throughput},
    keys::expiry::Deadline,
    registry::{
        policy::{PolicyId, PolicyRecord},
        set::Set,
        standbys::Replicas,
        status::PartitionStatus,
    },
    sessions::provisional::ProvisionalId,
    store::{
        record::{
            Entry, KeptReply, Load, Member, Network, Partition, PartitionState, Session, Window,
            Worker,
        },
        size,
    },
    streams::{
        notice::{self, MakeNotice},
        place::Place,
        view::{Grant, Path, PathId, Route, join::View},
        watch::Deletions,
    },
};

define_kinds! {
    /// A user's own key and value.
    Entry(Entry) = 1 {
        name: "entry",
        since: Level::OLDEST,
        area: Area::Keys,
        id: Bytes,
        value: Entry,
        network: None,
        worker: None,
        session: Some(|entry| entry.session),
        size: |entry| size::len(&entry.value),
        notice: None,
    }

    /// A worker.
    Worker(Arc<Worker>) = 3 {
        name: "worker",
        since: Level::OLDEST,
        area: Area::Workers,
        id: Name,
        value: Worker,
        network: None,
        worker: Some(|key, _, name| key.bytes == name.as_str().as_bytes()),
        session: Some(|worker| worker.session),
        size: size::worker,
        notice: Some(notice::worker),
    }

    /// A network.
    Network(Arc<Network>) = 4 {
        name: "network",
        since: Level::OLDEST,
        area: Area::Networks,
        id: Name,
        value: Network,
        network: Some(Place::Network),
        worker: None,
        session: None,
        size: |network| size::spec(&network.spec),
        notice: Some(notice::network),
    }

    /// A partition.
    Partition(Arc<Partition>) = 5 {
        name: "partition",
        since: Level::OLDEST,
        area: Area::Networks,
        id: PartitionId,
        value: Partition,
        network: Some(Place::Partition),
        worker: Some(|_, partition, name| {
            partition.owner.as_ref().is_some_and(|owner| owner.worker == *name)
                || (partition.state == PartitionState::Assigned
                    && partition.target.as_ref() == Some(name))
        }),
        session: Some(|partition| partition.owner.as_ref().map(|owner| owner.session)),
        size: size::partition,
        notice: Some(notice::partition),
    }

    /// The process edges between two partitions.
    Connection(Arc<Connection>) = 8 {
        name: "connection",
        since: Level::OLDEST,
        area: Area::Networks,
        id: ConnectionId,
        value: Connection,
        network: Some(Place::Connection),
        worker: None,
        session: None,
        size: size::connection,
        notice: None,
    }

    /// A setting. Its value is text that was validated against the setting's definition.
    Setting(Arc<str>) = 10 {
        name: "setting",
        since: Level::OLDEST,
        area: Area::Settings,
        id: Name,
        value: str,
        network: None,
        worker: None,
        session: None,
        size: |text| size::len(text.as_bytes()),
        notice: Some(notice::setting),
    }

    /// A session of a client.
    Session(Session) = 2 {
        name: "session",
        since: Level::OLDEST,
        area: Area::Members,
        id: SessionId,
        value: Session,
        network: None,
        worker: None,
        session: None,
        size: |session| size::len(session.label.as_bytes()),
        notice: Some(notice::session),
    }

    /// The observed load of a worker, a partition, a connection or an allocation.
    Load(Load) = 9 {
        name: "load",
        since: Level::OLDEST,
        area: Area::Networks,
        id: LoadId,
        value: Load,
        network: Some(Place::Partition),
        worker: None,
        session: None,
        size: |_| 0,
        notice: None,
    }

    /// A coordinator that was added or removed at run time.
    Member(Arc<Member>) = 11 {
        name: "member",
        since: Level::OLDEST,
        area: Area::Members,
        id: MemberId,
        value: Member,
        network: None,
        worker: None,
        session: None,
        size: size::member,
        notice: Some(notice::member),
    }

    /// Internal: the sequence number up to which a session's holder has acknowledged its replies.
    Window(Window) = 252 {
        name: "window",
        since: Level::OLDEST,
        area: Area::Members,
        id: WindowId,
        value: Window,
        network: None,
        worker: None,
        session: None,
        size: |_| 0,
        notice: None,
    }

    /// Internal: a reply cached for request deduplication.
    Reply(Arc<KeptReply>) = 253 {
        name: "reply",
        since: Level::OLDEST,
        area: Area::Members,
        id: ReplyId,
        value: KeptReply,
        network: None,
        worker: None,
        session: None,
        size: size::kept,
        notice: None,
    }

    /// The status of a connection.
    ConnectionStatus(Arc<ConnectionStatus>) = 12 {
        name: "connection_status",
        since: Level::OLDEST,
        area: Area::Networks,
        id: ConnectionId,
        value: ConnectionStatus,
        network: Some(Place::Connection),
        worker: None,
        session: None,
        size: |status| size::len(status.error.as_bytes()),
        notice: None,
    }

    /// A pool of resources.
    Pool(Arc<Pool>) = 6 {
        name: "pool",
        since: Level::OLDEST,
        area: Area::Pools,
        id: Name,
        value: Pool,
        network: None,
        worker: None,
        session: None,
        size: size::pool,
        notice: None,
    }

    /// A requested or granted amount of a pool's resources.
    Allocation(Arc<Allocation>) = 7 {
        name: "allocation",
        since: Level::OLDEST,
        area: Area::Pools,
        id: AllocationId,
        value: Allocation,
        network: None,
        worker: None,
        session: Some(Allocation::session),
        size: size::allocation,
        notice: None,
    }

    /// A problem that a health check found.
    Alert(Arc<Alert>) = 13 {
        name: "alert",
        since: Level::OLDEST,
        area: Area::Members,
        id: AlertId,
        value: Alert,
        network: None,
        worker: None,
        session: None,
        size: |alert| size::len(alert.message.as_bytes()),
        notice: Some(notice::alert),
    }

    /// A role: a set of permissions for accounts.
    Role(Arc<Role>) = 14 {
        name: "role",
        since: WITH_ACCESS,
        area: Area::Access,
        id: Name,
        value: Role,
        network: None,
        worker: None,
        session: None,
        size: size::role,
        notice: Some(notice::role),
    }

    /// An account: a user of the cluster.
    Account(Arc<Account>) = 15 {
        name: "account",
        since: WITH_ACCESS,
        area: Area::Access,
        id: AccountName,
        value: Account,
        network: None,
        worker: None,
        session: None,
        size: size::account,
        notice: Some(notice::account),
    }

    /// The throughput of a partition's processes.
    Throughput(Arc<Throughput>) = 16 {
        name: "throughput",
        since: WITH_THROUGHPUT,
        area: Area::Networks,
        id: PartitionId,
        value: Throughput,
        network: Some(Place::Partition),
        worker: None,
        session: None,
        size: size::throughput,
        notice: None,
    }

    /// The partitioning that a network's author asked for, while the leader has split partitions.
    Described(Arc<DescribedPartitions>) = 17 {
        name: "described",
        since: WITH_DESCRIPTIONS,
        area: Area::Networks,
        id: Name,
        value: DescribedPartitions,
        network: Some(Place::Network),
        worker: None,
        session: None,
        size: |described| 4 * described.shares.len() as u64,
        notice: None,
    }

    /// Internal: a quota, or a value that a member reports, such as its memory.
    Quota(QuotaLimit) = 254 {
        name: "quota",
        since: WITH_QUOTAS,
        area: Area::Settings,
        id: QuotaId,
        value: QuotaLimit,
        network: None,
        worker: None,
        session: None,
        size: |_| 0,
        notice: None,
    }

    /// Internal: what the ownership policies remember of a partition or a worker.
    Policy(Arc<PolicyRecord>) = 255 {
        name: "policy",
        since: WITH_POLICIES,
        area: Area::Settings,
        id: PolicyId,
        value: PolicyRecord,
        network: None,
        worker: None,
        session: None,
        size: |_| 0,
        notice: None,
    }

    /// Internal: an interval of keys with deletions that have left the history.
    Deletions(Arc<Deletions>) = 251 {
        name: "deletions",
        since: WITH_DELETIONS,
        area: Area::Settings,
        id: Bytes,
        value: Deletions,
        network: None,
        worker: None,
        session: None,
        size: |_| 0,
        notice: None,
    }

    /// Internal: when the entry with the same key expires.
    Expiry(Deadline) = 250 {
        name: "expiry",
        since: WITH_EXPIRY,
        area: Area::Settings,
        id: Bytes,
        value: Deadline,
        network: None,
        worker: None,
        session: None,
        size: |_| 0,
        notice: None,
    }

    /// Whether a partition is loading, served or failed.
    PartitionStatus(Arc<PartitionStatus>) = 18 {
        name: "partition_status",
        since: WITH_REPORTS,
        area: Area::Networks,
        id: PartitionId,
        value: PartitionStatus,
        network: Some(Place::Partition),
        worker: None,
        session: None,
        size: |status| size::len(status.error.as_bytes()),
        notice: Some(notice::partition_status),
    }

    /// The lease and the units of an allocation.
    AllocationStatus(Arc<AllocationStatus>) = 19 {
        name: "allocation_status",
        since: WITH_LEASES,
        area: Area::Pools,
        id: AllocationId,
        value: AllocationStatus,
        network: None,
        worker: None,
        session: None,
        size: size::allocation_status,
        notice: None,
    }

    /// The named units of a pool.
    PoolUnits(Arc<PoolUnits>) = 20 {
        name: "pool_units",
        since: WITH_LEASES,
        area: Area::Pools,
        id: Name,
        value: PoolUnits,
        network: None,
        worker: None,
        session: None,
        size: |pool| size::units(&pool.units),
        notice: None,
    }

    /// The path from one worker to another, as each end observes it.
    Link(Arc<Link>) = 21 {
        name: "link",
        since: WITH_LINKS,
        area: Area::Workers,
        id: LinkId,
        value: Link,
        network: None,
        worker: Some(|key, _, name| {
            key.bytes.split(|byte| *byte == b'/').any(|end| end == name.as_str().as_bytes())
        }),
        session: None,
        size: size::link,
        notice: None,
    }

    /// The owner and the standbys of a partition.
    Replicas(Arc<Replicas>) = 22 {
        name: "replicas",
        since: WITH_REPLICAS,
        area: Area::Networks,
        id: PartitionId,
        value: Replicas,
        network: Some(Place::Partition),
        worker: Some(|_, replicas, name| replicas.workers().any(|it| it == name)),
        session: None,
        size: size::replicas,
        notice: None,
    }

    /// Internal: the last write of data.
    LastWrite(Arc<LastWrite>) = 249 {
        name: "last_write",
        since: WITH_LAST_WRITE,
        area: Area::Settings,
        id: Bytes,
        value: LastWrite,
        network: None,
        worker: None,
        session: None,
        size: |_| 0,
        notice: None,
    }

    /// The last action of one type that an operator took.
    Action(Arc<Action>) = 26 {
        name: "action",
        since: WITH_ACTIONS,
        area: Area::Members,
        id: Bytes,
        value: Action,
        network: None,
        worker: None,
        session: None,
        size: Action::size,
        // It has several: see `notice::action`.
        notice: None,
    }

    /// A view: where the requests for a partition go.
    Route(Arc<Route>) = 23 {
        name: "route",
        since: WITH_VIEWS,
        area: Area::Networks,
        id: PartitionId,
        value: Route,
        network: Some(Place::Partition),
        worker: None,
        session: None,
        size: size::route,
        notice: None,
    }

    /// A view: an allocation with its units and its holder.
    Grant(Arc<Grant>) = 24 {
        name: "grant",
        since: WITH_VIEWS,
        area: Area::Pools,
        id: AllocationId,
        value: Grant,
        network: None,
        worker: None,
        session: None,
        size: size::grant,
        notice: None,
    }

    /// A view: a connection with its state and both ends.
    Path(Arc<Path>) = 25 {
        name: "path",
        since: WITH_VIEWS,
        area: Area::Networks,
        id: PathId,
        value: Path,
        network: Some(Place::Connection),
        worker: None,
        session: None,
        size: size::path,
        notice: None,
    }

    /// Internal: the last switch from a rival to this cluster.
    LastSwitch(Arc<LastSwitch>) = 248 {
        name: "last_switch",
        since: WITH_SWITCHES,
        area: Area::Settings,
        id: Bytes,
        value: LastSwitch,
        network: None,
        worker: None,
        session: None,
        size: |_| 0,
        notice: None,
    }

    /// Internal: the session that a client's provisional id has opened.
    ProvisionalId(Arc<ProvisionalId>) = 247 {
        name: "provisional_id",
        since: WITH_PROVISIONAL_IDS,
        area: Area::Members,
        id: Bytes,
        value: ProvisionalId,
        network: None,
        worker: None,
        session: None,
        size: |_| 0,
        notice: None,
    }

    /// A shard set.
    Set(Arc<Set>) = 27 {
        name: "set",
        since: WITH_SETS,
        area: Area::Networks,
        id: Name,
        value: Set,
        network: Some(Place::Network),
        worker: None,
        session: None,
        size: size::set,
        notice: Some(notice::set),
    }

    /// A set or partition sends to another.
    Edge(Arc<Edge>) = 28 {
        name: "edge",
        since: WITH_SETS,
        area: Area::Networks,
        id: EdgeId,
        value: Edge,
        network: Some(Place::Connection),
        worker: None,
        session: None,
        size: |_| 0,
        notice: Some(notice::edge),
    }

    /// How the needs of a named shard differ from those of its set.
    PartitionNeeds(Arc<PartitionNeeds>) = 30 {
        name: "partition_needs",
        since: WITH_NEEDS,
        area: Area::Networks,
        id: PartitionId,
        value: PartitionNeeds,
        network: Some(Place::Partition),
        worker: None,
        session: None,
        size: size::partition_needs,
        notice: None,
    }

    /// The units that the owner of a partition holds, and whether they are revoked.
    Holding(Arc<Holding>) = 31 {
        name: "holding",
        since: WITH_NEEDS,
        area: Area::Networks,
        id: PartitionId,
        value: Holding,
        network: Some(Place::Partition),
        worker: Some(|_, holding, name| holding.worker.as_ref() == Some(name)),
        session: None,
        size: size::holding,
        notice: None,
    }
}

impl Kind {
    /// All stored kinds that are visible to clients, in key order.
    pub const ALL: [Self; in_key_order::<255>().1] = in_key_order().0;

    /// Returns whether records of this kind are hidden from clients.
    #[must_use]
    pub const fn is_internal(self) -> bool {
        self as u8 >= INTERNAL_FROM
    }

    /// Returns whether this is the kind of a [view](crate::streams::view). Its rows are not stored, and a watch gets them only if
    /// it names the kind.
    #[must_use]
    pub const fn is_view(self) -> bool {
        matches!(self, Self::Route | Self::Grant | Self::Path)
    }

    /// Returns the visible kind with this name, if any.
    #[must_use]
    pub fn from_text(text: &str) -> Option<Self> {
        Kind::ALL.into_iter().chain(View::ALL.map(View::kind)).find(|kind| kind.as_str() == text)
    }
}

/// The lowest number of an internal kind.
const INTERNAL_FROM: u8 = 128;

/// Returns the visible kinds in key order, and their count.
const fn in_key_order<const ROOM: usize>() -> ([Kind; ROOM], usize) {
    let (mut kinds, mut count, mut number) = ([Kind::Entry; ROOM], 0, 0_u8);
    loop {
        if let Some(kind) = Kind::of_number(number)
            && !kind.is_internal()
            && !kind.is_view()
        {
            kinds[count] = kind;
            count += 1;
        }
        match number.checked_add(1) {
            Some(next) => number = next,
            None => return (kinds, count),
        }
    }
}

impl From<Kind> for u8 {
    fn from(kind: Kind) -> Self {
        kind as Self
    }
}

/// The error for a number that is not a record kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{0} is no kind of record")]
pub struct UnknownKind(pub u8);

impl TryFrom<u8> for Kind {
    type Error = UnknownKind;

    fn try_from(number: u8) -> Result<Self, UnknownKind> {
        Self::of_number(number).ok_or(UnknownKind(number))
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
