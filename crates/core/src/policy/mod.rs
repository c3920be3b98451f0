//! What the ownership policies remember: former owners, crashes, failures, pins and cordons.
//!
//! Apply records the facts, and the leader derives its holds from them. The records are of the internal kind
//! [`Kind::Policy`], so they take no revision and appear in no watch.
//!
//! Invariants: a partition has at most one record, of bounded size, which is deleted with it; so have a worker, a
//! session and a connection. A name that never returns is forgotten after [`MEMORY_MS`], unless an operator has pinned or cordoned it.

mod facts;
mod motion;

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use self::facts::{Evidence, Failures};
pub use self::facts::{FAILED_SESSIONS_MAX, Lifetime, Loads, MISSED_MS, Standing};
pub use self::motion::{MOTION_MS_MAX, Motion};
use crate::{
    apply::eviction::is_evicted,
    definition::OwnershipOptions,
    extensible::{Since, extensible},
    id::SessionId,
    key::{ConnectionId, Key, Kind, PartitionId},
    kind::{RecordId, RecordValue as _},
    level::{
        WITH_KEPT_LINEAGE, WITH_LINKS, WITH_POLICIES, WITH_POSTPONED_MOVES, WITH_REPLICAS,
        WITH_REPORTS,
    },
    link::ConnectionFaults,
    name::Name,
    record::{Partition, PartitionState, Record, Session, Versioned, Worker, WorkerState},
    replicas::{ReplicaStep, is_replicated, may_hand_over},
    state::State,
    status::{self, Abilities, OwnerState, Report},
};

/// How long a former owner is remembered.
pub const MEMORY_MS: u64 = 3_600_000;
/// An owner that dies within this time of a grant counts as killed by it.
const SOON_MS: u64 = 60_000;
/// How long an owner serves a partition that it could not save, before a mandatory move asks again.
const POSTPONED_MS: u64 = 30_000;
/// From this number of crashes, a partition is more than a suspect.
pub const PROBATION_CRASHES: u32 = 3;
/// Maximum number of former owners of one partition.
const FORMER_MAX: usize = 4;
/// The label of a worker that reports when it has warmed up. All others count as always ready.
pub const WARM_UP_LABEL: (&str, &str) = ("quorate.warm-up", "1");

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
}

/// A worker that stopped, was lost or was drained while it owned a partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FormerOwner {
    /// The worker.
    pub worker: Name,
    /// When its ownership ended, on the state's clock.
    pub left_ms: u64,
}

impl Since for Vec<FormerOwner> {}

extensible! {
    /// What the policies remember of one subject. Times are on the state's clock. A default record is not stored.
    pub struct PolicyRecord {
        /// The only field of a cordon, and of the mark of an upgrade.
        1 => is_marked: bool, since WITH_POLICIES;
        /// Oldest first, which is the order of their claims. Never includes the owner.
        2 => former: Vec<FormerOwner>, since WITH_POLICIES;
        /// Whether the partition is unowned because its last owner stopped or expired unasked.
        3 => may_wait: bool, since WITH_POLICIES;
        /// The worker that an operator has pinned it to.
        4 => pinned: Option<Name>, since WITH_POLICIES;
        /// When its release was requested, or before that, when its warm-up began.
        5 => moving_ms: Option<u64>, since WITH_POLICIES;
        /// How many owners in a row were lost with it, all but the first soon after their grant.
        6 => crashes: u32, since WITH_POLICIES;
        /// When the last of them ended.
        7 => crashed_ms: u64, since WITH_POLICIES;
        /// When it was last granted, if that was after a crash.
        8 => granted_ms: Option<u64>, since WITH_POLICIES;
        /// What else its crashes show.
        9 => evidence: Evidence, since WITH_REPORTS;
        /// The errors that workers have reported for it.
        10 => failures: Failures, since WITH_REPORTS;
        /// Of a worker: when it was alive.
        11 => lifetime: Lifetime, since WITH_REPORTS;
        /// Of a session: how well it loads partitions.
        12 => loads: Loads, since WITH_REPORTS;
        /// Of a session: whether its worker has announced that it stops.
        13 => is_stopping: bool, since WITH_REPORTS;
        /// Of a connection: which ends have reported it as broken.
        14 => faults: ConnectionFaults, since WITH_LINKS;
        /// Of a member of an anti-affinity group that is in motion: when its present stage began.
        15 => moved_ms: Option<u64>, since WITH_REPLICAS;
        /// Whether its warm-up is over, and it only waits for its group.
        16 => is_warm: bool, since WITH_REPLICAS;
        /// Of a session: whether its worker can be a standby.
        17 => keeps_standbys: bool, since WITH_REPLICAS;
        /// Of a deleted set: the counts that it has had, oldest first.
        18 => shard_counts: Vec<u32>, since WITH_KEPT_LINEAGE;
    }
}

