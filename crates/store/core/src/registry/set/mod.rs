//! Shard sets: the partitions of one service.
//!
//! A *hashed* set has the partitions `carts/0` to `carts/63`, and a key's shard is its hash modulo the count. Multiplying a count
//! of n therefore splits shard i into i, i + n, and so on. A *named* set has the partitions that were added to it, such as
//! `ingest/acme`.
//!
//! # Invariants
//!
//! - A set's record has a constant size. Adding or removing a partition writes only that partition.
//! - A partition that is removed keeps its epoch, so that its owner can save it. If its name returns, it is granted only after that
//!   ownership has ended, in a higher epoch.
//! - Sets and networks share their names and permissions, and no command for networks applies to a set.
//!
//! `workers` says who serves a set, and `declared` which options their code has asked for. Releases up to 0.6.0 stored a set as a
//! network. `former` reads that form, and [`ShardSet::find`] returns a set in either.

pub(crate) mod declared;
pub mod former;
pub(crate) mod workers;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{
    allocations::needs::{PartitionNeeds, override_amounts, override_labels},
    base::{
        extensible::extensible,
        key::{Key, PartitionId},
        level::{WITH_HEARTBEATS, WITH_NEEDS, WITH_SETS},
        name::Name,
        resources::Resources,
    },
    registry::options::{OwnershipOptions, ownership_options},
    store::{
        record::{Network, Partition, PartitionState},
        rejection::{Reason, Rejection},
        state::State,
    },
};

/// The most partitions of a set.
pub const SHARDS_MAX: u32 = 100_000;
/// The resource of which each partition of a set needs one. A worker's capacity is a number of these.
pub const SHARDS: &str = "shards";

/// The maximum length of a set's name, which leaves space for an address in worker names.
const NAME_BYTES_MAX: usize = 64;

extensible! {
    /// The record of a shard set.
    pub struct Set {
        /// Whether its partitions are added by name. Its counts are 0 then.
        1 => is_named: bool, since WITH_SETS;
        /// The count that it was created with.
        2 => initial_count: u32, since WITH_SETS;
        /// Its count now, or at the end of a resize that is in progress.
        3 => count: u32, since WITH_SETS;
        /// Whether only resizable workers can serve it.
        4 => is_resized: bool, since WITH_SETS;
        /// How its partitions change owners.
        5 => ownership: OwnershipOptions, since WITH_SETS;
        /// What each of its shards needs, of the pool or else of its worker. A named shard can override amounts.
        6 => needs: Resources, since WITH_NEEDS;
        /// The labels that the worker of each shard must have. A named shard can override them.
        7 => requires: BTreeMap<String, String>, since WITH_NEEDS;
        /// The pool that provides those of its needs that it has.
        8 => pool: Option<Name>, since WITH_NEEDS;
        /// The tenant that its allocations are charged to. `None` is the default tenant.
        9 => tenant: Option<Name>, since WITH_NEEDS;
    }
}

/// The payload of [`Command::Set`](crate::Command::Set).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SetCommand {
    /// Creates a set. It is rejected as a stale plan if the name is taken.
    Create {
        /// The set.
        name: Name,
        /// The number of its shards. `None` makes a named set, which is empty.
        count: Option<u32>,
        /// Its options.
        options: ShardSetOptions,
    },
    /// Removes and adds partitions of a named set, and counts them. Skips names that are already absent or present.
    Change {
        /// The set.
        name: Name,
        /// The names of the partitions to add.
        add: Vec<String>,
        /// The names of the partitions to remove. Their owners are asked to save and release them.
        remove: Vec<String>,
    },
    /// Deletes a set with its partitions. Their owners are fenced at once.
    Delete(Name),
    /// Stores a set that is still a network as a record, if that is [due](former::is_conversion_due).
    Convert(Name),
    /// Like `Change`, as a step towards a whole list. It is rejected as a stale plan if the set has other partitions than it was
    /// compared with. Otherwise two lists that each keep half of a set could empty it.
    Sync {
        /// The set.
        name: Name,
        /// The names of the partitions to add.
        add: Vec<String>,
        /// The names of the partitions to remove.
        remove: Vec<String>,
        /// The partitions that the set must have.
        basis: Members,
    },
    /// Adds partitions with needs of their own to a named set, and replaces the own needs of those that are present. Counts the
    /// partitions that are new or have changed.
    Add {
        /// The set.
        name: Name,
        /// The names of the partitions.
        names: Vec<String>,
        /// How their needs differ from the set's.
        needs: PartitionNeeds,
    },
    /// Records the options that the code of a starting worker asks for, and applies those that differ from what workers asked
    /// for last. So it keeps what an operator has changed since.
    Declare {
        /// The set.
        name: Name,
        /// The options.
        options: ShardSetOptions,
    },
}

