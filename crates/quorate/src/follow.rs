//! A JSON value in the store that stays current in memory: live configuration.

use std::sync::Arc;

use quorate_client::{IntoKey as _, internal::LiveMirror};
use quorate_core::{Filter, Kind, Record};
use serde::de::DeserializeOwned;
use tokio::sync::watch;

use crate::{
    Client, Error,
    user_value::{UserValue, blocking},
    values,
};

/// The latest valid value of a key. Cheap to clone. See [`Client::follow`].
#[derive(Debug)]
pub struct Followed<T> {
    value: watch::Receiver<Arc<T>>,
    problem: watch::Receiver<Option<String>>,
}

impl Client {
    /// Reads a key as JSON and keeps the value current.
    ///
    /// A key that does not exist decodes as `null`, or else as `{}`. So `Option<T>` and structs with
    /// `#[serde(default)]` need no initial value. A later value that cannot be decoded is logged and
    /// ignored: the last valid one stays.
    ///
    /// # Errors
    /// Fails with [`Error::Decode`] if the current value cannot be decoded, or with [`Error::Call`].
    pub async fn follow<T>(&self, key: &str) -> Result<Followed<T>, Error>
    where
        T: DeserializeOwned + Send + Sync + 'static,
    {
        let key_prefix = key.to_owned().into();
        let filter = Filter { kinds: vec![Kind::Entry], key_prefix, ..Filter::default() };
        // A snapshot is no older than what the client has seen, so this makes it linearizable.
        self.get(key).await?;
        let mirror = LiveMirror::open(&self.raw, filter).await?;
        let first = decode(key, mirror.get(&key.into_key()))?;
        let (values, value) = watch::channel(Arc::new(first));
        let (problems, problem) = watch::channel(None);
        self.background.follow(update(key.to_owned(), mirror, UserValue::new(values), problems));
        Ok(Followed { value, problem })
    }
}

impl<T> Followed<T> {
    /// Returns the latest valid value, from memory.
    #[must_use]
    pub fn get(&self) -> Arc<T> {
        self.value.borrow().clone()
    }

    /// Waits for a value that this method has not yet returned on this handle. A slow reader skips
    /// values. Cancel-safe.
    ///
    /// # Errors
    /// Fails with [`Error::Stopped`] after the node was shut down.
    pub async fn changed(&mut self) -> Result<Arc<T>, Error> {
        self.value.changed().await.map_err(|_| Error::Stopped)?;
        Ok(self.value.borrow_and_update().clone())
    }

    /// Returns why the value may be stale: the stored one is invalid, or the cluster is
    /// unreachable. `None` if no problem is known.
    #[must_use]
    pub fn problem(&self) -> Option<String> {
        match self.problem.has_changed() {
            Ok(_) => self.problem.borrow().clone(),
            Err(_) => Some(Error::Stopped.to_string()),
        }
    }
}

impl<T> Clone for Followed<T> {
    fn clone(&self) -> Self {
        Self { value: self.value.clone(), problem: self.problem.clone() }
    }
}

/// Keeps the value current until the last handle is dropped.
async fn update<T: DeserializeOwned + Send + Sync + 'static>(
    name: String,
    mut mirror: LiveMirror,
    values: UserValue<watch::Sender<Arc<T>>>,
    problems: watch::Sender<Option<String>>,
) {
    let key = name.as_str().into_key();
    let mut invalid = None;
    loop {
        let changed = tokio::select! {
            () = values.closed() => return,
            changed = mirror.next() => changed,
        };
        if !changed.iter().any(|(changed, _)| *changed == key) {
            problems.send_replace(mirror.problem().or_else(|| invalid.clone()));
            continue;
        }

        let record = mirror.get(&key).cloned();
        let decoding = name.clone();
        let decoded =
            blocking(move || decode::<T>(&decoding, record.as_ref()).map(UserValue::new)).await;
        let decoded =
            decoded.unwrap_or_else(|cause| Err(Error::Decode { key: name.clone(), cause }));
        invalid = decoded.as_ref().err().map(ToString::to_string);
        problems.send_replace(invalid.clone());
        match decoded {
            Ok(value) => drop(UserValue::new(values.send_replace(Arc::new(value.into_inner())))),
            Err(error) => tracing::warn!(%error, "keeping the last valid value"),
        }
    }
}

fn decode<T: DeserializeOwned>(key: &str, record: Option<&Record>) -> Result<T, Error> {
    if let Some(Record::Entry(entry)) = record {
        return values::decode(key, &entry.value);
    }
    let cause =
        "it does not exist; write it first, or follow an Option or a type with #[serde(default)]";
    let missing = |_| Error::Decode { key: key.to_owned(), cause: cause.to_owned() };
    serde_json::from_str("null").or_else(|_| serde_json::from_str("{}")).map_err(missing)
}
