//! The stored form of what the policies remember, and the typed access to it.
//!
//! All subjects share one format, in which each has its own tags. Other code names a [`Subject`], and sees only its facts.

use std::{collections::BTreeSet, sync::Arc};

use bytes::Bytes;

use super::{
    all,
    breaker::Breaker,
    facts::{Lifetime, Loads, Tasks},
    partition::PartitionFacts,
};
use crate::{
    allocations::grant::{Job, Units},
    base::{
        extensible::extensible,
        id::SessionId,
        key::{ConnectionId, Key, Kind, PartitionId, concat},
        level::{
            WITH_BREAKERS, WITH_GATE, WITH_HEARTBEATS, WITH_KEPT_LINEAGE, WITH_LINKS, WITH_NEEDS,
            WITH_POLICIES, WITH_PROTECTED_SESSIONS, WITH_REPLICAS, WITH_REPORTS, WITH_ROOM,
            WITH_SERVING_DRAINS, WITH_SESSION_JOBS, WITH_SETS, WITH_STABLE_NUMBERS, WITH_TEAMS,
        },
        name::Name,
    },
    connections::link::ConnectionFaults,
    registry::set::ShardSetOptions,
    store::{
        kind::{RecordId, RecordValue as _},
        record::{Record, Versioned},
        state::State,
    },
};

/// The subject of a [`PolicyRecord`].
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum PolicyId {
    /// A partition.
    Partition(PartitionId),
    /// The name of a cordoned worker.
    Cordon(Name),
    /// Marks a cluster that had networks before the policies existed.
    Upgraded,
    /// The name of a worker, while it has a record.
    Worker(Name),
    /// A live session.
    Session(SessionId),
    /// A connection, while it has a status.
    Connection(ConnectionId),
    /// The name of a shard set that was resized, and then deleted.
    DeletedSet(Name),
    /// The name of a network, while it exists.
    Network(Name),
}

/// What the policies remember of one subject, which uses one of these parts. A default record is not stored.
#[derive(Debug, Clone, Default, Eq)]
#[non_exhaustive]
pub struct PolicyRecord {
    /// Of a partition.
    pub partition: PartitionFacts,
    /// Of a session.
    pub session: SessionFacts,
    /// The only field of a cordon, and of the mark of an upgrade.
    pub is_marked: bool,
    /// Of a worker: when it was alive.
    pub lifetime: Lifetime,
    /// Of a connection: which ends have reported it as broken.
    pub faults: ConnectionFaults,
    /// Of a deleted set: the counts that it has had, oldest first.
    pub shard_counts: Vec<u32>,
    /// Of a network: the pools that its team may no longer use.
    pub lost_pools: BTreeSet<Name>,
    /// Of a network: the failures that its partitions have in common.
    pub breaker: Breaker,
    /// Of a network: the number after the highest that it has used. 0 while a partition of the network has that highest one.
    pub next_partition: u32,
    /// Of a worker: its resources whose units have names.
    pub units: Units,
    /// Of a set: the options that its workers have last asked for. Boxed, because the records of partitions have this part too.
    pub declared: Option<Box<ShardSetOptions>>,
}

/// What the policies remember of a session.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SessionFacts {
    /// How well it loads partitions.
    pub loads: Loads,
    /// Whether its worker has announced that it stops.
    pub is_stopping: bool,
    /// Whether its worker can be a standby.
    pub keeps_standbys: bool,
    /// Whether its worker has announced that it stops while it was drained. It is not expected back, unlike one that is stopping.
    pub stops_while_drained: bool,
    /// Whether its worker has state in memory, which is lost unless it is saved.
    pub keeps_state: bool,
    /// How its tasks fail.
    pub tasks: Tasks,
    /// Whether a request to close it evicts it, unless the request says that its holder has stopped.
    pub is_protected: bool,
    /// The file lock that its holder has while it lives. Empty if it has declared none.
    pub run_lock: String,
    /// Whether its worker is drained, and keeps the partitions for which no other has room.
    pub serves_while_drained: bool,
    /// The program that holds it. Boxed, because the records of partitions have this part too.
    pub job: Option<Box<Job>>,
}

