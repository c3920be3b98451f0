//! Connects a client to scripted services without sockets, in simulated time.

use std::{
    future::{pending, poll_fn, ready},
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU16, Ordering},
    },
    time::Duration,
};

use futures::FutureExt as _;
use http_body::Body as _;
use quorate_client::{
    Client, ClientConfig,
    access::security::Security,
    internal::{Embedding, InProcess},
    sessions::session::Clock,
};
use tokio::time::{Instant, sleep};
use tonic::{Status, codegen::Service as _, service::Routes};

/// The time from a call to its handler, and from the handler to the response.
const LATENCY: Duration = Duration::from_millis(1);

/// An address, and the service that handles calls to it.
#[derive(Clone)]
pub(crate) struct Endpoint {
    pub(crate) address: String,
    service: InProcess,
}

impl Endpoint {
    fn new(service: InProcess) -> Self {
        static NEXT_PORT: AtomicU16 = AtomicU16::new(1);
        Self { address: format!("scripted:{}", NEXT_PORT.fetch_add(1, Ordering::Relaxed)), service }
    }

    pub(crate) fn serving(routes: Routes) -> Self {
        Self::new(Arc::new(move |request| {
            let mut routes = routes.clone();
            Box::pin(async move {
                sleep(LATENCY).await;
                let Ok(response) = routes.call(request).await;
                sleep(LATENCY).await;
                response
            })
        }))
    }

    /// Fails every call without reading its request.
    pub(crate) fn refusing() -> Self {
        Self::new(Arc::new(|_| {
            ready(Status::unavailable("connection refused").into_http()).boxed()
        }))
    }

    /// Reads every request and never responds.
    pub(crate) fn frozen() -> Self {
        Self::new(Arc::new(|request| {
            Box::pin(async move {
                let mut body = pin!(request.into_body());
                while poll_fn(|context| body.as_mut().poll_frame(context)).await.is_some() {}
                pending().await
            })
        }))
    }
}

/// A client with the default configuration.
pub(crate) fn client(endpoints: &[Endpoint]) -> Client {
    client_with(endpoints, |_| {})
}

/// A client that opens no session for its writes. For tests of that mode, and for tests that count
/// sessions or requests.
pub(crate) fn without_deduplication(endpoints: &[Endpoint]) -> Client {
    client_with(endpoints, |config| config.exactly_once = false)
}

pub(crate) fn client_with(
    endpoints: &[Endpoint],
    change: impl FnOnce(&mut ClientConfig),
) -> Client {
    let mut config = ClientConfig::new(endpoints.iter().map(|it| it.address.clone()));
    config.clock = Arc::new(SimulatedClock(Instant::now()));
    change(&mut config);
    let (endpoints, mut embedding) = (endpoints.to_vec(), Embedding::default());
    embedding.in_process = Some(Arc::new(move |wanted| {
        endpoints.iter().find(|it| it.address == wanted.as_str()).unwrap().service.clone()
    }));
    embedding.client(config, Security::default()).unwrap()
}

/// A lease clock that follows tokio's time.
#[derive(Debug)]
struct SimulatedClock(Instant);

impl Clock for SimulatedClock {
    fn now(&self) -> Duration {
        self.0.elapsed()
    }
}
