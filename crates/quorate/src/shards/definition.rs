//! How a shard set is stored: its network, its workers' names and labels, and the key hash.
//!
//! All of this is a stored format, shared between releases and languages.

use std::{collections::BTreeMap, net::SocketAddr};

pub(super) use crc32fast::hash;
use quorate_client::{
    ErrorKind, LockError, Reason, SessionOptions, WorkerProfile, definition::OwnershipOptions,
};
use quorate_core::{
    Name, NetworkSpec, PartitionPolicy, PlacedProcess, Process, RecordValue as _, Resources,
    Worker,
    component::{COMPONENT_VALUE, component_label},
    internal::network_key,
    internal::{
        policy::shard_set_label,
        replicas::{RESIZABLE_LABEL, SHARDS_MAX, process_id, shard_number},
        validate_options,
    },
    view::Route,
};

use crate::{Client, Error, mirror::LiveMirror};

/// The maximum length of a set's name, which leaves space for an address in worker names.
const NAME_BYTES_MAX: usize = 64;
const COMPONENT: &str = "shard";
/// What each shard needs of `cpu_millis`, so that reported loads and capacities have a unit.
const NEED: u64 = 1_000;

fn needs(shards: u32) -> Resources {
    let cpu = Name::new(Resources::CPU_MILLIS).expect("the constant is a valid name");
    [(cpu, u64::from(shards) * NEED)].into_iter().collect()
}

/// Returns the shard numbers of a partition's processes. There is one, unless an operator merged
/// partitions.
pub(super) fn numbers(processes: &[PlacedProcess]) -> impl Iterator<Item = u32> {
    processes.iter().filter_map(|it| shard_number(&it.id))
}

/// What one copy declares about itself.
#[derive(Debug, Clone, Default)]
pub(super) struct CopyOptions {
    pub(super) identity: Option<String>,
    pub(super) capacity: Option<u32>,
    pub(super) zone: Option<String>,
    pub(super) is_resizable: bool,
}

/// A shard set's validated name, and the count that it was created with.
#[derive(Debug, Clone)]
pub(super) struct Definition {
    pub(super) name: Name,
    pub(super) count: u32,
    pub(super) is_resized: bool,
}

impl Definition {
    pub(super) fn new(name: &str, count: u32) -> Result<Self, Error> {
        let invalid = |rule: String| Error::Invalid(format!("shard set {name:?}: {rule}"));
        if name.len() > NAME_BYTES_MAX {
            return Err(invalid(format!("the name must have at most {NAME_BYTES_MAX} bytes")));
        }
        if !(1..=SHARDS_MAX).contains(&count) {
            return Err(invalid(format!("the count must be 1 to {SHARDS_MAX}, not {count}")));
        }
        Ok(Self {
            name: Name::new(name).map_err(|error| invalid(error.to_string()))?,
            count,
            is_resized: false,
        })
    }

    /// Returns the label that the shards require and their workers have. Its value is the first count, so
    /// a copy of a deleted set with another count is never granted a shard.
    fn label(&self) -> (String, String) {
        (shard_set_label(&self.name), self.count.to_string())
    }

    /// Returns whether a partition belongs to this set, and not to a later one with the same name.
    pub(super) fn includes(&self, route: &Route) -> bool {
        route.initial_shard_count == self.count
    }

    /// Returns whether a worker is a copy of this set.
    pub(super) fn is_served_by(&self, worker: &Worker) -> bool {
        let (label, count) = self.label();
        worker.labels.get(&label) == Some(&count)
    }

    /// Returns the prefix of the names of the set's workers.
    pub(super) fn worker_prefix(&self) -> String {
        format!("{}.", self.name)
    }

