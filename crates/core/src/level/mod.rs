//! Levels: what every member must know before anybody in the cluster uses it.
//!
//! While a cluster is upgraded, its members run different releases. An entry that one of them cannot
//! decode ends that member, and an entry that it applies by another rule makes its state differ. So
//! everything that members must agree on (commands, kinds of records, settings, rules of apply) names
//! the level since which it is known, and the state holds the level in force:
//!
//! ```text
//! members say which level they know -> all know a higher one -> Command::RaiseLevel -> what is newer may be used
//! ```
//!
//! The number of a level is the format version in front of everything that is stored
//! ([`crate::codec`]). It is not a record of the state: a member that knows less would have to decode
//! newer records before it came to that one. As the version it is read first, and a release from
//! before there were levels refuses it by name as well.
//!
//! To add something that members must agree on:
//!
//! 1. Add a level to [`LEVELS`], unless the newest one is not released yet.
//! 2. Name it where the compiler asks: `since.rs` for commands and what they hold, the definition of a
//!    record kind or a setting. What is stored keeps its shape: new variants go to the end of their
//!    enum, and only a struct declared with `extensible!` (`extensible.rs`) can gain a field.
//! 3. A rule of apply that changes looks at [`State::level`] and keeps the old rule below.
//!
//! The default and the bounds of a setting never change: what is not set means the same in every
//! release, so a cluster keeps what it does. A better value for new clusters is written by the member
//! that forms one, as what its configuration says is.
//!
//! Invariants: the level in force never falls; nothing newer is proposed, stored or applied. Must not
//! know how members tell each other what they know.

mod since;

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{
    codec,
    command::Command,
    rejection::{Reason, Rejection},
    state::State,
};

/// What the members of a cluster know. Higher ones know more.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Level(u8);

/// What each level brought, lowest first.
pub const LEVELS: &[(Level, &str)] = &[
    (Level::RELEASED, "the features of the release at commit 380bb4d"),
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
         network before it applies a change that affects messages in flight; workers may use a reserve to free space",
    ),
];

/// Since when workers say which components they have, and are asked for them.
pub(crate) const WITH_COMPONENTS: Level = Level(6);
/// Since when processes that went to another partition are listed until their former owner has stopped them.
pub(crate) const WITH_LEAVING: Level = Level(6);
/// Since when a report ends the failure of a connection.
pub(crate) const WITH_RECOVERY: Level = Level(6);

/// Since when there are roles and accounts, and changes and sessions name theirs.
pub(crate) const WITH_ACCESS: Level = Level(7);
/// Since when loads of connections are reported.
pub const WITH_CONNECTION_LOADS: Level = Level(7);
/// Since when it is reported what went through processes.
pub const WITH_THROUGHPUT: Level = Level(7);
/// Since when it stays known how many partitions a network's author asked for.
pub const WITH_DESCRIPTIONS: Level = Level(7);
/// Since when a grant follows what its partition needs, as far as the pool has it.
pub const WITH_RESIZED_GRANTS: Level = Level(7);

/// Since when a network and its options are one definition.
pub(crate) const WITH_DEFINITIONS: Level = Level(8);
/// Since when there are quotas.
pub(crate) const WITH_QUOTAS: Level = Level(8);
/// Since when sessions can be evicted.
pub(crate) const WITH_EVICTIONS: Level = Level(8);
/// Since when there are commands for etcd's API.
pub(crate) const WITH_ETCD: Level = Level(8);
/// Since when apply checks the rules of `access::isolation`.
pub(crate) const WITH_ISOLATION: Level = Level(8);

/// Since when members report their disks and backups.
pub(crate) const WITH_DISKS: Level = Level(9);
/// Since when a key's name alone does not exempt it from a quota.
pub(crate) const WITH_BOUNDED_SPILLS: Level = Level(9);
/// Since when members report their starts and stops.
pub(crate) const WITH_PRESENCE: Level = Level(9);
/// Since when networks have pending definitions.
pub(crate) const WITH_DEPLOYMENTS: Level = Level(9);

impl Level {
    /// What the first release knows. A member or a client that does not say its level knows this one.
    pub const RELEASED: Self = Self(codec::FORMAT);

    /// What this build knows.
    pub const NEWEST: Self = LEVELS[LEVELS.len() - 1].0;

    /// The level of this number. One that is higher than [`Level::NEWEST`] is of a newer release.
    #[must_use]
    pub const fn new(number: u8) -> Self {
        Self(number)
    }

    /// Its number: the format version of what needs it.
    #[must_use]
    pub const fn get(self) -> u8 {
        self.0
    }

    /// What a member or a client said that it knows; None or 0: it did not say.
    #[must_use]
    pub fn told(number: Option<u32>) -> Self {
        let number = u8::try_from(number.unwrap_or(0)).unwrap_or(u8::MAX);
        Self(number).max(Self::RELEASED)
    }
}

impl Default for Level {
    /// The released one.
    fn default() -> Self {
        Self::RELEASED
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl State {
    /// The level in force: every member knows it.
    #[must_use]
    pub fn level(&self) -> Level {
        self.level
    }

    /// Whether a command may be used at the level in force. Whoever would propose something only when
    /// all members know it asks here.
    ///
    /// # Errors
    /// [`Reason::LevelTooLow`]: some member may not know it.
    pub fn admits(&self, command: &Command) -> Result<(), Rejection> {
        let needed = command.since();
        // That one is proposed once all members know the level.
        if needed <= self.level || matches!(command, Command::RaiseLevel { .. }) {
            return Ok(());
        }
        Err(too_low(needed, self.level))
    }

    /// Puts a level in force, unless a higher one is.
    pub(crate) fn raise_level(&mut self, to: Level) {
        self.level = self.level.max(to);
    }
}

/// Something needs a higher level than the one in force.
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
