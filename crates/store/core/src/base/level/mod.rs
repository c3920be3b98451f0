//! Feature levels (the cluster version): a feature may be used only once every member supports it.
//!
//! During a rolling upgrade, members run different releases. A log entry that a member cannot
//! decode stops that member, and one that it applies by a different rule makes its state diverge.
//! So everything that members must agree on (commands, record kinds, settings, rules of apply)
//! declares the level that introduced it, and the state holds the level in effect:
//!
//! ```text
//! members report their levels -> all support a higher one -> Command::RaiseLevel -> its features are enabled
//! ```
//!
//! A level's number is the format version that prefixes everything stored ([`crate::base::codec`]). It is
//! not a record in the state, because an older member would have to decode newer records before
//! reaching it. As the version it is read first, and even a release that predates levels rejects it
//! with a clear error.
//!
//! To add something that members must agree on:
//!
//! 1. Add a level to [`LEVELS`], unless the newest one is not released yet.
//! 2. Declare it where the compiler asks: in `since.rs` for commands and their contents, or in the
//!    definition of a record kind or a setting. Stored types keep their layout: new variants go at
//!    the end of their enum, and only a struct declared with `extensible!` (`extensible.rs`) can
//!    gain a field.
//! 3. A changed rule of apply checks [`State::level`] and keeps the old behavior at lower levels.
//!
//! A setting's bounds never change. Its default changes only with a level, so that an unset value
//! means the same on every member (`FORMER_DEFAULTS` in `cluster/setting`).
//!
//! Invariants: the level in effect never decreases; nothing newer is proposed, stored or applied.
//! Must not know how members report their supported levels to each other.

mod since;

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{
    base::codec,
    registry::policy::{PolicyId, PolicyRecord},
    store::{
        command::Command,
        kind::Kind,
        rejection::{Reason, Rejection},
        state::State,
    },
};

/// A feature level (cluster version). A higher level includes the features of all lower ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Level(u8);

/// The features that each level introduced, lowest level first.
pub const LEVELS: &[(Level, &str)] = &[
    (Level::OLDEST, "the features of the release at commit 380bb4d"),
    (
        Level(6),
        "feature level upgrades; correction of a clock that is ahead; placement by component; \
         partitions list the processes that their owners must still stop; a connection that is \
         reported up is no longer failed",
    ),
    (
        Level(7),
        "roles and accounts; the author of each change; connection backlog and process \
         throughput; the requested partition count after automatic splits; grants that follow \
         their partitions' requirements",
    ),
    (
        Level(8),
        "a network and its options are applied and deleted atomically; writing the options entry needs the permissions that \
         applying needs; quotas; evictions; the commands of etcd's API; allocations and tenants of pools are protected from other accounts",
    ),
    (
        Level(9),
        "every leader confirms reads and keep-alives with heartbeats sent after they arrived; disks limit the \
         store; only workers may use the quota reserve for spilled messages; the time of the last backup is recorded; \
         members report graceful stops, and pass on their votes; removed members can be kept out; the leader drains a \
         network before it applies a change that affects messages in flight; workers may use a reserve to free space; \
         ownership policies; workers declare the networks that they serve; a watch that missed nothing resumes \
         after its revision has left the history; keys with a time to live; etcd's API deletes ranges of any size",
    ),
    (
        Level(10),
        "a large change leaves the history of other keys intact; owners report whether they serve their partitions, and \
         announce their stops and crashes; probation of partitions that kill their owners; leases and \
         named units in pools, which can shrink while they are busy; links between workers, which placement avoids \
         while they are down; standbys, shard sets that grow, and one member of an anti-affinity group in motion at a time",
    ),
    (
        Level(11),
        "a network loses the pools that its team loses; \
         accounts share sessions and cached responses fairly; \
         the state records the last write of data, which decides between rival clusters; the history of ownership \
         outlives that of keys; operators' actions are recorded; a failed save postpones a \
         move that it cannot cancel; a shard set's resizes outlive its deletion; planned moves, drains and \
         splits pass a gate; a lease can name its job",
    ),
    (
        Level(12),
        "a cluster that continues after a rival takes a higher restore epoch; writes of data are counted; \
         capacity and named units pass from a shrinking grant to a growing one in one command; a pool can be created \
         if it is absent; a granted unit that its pool no longer lists takes none of the capacity; \
         workers can own shards through heartbeats; a transaction can be fenced by a token; the options of a shard set \
         change in one command; a drained worker that stops is asked again for the partitions that it could not save; \
         a worker is owed its share until it has it; failures that a network's partitions share open its circuit breaker; \
         errors are forgotten after 30 s; the leader moves partitions whose tasks fail; a worker that was cut off can keep its \
         state; lost state is recorded; a session opens together with its first write; a follower's request for a read index \
         counts toward the quorum; a failover leaves an event; a drained worker can keep the partitions that fit nowhere else",
    ),
    (
        Level(13),
        "a change of processes gives a partition a new epoch also while it has no owner; a partition leaves a healthy owner \
         only for a worker that has room; a session can be protected from other clients, and names the file lock that proves \
         its holder's death; the grant of a raw request lasts until its holder lets go; the deletion of a range spares held \
         locks and existing networks; a put can keep its entry's deadline and session; creating a pool never changes one; \
         all clusters have the same defaults; rejections name fencing tokens; a network stores the choice to drop failed \
         messages; a shard set is a record of its own, and its partitions can have names; a network's partitions keep \
         their numbers; sets need resources, and workers have named units; a partition is assigned only with its allocation, \
         and keeps it when it moves; a pin can reserve its worker; workers are drained together; workers that are down \
         give way to new ones, and are deleted with their set; a set remembers the options that its workers ask for; \
         a granted unit cannot be renamed; only its own session deletes the key of a protected session's lock",
    ),
];

