//! Requests that were shed with `OVERLOADED`: counted by resource, and logged with their caller.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use prometheus::{IntCounterVec, Opts, Registry};
use quorate_platform::log;
use quorate_proto::{ErrorDetails, Reason};
use tokio::time::Instant;
use tonic::Status;

use super::register;
use crate::identity::Identity;

/// The minimum time between two log lines about one resource.
const LOG_EVERY: Duration = Duration::from_secs(10);

/// The exhausted resource that caused a request to be shed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Resource {
    /// The memory budget for requests that are being received or are queued.
    RequestMemory,
    /// A queue of writes, here or on the leader.
    WriteQueue,
    /// The queue of heavy reads.
    ReadQueue,
    /// The memory for responses that clients have not received yet.
    ResponseMemory,
}

impl Resource {
    const ALL: [Self; 4] =
        [Self::RequestMemory, Self::WriteQueue, Self::ReadQueue, Self::ResponseMemory];

    fn label(self) -> &'static str {
        match self {
            Self::RequestMemory => "request_memory",
            Self::WriteQueue => "write_queue",
            Self::ReadQueue => "read_queue",
            Self::ResponseMemory => "response_memory",
        }
    }

    fn cause(self) -> &'static str {
        match self {
            Self::RequestMemory => "too many large requests are in flight",
            Self::WriteQueue => "too many writes, or too expensive ones, are waiting",
            Self::ReadQueue => "too many expensive reads are waiting",
            Self::ResponseMemory => "too many large responses are in flight",
        }
    }
}

/// Counts and logs shed requests. Clones share the counters.
#[derive(Debug, Clone)]
pub struct Shedding {
    shed: IntCounterVec,
    /// When each resource was last logged.
    logged: Arc<Mutex<[Option<Instant>; 4]>>,
}

impl Shedding {
    pub(super) fn new(registry: &Registry) -> Self {
        let help =
            "Requests that were refused with OVERLOADED, by the resource that was exhausted.";
        let opts = Opts::new("quorate_requests_shed_total", help);
        let shed: IntCounterVec = register(registry, IntCounterVec::new(opts, &["resource"]));
        for resource in Resource::ALL {
            shed.with_label_values(&[resource.label()]);
        }
        Self { shed, logged: Arc::default() }
    }

    /// Counts a shed request. The log names its caller, because fair queueing sheds from the
    /// heaviest one.
    pub(crate) fn count(&self, resource: Resource, caller: &Identity) {
        let counter = self.shed.with_label_values(&[resource.label()]);
        counter.inc();
        let logged = &mut self.logged.lock()[resource as usize];
        if logged.is_none_or(|at| at.elapsed() >= LOG_EVERY) {
            *logged = Some(Instant::now());
            log::warn!(
                resource = resource.label(),
                total = counter.get(),
                account = caller.account().map(tracing::field::display),
                from = caller.from().map(tracing::field::display),
                "shedding requests with OVERLOADED: {}",
                resource.cause()
            );
        }
    }

    /// Counts a request that is shed, and returns its error.
    pub(crate) fn refuse(
        &self,
        resource: Resource,
        caller: &Identity,
        retry_after: Duration,
    ) -> Status {
        self.count(resource, caller);
        let message = format!("{} on this coordinator: try again", resource.cause());
        ErrorDetails::new(Reason::Overloaded, message).with_retry_after(retry_after).into()
    }
}