/// The payload of [`Command::Policy`](crate::Command::Policy).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PolicyCommand {
    /// Drains a worker now and whenever it registers.
    Cordon(Name),
    /// Ends a cordon, and its drain.
    Uncordon(Name),
    /// Moves partitions to a worker and pins them there. `None` pins each to its owner.
    Pin(Vec<PartitionId>, Option<Name>),
    /// Removes the pins of partitions.
    Unpin(Vec<PartitionId>),
    /// Ends the holds of partitions, and forgets their crashes and former owners.
    Resume(Vec<PartitionId>),
    /// The worker of this session has warmed up for a partition.
    Ready(PartitionId, SessionId),
    /// Applies what is [`due`] for these partitions, except evictions.
    Advance(Vec<PartitionId>),
    /// Evicts a partition's owner, if that is [`due`].
    Enforce(PartitionId),
    /// Adds to what this session's worker can do.
    Declare(SessionId, Abilities),
    /// What this session has to say about partitions.
    Report(SessionId, Vec<(PartitionId, Report)>),
    /// Drains a worker that is about to stop. Unlike after other drains, its partitions get their restart grace.
    Stop {
        /// The worker.
        worker: Name,
        /// Its session.
        session: SessionId,
        /// Whether it can wait for its successors to warm up.
        warms_up: bool,
    },
    /// Ends a session whose holder is known to have died. That counts as a crash, like an expiry.
    Crashed(SessionId),
    /// Changes the copies of partitions.
    Replicate(Vec<(PartitionId, ReplicaStep)>),
    /// Grows a shard set to this count.
    Resize(Name, u32),
}

/// A step that a partition's policies have made due.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PolicyStep {
    /// The target of a warm-up no longer accepts partitions.
    CancelMove,
    /// A warm-up is over, or a standby is ready. The release must still wait for the [`Motion`] of its group.
    Release,
    /// The owner has missed the release deadline of this many milliseconds.
    Evict(u64),
    /// The record holds facts that no longer matter.
    Forget,
}

impl PolicyRecord {
    /// Records that an owner has gone. A full list keeps its oldest claims.
    pub(crate) fn add_former(&mut self, worker: &Name, left_ms: u64) {
        self.former.retain(|it| it.worker != *worker);
        self.former.truncate(FORMER_MAX - 1);
        self.former.push(FormerOwner { worker: worker.clone(), left_ms });
    }

    /// Records a grant. It settles the claims of that worker and of all later owners.
    pub(crate) fn granted(&mut self, worker: &Name, now_ms: u64) {
        let claim = self.former.iter().position(|it| it.worker == *worker);
        self.former.truncate(claim.unwrap_or(FORMER_MAX));
        (self.may_wait, self.moving_ms, self.failures.is_unsaved) = (false, None, false);
        self.granted_ms = (self.crashes > 0).then_some(now_ms);
    }