/// A digest of the ids of a set's partitions, which does not depend on the order in which they were added.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Members(u64);

impl Members {
    /// Adds an id that is absent, or removes one that is present.
    pub fn toggle(&mut self, id: &PartitionId) {
        self.0 ^= crate::digest(id);
    }
}

/// A shard set's name and how it is divided, whichever way it is stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShardSet {
    /// The name of the set.
    pub name: Name,
    /// Whether its partitions are added by name. Its counts are 0 then.
    pub is_named: bool,
    /// The count that it was created with.
    pub initial_count: u32,
    /// Its count now, or at the end of a resize that is in progress.
    pub count: u32,
    /// Whether only resizable workers can serve it.
    pub is_resized: bool,
}

extensible! {
    /// The options of a shard set. As a change, `None` keeps an option and 0 turns it off. As a result, an option
    /// that is off is `None`. Durations are at most one hour.
    pub struct ShardSetOptions {
        /// How long the shards of a worker that stops or expires wait for its return, unserved.
        1 => restart_grace_ms: Option<u64>, since WITH_HEARTBEATS;
        /// How long a planned move waits for its target to prepare.
        2 => warm_up_ms: Option<u64>, since WITH_HEARTBEATS;
        /// How long a worker may take to release a shard before it is evicted.
        3 => release_deadline_ms: Option<u64>, since WITH_HEARTBEATS;
        /// How many other workers follow the owner of each shard, at most 4.
        4 => standbys: Option<u32>, since WITH_HEARTBEATS;
        /// What each shard needs, by resource. As a change, it keeps the resources that it does not name, and 0 removes one.
        5 => needs: BTreeMap<Name, u64>, since WITH_NEEDS;
        /// The labels that a shard's worker must have. As a change, it keeps those that it does not name, and an empty value
        /// removes one.
        6 => requires: BTreeMap<String, String>, since WITH_NEEDS;
        /// The pool that provides those of the needs that it has. The others come from the worker.
        7 => pool: Option<Name>, since WITH_NEEDS;
        /// The tenant of the pool, which must be named if the pool has tenants. A change of the pool does not keep it.
        8 => tenant: Option<Name>, since WITH_NEEDS;
        /// As a change: whether the set stops using its pool.
        9 => drops_pool: bool, since WITH_NEEDS;
    }
}

impl Set {
    /// Returns the record after a change of its options.
    pub(crate) fn with(&self, change: &ShardSetOptions) -> Self {
        let mut set = Self { ownership: change.applied_to(&self.ownership), ..self.clone() };
        override_amounts(&mut set.needs, &change.needs);
        override_labels(&mut set.requires, &change.requires);

        if change.drops_pool || (change.pool.is_some() && change.pool != self.pool) {
            set.pool.clone_from(&change.pool);
            set.tenant = None;
        }
        set.tenant = change.tenant.clone().or(set.tenant);
        set
    }
}

impl ShardSet {
    /// Describes a hashed set as it would be created.
    ///
    /// # Errors
    /// Fails with the field `name` or `count`, and the rule that it breaks.
    pub fn new(name: &str, count: u32) -> Result<Self, Rejection> {
        let set = Self::named(name)?;
        if !(1..=SHARDS_MAX).contains(&count) {
            let rule = format!("must be 1 to {SHARDS_MAX}, not {count}");
            return Err(Rejection::invalid("count", rule));
        }
        Ok(Self { is_named: false, initial_count: count, count, ..set })
    }