/// From this level, workers declare their components and placement checks them.
pub(crate) const WITH_COMPONENTS: Level = Level(6);
/// From this level, processes that moved to another partition stay listed until their former owner
/// has stopped them.
pub(crate) const WITH_LEAVING: Level = Level(6);
/// From this level, a failed connection recovers when it is reported up.
pub(crate) const WITH_RECOVERY: Level = Level(6);

/// From this level, roles and accounts exist, and changes and sessions record their account.
pub(crate) const WITH_ACCESS: Level = Level(7);
/// The feature level from which connection loads are reported.
pub(crate) const WITH_CONNECTION_LOADS: Level = Level(7);
/// The feature level from which process throughput is reported.
pub(crate) const WITH_THROUGHPUT: Level = Level(7);
/// The feature level from which the partitioning that a network's author asked for is stored.
pub(crate) const WITH_DESCRIPTIONS: Level = Level(7);
/// The feature level from which a grant is resized to its partition's demand, if the pool has the
/// capacity.
pub(crate) const WITH_RESIZED_GRANTS: Level = Level(7);

/// From this level, a network and its options are one definition.
pub(crate) const WITH_DEFINITIONS: Level = Level(8);
/// From this level, quotas exist.
pub(crate) const WITH_QUOTAS: Level = Level(8);
/// From this level, sessions can be evicted.
pub(crate) const WITH_EVICTIONS: Level = Level(8);
/// From this level, the commands of etcd's API exist.
pub(crate) const WITH_ETCD: Level = Level(8);
/// From this level, apply checks the rules of `access::isolation`.
pub(crate) const WITH_ISOLATION: Level = Level(8);

/// From this level, members report their disks and backups.
pub(crate) const WITH_DISKS: Level = Level(9);
/// From this level, a key's name alone does not exempt it from a quota.
pub(crate) const WITH_BOUNDED_SPILLS: Level = Level(9);
/// From this level, members report their starts and stops.
pub(crate) const WITH_PRESENCE: Level = Level(9);
/// From this level, networks can have pending definitions.
pub(crate) const WITH_DEPLOYMENTS: Level = Level(9);
/// From this level, the ownership policies exist, and workers can declare their networks.
pub(crate) const WITH_POLICIES: Level = Level(9);
/// From this level, the state summarizes the deletions that leave the history.
pub(crate) const WITH_DELETIONS: Level = Level(9);
/// From this level, entries can have a time to live.
pub(crate) const WITH_EXPIRY: Level = Level(9);
/// From this level, deletions through etcd's API do not count against the limits of a command.
pub(crate) const WITH_LARGE_DELETES: Level = Level(9);

/// From this level, a large change leaves a gap in the history instead of displacing the other changes.
pub(crate) const WITH_GAPS: Level = Level(10);
/// From this level, holders report what they serve, and how they end.
pub(crate) const WITH_REPORTS: Level = Level(10);
/// From this level, pools have leases and named units, and may be granted more than their capacity after they shrank.
pub(crate) const WITH_LEASES: Level = Level(10);
/// From this level, links exist, and a connection is up only while neither end says otherwise.
pub(crate) const WITH_LINKS: Level = Level(10);
/// From this level, partitions have standbys, shard sets grow, and the members of a group move one at a time.
pub(crate) const WITH_REPLICAS: Level = Level(10);

