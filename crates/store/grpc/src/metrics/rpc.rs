//! Metrics of RPCs on the client address: count, status code and latency.

use std::{collections::HashMap, sync::Arc, time::Duration};

use prometheus::{
    Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, Opts, Registry,
};
use quorate_proto::internal::CLIENT_METHODS;
use tonic::Code;

use super::register;

/// Upper bounds of latency buckets, seconds.
const BUCKETS: [f64; 14] =
    [0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 5.0];

/// RPC counters and latency histograms. Clones share them, and every call makes a few clones.
#[derive(Debug, Clone)]
pub struct RpcMetrics {
    requests: IntCounterVec,
    seconds: HistogramVec,
    methods: Arc<HashMap<&'static str, Method>>,
    /// Counts all other paths, so that callers cannot make up labels.
    other: Arc<Method>,
}

/// One method's counters, looked up once.
#[derive(Debug)]
struct Method {
    name: &'static str,
    ok: IntCounter,
    seconds: Histogram,
}

impl Method {
    fn new(name: &'static str, requests: &IntCounterVec, seconds: &HistogramVec) -> Self {
        let ok = requests.with_label_values(&[name, code_name(Code::Ok)]);
        Self { name, ok, seconds: seconds.with_label_values(&[name]) }
    }
}

impl RpcMetrics {
    pub(super) fn new(registry: &Registry) -> Self {
        let requests: IntCounterVec = register(
            registry,
            IntCounterVec::new(
                Opts::new(
                    "quorate_rpc_requests_total",
                    "Calls by method and gRPC code. A stream counts when it begins.",
                ),
                &["method", "code"],
            ),
        );
        let seconds: HistogramVec = register(
            registry,
            HistogramVec::new(
                HistogramOpts::new(
                    "quorate_rpc_seconds",
                    "Latency from a call to its response, in seconds.",
                )
                .buckets(BUCKETS.to_vec()),
                &["method"],
            ),
        );
        let other = Arc::new(Method::new("other", &requests, &seconds));
        Self { methods: Arc::default(), other, requests, seconds }
            .with_methods(CLIENT_METHODS.iter().copied())
    }

    /// Records the status code and latency of a call to the method at `path`.
    pub fn answered(&self, path: &str, code: Code, took: Duration) {
        let method = self.methods.get(path).unwrap_or(&self.other);
        method.seconds.observe(took.as_secs_f64());
        match code {
            Code::Ok => method.ok.inc(),
            code => self.requests.with_label_values(&[method.name, code_name(code)]).inc(),
        }
    }

    /// Returns a handle to the same counters for a layer that serves the methods at `paths`.
    pub fn with_methods(self, paths: impl IntoIterator<Item = &'static str>) -> Self {
        let method = |path: &'static str| {
            let name = path.strip_prefix("/quorate.v1.").unwrap_or(&path[1..]);
            (path, Method::new(name, &self.requests, &self.seconds))
        };
        Self { methods: Arc::new(paths.into_iter().map(method).collect()), ..self }
    }
}

fn code_name(code: Code) -> &'static str {
    match code {
        Code::Ok => "OK",
        Code::Cancelled => "CANCELLED",
        Code::Unknown => "UNKNOWN",
        Code::InvalidArgument => "INVALID_ARGUMENT",
        Code::DeadlineExceeded => "DEADLINE_EXCEEDED",
        Code::NotFound => "NOT_FOUND",
        Code::AlreadyExists => "ALREADY_EXISTS",
        Code::PermissionDenied => "PERMISSION_DENIED",
        Code::ResourceExhausted => "RESOURCE_EXHAUSTED",
        Code::FailedPrecondition => "FAILED_PRECONDITION",
        Code::Aborted => "ABORTED",
        Code::OutOfRange => "OUT_OF_RANGE",
        Code::Unimplemented => "UNIMPLEMENTED",
        Code::Internal => "INTERNAL",
        Code::Unavailable => "UNAVAILABLE",
        Code::DataLoss => "DATA_LOSS",
        Code::Unauthenticated => "UNAUTHENTICATED",
    }
}
