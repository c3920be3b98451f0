//! The registry of components that a worker can run.

use std::collections::{BTreeMap, BTreeSet};

use quorate_client::access::security::Security;
use serde_json::Value;

use crate::{
    process::{
        BatchOptions, BatchProcess, Failure, Hosting, Process, ProcessContext, ProcessMaker,
    },
    source::{Source, SourceMaker},
};

/// The components that a worker can run, by the names that networks use for them.
#[derive(Debug, Clone, Default)]
pub struct Components {
    by_name: BTreeMap<String, Component>,
    /// The environment variables that commands do not inherit.
    pub(crate) secret_variables: BTreeSet<String>,
}

#[derive(Debug, Clone)]
pub(crate) enum Component {
    Process(ProcessMaker),
    Source(SourceMaker),
}

/// Sets how the instances of the process `name` run. Does nothing for a source or an unknown name.
#[must_use]
pub fn hosted(mut components: Components, name: &str, hosting: Hosting) -> Components {
    if let Some(Component::Process(maker)) = components.by_name.get_mut(name) {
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
        self.by_name.insert(name.into(), Component::Process(ProcessMaker::new(make)));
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
        self.by_name.insert(name, Component::Source(maker));
        self
    }

    pub(crate) fn with_maker(mut self, name: String, maker: ProcessMaker) -> Self {
        self.by_name.insert(name, Component::Process(maker));
        self
    }

    /// Returns the names of all components.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.by_name.keys().map(String::as_str)
    }

    /// Checks that no source would open a port to anyone, unless the user has chosen that.
    pub(crate) fn check_ports(&self, security: &Security) -> Result<(), String> {
        for (name, component) in &self.by_name {
            if let Component::Source(SourceMaker { port: Some((address, server)), .. }) = component
            {
                server.check(*address, security).map_err(|why| format!("[{name}] {why}"))?;
            }
        }
        Ok(())
    }

    pub(crate) fn get(&self, name: &str) -> Option<&Component> {
        self.by_name.get(name)
    }
}
