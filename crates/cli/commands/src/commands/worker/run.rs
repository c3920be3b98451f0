//! `worker run`: a worker that runs the components defined in its components file.

mod sample;

use std::fs;

use anyhow::{Context as _, Result};
use quorate_client::SessionOptions;
use quorate_core::Name;
use quorate_worker::{Components, Worker, WorkerError, WorkerEvent, WorkerLimits, WorkerOptions};
use serde::Serialize;

use crate::{
    args::{DeclaredWorker, LogFormat, WorkerPort, WorkerRun},
    commands::Context,
    failure::Failure,
    logging,
    signals::{StopSignal, ignore_hangup},
};

/// The default log filter.
const LOG_DEFAULT: &str = "warn";

/// Runs the worker until shutdown is requested.
pub(super) async fn run(context: &Context, args: WorkerRun) -> Result<()> {
    let mut stop = StopSignal::install().context("cannot handle signals")?;
    ignore_hangup().context("cannot handle signals")?;
    if args.stop_with_stdin {
        stop = stop.with_stdin()?;
    }
    let filter = args.logging.log.as_deref().unwrap_or(LOG_DEFAULT);
    logging::install(filter, args.logging.log_format.unwrap_or(LogFormat::Text))?;
    let mut components = if args.sample { sample::components() } else { Components::default() };
    if let Some(file) = &args.components {
        let named =
            |error: &dyn std::fmt::Display| Failure::usage(format!("{}: {error}", file.display()));
        let text = fs::read(file).map_err(|error| named(&error))?;
        components = components.with_file(text).map_err(|error| named(&error))?;
    }
    if components.names().next().is_none() {
        let failure = Failure::usage("a worker needs components to run: --components FILE");
        return Err(failure
            .hint("`quorate worker register --name NAME` owns partitions and runs nothing")
            .into());
    }
    let mut limits = WorkerLimits::default();
    for (name, value) in &args.limits {
        let set = limits.set(name, value);
        set.map_err(|error| Failure::usage(format!("--limits {name}: {error}")))?;
    }
    let secures_links = match (args.plain.contains(&WorkerPort::Messages), args.secure_links) {
        (true, Some(true)) => {
            return Err(Failure::usage("--plain messages contradicts --secure-links true").into());
        }
        (true, _) => Some(false),
        (false, given) => given,
    };
    let DeclaredWorker { name, capacity, labels, networks, ttl } = args.declared;
    let options = WorkerOptions {
        address: args.address,
        capacity,
        labels: labels.into_iter().collect(),
        session: SessionOptions::new(ttl),
        limits,
        metrics: args.metrics,
        control_group: args.control_group,
        secures_links,
        plain_metrics: args.plain.contains(&WorkerPort::Metrics),
        ..WorkerOptions::new(args.listen)
    }
    .serving(&networks);
    let config = context.client_config();
    let client = context.client_of(config).map_err(|error| context.explain(&error))?;
    let worker = Worker::new(client, name.clone(), options, components);
    let end = async {
        stop.requested().await;
    };
    let on_event = |event| {
        let row = EventRow::new(&name, event);
        // Ignore output errors: the worker must keep running without a reader.
        let _ = context.output.one(&row.line(), &row);
    };
    worker.run(end, on_event).await.map_err(|error| match error {
        WorkerError::Cluster(error) => context.explain(&error),
        other => Failure::rejected(other.to_string()).into(),
    })
}

/// The output row of a worker event.
#[derive(Debug, Serialize)]
struct EventRow {
    event: &'static str,
    worker: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    address: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    process: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    component: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    partition: Option<String>,
}

impl EventRow {
    fn new(worker: &Name, event: WorkerEvent) -> Self {
        let partition = match &event {
            WorkerEvent::WaitsForGrant { partition } => Some(partition.to_string()),
            _ => None,
        };
        let name = |network: Name, process: Name| Some(format!("{network}/{process}"));
        let (event, address, process, component) = match event {
            WorkerEvent::ShowsMetrics { address } => {
                ("shows_metrics", Some(address.to_string()), None, None)
            }
            WorkerEvent::Registered { address } => ("registered", Some(address), None, None),
            WorkerEvent::SessionLost => ("session_lost", None, None, None),
            WorkerEvent::Started { network, process, component } => {
                ("started", None, name(network, process), Some(component))
            }
            WorkerEvent::Stopped { network, process } => {
                ("stopped", None, name(network, process), None)
            }
            WorkerEvent::UnknownComponent { network, process, component } => {
                ("unknown_component", None, name(network, process), Some(component))
            }
            WorkerEvent::WaitsForGrant { .. } => ("waits_for_grant", None, None, None),
            _ => ("other", None, None, None),
        };
        Self { event, worker: worker.to_string(), address, process, component, partition }
    }

    fn line(&self) -> String {
        let Self { event, worker, address, process, component, partition } = self;
        let text = |text: &Option<String>| text.clone().unwrap_or_default();
        let (process, component) = (text(process), text(component));
        match *event {
            "shows_metrics" => format!("metrics at http://{}/metrics", text(address)),
            "registered" => format!("worker {worker} is registered"),
            "session_lost" => format!("worker {worker} lost its session: everything stops"),
            "started" => format!("started {process} ({component})"),
            "stopped" => format!("stopped {process}"),
            "unknown_component" => {
                format!("cannot run {process}: this worker has no component {component}")
            }
            "waits_for_grant" => {
                format!("partition {} starts when its pool grants what it needs", text(partition))
            }
            other => other.to_owned(),
        }
    }
}
