//! How a shard set is stored. No other module knows its process names and labels.
//!
//! A set is a network without connections, and with one process in each partition. Shard 7 of `carts` is the process
//! `shard-0007` in the partition `carts/7`. Each shard requires the label `shards:carts=64`, whose value is the count that the
//! set was created with. Only the set's workers have that label, and their names begin with `carts.`.
//!
//! A key's shard is its hash modulo the count. Multiplying a count of n therefore splits shard i into i, i + n, and so on.
//!
//! All of this is a stored format, shared between releases and languages.

use std::{collections::BTreeMap, net::SocketAddr};

use crate::{
    base::{
        extensible::extensible,
        id::SessionId,
        key::{Key, KeyRange, Kind},
        level::WITH_HEARTBEATS,
        name::Name,
        resources::Resources,
    },
    dataflow::{
        apply::definition::define_network,
        definition::{NetworkOptions, OwnershipOptions, ownership::ownership_options},
    },
    registry::component::{COMPONENT_VALUE, component_label},
    store::{
        command::{ApplyNetwork, Command, RegisterWorker},
        kind::RecordValue as _,
        record::{Network, NetworkSpec, Partition, PartitionPolicy, Process, Worker},
        rejection::{Reason, Rejection},
        state::State,
    },
};

/// The most shards of a set. One worker must be able to own them all within the default `session_records_max`.
pub const SHARDS_MAX: u32 = 4_096;
/// The label of a worker that follows resizes. The shards of a resized set require it, so no other worker is granted one.
pub const RESIZABLE_LABEL: (&str, &str) = ("quorate.resizable", "1");

pub(crate) const LABEL_PREFIX: &str = "shards:";
const PROCESS_PREFIX: &str = "shard-";
const COMPONENT: &str = "shard";
/// The maximum length of a set's name, which leaves space for an address in worker names.
const NAME_BYTES_MAX: usize = 64;
/// What each shard needs of `cpu_millis`, so that reported loads and capacities have a unit.
const NEED: u64 = 1_000;

/// A shard set's name and counts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShardSet {
    /// The name of the set, and of its network.
    pub name: Name,
    /// The count that it was created with.
    pub initial_count: u32,
    /// Its count now, or at the end of a resize that is in progress.
    pub count: u32,
    /// Whether only resizable workers can serve it.
    pub is_resized: bool,
}

/// What a worker of a set declares about itself.
#[derive(Debug, Clone, Default)]
pub struct WorkerOptions {
    /// What identifies it across restarts. `None` means its address.
    pub identity: Option<String>,
    /// The most shards that it can own.
    pub capacity: Option<u32>,
    /// Its label `zone`.
    pub zone: Option<String>,
    /// Whether it follows a resize.
    pub is_resizable: bool,
}

extensible! {
    /// The ownership options of a shard set. As a change, `None` keeps an option and 0 turns it off. As a result, an option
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
    }
}

impl ShardSet {
    /// Describes a set as it would be created.
    ///
    /// # Errors
    /// Fails with the field `name` or `count`, and the rule that it breaks.
    pub fn new(name: &str, count: u32) -> Result<Self, Rejection> {
        if name.len() > NAME_BYTES_MAX {
            let rule = format!("must have at most {NAME_BYTES_MAX} bytes");
            return Err(Rejection::invalid("name", rule));
        }
        if !(1..=SHARDS_MAX).contains(&count) {
            let rule = format!("must be 1 to {SHARDS_MAX}, not {count}");
            return Err(Rejection::invalid("count", rule));
        }
        let name =
            Name::new(name).map_err(|error| Rejection::invalid("name", error.to_string()))?;
        Ok(Self { name, initial_count: count, count, is_resized: false })
    }

    /// Recognizes a set by its network. Returns `None` for a network of another kind.
    #[must_use]
    pub fn of(name: &Name, spec: &NetworkSpec) -> Option<Self> {
        let requires = &spec.processes.first()?.requires;
        let initial_count = initial_count(name, requires)?;
        let is_resized = requires.contains_key(RESIZABLE_LABEL.0);
        // The partitions of a set that was never resized may have been merged.
        let count = if is_resized { spec.policy.partitions } else { initial_count };
        Some(Self { name: name.clone(), initial_count, count, is_resized })
    }

    /// Returns the set with this name.
    ///
    /// # Errors
    /// Fails with `NotFound`, or with `PreconditionFailed` if the name is that of another kind of network.
    pub fn find(state: &State, name: &Name) -> Result<Self, Rejection> {
        let Some(Network { spec, .. }) = state.value(&Key::network(name)) else {
            return Err(Rejection::new(Reason::NotFound, format!("there is no shard set {name}")));
        };
        Self::of(name, spec).ok_or_else(|| {
            let message = format!("{name} is a dataflow network, and not a shard set");
            Rejection::new(Reason::PreconditionFailed, message)
        })
    }

