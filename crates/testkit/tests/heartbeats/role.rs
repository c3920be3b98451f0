//! What a worker is started with. A restart keeps it.

use quorate_core::{Name, fixtures::name};

/// The GPUs of each worker of the connected sets.
pub(crate) const GPUS: [&str; 3] = ["0", "1", "2"];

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
