//! Events: the changes of one revision.
//!
//! Defines the type that apply returns, the history keeps and change streams deliver.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{
    base::{id::Revision, key::Key},
    store::{
        command::Origin,
        record::{Record, Versioned},
    },
};

/// All changes of one revision, in the order they were made. Never empty; at most one per key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// The revision.
    pub revision: Revision,
    /// The leader's clock at the revision, milliseconds since 1970.
    pub time_ms: u64,
    /// The changes.
    pub changes: Vec<Change>,
    /// The author of the changes and the reason for them.
    pub origin: Origin,
}

/// One changed record.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Change {
    /// The record's key.
    pub key: Key,
    /// The record after the change; None: deleted.
    pub current: Option<Arc<Versioned<Record>>>,
    /// The record before the change; None: the key was absent.
    pub previous: Option<Arc<Versioned<Record>>>,
    /// A cache of the change's encoding, shared by all subscribers and filled by the first to
    /// encode it: `[0]` without the previous record, `[1]` with it. Not serialized or compared.
    #[serde(skip)]
    pub encoded: [OnceLock<Bytes>; 2],
}

impl Change {
    /// Creates a change with an empty encoding cache.
    #[must_use]
    pub fn new(
        key: Key,
        current: Option<Arc<Versioned<Record>>>,
        previous: Option<Arc<Versioned<Record>>>,
    ) -> Self {
        Self { key, current, previous, encoded: Default::default() }
    }

    /// Whether the key was absent before and is present now.
    #[must_use]
    pub fn created(&self) -> bool {
        self.previous.is_none() && self.current.is_some()
    }
}

impl PartialEq for Change {
    fn eq(&self, other: &Self) -> bool {
        (&self.key, &self.current, &self.previous) == (&other.key, &other.current, &other.previous)
    }
}

impl Eq for Change {}
