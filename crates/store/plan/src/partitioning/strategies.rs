//! The registry of partitioning strategies.
//!
//! Invariant: a registered name always refers to the same strategy. Embedders can add their own to
//! the built-in ones; the registry treats all as opaque.

use std::{collections::BTreeMap, fmt, sync::Arc};

use crate::partitioning::{
    load_based::LoadBased, multilevel::Multilevel, round_robin::RoundRobin,
    strategy::BalanceStrategy,
};

/// The strategies that networks can select by name. Clones share the strategy objects.
#[derive(Clone, Default)]
pub struct Strategies {
    by_name: BTreeMap<String, Arc<dyn BalanceStrategy>>,
}

/// No strategy has the requested name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("there is no strategy {name:?}; known: {}", known.join(", "))]
pub struct UnknownStrategy {
    /// The requested name.
    pub name: String,
    /// The registered names, sorted.
    pub known: Vec<String>,
}

/// A strategy of that name is registered already.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("strategy {name:?} is already registered")]
pub struct DuplicateStrategy {
    /// The duplicate name.
    pub name: String,
}

impl Strategies {
    /// Creates an empty registry.
    #[must_use]
    pub fn empty() -> Self {
        Self::default()
    }

    /// Creates a registry with the built-in strategies.
    #[must_use]
    pub fn builtin() -> Self {
        let strategies: [Arc<dyn BalanceStrategy>; 3] =
            [Arc::new(LoadBased), Arc::new(Multilevel::default()), Arc::new(RoundRobin)];
        let by_name = strategies.map(|strategy| (strategy.name().to_owned(), strategy));
        Self { by_name: by_name.into() }
    }

    /// Adds a strategy under its own name.
    ///
    /// # Errors
    /// [`DuplicateStrategy`] if the name is taken.
    pub fn register(
        &mut self,
        strategy: Arc<dyn BalanceStrategy>,
    ) -> Result<(), DuplicateStrategy> {
        let name = strategy.name().to_owned();
        if self.by_name.contains_key(&name) {
            return Err(DuplicateStrategy { name });
        }
        self.by_name.insert(name, strategy);
        Ok(())
    }

    /// Looks up a strategy by name.
    ///
    /// # Errors
    /// [`UnknownStrategy`] if there is none. It lists the registered names.
    pub fn get(&self, name: &str) -> Result<&dyn BalanceStrategy, UnknownStrategy> {
        let found = self.by_name.get(name).map(AsRef::as_ref);
        found.ok_or_else(|| UnknownStrategy {
            name: name.to_owned(),
            known: self.names().map(str::to_owned).collect(),
        })
    }

    /// Returns all registered names, sorted.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.by_name.keys().map(String::as_str)
    }
}

impl fmt::Debug for Strategies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.names()).finish()
    }
}