extensible! {
    impl PolicyRecord {
        1 => is_marked, since WITH_POLICIES;
        2 => former in partition, since WITH_POLICIES;
        3 => may_wait in partition, since WITH_POLICIES;
        4 => pinned in partition, since WITH_POLICIES;
        5 => moving_ms in partition, since WITH_POLICIES;
        6 => crashes in partition, since WITH_POLICIES;
        7 => crashed_ms in partition, since WITH_POLICIES;
        8 => granted_ms in partition, since WITH_POLICIES;
        9 => evidence in partition, since WITH_REPORTS;
        10 => failures in partition, since WITH_REPORTS;
        11 => lifetime, since WITH_REPORTS;
        12 => loads in session, since WITH_REPORTS;
        13 => is_stopping in session, since WITH_REPORTS;
        14 => faults, since WITH_LINKS;
        15 => moved_ms in partition, since WITH_REPLICAS;
        16 => is_warm in partition, since WITH_REPLICAS;
        17 => keeps_standbys in session, since WITH_REPLICAS;
        18 => shard_counts, since WITH_KEPT_LINEAGE;
        19 => is_gated in partition, since WITH_GATE;
        20 => handoff in partition, since WITH_GATE;
        21 => standby_crashes in partition, since WITH_GATE;
        22 => lost_pools, since WITH_TEAMS;
        23 => stops_while_drained in session, since WITH_HEARTBEATS;
        24 => keeps_state in session, since WITH_BREAKERS;
        25 => tasks in session, since WITH_BREAKERS;
        26 => breaker, since WITH_BREAKERS;
        27 => state_loss in partition, since WITH_BREAKERS;
        28 => previous_epoch in partition, since WITH_BREAKERS;
        29 => serves_while_drained in session, since WITH_SERVING_DRAINS;
        30 => is_protected in session, since WITH_PROTECTED_SESSIONS;
        31 => run_lock in session, since WITH_PROTECTED_SESSIONS;
        32 => fallback in partition, since WITH_ROOM;
        33 => must_release in partition, since WITH_SETS;
        34 => next_partition, since WITH_STABLE_NUMBERS;
        35 => units, since WITH_NEEDS;
        36 => is_alone in partition, since WITH_NEEDS;
        37 => job in session, since WITH_SESSION_JOBS;
        38 => declared, since WITH_SETS;
    }
}

/// Something that has a policy record.
pub(crate) trait Subject {
    type Facts: Clone + Default + PartialEq;

    fn id(&self) -> PolicyId;
    fn facts(record: &PolicyRecord) -> &Self::Facts;
    fn facts_mut(record: &mut PolicyRecord) -> &mut Self::Facts;
}

pub(crate) struct WorkerName<'a>(pub(crate) &'a Name);
pub(crate) struct WorkerUnits<'a>(pub(crate) &'a Name);
pub(crate) struct Cordon<'a>(pub(crate) &'a Name);
pub(crate) struct LostPools<'a>(pub(crate) &'a Name);
pub(crate) struct BreakerOf<'a>(pub(crate) &'a Name);
pub(crate) struct NextPartition<'a>(pub(crate) &'a Name);
pub(crate) struct DeletedSet<'a>(pub(crate) &'a Name);

macro_rules! subjects {
    ($($subject:ty, |$it:ident| $id:expr, $part:ident: $facts:ty;)+) => {$(
        impl Subject for $subject {
            type Facts = $facts;

            fn id(&self) -> PolicyId {
                let $it = self;
                $id
            }

            fn facts(record: &PolicyRecord) -> &$facts {
                &record.$part
            }

            fn facts_mut(record: &mut PolicyRecord) -> &mut $facts {
                &mut record.$part
            }
        }
    )+};
}

subjects! {
    PartitionId, |it| PolicyId::Partition(it.clone()), partition: PartitionFacts;
    SessionId, |it| PolicyId::Session(*it), session: SessionFacts;
    ConnectionId, |it| PolicyId::Connection(it.clone()), faults: ConnectionFaults;
    WorkerName<'_>, |it| PolicyId::Worker(it.0.clone()), lifetime: Lifetime;
    WorkerUnits<'_>, |it| PolicyId::Worker(it.0.clone()), units: Units;
    Cordon<'_>, |it| PolicyId::Cordon(it.0.clone()), is_marked: bool;
    LostPools<'_>, |it| PolicyId::Network(it.0.clone()), lost_pools: BTreeSet<Name>;
    BreakerOf<'_>, |it| PolicyId::Network(it.0.clone()), breaker: Breaker;
    NextPartition<'_>, |it| PolicyId::Network(it.0.clone()), next_partition: u32;
    DeletedSet<'_>, |it| PolicyId::DeletedSet(it.0.clone()), shard_counts: Vec<u32>;
}

