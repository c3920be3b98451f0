//! Follows what the sidecar's name stands for: a shard set, a dataflow network, or nothing.
//!
//! It watches one record, so its cost does not depend on the number of partitions.

use std::time::Duration;

use futures::{
    StreamExt as _,
    stream::{LocalBoxStream, unfold},
};
use quorate_client::{
    Client, Error, Reason,
    internal::{LiveMirror, LogLimit},
};
use quorate_core::{
    Filter, Kind, Name, Record,
    internal::shard_set::{ShardSet, former},
};
use quorate_platform::log;
use tokio::time::sleep;

const REOPEN_AFTER: Duration = Duration::from_secs(1);

/// What a name stands for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Definition {
    Missing,
    Network,
    Set(ShardSet),
}

/// Keeps the definition of one name current.
pub(super) struct DefinitionWatch {
    name: Name,
    current: Definition,
    updates: LocalBoxStream<'static, Definition>,
}

struct Records {
    client: Client,
    name: Name,
    mirror: LiveMirror,
    /// False if the coordinator is too old to know the records of sets.
    includes_sets: bool,
}

impl DefinitionWatch {
    pub(super) async fn open(client: &Client, name: &Name) -> Result<Self, Error> {
        let records = Records::open(client, name).await?;
        let current = records.definition();
        let updates = unfold(records, |mut records| async move {
            records.advance().await;
            Some((records.definition(), records))
        });
        Ok(Self { name: name.clone(), current, updates: updates.boxed_local() })
    }

    pub(super) fn current(&self) -> &Definition {
        &self.current
    }

    /// Waits until the definition may have changed. Logs and retries failures. Cancel safe.
    pub(super) async fn changed(&mut self) {
        let next = self.updates.next().await.expect("the stream has no end");
        if matches!((&self.current, &next), (Definition::Set(_), Definition::Missing)) {
            log::warn!(set = %self.name, "the shard set was deleted; unready until it is created again");
        }
        self.current = next;
    }
}

impl Records {
    async fn open(client: &Client, name: &Name) -> Result<Self, Error> {
        let filter = |kinds| Filter { kinds, network: Some(name.clone()), ..Filter::default() };
        let (mirror, includes_sets) =
            match LiveMirror::open(client, filter(vec![Kind::Network, Kind::Set])).await {
                Err(error) if error.reason() == Some(Reason::InvalidField) => {
                    (LiveMirror::open(client, filter(vec![Kind::Network])).await?, false)
                }
                opened => (opened?, true),
            };
        Ok(Self { client: client.clone(), name: name.clone(), mirror, includes_sets })
    }

    fn definition(&self) -> Definition {
        match self.mirror.values().next() {
            Some(Record::Set(set)) => Definition::Set(ShardSet::of_record(&self.name, set)),
            Some(Record::Network(network)) => {
                former::of(&self.name, &network.spec).map_or(Definition::Network, Definition::Set)
            }
            _ => Definition::Missing,
        }
    }

    /// Returns false if a set may exist that this watch cannot see, because the coordinators have been upgraded since.
    fn is_conclusive(&self) -> bool {
        self.includes_sets || self.mirror.values().next().is_some()
    }

    async fn advance(&mut self) {
        if self.is_conclusive() {
            self.mirror.next().await;
            if self.mirror.problem().is_none() && self.is_conclusive() {
                return;
            }
        }

        // Coordinators of another release may respond now, so the filter is chosen again.
        let mut limit = LogLimit::default();
        loop {
            sleep(REOPEN_AFTER).await;
            match Self::open(&self.client, &self.name).await {
                Ok(records) => return *self = records,
                Err(error) if limit.is_due() => {
                    log::warn!(name = %self.name, %error, "cannot follow the set or network; retrying");
                }
                Err(_) => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::{ShardSetOptions, fixtures::name};
    use quorate_testkit::{
        SimCluster,
        internal::{cancelling, simulated},
    };

    use super::*;

    #[tokio::test(crate = "simulated")]
    async fn a_definition_is_followed_although_every_wait_is_cancelled() {
        let cluster = SimCluster::serving(1).await;
        let client = cluster.client();
        let mut watch = DefinitionWatch::open(&client, &name("s")).await.unwrap();
        assert_eq!(*watch.current(), Definition::Missing);

        client.create_shard_set(&name("s"), 2, ShardSetOptions::default()).await.unwrap();
        while *watch.current() != Definition::Set(ShardSet::new("s", 2).unwrap()) {
            cancelling("the set", async || watch.changed().await).await;
        }
    }
}