    /// Returns the name and profile of the worker that serves the set at `address`.
    pub(super) fn worker(
        &self,
        address: &str,
        copy: &CopyOptions,
    ) -> Result<(Name, WorkerProfile), Error> {
        let is_wildcard = |at: SocketAddr| at.ip().is_unspecified() || at.port() == 0;
        if address.is_empty() || address.parse().is_ok_and(is_wildcard) {
            return Err(Error::Invalid(format!(
                "cannot serve {} at {address:?}: give an address at which other copies reach this one",
                self.name
            )));
        }
        if copy.identity.as_deref() == Some("") || copy.capacity == Some(0) {
            return Err(Error::Invalid(format!(
                "shard set {}: an identity must not be empty, and a capacity not 0",
                self.name
            )));
        }
        let identity = copy.identity.as_deref().unwrap_or(address);
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
        let mut name = self.worker_prefix() + &identity.replace(|c| !is_plain(c), "-");
        // Only `host:port` is sure to stay distinct from other addresses.
        if name.len() > Name::LEN_MAX || !identity.replacen(':', "", 1).chars().all(is_plain) {
            let hash = format!("-{:08x}", crc32fast::hash(identity.as_bytes()));
            name.truncate(Name::LEN_MAX - hash.len());
            name.push_str(&hash);
        }
        let name = Name::new(&name).map_err(|error| Error::Invalid(error.to_string()))?;
        let component = (component_label(COMPONENT), COMPONENT_VALUE.to_owned());
        let zone = copy.zone.clone().map(|zone| ("zone".to_owned(), zone));
        let resizable =
            copy.is_resizable.then(|| (RESIZABLE_LABEL.0.to_owned(), RESIZABLE_LABEL.1.to_owned()));
        let labels = [self.label(), component].into_iter().chain(zone).chain(resizable).collect();
        let capacity = copy.capacity.map(needs).unwrap_or_default();
        Ok((name, WorkerProfile { address: address.to_owned(), capacity, labels }))
    }

    fn spec(&self) -> NetworkSpec {
        let name = |text: &str| Name::new(text).expect("the text is a valid name");
        let process = |number: u32| Process {
            needs: needs(1),
            requires: BTreeMap::from([self.label()]),
            ..Process::new(process_id(number), COMPONENT)
        };
        let (partitions, strategy) = (self.count, name("round-robin"));
        NetworkSpec {
            processes: (0..self.count).map(process).collect(),
            connections: Vec::new(),
            policy: PartitionPolicy { partitions, strategy, ..PartitionPolicy::default() },
            connection: Default::default(),
        }
    }

    /// Returns the number of shards among a network's partitions.
    pub(super) fn count_in(&self, routes: &LiveMirror) -> u32 {
        let own = routes.values().filter_map(Route::of).filter(|it| self.includes(it));
        let numbers = own.flat_map(|it| &it.shards);
        numbers.map(|it| it.saturating_add(1).min(SHARDS_MAX)).fold(self.count, u32::max)
    }

