//! The connections that a benchmark uses, and the keys that it writes.

use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::Result;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use quorate_client::{Client, ClientConfig, Error};
use quorate_core::{Key, KeyRange, Kind, Revision};

use super::payload::Payload;
use crate::{args::BenchLoad, context::Context};

/// The maximum number of connections when `--connections` is not given.
const CONNECTIONS_DEFAULT: u32 = 16;
/// The number of keys per delete request.
const DELETE_BATCH_KEYS: usize = 500;
/// The number of concurrent writes when preloading the keys of a read benchmark.
const PRELOAD_CONCURRENCY: usize = 64;

/// The connection pool and key set of a benchmark.
#[derive(Debug)]
pub(super) struct Fleet {
    /// One client per connection. Their first endpoints are assigned round-robin.
    clients: Vec<Client>,
    /// The keys, in key order.
    pub(super) keys: Vec<Key>,
    /// The common prefix of all keys.
    pub(super) prefix: Bytes,
}

impl Fleet {
    /// Opens the connections for `load` and names its keys. The names are unique to this run unless
    /// `load` names a key set.
    ///
    /// # Errors
    /// Fails if the cluster is unreachable.
    pub(super) async fn connect(context: &Context, load: &BenchLoad) -> Result<Self> {
        let wanted = load.connections.unwrap_or_else(|| load.clients.min(CONNECTIONS_DEFAULT));
        let config = match load.no_sessions {
            true => context.client_config().without_exactly_once(),
            false => context.client_config(),
        };
        let clients = (0..wanted as usize)
            .map(|index| context.client_of(rotated(config.clone(), index)))
            .collect::<Result<Vec<_>, Error>>()
            .map_err(|error| context.explain(&error))?;
        let run = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos();
        let name = load.key_set.as_ref().map_or_else(|| format!("{run:x}"), ToString::to_string);
        let prefix = format!("bench/{name}/");
        let keys = (0..load.keys).map(|index| Key::entry(format!("{prefix}{index:07}"))).collect();
        let fleet = Self { clients, keys, prefix: prefix.into() };
        fleet.revision(context).await?;
        Ok(fleet)
    }

    /// Reads the cluster's current revision.
    pub(super) async fn revision(&self, context: &Context) -> Result<Revision> {
        let answer = self.client(0).count(self.keys[0].clone()).await;
        Ok(answer.map_err(|error| context.explain(&error))?.revision())
    }

    /// Returns the connection for the client or watcher with this index, assigned round-robin.
    pub(super) fn client(&self, index: usize) -> &Client {
        &self.clients[index % self.clients.len()]
    }

    pub(super) fn connections(&self) -> usize {
        self.clients.len()
    }

    /// Writes every key, with the payload value of its index.
    pub(super) async fn prepare(&self, context: &Context, payload: &Payload) -> Result<()> {
        let put = |(index, key): (usize, &Key)| {
            self.client(index).put(key.clone(), payload.value(index as u64)).into_future()
        };
        stream::iter(self.keys.iter().enumerate().map(put))
            .buffer_unordered(PRELOAD_CONCURRENCY)
            .try_for_each(|_| async { Ok(()) })
            .await
            .map_err(|error| context.explain(&error))
    }

    /// Deletes every key.
    pub(super) async fn remove(&self, context: &Context) -> Result<()> {
        for keys in self.keys.chunks(DELETE_BATCH_KEYS) {
            let last = &keys[keys.len() - 1].bytes;
            let range = KeyRange::Bounds {
                kind: Kind::Entry,
                start: keys[0].bytes.clone(),
                end: [&last[..], &[0]].concat().into(),
            };
            let deleted = self.client(0).delete(range).await;
            deleted.map_err(|error| context.explain(&error))?;
        }
        Ok(())
    }
}

/// Returns `config` with its endpoints rotated left by `by`, so that clients start at different
/// coordinators.
pub(super) fn rotated(mut config: ClientConfig, by: usize) -> ClientConfig {
    let count = config.endpoints.len();
    config.endpoints.rotate_left(by % count);
    config
}
