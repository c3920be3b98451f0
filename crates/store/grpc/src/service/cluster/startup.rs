//! Routes the calls on the client address by how far this coordinator has started.
//!
//! | stage | our calls | etcd's calls |
//! | --- | --- | --- |
//! | loading or joining | refused, except `Status`; clients retry elsewhere | wait |
//! | catching up | served | wait, except `Status` |
//! | ready | served | served |
//! | suspended beside a rival cluster | refused, except `Status` | refused |
//!
//! etcd's clients do not retry a refused write. Most of them stay away until the last stage: see
//! `adapted_connection`. One server spans all stages, so calls survive them.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures::{FutureExt as _, TryFutureExt as _, future::BoxFuture};
use http::{Request, Response, Version, header::USER_AGENT};
use quorate_control::coordinator::Coordinator;
use quorate_platform::task::inherit;
use quorate_replica::{config::Limits, outcome::Freshness, store::Store, transport::content_type};
use tokio::{
    io::AsyncWrite,
    sync::Semaphore,
    time::{Instant, sleep, timeout_at},
};
use tokio_util::sync::CancellationToken;
use tonic::{body::Body, service::Routes};
use tower::{Service, service_fn, util::MapRequest};

use super::forming::suspended_routes;
use crate::{
    rpc::deadline,
    service::{
        Context, OwnServices,
        call::{adapted_connection::AdaptedConnection, coalescing::Coalescing},
    },
};

/// Maximum number of waiting calls. Their callers are not authenticated yet.
const WAITING_MAX: usize = 4_096;
/// After this long without a leader, etcd's clients are let in for status and serializable reads.
const LEADERLESS_MAX: Duration = Duration::from_secs(5);
/// After this long they are let in regardless.
const CATCH_UP_MAX: Duration = Duration::from_secs(60);
/// How long a member without a quorum takes calls on a connection after the first. It bounds how often a client reconnects while no member has one.
const RECONNECT_AFTER: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// The stage of a coordinator's start, and its services once they exist.
pub struct Startup {
    limits: Limits,
    serves_etcd: bool,
    services: OnceLock<Services>,
    joined: CancellationToken,
    ready: CancellationToken,
    waiting: Semaphore,
}

/// What the server of one client connection needs.
pub struct Served<S, T> {
    /// The connection.
    pub connection: Coalescing<AdaptedConnection<S>>,
    /// The service for its calls.
    pub service: T,
    /// Resolves when the connection has closed, or is to take no new calls.
    pub go_away: BoxFuture<'static, ()>,
}

struct Services {
    own: OwnServices,
    grpc: Routes,
    with_gateway: Routes,
    store: Store,
    /// Hides this member's cluster id and data from the clients of its rival.
    suspended: Routes,
}

impl Services {
    /// Lets gRPC calls skip the gateway's middleware, which would only pass them on.
    fn for_call(&self, request: &Request<Body>) -> &Routes {
        let is_grpc = request.uri().path().starts_with("/etcdserverpb.");
        if is_grpc && request.version() == Version::HTTP_2 {
            &self.grpc
        } else {
            &self.with_gateway
        }
    }
}

impl Startup {
    /// Begins at the first stage.
    #[must_use]
    pub fn new(limits: Limits, serves_etcd: bool) -> Arc<Self> {
        let ((services, joined, ready), waiting) =
            (Default::default(), Semaphore::new(WAITING_MAX));
        Arc::new(Self { limits, serves_etcd, services, joined, ready, waiting })
    }

    /// Ends the first stage, and spawns the task that ends the second. `with_gateway` is `grpc` and
    /// etcd's HTTP paths, if those are served.
    pub fn install(&self, own: OwnServices, grpc: Routes, with_gateway: Routes, context: &Context) {
        let (grpc, with_gateway) = (grpc.prepare(), with_gateway.prepare());
        let store = context.coordinator.store().clone();
        let suspended = suspended_routes(context.config.clone(), store.clone()).prepare();
        self.services.get_or_init(|| Services { own, grpc, with_gateway, store, suspended });
        self.joined.cancel();
        if self.serves_etcd {
            let ready = self.ready.clone();
            let catching_up = catch_up(context.coordinator.clone()).map(move |()| ready.cancel());
            context
                .tasks
                .spawn(inherit(context.shutdown.clone().run_until_cancelled_owned(catching_up)));
        }
    }

    /// Waits for [`Self::install`].
    pub async fn joined(&self) {
        self.joined.cancelled().await;
    }