/// From this level, cached replies have a budget of their own, and no account can take the last of it or the last sessions.
/// A resize that is too large is rejected before its shards are built.
pub(crate) const WITH_SHARES: Level = Level(11);
/// From this level, the state records the last write of data.
pub(crate) const WITH_LAST_WRITE: Level = Level(11);
/// From this level, the history of ownership outlives that of keys.
pub(crate) const WITH_ARCHIVE: Level = Level(11);
/// From this level, operators' actions are recorded.
pub(crate) const WITH_ACTIONS: Level = Level(11);
/// From this level, a failed save postpones a move that it cannot cancel, and is recorded outside of moves too.
pub(crate) const WITH_POSTPONED_MOVES: Level = Level(11);
/// From this level, a shard set that is deleted and created again keeps its lineage.
pub(crate) const WITH_KEPT_LINEAGE: Level = Level(11);
/// From this level, a network loses the pools that its team loses, and apply ignores workers that may not run a network.
pub(crate) const WITH_TEAMS: Level = Level(11);
/// From this level, planned moves and drains wait for the scheduler's gate, and only its own operation splits a shard.
pub(crate) const WITH_GATE: Level = Level(11);
/// The first release that knows views. They are not stored, so its coordinators serve them at any feature level.
pub(crate) const WITH_VIEWS: Level = Level(11);
/// The feature level from which a lease can name its job.
pub(crate) const WITH_JOBS: Level = Level(11);

/// From this level, a cluster can take a higher restore epoch than a rival's, and counts its writes of data.
pub(crate) const WITH_SWITCHES: Level = Level(12);
/// From this level, the capacity and the units that one grant gives up are available to others in the same command.
pub(crate) const WITH_PASSED_UNITS: Level = Level(12);
/// From this level, a pool can be created on the condition that it is absent.
pub(crate) const WITH_POOL_IF_ABSENT: Level = Level(12);
/// From this level, a granted unit that its pool no longer lists does not count against the pool's capacity.
pub(crate) const WITH_REMOVED_UNITS: Level = Level(12);
/// From this level, a report can release a partition, a token can fence a transaction, and a command changes the options of a
/// shard set.
pub(crate) const WITH_HEARTBEATS: Level = Level(12);
/// From this level, the state records which workers are owed a share, which failures a network's partitions have in common, and
/// whose state was lost.
pub(crate) const WITH_BREAKERS: Level = Level(12);
/// From this level, a request can name its session by a provisional id.
pub(crate) const WITH_PROVISIONAL_IDS: Level = Level(12);
/// From this level, the election of a leader after a failure is recorded.
pub(crate) const WITH_ELECTIONS: Level = Level(12);
/// From this level, a drain can wait until other workers have room.
pub(crate) const WITH_SERVING_DRAINS: Level = Level(12);

/// From this level, any change of a partition's processes ends the state that its former owner has kept.
pub(crate) const WITH_UNOWNED_EPOCHS: Level = Level(13);
/// From this level, a setting that is not set has the same default in every cluster, however that was founded.
pub(crate) const WITH_COMMON_DEFAULTS: Level = Level(13);
/// From this level, the rejection of a partition's stale epoch names fencing tokens. Sessions store their rejections.
pub(crate) const WITH_TOKENS_IN_REJECTIONS: Level = Level(13);
/// From this level, a session can be protected from other clients, and can name the file lock that proves its holder's death.
pub(crate) const WITH_PROTECTED_SESSIONS: Level = Level(13);
/// From this level, a protected session can name the job that holds it.
pub(crate) const WITH_SESSION_JOBS: Level = Level(13);
/// From this level, the grant of a raw request lasts until its holder has let go, like that of a lease.
pub(crate) const WITH_AWAITED_RAW_GRANTS: Level = Level(13);
/// From this level, a network's options store the choice to drop what a full dead-letter queue cannot hold.
pub(crate) const WITH_CHOSEN_DROPS: Level = Level(13);
/// From this level, the deletion of a range spares the keys of held locks and of existing networks.
pub(crate) const WITH_SPARED_KEYS: Level = Level(13);
/// From this level, a put can keep its entry's deadline.
pub(crate) const WITH_KEPT_DEADLINES: Level = Level(13);
/// From this level, creating a pool never changes an existing one.
pub(crate) const WITH_UNIQUE_POOLS: Level = Level(13);
/// From this level, a partition leaves an owner that can stay only for a worker that has room, and a cordon can wait for that.
pub const WITH_ROOM: Level = Level(13);
/// From this level, a shard set is a record of its own, partitions can have names, and no command for networks applies to a set.
pub const WITH_SETS: Level = Level(13);
/// From this level, a network's partitions keep their numbers, and the owner of one whose processes all leave can save it first.
pub(crate) const WITH_STABLE_NUMBERS: Level = Level(13);
/// From this level, a partition is assigned only with its allocation and keeps that when it moves, sets have needs, and workers
/// have named units.
pub const WITH_NEEDS: Level = Level(13);
/// From this level, a new worker at `workers_max` replaces one that is down.
pub(crate) const WITH_REPLACED_WORKERS: Level = Level(13);
/// From this level, one change of a pool cannot both remove a granted unit and add a unit.
pub(crate) const WITH_KEPT_UNIT_NAMES: Level = Level(13);

