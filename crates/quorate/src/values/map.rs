//! The decoded values of a prefix, kept current in memory by a watch.
//!
//! Invariants: the changes of one revision appear together. An invalid value affects only its own key.

use std::{
    collections::BTreeMap,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use quorate_client::internal::LiveMirror;
use quorate_core::Key;
use serde::de::DeserializeOwned;
use tokio::sync::watch;

use super::{Values, decode_entry, name};
use crate::{
    Error,
    background::LogLimit,
    user_value::{UserValue, blocking},
};

/// The latest valid values under a prefix. Cheap to clone. See [`Values::follow`].
#[derive(Debug)]
pub struct FollowedMap<T>(watch::Receiver<Contents<T>>);

#[derive(Debug)]
struct Contents<T> {
    values: BTreeMap<String, Arc<T>>,
    problem: Option<String>,
}

/// The task behind a [`FollowedMap`].
struct Updater<T: Send + Sync + 'static> {
    prefix: Arc<str>,
    mirror: LiveMirror,
    contents: UserValue<watch::Sender<Contents<T>>>,
    /// The keys whose stored value is invalid, each with its error.
    invalid: BTreeMap<Key, String>,
    log: LogLimit,
}

impl<T: DeserializeOwned + Send + Sync + 'static> Values<T> {
    /// Loads all values, and keeps them current in memory.
    ///
    /// A key whose value cannot be decoded keeps its last valid value, or is absent if this map has seen
    /// none. That is logged, and [`FollowedMap::problem`] reports it.
    ///
    /// # Errors
    /// Fails with [`Error::Call`].
    pub async fn follow(&self) -> Result<FollowedMap<T>, Error> {
        let Self { client, prefix, .. } = self.clone();
        // A snapshot is no older than what the client has seen, so this makes it linearizable.
        client.get(&*prefix).await?;
        let mirror = LiveMirror::open(&client.raw, self.filter()).await?;
        let keys: Vec<_> = mirror.keys().cloned().collect();
        let (contents, _) = watch::channel(Contents { values: BTreeMap::new(), problem: None });
        let (invalid, log) = Default::default();
        let mut updater =
            Updater { prefix, mirror, contents: UserValue::new(contents), invalid, log };
        updater.refresh(keys);
        let map = FollowedMap(updater.contents.subscribe());
        client.background.follow(updater.run());
        Ok(map)
    }
}

impl<T> FollowedMap<T> {
    /// Returns the latest valid value of a key, from memory.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<Arc<T>> {
        self.0.borrow().values.get(key).cloned()
    }

    /// Returns a copy of the map, as of one revision.
    #[must_use]
    pub fn entries(&self) -> BTreeMap<String, Arc<T>> {
        self.0.borrow().values.clone()
    }

    /// Waits until the map has changed since this method last returned on this handle. Cancel-safe.
    ///
    /// # Errors
    /// Fails with [`Error::Stopped`] after the node was shut down.
    pub async fn changed(&mut self) -> Result<(), Error> {
        self.0.changed().await.map_err(|_| Error::Stopped)
    }

    /// Returns why the map may be stale: a stored value is invalid, or the cluster is unreachable.
    /// `None` if no problem is known.
    #[must_use]
    pub fn problem(&self) -> Option<String> {
        match self.0.has_changed() {
            Ok(_) => self.0.borrow().problem.clone(),
            Err(_) => Some(Error::Stopped.to_string()),
        }
    }
}

impl<T> Clone for FollowedMap<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T: DeserializeOwned + Send + Sync + 'static> Updater<T> {
    /// Runs until the last handle is dropped.
    async fn run(mut self) {
        loop {
            let changed = tokio::select! {
                () = self.contents.closed() => return,
                changed = self.mirror.next() => changed,
            };
            if changed.is_empty() {
                self.refresh([]);
                continue;
            }

            let refresh = move || {
                self.refresh(changed.into_iter().map(|(key, _)| key));
                self
            };
            // It fails only if the runtime shuts down.
            let Ok(updater) = blocking(refresh).await else { return };
            self = updater;
        }
    }

    /// Decodes the keys before it locks the map, so that readers do not wait for that.
    fn refresh(&mut self, keys: impl IntoIterator<Item = Key>) {
        let mut changes = Vec::new();
        for key in keys {
            self.invalid.remove(&key);
            let decode = |record| {
                let decoded =
                    catch_unwind(AssertUnwindSafe(|| decode_entry(&self.prefix, &key, record)));
                let panicked = |_| Error::Decode {
                    key: key.text().into(),
                    cause: "its deserializer panicked".to_owned(),
                };
                decoded.map_err(panicked)?
            };
            match self.mirror.get(&key).map(decode) {
                None => {
                    changes.extend(name(&self.prefix, &key).map(|name| (name.to_owned(), None)))
                }
                Some(Ok((name, value))) => changes.push((name, Some(Arc::new(value)))),
                Some(Err(error)) => {
                    if self.log.is_due() {
                        tracing::warn!(%error, "ignoring an invalid value");
                    }
                    self.invalid.insert(key, error.to_string());
                }
            }
        }
        self.publish(changes);
    }

    fn publish(&self, changes: Vec<(String, Option<Arc<T>>)>) {
        let problem = self.mirror.problem().or_else(|| self.invalid.values().next().cloned());
        let mut replaced = Vec::new();
        self.contents.send_if_modified(|contents| {
            let is_modified = !changes.is_empty();
            contents.problem = problem;
            for (name, value) in changes {
                replaced.extend(match value {
                    Some(value) => contents.values.insert(name, value),
                    None => contents.values.remove(&name),
                });
            }
            is_modified
        });
        if !replaced.is_empty() {
            drop(UserValue::new(replaced));
        }
    }
}
