//! What a worker can run, by the names that networks use.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::{
    process::{
        BatchOptions, BatchProcess, Failure, Hosting, Process, ProcessContext, ProcessMaker,
    },
    source::{Source, SourceMaker},
};

/// See the module.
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

    /// The same, with what the network says for the process (`config`); null when it says nothing.
    #[must_use]
    pub fn configured_process<P: Process>(
        mut self,
        name: impl Into<String>,
        make: impl Fn(&Value) -> P + Send + Sync + 'static,
    ) -> Self {
        self.0.insert(name.into(), Component::Process(ProcessMaker::new(make)));
        self
    }

    /// Adds a component that handles several messages as one. `make` is called for each instance, with what the network says
    /// for the process (`config`); null when it says nothing.
    #[must_use]
    pub fn configured_batches<P: BatchProcess>(
        self,
        name: impl Into<String>,
        options: BatchOptions,
        make: impl Fn(&Value) -> P + Send + Sync + 'static,
    ) -> Self {
        self.with_maker(name.into(), ProcessMaker::of_batches(options, make))
    }

    /// Adds a component from which messages come. `open` is given the position to go on from; None: from the beginning.
    #[must_use]
    pub fn source<S: Source>(
        self,
        name: impl Into<String>,
        open: impl Fn(Option<&[u8]>) -> Result<S, Failure> + Send + Sync + 'static,
    ) -> Self {
        self.configured_source(name, move |_, position| open(position))
    }

    /// The same, with what the network says for the process (`config`); null when it says nothing.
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

    /// The names.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    pub(crate) fn get(&self, name: &str) -> Option<&Component> {
        self.0.get(name)
    }
}
