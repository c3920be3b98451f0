//! What a worker is started with. A restart keeps it.

use quorate_core::{Name, fixtures::name};

use crate::world::SET;

/// Returns the GPUs of each worker of a set. A host has one worker of each of the connected sets.
pub(crate) fn gpus_of(set: &str) -> [&'static str; 3] {
    if set == SET { ["0", "1", "2"] } else { ["3", "4", "5"] }
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Role {
    pub(crate) set: &'static str,
    /// Unique among all sets.
    pub(crate) name: &'static str,
    /// Its label `host`. Only a worker that has one declares GPUs and reports loads.
    pub(crate) host: Option<&'static str>,
}

impl Role {
    pub(crate) fn plain(set: &'static str, name: &'static str) -> Self {
        Self { set, name, host: None }
    }

    /// Returns its name in the registry.
    pub(crate) fn id(&self) -> Name {
        name(&format!("{}.{}", self.set, self.name))
    }
}
