//! Workers that run processes written in Python.

mod instance;
mod message;
mod process;
mod source;

use std::{
    collections::BTreeMap, net::ToSocketAddrs as _, num::NonZeroUsize, sync::Arc, time::Duration,
};

use parking_lot::Mutex;
use pyo3::{
    exceptions::{PyRuntimeError, PyValueError},
    prelude::*,
};
use quorate_client::SessionOptions;
use quorate_core::{Name, Resources};
use quorate_worker::{
    Components, WorkerEvent, WorkerOptions,
    internal::{Hosting, hosted},
};
use serde_json::Value;
use tokio::sync::mpsc;
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

pub(crate) use self::message::Message;
use self::{
    process::{PythonProcess, batch_options},
    source::PythonSource,
};
use crate::{
    client::{Client, seconds},
    error::CallError,
    face::wait,
    gate::gate,
    pools::UnitNames,
    runtime::{InRuntime, runtime},
    text::name,
};

/// A factory for a component's handler. It takes the process's configuration as JSON.
type HandlerFactory = Py<PyAny>;

/// The native part of a worker, created by `quorate/worker.py`.
#[pyclass(frozen, module = "quorate")]
pub(crate) struct Worker {
    client: InRuntime<quorate_client::Client>,
    name: Name,
    options: WorkerOptions,
    /// `None` once the worker has been run.
    components: Mutex<Option<Components>>,
    stop: InRuntime<CancellationToken>,
}

#[pymethods]
impl Worker {
    #[new]
    #[expect(clippy::too_many_arguments, reason = "they are the keywords of the Python class")]
    fn new(
        client: &Client,
        of: &str,
        listen: &str,
        address: Option<String>,
        capacity: BTreeMap<String, u64>,
        units: UnitNames,
        labels: BTreeMap<String, String>,
        ttl: f64,
        plain: bool,
    ) -> PyResult<Self> {
        let found = listen.to_socket_addrs().ok().and_then(|mut found| found.next());
        let listen = found.ok_or_else(|| {
            PyValueError::new_err(format!("listen is an address with a port, and not {listen:?}"))
        })?;
        let capacity =
            capacity.into_iter().map(|(resource, amount)| Ok((name(&resource)?, amount)));
        let capacity = capacity.collect::<PyResult<Resources>>()?;
        let units = units.into_iter().map(|(resource, names)| Ok((name(&resource)?, names)));
        let units = units.collect::<PyResult<_>>()?;
        let session = SessionOptions::new(seconds(ttl)?);
        let secures_links = plain.then_some(false);
        let options = WorkerOptions {
            address,
            capacity,
            units,
            labels,
            session,
            secures_links,
            ..WorkerOptions::new(listen)
        };
        Ok(Self {
            client: InRuntime::new(client.client.checked()?.clone()),
            name: name(of)?,
            options,
            components: Mutex::new(Some(Components::default())),
            stop: InRuntime::new(gate().ending.child_token()),
        })
    }

    /// Adds a process that handles single messages.
    fn add_process(
        &self,
        component: &str,
        make: HandlerFactory,
        is_async: bool,
        keeps_state: bool,
        concurrency: NonZeroUsize,
    ) {
        let make = Arc::new(make);
        let mut hosting = Hosting::new(instance::spawn, concurrency);
        if !is_async {
            hosting.enter = instance::with_gil;
        }
        self.add_hosted(component, hosting, |all| match keeps_state {
            true => all.configured_process(component, move |config| {
                PythonProcess::<true>::new(&make, config, is_async)
            }),
            false => all.configured_process(component, move |config| {
                PythonProcess::<false>::new(&make, config, is_async)
            }),
        });
    }

    /// Adds a process that handles messages in batches.
    fn add_batches(
        &self,
        component: &str,
        make: HandlerFactory,
        is_async: bool,
        most: usize,
        wait: f64,
    ) -> PyResult<()> {
        let (make, options) = (Arc::new(make), batch_options(most, seconds(wait)?)?);
        let make = move |config: &Value| PythonProcess::<false>::new(&make, config, is_async);
        self.add_hosted(component, Hosting::new(instance::spawn, NonZeroUsize::MIN), |all| {
            all.configured_batches(component, options, make)
        });
        Ok(())
    }

    /// Adds a source. `open` receives the configuration and the saved offset.
    fn add_source(&self, component: String, open: HandlerFactory) {
        let open = Arc::new(open);
        let open = move |config: &Value, position: Option<&[u8]>| {
            PythonSource::open(&open, config, position)
        };
        self.add(|all| all.configured_source(component, open));
    }

    /// Adds a built-in component, given as a components file.
    fn add_builtin(&self, table: String) -> PyResult<()> {
        let mut components = self.components.lock();
        let added = components.clone().map(|all| all.with_file(table.into())).transpose();
        *components = added.map_err(|error| PyValueError::new_err(error.to_string()))?;
        Ok(())
    }

    /// Runs the worker until it is stopped. `tell` is called with each worker event.
    fn run(&self, py: Python<'_>, tell: Py<PyAny>) -> PyResult<()> {
        let client = self.client.checked()?.clone();
        let components = self.components.lock().take();
        let components = components
            .ok_or_else(|| PyRuntimeError::new_err("a worker runs once: make another one"))?;
        let (name, options) = (self.name.clone(), self.options.clone());
        let worker = quorate_worker::Worker::new(client, name, options, components);
        let (events, mut receiver) = mpsc::unbounded_channel();
        let stop = self.stop.clone();
        // Run the worker on another thread, because `tell` may itself block.
        let running = runtime()?.spawn(async move {
            worker.run(stop.cancelled(), |event| drop(events.send(event))).await
        });
        let running = InRuntime::new(AbortOnDropHandle::new(running));
        let next = |mut receiver: mpsc::UnboundedReceiver<_>| async {
            Some((receiver.recv().await?, receiver))
        };
        while let Some((event, rest)) = wait(py, next(receiver))? {
            receiver = rest;
            tell.call1(py, describe_event(event))?;
        }
        let ended = wait(py, running.into_inner())?;
        let ended = ended.map_err(|error| PyRuntimeError::new_err(error.to_string()))?;
        ended.map_err(|error| CallError::from(error).into_exception(py))
    }

    /// Stops the worker. Its partitions move to other workers.
    fn stop(&self) {
        if let Ok(stop) = self.stop.checked() {
            stop.cancel();
        }
    }
}

impl Worker {
    fn add_hosted(
        &self,
        name: &str,
        hosting: Hosting,
        more: impl FnOnce(Components) -> Components,
    ) {
        self.add(|all| hosted(more(all), name, hosting));
    }

    fn add(&self, more: impl FnOnce(Components) -> Components) {
        let mut components = self.components.lock();
        *components = components.take().map(more);
    }
}

/// Converts an event into its name and subject for Python.
fn describe_event(event: WorkerEvent) -> (&'static str, String) {
    match event {
        WorkerEvent::Registered { address } => ("registered", address),
        WorkerEvent::SessionLost => ("session_lost", String::new()),
        WorkerEvent::Started { network, process, .. } => {
            ("started", format!("{network}/{process}"))
        }
        WorkerEvent::Stopped { network, process } => ("stopped", format!("{network}/{process}")),
        WorkerEvent::WaitsForGrant { partition } => ("waits_for_grant", partition.to_string()),
        WorkerEvent::UnknownComponent { network, process, component } => {
            ("unknown_component", format!("{network}/{process}: {component}"))
        }
        other => ("other", format!("{other:?}")),
    }
}

/// The upper limit on how long a batch may wait to fill.
const BATCH_WAIT_MAX: Duration = Duration::from_secs(60);
