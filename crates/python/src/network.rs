//! Applying networks and submitting messages to them.

use std::path::Path;

use pyo3::prelude::*;
use quorate_client::{
    Client, Response,
    dataflow::{
        definition::{AppliedDefinition, NetworkDefinition},
        network_file::{Format, parse_definition, read_definition},
    },
};
use quorate_core::Name;
use quorate_worker::{CallerOptions, RequestError};
use tokio::time::timeout;

use crate::{
    client::seconds,
    error::CallError,
    face::CallAdapter,
    runtime::InRuntime,
    text::{Data, Text},
};

/// The result of applying a network.
#[pyclass(frozen, get_all, module = "quorate")]
pub(crate) struct AppliedNetwork {
    /// The network's name.
    name: String,
    /// `created`, `updated` or `unchanged`.
    outcome: &'static str,
    /// The revision of the apply.
    revision: u64,
    /// The number of partitions.
    partitions: u32,
    /// Whether the change still waits for messages in flight.
    is_pending: bool,
}

impl AppliedNetwork {
    /// Parses `text` as a network file, or reads the file at that path if `is_path` is set.
    pub(crate) fn read(text: &str, is_path: bool) -> Result<NetworkDefinition, CallError> {
        let read = match is_path {
            true => read_definition(Path::new(text)),
            false => parse_definition(text, Format::Toml, Path::new("network")),
        };
        read.map_err(|error| CallError::new("Rejected", error))
    }

    pub(crate) fn new(applied: &Response<AppliedDefinition>) -> Self {
        let AppliedDefinition { outcome, network, .. } = &applied.value;
        Self {
            name: network.name.to_string(),
            outcome: outcome.as_str(),
            revision: applied.revision().get(),
            partitions: network.partitions,
            is_pending: applied.value.is_pending,
        }
    }
}

/// Submits messages to a process of a network.
#[pyclass(frozen, module = "quorate")]
pub(crate) struct Caller {
    caller: InRuntime<quorate_worker::Caller>,
    face: CallAdapter,
}

impl Caller {
    pub(crate) async fn new(
        client: &Client,
        network: &Name,
        process: &Name,
        face: CallAdapter,
    ) -> Result<Self, CallError> {
        let options = CallerOptions::default();
        let caller = quorate_worker::Caller::new(client, network, process, options).await?;
        Ok(Self { caller: InRuntime::new(caller), face })
    }
}

#[pymethods]
impl Caller {
    /// Submits a message, and waits until it and its downstream messages are fully processed.
    /// Returns the response, if there is one.
    fn send(&self, py: Python<'_>, data: Data, key: Text, within: f64) -> PyResult<Py<PyAny>> {
        let (caller, within) = (self.caller.clone(), seconds(within)?);
        self.face.run(py, async move {
            let ended = async { caller.send(key.0, data.0).await?.ended().await };
            let ended = timeout(within, ended).await.map_err(|_| {
                CallError::from(RequestError::TimedOut(within)).because(caller.link_error())
            })?;
            Ok(ended?)
        })
    }
}