impl PolicyRecord {
    /// Moves times that are later than `to_ms` back to it.
    pub(crate) fn set_back(&mut self, to_ms: u64) {
        let Lifetime { joined_ms, registered_ms, died_ms, settled_ms, .. } = &mut self.lifetime;
        let Loads { first_failed_ms, last_failed_ms, .. } = &mut self.session.loads;
        let tasks = &mut self.session.tasks;
        let others = [
            joined_ms,
            registered_ms,
            settled_ms,
            first_failed_ms,
            last_failed_ms,
            &mut tasks.first_failed_ms,
            &mut tasks.last_failed_ms,
            &mut tasks.tried_ms,
            &mut self.breaker.failed_ms,
            &mut self.breaker.closed_ms,
        ];
        for at_ms in self.partition.times().chain(died_ms).chain(others) {
            *at_ms = to_ms.min(*at_ms);
        }
    }
}

impl State {
    /// Returns what is remembered of a subject.
    pub(crate) fn policy<S: Subject>(&self, subject: &S) -> Option<&S::Facts> {
        self.policy_record(&subject.id()).map(S::facts)
    }

    pub(crate) fn policy_record(&self, id: &PolicyId) -> Option<&PolicyRecord> {
        PolicyRecord::of(self.policies.get(&Key::of::<PolicyRecord>(id))?)
    }

    /// Stores a record, or deletes it if it is the default.
    pub(crate) fn set_policy(&mut self, id: &PolicyId, record: PolicyRecord) {
        let record = (record != PolicyRecord::default()).then(|| Record::Policy(Arc::new(record)));
        let at = self.revision;
        let versioned =
            |value| Arc::new(Versioned { created: at, modified: at, version: 1, value });
        self.write_policy(id, record.map(versioned));
    }

    fn write_policy(&mut self, id: &PolicyId, record: Option<Arc<Versioned<Record>>>) {
        let after = match record.as_ref().map(|stored| &stored.value) {
            Some(Record::Policy(after)) => Some(Arc::clone(after)),
            _ => None,
        };
        let before = self.policies.write(Key::of::<PolicyRecord>(id), record);
        let before = before.as_ref().and_then(|stored| PolicyRecord::of(&stored.value));
        self.policy_index.note(id, before, after.as_ref());
    }

    /// Deletes the records of sessions and connections, which a restore has ended.
    pub(crate) fn forget_session_policies(&mut self) {
        let ids = all(self)
            .map(|(id, _)| id)
            .filter(|id| matches!(id, PolicyId::Session(_) | PolicyId::Connection(_)));
        for id in ids.collect::<Vec<_>>() {
            self.set_policy(&id, PolicyRecord::default());
        }
    }

    /// Adds a record from a checkpoint.
    pub(crate) fn restore_policy(
        &mut self,
        key: &Key,
        record: &Arc<Versioned<Record>>,
    ) -> Result<(), String> {
        let id = key.id::<PolicyRecord>().filter(|_| record.value.kind() == Kind::Policy);
        self.write_policy(&id.ok_or("is no policy record")?, Some(Arc::clone(record)));
        Ok(())
    }
}

impl RecordId for PolicyId {
    fn from_key(bytes: &Bytes) -> Option<Self> {
        match str::from_utf8(bytes).ok()?.split_once(':')? {
            ("partition", id) => PartitionId::parse(id).map(Self::Partition),
            ("cordon", name) => Name::new(name).ok().map(Self::Cordon),
            ("worker", name) => Name::new(name).ok().map(Self::Worker),
            ("session", id) => {
                SessionId::from_key(&bytes.slice_ref(id.as_bytes())).map(Self::Session)
            }
            ("connection", id) => ConnectionId::parse(id).map(Self::Connection),
            ("deleted-set", name) => Name::new(name).ok().map(Self::DeletedSet),
            ("network", name) => Name::new(name).ok().map(Self::Network),
            ("upgraded", "") => Some(Self::Upgraded),
            _ => None,
        }
    }

    fn to_key(&self) -> Bytes {
        match self {
            Self::Partition(id) => id.key_after("partition:"),
            Self::Cordon(name) => concat(&[b"cordon:", name.as_bytes()]),
            Self::Connection(id) => format!("connection:{id}").into(),
            Self::DeletedSet(name) => concat(&[b"deleted-set:", name.as_bytes()]),
            Self::Network(name) => concat(&[b"network:", name.as_bytes()]),
            Self::Upgraded => "upgraded:".into(),
            Self::Worker(name) => concat(&[b"worker:", name.as_bytes()]),
            Self::Session(id) => concat(&[b"session:", &id.to_key()]),
        }
    }
}