    /// Returns the set as it was created, and its present count, if it exists. Fails if the name belongs to another kind of
    /// network, or to a set that no resize connects with this count. Only a resizable copy may be ahead of the resize,
    /// since another may hash keys by its own count.
    pub(super) async fn find(
        &self,
        client: &Client,
        copy: &CopyOptions,
    ) -> Result<Option<(Self, u32)>, Error> {
        let network = match client.get_network(&self.name).await {
            Ok(found) => found.value.network.value,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error.into()),
        };
        let (Self { name, count, .. }, processes) = (self, &network.spec.processes);
        let first = processes.first().and_then(|it| it.requires.get(&self.label().0)?.parse().ok());
        let Some(first) = first else {
            return Err(Error::Invalid(format!(
                "the network {name} exists and is not a shard set"
            )));
        };
        let is_resized = processes[0].requires.contains_key(RESIZABLE_LABEL.0);
        let present = if is_resized { network.spec.policy.partitions } else { first };
        if !count.is_multiple_of(first) || (*count > present && !copy.is_resizable) {
            return Err(Error::Invalid(format!(
                "shard set {name} has {present} shards, not {count}. With the option `resizable`, it can grow to a multiple: see `quorate network resize --help`"
            )));
        }
        Ok(Some((Self { name: name.clone(), count: first, is_resized }, present)))
    }

    /// Like [`Definition::find`], but creates a missing set.
    pub(super) async fn create(
        &self,
        client: &Client,
        copy: &CopyOptions,
    ) -> Result<(Self, u32), Error> {
        loop {
            if let Some(found) = self.find(client, copy).await? {
                return Ok(found);
            }
            // Applying a network replaces it, so copies that start concurrently serialize on a
            // lock.
            let session = client.raw.open_session(SessionOptions::new(client.session_ttl)).await?;
            let _turn = match session.lock(&network_key(&self.name, "creating")).await {
                Ok(lock) => lock,
                Err(LockError::Call(error)) => return Err(error.into()),
                // The session was lost in an outage.
                Err(_) => continue,
            };
            if self.find(client, copy).await?.is_none() {
                client.apply_network(&self.name, self.spec()).await?;
            }
            session.close().await?;
        }
    }

    /// Stores the options that `wanted` sets, and returns those in effect. A cluster that does not support them yet serves
    /// the set without.
    pub(super) async fn configure(
        &self,
        client: &Client,
        wanted: &OwnershipOptions,
        standbys: Option<u32>,
    ) -> Result<OwnershipOptions, Error> {
        let mut definition = client.get_definition(&self.name).or_in_steps().await?.value;
        let (stored, options) =
            (definition.options.ownership.clone(), &mut definition.options.ownership);
        options.restart_grace_ms = wanted.restart_grace_ms.or(stored.restart_grace_ms);
        options.warm_up_ms = wanted.warm_up_ms.or(stored.warm_up_ms);
        options.release_deadline_ms = wanted.release_deadline_ms.or(stored.release_deadline_ms);
        options.standbys = standbys.unwrap_or(stored.standbys);
        let options = options.clone();
        if options == stored {
            return Ok(stored);
        }
        validate_options(&definition.options, &definition.spec)
            .map_err(|it| Error::Invalid(format!("shard set {}: {}", self.name, it.message)))?;
        match client
            .apply_definition(&self.name, definition)
            .or_in_steps()
            .await
            .map_err(|it| it.error)
        {
            Ok(_) => Ok(options),
            Err(error)
                if error.field().starts_with("options.ownership")
                    || error.reason() == Some(Reason::LevelTooLow) =>
            {
                tracing::warn!(set = %self.name, %error, "serving without the set's options; restart a copy after the upgrade");
                Ok(stored)
            }
            Err(error) => Err(error.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The vectors of docs/guides/shards.md, from Python's `zlib.crc32`.
    #[test]
    fn the_key_hash_is_the_documented_one() {
        let vectors = [("", 0), ("cart/17", 61), ("123456789", 38), ("größe", 9)];
        for (key, shard) in vectors {
            assert_eq!(hash(key.as_bytes()) % 64, shard, "{key:?}");
        }
    }

    #[test]
    fn different_addresses_are_different_workers() {
        let carts = Definition::new("carts", 64).unwrap();
        let name =
            |address: &str| carts.worker(address, &CopyOptions::default()).unwrap().0.to_string();
        assert_eq!(name("10.0.0.7:8080"), "carts.10.0.0.7-8080");
        assert_ne!(name("[1::2:3]:80"), name("[1:2::3]:80"));
        assert_ne!(name("http://ä/"), name("http://ö/"));
        let long = "h".repeat(200);
        assert_ne!(name(&format!("{long}:1")), name(&format!("{long}:2")));
    }

    #[test]
    fn unusable_names_counts_and_addresses_are_refused() {
        for (name, count) in [("", 1), ("a b", 1), (&"n".repeat(65), 1), ("a", 0), ("a", 4_097)] {
            assert!(
                matches!(Definition::new(name, count), Err(Error::Invalid(_))),
                "{name} {count}"
            );
        }
        let carts = Definition::new("carts", 64).unwrap();
        for address in ["", "0.0.0.0:8080", "[::]:8080", "10.0.0.7:0"] {
            assert!(
                matches!(carts.worker(address, &CopyOptions::default()), Err(Error::Invalid(_))),
                "{address}"
            );
        }
    }
}