    /// Records that the owner has died, up to `unnoticed_ms` ago. Returns whether that counts against the partition.
    pub(crate) fn crashed(&mut self, (ttl_ms, unnoticed_ms): (u64, u64), now_ms: u64) -> bool {
        let owned_ms = self.granted_ms.map(|at_ms| now_ms.saturating_sub(at_ms));
        // If its last keep-alive was long before the grant, it was dead already.
        let counts = owned_ms.is_none_or(|ms| ms >= unnoticed_ms / 2);
        if counts {
            let is_in_a_row = owned_ms.is_some() && !self.has_survived(ttl_ms, now_ms);
            self.crashes = if is_in_a_row { self.crashes.saturating_add(1) } else { 1 };
        }
        (self.crashed_ms, self.granted_ms) = (now_ms, None);
        counts
    }

    /// Returns whether the owner has lived long enough after the grant to clear the partition of suspicion.
    pub(crate) fn has_survived(&self, ttl_ms: u64, now_ms: u64) -> bool {
        self.granted_ms.is_some_and(|at_ms| now_ms.saturating_sub(at_ms) > SOON_MS + ttl_ms)
    }

    pub(crate) fn forget_crashes(&mut self) {
        (self.crashes, self.crashed_ms, self.granted_ms) = (0, 0, None);
        self.evidence = Evidence::default();
    }

    /// Returns whether its move waits because its owner has just failed to save it.
    pub(crate) fn is_postponed(&self, state: &State, now_ms: u64) -> bool {
        state.level() >= WITH_POSTPONED_MOVES
            && self.failures.is_unsaved
            && self.moving_ms.is_some_and(|at_ms| now_ms.saturating_sub(at_ms) < POSTPONED_MS)
    }

    /// Drops the facts that an operator's decision overrides.
    pub(crate) fn overrule(&mut self) {
        (self.former, self.may_wait, self.failures) = (Vec::new(), false, Failures::default());
        self.forget_crashes();
    }

    /// Returns the record without the facts that no longer matter.
    pub(crate) fn pruned(
        &self,
        state: &State,
        (id, partition): (&PartitionId, &Partition),
        now_ms: u64,
    ) -> Self {
        let is_recent = |at_ms: u64| now_ms.saturating_sub(at_ms) < MEMORY_MS;
        let mut pruned = self.clone();
        pruned.former.retain(|it| is_recent(it.left_ms));
        pruned.may_wait &= !pruned.former.is_empty();
        let session = partition.owner.as_ref().and_then(|it| state.session(it.session));
        if session.map_or(!is_recent(self.crashed_ms), |it| self.has_survived(it.ttl_ms, now_ms)) {
            pruned.forget_crashes();
        }
        if partition.state != PartitionState::Releasing && !is_warming_up(state, partition) {
            (pruned.moving_ms, pruned.is_warm) = (None, false);
        }
        pruned.moved_ms.take_if(|at_ms| {
            now_ms.saturating_sub(*at_ms) >= motion::stage_ms(state, id, partition)
        });
        if self.failures != Failures::default() {
            let status = status::of_partition(state, id);
            pruned.failures.prune(status.is_none_or(|it| it.state == OwnerState::Serving), now_ms);
        }
        pruned
    }

    /// Moves times that are later than `to_ms` back to it.
    pub(crate) fn set_back(&mut self, to_ms: u64) {
        let times = self.former.iter_mut().map(|it| &mut it.left_ms);
        let times =
            times.chain(&mut self.moving_ms).chain(&mut self.granted_ms).chain(&mut self.moved_ms);
        let Lifetime { joined_ms, registered_ms, died_ms } = &mut self.lifetime;
        let Loads { first_failed_ms, last_failed_ms, .. } = &mut self.loads;
        let times = times.chain(died_ms).chain([joined_ms, registered_ms]);
        let times = times.chain([first_failed_ms, last_failed_ms, &mut self.failures.last_ms]);
        times.chain([&mut self.crashed_ms]).for_each(|at_ms| *at_ms = to_ms.min(*at_ms));
    }
}

/// Returns whether a partition is to move, and its owner has not been asked to release it yet. On a draining worker, it
/// may still lack a target.
#[must_use]
pub fn is_warming_up(state: &State, partition: &Partition) -> bool {
    let owner = || state.worker(&partition.owner.as_ref()?.worker);
    partition.state == PartitionState::Assigned
        && (partition.target.is_some()
            || owner().is_some_and(|it| it.state == WorkerState::Draining))
}

