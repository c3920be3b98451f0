//! The registry of components that a worker can run.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::{
    process::{
        BatchOptions, BatchProcess, Failure, Hosting, Process, ProcessContext, ProcessMaker,
    },
    source::{Source, SourceMaker},
};

/// The components that a worker can run, by the names that networks use for them.
#[derive(Debug, Clone, Default)]
pub struct Components(BTreeMap<String, Component>);

#[derive(Debug, Clone)]
pub(crate) enum Component {
    Process(ProcessMaker),
    Source(SourceMaker),
}

/// Sets how the instances of the process `name` run. Does nothing for a source or an unknown name.
#[must_use]
pub fn hosted(mut components: Components, name: &str, hosting: Hosting) -> Components {
    if let Some(Component::Process(maker)) = components.0.get_mut(name) {
        maker.hosting = Some(hosting);
    }
    components
}

impl Components {
    /// Adds a component that handles messages. `make` is called for each instance.
    #[must_use]
    pub fn process<P: Process>(
        self,
        name: impl Into<String>,
        make: impl Fn() -> P + Send + Sync + 'static,
    ) -> Self {
        self.configured_process(name, move |_| make())
    }

    /// Like `process`, but passes `make` the process's `config` from the network definition; null
    /// if there is none.
    #[must_use]
    pub fn configured_process<P: Process>(
        mut self,
        name: impl Into<String>,
        make: impl Fn(&Value) -> P + Send + Sync + 'static,
    ) -> Self {
        self.0.insert(name.into(), Component::Process(ProcessMaker::new(make)));
        self
    }

    /// Adds a component that handles messages in batches. `make` is called for each instance with
    /// the process's `config` from the network definition; null if there is none.
    #[must_use]
    pub fn configured_batches<P: BatchProcess>(
        self,
        name: impl Into<String>,
        options: BatchOptions,
        make: impl Fn(&Value) -> P + Send + Sync + 'static,
    ) -> Self {
        self.with_maker(name.into(), ProcessMaker::of_batches(options, make))
    }

    /// Adds a source. `open` receives the offset to resume from, or `None` to start from the
    /// beginning.
    #[must_use]
    pub fn source<S: Source>(
        self,
        name: impl Into<String>,
        open: impl Fn(Option<&[u8]>) -> Result<S, Failure> + Send + Sync + 'static,
    ) -> Self {
        self.configured_source(name, move |_, position| open(position))
    }

    /// Like `source`, but also passes `open` the process's `config` from the network definition;
    /// null if there is none.
    #[must_use]
    pub fn configured_source<S: Source>(
        self,
        name: impl Into<String>,
        open: impl Fn(&Value, Option<&[u8]>) -> Result<S, Failure> + Send + Sync + 'static,
    ) -> Self {
        let open = move |context: &ProcessContext, position: Option<&[u8]>| {
            open(&context.config, position)
        };
        self.with_source(name.into(), SourceMaker::new(open))
    }

    pub(crate) fn with_source(mut self, name: String, maker: SourceMaker) -> Self {
        self.0.insert(name, Component::Source(maker));
        self
    }

    pub(crate) fn with_maker(mut self, name: String, maker: ProcessMaker) -> Self {
        self.0.insert(name, Component::Process(maker));
        self
    }

    /// Returns the names of all components.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    pub(crate) fn get(&self, name: &str) -> Option<&Component> {
        self.0.get(name)
    }
}
