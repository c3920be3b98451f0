//! A dataflow worker in this process: runs the processes of networks and carries their messages.

use std::net::SocketAddr;

use quorate_core::Name;
pub use quorate_worker::{
    BatchOptions, BatchProcess, Caller, CallerError, CallerOptions, Components, ComponentsError,
    ControlGroupError, Failure, Message, Output, Process, Record, RequestError, Sending, Sent,
    Source, Worker, WorkerError, WorkerEvent, WorkerLimits, WorkerOptions,
    guard::serve_if_guard,
    message::{Cause, MessageId, Origin as MessageOrigin},
};

use crate::{Client, Error};

impl Client {
    /// Creates a worker that listens for other workers at `listen`. Start it with [`Worker::run`].
    ///
    /// `configure` may change its options. Unless it sets `aborts_when_stuck`, a handler that never
    /// yields is logged and the process continues. The worker's keep-alives run on the caller's runtime,
    /// so a host that stays blocked for the session TTL loses its partitions.
    ///
    /// # Errors
    /// Fails if the name is invalid.
    ///
    /// # Panics
    /// Panics outside a tokio runtime.
    pub fn worker(
        &self,
        name: &str,
        listen: SocketAddr,
        components: Components,
        configure: impl FnOnce(&mut WorkerOptions),
    ) -> Result<Worker, Error> {
        let name = Name::new(name).map_err(|error| Error::Invalid(format!("worker: {error}")))?;
        let mut options = WorkerOptions { aborts_when_stuck: false, ..WorkerOptions::new(listen) };
        options.session.ttl = self.session_ttl;
        configure(&mut options);
        let mut on_host = self.embedding.clone();
        on_host.runtime = None;
        let client = on_host.client(self.config().clone(), self.security().clone())?;
        Ok(Worker::new(client, name, options, components))
    }
}