/// Returns the step that is due for a partition. `options` yields those of its network.
#[must_use]
pub fn due(
    state: &State,
    (id, partition, record): (&PartitionId, &Partition, &PolicyRecord),
    options: impl FnOnce() -> OwnershipOptions,
    now_ms: u64,
) -> Option<PolicyStep> {
    let step = record.moving_ms.and_then(|since_ms| {
        let (options, waited_ms) = (options(), now_ms.saturating_sub(since_ms));
        if partition.state == PartitionState::Releasing {
            let is_evicted = is_evicted(state, partition.owner.as_ref()?.session);
            let missed = options.release_deadline_ms.filter(|ms| waited_ms >= *ms && !is_evicted);
            return missed.map(PolicyStep::Evict);
        }
        let target = partition.target.as_ref().map(|name| state.worker(name));
        match target.map(|it| it.filter(|it| it.state == WorkerState::Active)) {
            _ if !is_warming_up(state, partition) => None,
            Some(None) => Some(PolicyStep::CancelMove),
            _ if record.is_postponed(state, now_ms) => None,
            _ if is_replicated(state, partition, &options) => {
                may_hand_over(state, id, partition).then_some(PolicyStep::Release)
            }
            _ if record.is_warm => Some(PolicyStep::Release),
            Some(Some(target)) if !warms_up(target) => Some(PolicyStep::Release),
            _ => options.warm_up_ms.is_none_or(|ms| waited_ms >= ms).then_some(PolicyStep::Release),
        }
    });
    let pruned = record.pruned(state, (id, partition), now_ms);
    // Two members of a group that are to move again would otherwise wait for each other.
    step.filter(|_| pruned.moved_ms == record.moved_ms)
        .or((pruned != *record).then_some(PolicyStep::Forget))
}

/// Returns whether a session has declared its worker's abilities, and has yet to register it. Reads all sessions.
#[must_use]
pub fn expects_worker(state: &State) -> bool {
    let mut empty =
        state.all::<Session>().filter(|(id, _)| state.bound_to(*id).is_none_or(|it| it.is_empty()));
    empty.any(|(id, _)| state.policy(&PolicyId::Session(id)).is_some_and(|it| !it.is_stopping))
}

pub(crate) fn warms_up(worker: &Worker) -> bool {
    worker.labels.get(WARM_UP_LABEL.0).is_some_and(|value| value == WARM_UP_LABEL.1)
}

/// Returns the record of a partition, if there is one.
#[must_use]
pub fn of_partition<'a>(state: &'a State, id: &PartitionId) -> Option<&'a PolicyRecord> {
    state.policy(&PolicyId::Partition(id.clone()))
}

/// Returns the records of all partitions that have one, grouped by network.
pub fn of_partitions(state: &State) -> impl Iterator<Item = (PartitionId, &PolicyRecord)> {
    of_partitions_where(state, |_| true)
}

/// Like [`of_partitions`], for the records that pass `test`. Skipping one is cheap, since its key is not parsed.
pub fn of_partitions_where<'a>(
    state: &'a State,
    mut test: impl FnMut(&'a PolicyRecord) -> bool,
) -> impl Iterator<Item = (PartitionId, &'a PolicyRecord)> {
    state.policies.with_prefix(prefix("partition:")).filter_map(move |(key, record)| {
        let record = PolicyRecord::of(record).filter(|it| test(it))?;
        let PolicyId::Partition(id) = key.id::<PolicyRecord>()? else { return None };
        Some((id, record))
    })
}

/// Returns the records of all subjects.
pub(crate) fn all(state: &State) -> impl Iterator<Item = (PolicyId, &PolicyRecord)> {
    let records = state.policies.with_prefix(prefix(""));
    records.filter_map(|(key, record)| key.id::<PolicyRecord>().zip(PolicyRecord::of(record)))
}