/// From this level, a worker can release partitions in a report.
pub(crate) const WITH_BATCHED_RELEASES: Level = Level(13);

impl Level {
    /// The level at which every log begins. Assumed for a member or client that does not report its
    /// level.
    pub const OLDEST: Self = Self(codec::FORMAT);

    /// The lowest level at which a cluster serves. The rules of lower levels only replay old logs.
    pub const SERVED_MIN: Self = Self(12);

    /// The highest level that this build supports.
    pub const NEWEST: Self = LEVELS[LEVELS.len() - 1].0;

    /// Returns the level with this number. A level above [`Level::NEWEST`] belongs to a newer
    /// release.
    #[must_use]
    pub const fn new(number: u8) -> Self {
        Self(number)
    }

    /// Returns the level's number, which is the format version of values that require it.
    #[must_use]
    pub const fn get(self) -> u8 {
        self.0
    }

    /// Converts the level that a member or client reported. `None` or 0 (not reported) means the
    /// first release's level.
    #[must_use]
    pub fn told(number: Option<u32>) -> Self {
        let number = u8::try_from(number.unwrap_or(0)).unwrap_or(u8::MAX);
        Self(number).max(Self::OLDEST)
    }
}

impl Default for Level {
    /// Returns the level of the first release.
    fn default() -> Self {
        Self::OLDEST
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl State {
    /// Returns the feature level in effect, which every member supports.
    #[must_use]
    pub fn level(&self) -> Level {
        self.level
    }

    /// Checks that the feature level in effect allows `command`. Call it before proposing a command
    /// that not all members may support.
    ///
    /// # Errors
    /// [`Reason::LevelTooLow`]: some member may not know it.
    pub fn admits(&self, command: &Command) -> Result<(), Rejection> {
        let needed = command.since();
        // `RaiseLevel` is exempt: it is proposed only once all members support the new level.
        if needed <= self.level || matches!(command, Command::RaiseLevel { .. }) {
            return Ok(());
        }
        Err(too_low(needed, self.level))
    }

    /// Raises the level in effect to `to`, unless it is already higher.
    pub(crate) fn raise_level(&mut self, to: Level) {
        let is_in_use = || self.records_of(Kind::Network).next().is_some();
        if self.level < WITH_POLICIES && to >= WITH_POLICIES && is_in_use() && !self.is_new() {
            let marked = PolicyRecord { is_marked: true, ..PolicyRecord::default() };
            self.set_policy(&PolicyId::Upgraded, marked);
        }
        self.level = self.level.max(to);
        self.reload_settings();
    }

    /// Returns whether the cluster's first revision is at most a minute old. In old logs, a new cluster served for a
    /// moment before its level was raised.
    fn is_new(&self) -> bool {
        let first = self.history.from(self.history.oldest()).next();
        first.is_some_and(|it| it.revision.0 == 1 && self.time_ms.abs_diff(it.time_ms) <= 60_000)
    }
}

/// Returns the rejection for a feature that needs a higher level than the one in effect.
#[must_use]
pub fn too_low(needed: Level, in_force: Level) -> Rejection {
    let message = format!(
        "this needs level {needed} and the cluster is at level {in_force}: some members may not know \
         it; `quorate status` shows which"
    );
    Rejection { rule: format!("level {needed}"), ..Rejection::new(Reason::LevelTooLow, message) }
}

#[cfg(test)]
mod tests;