    /// Returns the command that creates the set. It is rejected as a stale plan if the name is taken.
    #[must_use]
    pub fn create(&self, options: &ShardSetOptions) -> Command {
        let network = ApplyNetwork {
            name: self.name.clone(),
            spec: self.spec(),
            assignment: (0..self.initial_count).collect(),
            basis: None,
        };
        let ownership = options.applied_to(&OwnershipOptions::default());
        define_network(network, None, NetworkOptions { ownership, ..NetworkOptions::default() })
    }

    /// Checks that no worker still holds a shard of a deleted set that had this name, and divided the keys differently. Its keys
    /// would have two owners. A shard with the same keys is the same partition, so its next grant waits for the release.
    ///
    /// # Errors
    /// Fails with `PreconditionFailed`, and names such a shard.
    pub fn check_no_remnant(&self, state: &State) -> Result<(), Rejection> {
        for (key, record) in state.range(&KeyRange::in_network(Kind::Partition, &self.name)) {
            let Some(Partition { owner: Some(owner), requires, .. }) = Partition::of(&record.value)
            else {
                continue;
            };
            let has_other_keys = requires.contains_key(RESIZABLE_LABEL.0)
                || initial_count(&self.name, requires).is_some_and(|count| count != self.count);
            if has_other_keys {
                let message = format!(
                    "worker {} has yet to release {} of the deleted shard set; try again when it has, or its session has expired",
                    owner.worker,
                    key.text()
                );
                return Err(Rejection::new(Reason::PreconditionFailed, message));
            }
        }
        Ok(())
    }

    /// Returns the network of the set as it is created.
    #[must_use]
    pub fn spec(&self) -> NetworkSpec {
        let process = |number: u32| Process {
            needs: needs(1),
            requires: BTreeMap::from([self.label()]),
            ..Process::new(process_id(number), COMPONENT)
        };
        let policy = PartitionPolicy {
            partitions: self.initial_count,
            strategy: Name::new("round-robin").expect("the text is a valid name"),
            ..PartitionPolicy::default()
        };
        NetworkSpec {
            processes: (0..self.initial_count).map(process).collect(),
            connections: Vec::new(),
            policy,
            connection: Default::default(),
        }
    }

    /// Returns the registration of a worker that serves the set at `address`.
    ///
    /// # Errors
    /// Fails like [`worker_name`].
    pub fn registration(
        &self,
        address: &str,
        options: &WorkerOptions,
        session: SessionId,
    ) -> Result<RegisterWorker, Rejection> {
        let component = (component_label(COMPONENT), COMPONENT_VALUE.to_owned());
        let mut labels = BTreeMap::from([self.label(), component]);
        if let Some(zone) = &options.zone {
            labels.insert("zone".to_owned(), zone.clone());
        }
        if options.is_resizable {
            labels.insert(RESIZABLE_LABEL.0.to_owned(), RESIZABLE_LABEL.1.to_owned());
        }
        Ok(RegisterWorker {
            name: worker_name(&self.name, address, options)?,
            session,
            address: address.to_owned(),
            capacity: options.capacity.map(needs).unwrap_or_default(),
            labels,
        })
    }

    /// Returns the prefix of the names of the set's workers.
    #[must_use]
    pub fn worker_prefix(&self) -> String {
        worker_prefix(&self.name)
    }

    /// Returns whether a worker has registered for this set, and not for a deleted one with another count.
    #[must_use]
    pub fn is_served_by(&self, worker: &Worker) -> bool {
        initial_count(&self.name, &worker.labels) == Some(self.initial_count)
    }

    /// Counts the set's workers that have a session.
    #[must_use]
    pub fn running_workers(&self, state: &State) -> usize {
        let names = KeyRange::Prefix(Kind::Worker, self.worker_prefix().into());
        let workers = state.range(&names).filter_map(|(_, record)| Worker::of(&record.value));
        workers.filter(|worker| worker.session.is_some() && self.is_served_by(worker)).count()
    }

    /// Returns the label that the shards require and their workers have.
    fn label(&self) -> (String, String) {
        (shard_set_label(&self.name), self.initial_count.to_string())
    }
}

impl ShardSetOptions {
    /// Returns the options that are on.
    fn of(stored: &OwnershipOptions) -> Self {
        Self {
            restart_grace_ms: stored.restart_grace_ms,
            warm_up_ms: stored.warm_up_ms,
            release_deadline_ms: stored.release_deadline_ms,
            standbys: Some(stored.standbys).filter(|count| *count > 0),
        }
    }

    /// Returns the stored options after this change.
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
    ShardSetOptions::of(&ownership_options(state, set))
}

/// Returns whether a change would leave the options of a set as they are.
#[must_use]
pub fn has_options(state: &State, set: &Name, change: &ShardSetOptions) -> bool {
    let stored = ownership_options(state, set);
    change.applied_to(&stored) == stored
}

