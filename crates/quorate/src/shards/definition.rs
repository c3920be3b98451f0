//! How a shard set is stored: its network, its workers' names and labels, and the key hash.
//!
//! All of this is a stored format, shared between releases and languages.

use std::{collections::BTreeMap, net::SocketAddr};

use quorate_client::{
    ErrorKind, LockError, SessionOptions, WorkerProfile, definition::OwnershipOptions,
};
pub(super) use quorate_core::internal::shard_of;
use quorate_core::{
    Name, NetworkSpec, Partition, PartitionPolicy, PlacedProcess, Process, Resources, Worker,
    component::{COMPONENT_VALUE, component_label},
    internal::{policy::shard_set_label, validate_options},
};

use crate::{Client, Error};

/// The maximum shard count. One copy must be able to own all shards within the default
/// `session_records_max`.
const COUNT_MAX: u32 = 4_096;
/// The maximum length of a set's name, which leaves space for an address in worker names.
const NAME_BYTES_MAX: usize = 64;
const COMPONENT: &str = "shard";
const PROCESS_PREFIX: &str = "shard-";
/// What each shard needs of `cpu_millis`, so that reported loads and capacities have a unit.
const NEED: u64 = 1_000;

fn needs(shards: u32) -> Resources {
    let cpu = Name::new(Resources::CPU_MILLIS).expect("the constant is a valid name");
    [(cpu, u64::from(shards) * NEED)].into_iter().collect()
}

/// Returns the shard numbers of a partition's processes. There is one, unless an operator merged
/// partitions.
pub(super) fn numbers(processes: &[PlacedProcess]) -> impl Iterator<Item = u32> {
    processes.iter().filter_map(|it| it.id.as_str().strip_prefix(PROCESS_PREFIX)?.parse().ok())
}

/// What one copy declares about itself.
#[derive(Debug, Clone, Default)]
pub(super) struct CopyOptions {
    pub(super) identity: Option<String>,
    pub(super) capacity: Option<u32>,
    pub(super) zone: Option<String>,
}

/// A shard set's validated name and count.
#[derive(Debug, Clone)]
pub(super) struct Definition {
    pub(super) name: Name,
    pub(super) count: u32,
}

impl Definition {
    pub(super) fn new(name: &str, count: u32) -> Result<Self, Error> {
        let invalid = |rule: String| Error::Invalid(format!("shard set {name:?}: {rule}"));
        if name.len() > NAME_BYTES_MAX {
            return Err(invalid(format!("the name must have at most {NAME_BYTES_MAX} bytes")));
        }
        if !(1..=COUNT_MAX).contains(&count) {
            return Err(invalid(format!("the count must be 1 to {COUNT_MAX}, not {count}")));
        }
        Ok(Self { name: Name::new(name).map_err(|error| invalid(error.to_string()))?, count })
    }

    /// Returns the label that the shards require and their workers have. Its value is the count, so
    /// a copy with another count is never granted a shard.
    fn label(&self) -> (String, String) {
        (shard_set_label(&self.name), self.count.to_string())
    }

    /// Returns whether a partition belongs to this set, and not to a later one with the same name.
    pub(super) fn includes(&self, partition: &Partition) -> bool {
        let (label, count) = self.label();
        partition.requires.get(&label) == Some(&count)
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
        let labels = [self.label(), component].into_iter().chain(zone).collect();
        let capacity = copy.capacity.map(needs).unwrap_or_default();
        Ok((name, WorkerProfile { address: address.to_owned(), capacity, labels }))
    }

    fn spec(&self) -> NetworkSpec {
        let name = |text: &str| Name::new(text).expect("the text is a valid name");
        // Ids are padded, so that shard N is partition N.
        let process = |number: u32| Process {
            needs: needs(1),
            requires: BTreeMap::from([self.label()]),
            ..Process::new(name(&format!("{PROCESS_PREFIX}{number:04}")), COMPONENT)
        };
        let (partitions, strategy) = (self.count, name("round-robin"));
        NetworkSpec {
            processes: (0..self.count).map(process).collect(),
            connections: Vec::new(),
            policy: PartitionPolicy { partitions, strategy, ..PartitionPolicy::default() },
            connection: Default::default(),
        }
    }

    /// Returns whether the set exists. Fails if its name belongs to a set with another count, or to
    /// another kind of network.
    pub(super) async fn exists(&self, client: &Client) -> Result<bool, Error> {
        let network = match client.get_network(&self.name).await {
            Ok(found) => found.value.network.value,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(false),
            Err(error) => return Err(error.into()),
        };
        let (Self { name, count }, (label, wanted)) = (self, self.label());
        match network.spec.processes.first().and_then(|it| it.requires.get(&label)) {
            Some(found) if *found == wanted => Ok(true),
            Some(found) => Err(Error::Invalid(format!(
                "shard set {name} has {found} shards, not {count}. To change the count, stop all copies \
                 and run `quorate network delete {name}`, or use another name"
            ))),
            None => {
                Err(Error::Invalid(format!("the network {name} exists and is not a shard set")))
            }
        }
    }

    /// Creates the set unless it exists.
    pub(super) async fn create(&self, client: &Client) -> Result<(), Error> {
        while !self.exists(client).await? {
            // Applying a network replaces it, so copies that start concurrently serialize on a
            // lock.
            let session = client.raw.open_session(SessionOptions::new(client.session_ttl)).await?;
            let _turn = match session.lock(&format!("networks/{}/creating", self.name)).await {
                Ok(lock) => lock,
                Err(LockError::Call(error)) => return Err(error.into()),
                // The session was lost in an outage.
                Err(_) => continue,
            };
            if !self.exists(client).await? {
                client.apply_network(&self.name, self.spec()).await?;
            }
            session.close().await?;
        }
        Ok(())
    }

    /// Stores the options that `wanted` sets, and returns those in effect. A cluster that does not support them yet serves
    /// the set without.
    pub(super) async fn configure(
        &self,
        client: &Client,
        wanted: &OwnershipOptions,
    ) -> Result<OwnershipOptions, Error> {
        let mut definition = client.get_definition(&self.name).or_in_steps().await?.value;
        let (stored, options) =
            (definition.options.ownership.clone(), &mut definition.options.ownership);
        options.restart_grace_ms = wanted.restart_grace_ms.or(stored.restart_grace_ms);
        options.warm_up_ms = wanted.warm_up_ms.or(stored.warm_up_ms);
        options.release_deadline_ms = wanted.release_deadline_ms.or(stored.release_deadline_ms);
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
            Err(error) if error.field() == "options.ownership" => {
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
            assert_eq!(shard_of(key.as_bytes(), 64), shard, "{key:?}");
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