/// Returns when a worker was alive. All times are 0 for one that registered below feature level 10.
#[must_use]
pub fn lifetime(state: &State, worker: &Name) -> Lifetime {
    let record = state.policy(&PolicyId::Worker(worker.clone()));
    record.map(|it| it.lifetime.clone()).unwrap_or_default()
}

/// Returns whether a worker has announced that it stops.
#[must_use]
pub fn is_stopping(state: &State, worker: &Worker) -> bool {
    let record = worker.session.and_then(|id| state.policy(&PolicyId::Session(id)));
    worker.state == WorkerState::Draining && record.is_some_and(|it| it.is_stopping)
}

/// Returns the workers that fail to load more partitions than they serve.
pub fn failing_workers(state: &State) -> impl Iterator<Item = (Name, &Loads)> {
    let sessions = state.policies.with_prefix(prefix("session:")).filter_map(|(key, record)| {
        let loads = &PolicyRecord::of(record).filter(|it| it.loads.is_failing())?.loads;
        let PolicyId::Session(id) = key.id::<PolicyRecord>()? else { return None };
        Some((state.bound_to(id)?, loads))
    });
    sessions.flat_map(|(keys, loads)| {
        keys.iter().filter_map(Key::id::<Worker>).map(move |name| (name, loads))
    })
}

/// Returns the cordoned names, in order.
pub fn cordons(state: &State) -> impl Iterator<Item = Name> {
    state.policies.with_prefix(prefix("cordon:")).filter_map(|(key, _)| {
        match key.id::<PolicyRecord>()? {
            PolicyId::Cordon(name) => Some(name),
            _ => None,
        }
    })
}

/// Returns whether a name is cordoned.
#[must_use]
pub fn is_cordoned(state: &State, worker: &Name) -> bool {
    state.policy(&PolicyId::Cordon(worker.clone())).is_some()
}

/// Interprets a setting that is 0 for off, 1 for on, and 2 for on in new clusters only.
#[must_use]
pub fn is_enabled(state: &State, setting: u64) -> bool {
    setting == 1 || (setting == 2 && state.policy(&PolicyId::Upgraded).is_none())
}

/// Returns a number that changes whenever a record does.
#[must_use]
pub fn digest(state: &State) -> u64 {
    state.policies.sum()
}

fn prefix(text: &'static str) -> Key {
    Key { kind: Kind::Policy, bytes: text.into() }
}

impl State {
    pub(crate) fn policy(&self, id: &PolicyId) -> Option<&PolicyRecord> {
        PolicyRecord::of(self.policies.get(&Key::of::<PolicyRecord>(id))?)
    }

    /// Stores a record, or deletes it if it is the default.
    pub(crate) fn set_policy(&mut self, id: &PolicyId, record: PolicyRecord) {
        let record = (record != PolicyRecord::default()).then(|| Record::Policy(Arc::new(record)));
        let at = self.revision;
        let versioned =
            |value| Arc::new(Versioned { created: at, modified: at, version: 1, value });
        self.policies.write(Key::of::<PolicyRecord>(id), record.map(versioned));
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
        if key.id::<PolicyRecord>().is_none() || record.value.kind() != Kind::Policy {
            return Err("is no policy record".into());
        }
        self.policies.write(key.clone(), Some(Arc::clone(record)));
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
            ("upgraded", "") => Some(Self::Upgraded),
            _ => None,
        }
    }

    fn to_key(&self) -> Bytes {
        match self {
            Self::Partition(id) => format!("partition:{id}").into(),
            Self::Cordon(name) => format!("cordon:{name}").into(),
            Self::Connection(id) => format!("connection:{id}").into(),
            Self::DeletedSet(name) => format!("deleted-set:{name}").into(),
            Self::Upgraded => "upgraded:".into(),
            Self::Worker(name) => format!("worker:{name}").into(),
            Self::Session(id) => [&b"session:"[..], &id.to_key()].concat().into(),
        }
    }
}