    /// Adapts a new connection to h2, and to the clients of other gRPC libraries.
    ///
    /// It takes no new calls from `stop` on, or while this member has no quorum. Its client then reconnects, so a load
    /// balancer or the client's library can pick another member. Open calls continue.
    #[expect(clippy::type_complexity, reason = "the type of a closure has no name")]
    pub fn adapt<S: AsyncWrite + Unpin, T>(
        self: &Arc<Self>,
        connection: S,
        service: T,
        stop: &CancellationToken,
    ) -> Served<S, MapRequest<T, impl FnMut(Request<Body>) -> Request<Body> + Clone + use<S, T>>>
    {
        let ready = self.serves_etcd.then(|| self.ready.clone().cancelled_owned().boxed());
        let ended = stop.child_token();
        let adapted = AdaptedConnection::new(connection, ready, ended.clone().drop_guard());

        // Our client knows better when a new connection is worth its handshake.
        let is_foreign = CancellationToken::new();
        let lacks_quorum = self.clone().lacks_quorum(is_foreign.clone());
        let service = MapRequest::new(service, move |request: Request<Body>| {
            let agent = request.headers().get(USER_AGENT);
            if !agent.is_some_and(|agent| agent.as_bytes().starts_with(b"quorate/")) {
                is_foreign.cancel();
            }
            request
        });

        let go_away = ended.run_until_cancelled_owned(lacks_quorum).map(drop).boxed();
        Served { connection: Coalescing::new(adapted), service, go_away }
    }

    async fn lacks_quorum(self: Arc<Self>, is_foreign: CancellationToken) {
        is_foreign.cancelled().await;
        sleep(RECONNECT_AFTER).await;

        if let Some(services) = self.services.get() {
            // An error means that the coordinator is stopping.
            drop(services.store.in_contact().wait_for(|has_contact| !has_contact).await);
        }
    }

    /// Returns the service for all stages. `forming` gets the calls that cannot be served yet, and
    /// those that still wait at `stop`.
    pub fn service(
        self: Arc<Self>,
        forming: Routes,
        stop: CancellationToken,
    ) -> impl Service<Request<Body>, Response = Response<Body>, Error = !, Future: Send> + Clone
    {
        // The server clones the service for every call.
        let shared = Arc::new((self, forming.prepare(), stop));
        service_fn(move |request: Request<Body>| {
            let (startup, forming, _) = &*shared;
            if let Some(services) = startup.services.get()
                && request.version() == Version::HTTP_2
                && services.store.suspension().is_some()
                && !request.uri().path().starts_with("/grpc.health.")
            {
                return services.suspended.clone().call(request).right_future().left_future();
            }
            let is_own = request.version() == Version::HTTP_2
                && request.uri().path().starts_with("/quorate.");
            if let Some(services) = startup.services.get().filter(|_| is_own) {
                let response = services.own.clone().call(request.map(axum::body::Body::new));
                return response.map_ok(|it| it.map(Body::new)).left_future().left_future();
            }
            let Some(stage) = startup.awaited_by(&request) else {
                let routes = startup.services.get().map_or(forming, |it| it.for_call(&request));
                return routes.clone().call(request).right_future().left_future();
            };
            let shared = shared.clone();
            let delayed = async move {
                let (startup, forming, stop) = &*shared;
                if let Ok(_place) = startup.waiting.try_acquire() {
                    let deadline = deadline::or_max(request.headers(), &startup.limits);
                    stop.run_until_cancelled(timeout_at(deadline, stage.cancelled())).await;
                }
                let services = startup.services.get().filter(|_| stage.is_cancelled());
                let mut routes = services.map_or(forming, |it| it.for_call(&request)).clone();
                routes.call(request).await
            };
            delayed.boxed().right_future()
        })
    }

    /// Returns the stage that a call must wait for, if any.
    fn awaited_by(&self, request: &Request<Body>) -> Option<CancellationToken> {
        let path = request.uri().path();
        // `/v3` begins the paths of the JSON gateway, of locks and of elections.
        let is_etcd = path.starts_with("/etcdserverpb.") || path.starts_with("/v3");
        if !self.serves_etcd || !is_etcd || self.ready.is_cancelled() {
            return None;
        }
        // Only gRPC paths have a dot.
        if path.contains('.') && content_type::refusal(request.headers()).is_some() {
            return None;
        }
        let is_status = path.to_ascii_lowercase().ends_with("maintenance/status");
        Some(if is_status { &self.joined } else { &self.ready }.clone())
    }
}

/// Waits until a linearizable read succeeds, or waiting for that is pointless.
async fn catch_up(coordinator: Coordinator) {
    let began = Instant::now();
    while coordinator.read(Freshness::Linearizable, began + CATCH_UP_MAX).await.is_err() {
        let max = if *coordinator.in_contact().borrow() { CATCH_UP_MAX } else { LEADERLESS_MAX };
        if began.elapsed() >= max {
            return;
        }
        sleep(RETRY_INTERVAL).await;
    }
}