    /// Describes a named set.
    ///
    /// # Errors
    /// Fails with the field `name`, and the rule that it breaks.
    pub fn named(name: &str) -> Result<Self, Rejection> {
        if name.len() > NAME_BYTES_MAX {
            let rule = format!("must have at most {NAME_BYTES_MAX} bytes");
            return Err(Rejection::invalid("name", rule));
        }
        let name =
            Name::new(name).map_err(|error| Rejection::invalid("name", error.to_string()))?;
        Ok(Self { name, is_named: true, initial_count: 0, count: 0, is_resized: false })
    }

    /// Describes the set that has this record.
    #[must_use]
    pub fn of_record(name: &Name, set: &Set) -> Self {
        let &Set { is_named, initial_count, count, is_resized, .. } = set;
        Self { name: name.clone(), is_named, initial_count, count, is_resized }
    }

    /// Returns the set with this name, if there is one.
    #[must_use]
    pub fn get(state: &State, name: &Name) -> Option<Self> {
        match state.value::<Set>(&Key::set(name)) {
            Some(set) => Some(Self::of_record(name, set)),
            None => former::find(state, name),
        }
    }

    /// Returns the set with this name.
    ///
    /// # Errors
    /// Fails with `NotFound`, or with `PreconditionFailed` if the name is that of a dataflow network.
    pub fn find(state: &State, name: &Name) -> Result<Self, Rejection> {
        Self::get(state, name).ok_or_else(|| match state.get(&Key::network(name)) {
            None => Rejection::new(Reason::NotFound, format!("there is no shard set {name}")),
            Some(_) => {
                let message = format!("{name} is a dataflow network, and not a shard set");
                Rejection::new(Reason::PreconditionFailed, message)
            }
        })
    }

    /// Returns all sets, sorted by name.
    #[must_use]
    pub fn all(state: &State) -> Vec<Self> {
        names(state).iter().filter_map(|name| Self::get(state, name)).collect()
    }

    /// Returns unique names for one of its partitions and their ancestors, newest first, given the counts that the set has had.
    /// Programs store state under these.
    #[must_use]
    pub fn lineage(&self, id: &PartitionId, counts: &[u32]) -> Vec<String> {
        if self.is_named { vec![escaped(&id.name())] } else { lineage(id.index(), counts) }
    }
}

impl ShardSetOptions {
    /// Returns the options that are on.
    fn of(set: &Set) -> Self {
        let stored = &set.ownership;
        Self {
            restart_grace_ms: stored.restart_grace_ms,
            warm_up_ms: stored.warm_up_ms,
            release_deadline_ms: stored.release_deadline_ms,
            standbys: Some(stored.standbys).filter(|count| *count > 0),
            needs: set.needs.iter().map(|(resource, amount)| (resource.clone(), amount)).collect(),
            requires: set.requires.clone(),
            pool: set.pool.clone(),
            tenant: set.tenant.clone(),
            drops_pool: false,
        }
    }

    /// Returns whether it says anything about needs, labels or the pool.
    pub(crate) fn has_needs(&self) -> bool {
        let names_pool = self.pool.is_some() || self.tenant.is_some() || self.drops_pool;
        names_pool || !self.needs.is_empty() || !self.requires.is_empty()
    }

    /// Returns the stored ownership options after this change.
    pub(crate) fn applied_to(&self, stored: &OwnershipOptions) -> OwnershipOptions {
        let changed = |new: Option<u64>, old: Option<u64>| new.or(old).filter(|ms| *ms > 0);
        OwnershipOptions {
            restart_grace_ms: changed(self.restart_grace_ms, stored.restart_grace_ms),
            warm_up_ms: changed(self.warm_up_ms, stored.warm_up_ms),
            release_deadline_ms: changed(self.release_deadline_ms, stored.release_deadline_ms),
            standbys: self.standbys.unwrap_or(stored.standbys),
            spread: stored.spread,
        }
    }
}

/// Returns the options of a set that are on.
#[must_use]
pub fn options_of(state: &State, set: &Name) -> ShardSetOptions {
    ShardSetOptions::of(&stored_options(state, set))
}

/// Returns whether a change would leave the options of a set as they are.
#[must_use]
pub fn has_options(state: &State, set: &Name, change: &ShardSetOptions) -> bool {
    let stored = stored_options(state, set);
    stored.with(change) == stored
}