/// Returns the name of the worker that serves `set` at `address`.
///
/// # Errors
/// Fails if nobody could reach the address, the identity is empty, or the capacity is 0.
pub fn worker_name(set: &Name, address: &str, options: &WorkerOptions) -> Result<Name, Rejection> {
    let is_wildcard = |at: SocketAddr| at.ip().is_unspecified() || at.port() == 0;
    if address.is_empty() || address.parse().is_ok_and(is_wildcard) {
        let rule =
            format!("cannot be {address:?}: give an address at which others reach this worker");
        return Err(Rejection::invalid("address", rule));
    }
    if options.identity.as_deref() == Some("") {
        return Err(Rejection::invalid("identity", "must not be empty"));
    }
    if options.capacity == Some(0) {
        return Err(Rejection::invalid("capacity", "must not be 0"));
    }

    let identity = options.identity.as_deref().unwrap_or(address);
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    let mut name = worker_prefix(set) + &identity.replace(|c| !is_plain(c), "-");
    // Only `host:port` is sure to stay distinct from other addresses.
    if name.len() > Name::LEN_MAX || !identity.replacen(':', "", 1).chars().all(is_plain) {
        let hash = format!("-{:08x}", crc32fast::hash(identity.as_bytes()));
        name.truncate(Name::LEN_MAX - hash.len());
        name.push_str(&hash);
    }
    Name::new(&name).map_err(|error| Rejection::invalid("identity", error.to_string()))
}

/// Returns the name of the label that a shard set requires of its workers.
#[must_use]
pub fn shard_set_label(set: &Name) -> String {
    format!("{LABEL_PREFIX}{set}")
}

/// Returns the count that a set was created with, from the labels of one of its workers or those that a shard requires.
#[must_use]
pub fn initial_count(set: &Name, labels: &BTreeMap<String, String>) -> Option<u32> {
    let is_of_set = |label: &str| label.strip_prefix(LABEL_PREFIX) == Some(set.as_str());
    let (_, count) = labels.iter().find(|(label, _)| is_of_set(label))?;
    count.parse().ok()
}

/// Describes a set with another count. It requires workers that follow a resize.
pub(crate) fn grown(name: &Name, spec: &NetworkSpec, count: u32) -> ApplyNetwork {
    let mut model = spec.processes[0].clone();
    model.requires.insert(RESIZABLE_LABEL.0.to_owned(), RESIZABLE_LABEL.1.to_owned());
    let mut spec = spec.clone();
    spec.processes = (0..count).map(|it| Process { id: process_id(it), ..model.clone() }).collect();
    spec.policy.partitions = count;
    ApplyNetwork { name: name.clone(), spec, assignment: (0..count).collect(), basis: None }
}

/// Returns the id of a shard's process. It is padded, so that shard N is partition N.
#[must_use]
pub fn process_id(number: u32) -> Name {
    Name::new(&format!("{PROCESS_PREFIX}{number:04}")).expect("the text is a valid name")
}

/// Returns the shard that a process stands for.
#[must_use]
pub fn shard_number(process: &Name) -> Option<u32> {
    process.as_str().strip_prefix(PROCESS_PREFIX)?.parse().ok()
}

/// Returns unique names for a shard and its ancestors, newest first, given the counts that its set has had. Programs store
/// state under these. A shard of the first count is named by its number alone, as programs did before they could resize.
#[must_use]
pub fn lineage(number: u32, counts: &[u32]) -> Vec<String> {
    let within = |count: &u32| number.checked_rem(*count).unwrap_or(number);
    let later = counts.iter().skip(1).rev().map(|count| format!("{}-of-{count}", within(count)));
    later.chain([counts.first().map_or(number, within).to_string()]).collect()
}

fn worker_prefix(set: &Name) -> String {
    format!("{set}.")
}

fn needs(shards: u32) -> Resources {
    let cpu = Name::new(Resources::CPU_MILLIS).expect("the constant is a valid name");
    [(cpu, u64::from(shards) * NEED)].into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name_at(address: &str) -> Result<Name, Rejection> {
        worker_name(&Name::new("carts").unwrap(), address, &WorkerOptions::default())
    }

    #[test]
    fn a_lineage_ends_in_the_name_from_before_any_resize() {
        assert_eq!(lineage(3, &[]), ["3"]);
        assert_eq!(lineage(3, &[4]), ["3"]);
        assert_eq!(lineage(29, &[4, 8, 32]), ["29-of-32", "5-of-8", "1"]);
    }

    #[test]
    fn different_addresses_are_different_workers() {
        assert_eq!(name_at("10.0.0.7:8080").unwrap().as_str(), "carts.10.0.0.7-8080");
        assert_ne!(name_at("[1::2:3]:80"), name_at("[1:2::3]:80"));
        assert_ne!(name_at("http://ä/"), name_at("http://ö/"));
        let long = "h".repeat(200);
        assert_ne!(name_at(&format!("{long}:1")), name_at(&format!("{long}:2")));
    }

    #[test]
    fn unusable_names_counts_and_addresses_are_refused() {
        for name in ["", "a b", &"n".repeat(65)] {
            assert_eq!(ShardSet::new(name, 1).unwrap_err().field, "name");
        }
        for count in [0, 4_097] {
            assert_eq!(ShardSet::new("a", count).unwrap_err().field, "count");
        }
        for address in ["", "0.0.0.0:8080", "[::]:8080", "10.0.0.7:0"] {
            assert_eq!(name_at(address).unwrap_err().field, "address");
        }
    }
}