/// Returns a record with the options of a set, whichever way it is stored.
fn stored_options(state: &State, name: &Name) -> Set {
    let record = state.value::<Set>(&Key::set(name)).cloned();
    record.unwrap_or_else(|| Set { ownership: ownership_options(state, name), ..Set::default() })
}

/// The rejection of what a set can do only once it is a record.
pub(crate) fn not_converted(name: &Name) -> Rejection {
    let message = format!(
        "shard set {name} is still stored as a network, which has no needs or resources; upgrade the Quorate library of all its workers"
    );
    Rejection::new(Reason::PreconditionFailed, message)
}

/// Returns the names of all sets and networks, sorted. Every partition that is not a tombstone belongs to one of them.
#[must_use]
pub fn names(state: &State) -> Vec<Name> {
    let sets = state.all::<Set>().map(|(name, _)| name);
    let mut names: Vec<Name> = sets.chain(state.all::<Network>().map(|(name, _)| name)).collect();
    names.sort_unstable();
    names
}

/// Returns the key of the record that defines a set or network: that of the set if there is one.
#[must_use]
pub fn definition_key(state: &State, name: &Name) -> Key {
    Some(Key::set(name))
        .filter(|key| state.get(key).is_some())
        .unwrap_or_else(|| Key::network(name))
}

/// Fails if `name` is a shard set, to which no command for dataflow networks applies.
///
/// # Errors
/// Fails with `PreconditionFailed`.
pub fn refuse_as_network(state: &State, name: &Name) -> Result<(), Rejection> {
    ShardSet::get(state, name).map_or(Ok(()), |_| {
        let message = format!(
            "{name} is a shard set, and not a dataflow network; see `quorate shards --help`. If a program that serves or \
             routes the set gets this error, upgrade its Quorate library"
        );
        Err(Rejection::new(Reason::PreconditionFailed, message))
    })
}

/// Returns a partition as it is created in a set without needs.
pub(crate) fn new_partition() -> Partition {
    Partition {
        processes: Vec::new(),
        demand: [(shards(), 1)].into_iter().collect(),
        load_ppm: 0,
        owner: None,
        epoch: None,
        state: PartitionState::Unassigned,
        target: None,
        requires: Default::default(),
        apart: Default::default(),
    }
}

fn shards() -> Name {
    Name::new(SHARDS).expect("the constant is a valid name")
}

/// Returns unique names for a shard and its ancestors, newest first, given the counts that its set has had. Programs store
/// state under these. A shard of the first count is named by its number alone, as programs did before they could resize.
#[must_use]
pub fn lineage(number: u32, counts: &[u32]) -> Vec<String> {
    let within = |count: &u32| number.checked_rem(*count).unwrap_or(number);
    let later = counts.iter().skip(1).rev().map(|count| format!("{}-of-{count}", within(count)));
    later.chain([counts.first().map_or(number, within).to_string()]).collect()
}

/// Returns a name as one segment of a key or a path. Otherwise the state of `a/blob` could collide with that of `a`.
fn escaped(name: &str) -> String {
    match name {
        "." | ".." => name.replace('.', "%2E"),
        _ => name.replace('%', "%25").replace('/', "%2F"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lineage_ends_in_the_name_from_before_any_resize() {
        assert_eq!(lineage(3, &[]), ["3"]);
        assert_eq!(lineage(3, &[4]), ["3"]);
        assert_eq!(lineage(29, &[4, 8, 32]), ["29-of-32", "5-of-8", "1"]);
    }

    #[test]
    fn the_lineage_of_a_name_is_one_segment_of_its_own() {
        let names = ["größe", "a/blob", "a%2Fblob", ".."].map(escaped);
        assert_eq!(names, ["größe", "a%2Fblob", "a%252Fblob", "%2E%2E"]);
    }

    #[test]
    fn unusable_names_and_counts_are_refused() {
        for name in ["", "a b", &"n".repeat(65)] {
            assert_eq!(ShardSet::new(name, 1).unwrap_err().field, "name");
        }
        for count in [0, SHARDS_MAX + 1] {
            assert_eq!(ShardSet::new("a", count).unwrap_err().field, "count");
        }
    }
}
