//! The HTTP server for probes and Prometheus.
//!
//! - `/live` returns 200 as long as the process responds.
//! - `/ready` and `/health` return 200 only while this coordinator can serve clients,
//!   otherwise 503. `/health` adds details as JSON.
//! - `/livez` and `/readyz` are the same probes in etcd's format.
//!
//! The server runs before the coordinator has joined its cluster, so that a startup that waits for
//! other members can be monitored. Must not interpret the metrics.

mod health;
mod listener;
mod probes;

use std::sync::LazyLock;
use std::sync::{Arc, OnceLock};

use axum::{
    Router,
    extract::{ConnectInfo, Request, State},
    http::{HeaderMap, StatusCode, Uri, header},
    middleware::{self, Next},
    response::{IntoResponse, Response},
    routing::get,
};
use futures::future::BoxFuture;
use prometheus::TextEncoder;
use quorate_control::coordinator::Coordinator;
use quorate_core::{Area, Need, Right};
use quorate_platform::log;
use quorate_proto::internal::wrong_port;
use quorate_replica::security::AuthPolicy;
use quorate_replica::transport::content_type;
use quorate_tls::Acceptor;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status};

pub use self::probes::probe;
use crate::{
    identity::PeerIdentity,
    metrics::{Metrics, process_families},
    service::{
        call::{
            audit::Audit,
            connection_limit::{Budgets, ConnectionContext},
        },
        is_serving,
    },
};

/// Content type of Prometheus's text format.
const TEXT: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The data behind the metrics and health endpoints. Clones share it.
#[derive(Clone)]
pub struct Shown {
    /// The metrics served at `/metrics`.
    pub metrics: Metrics,
    /// The coordinator, once it has joined its cluster.
    pub coordinator: Arc<OnceLock<Coordinator>>,
}

impl Shown {
    /// Creates the server state with these metrics and no coordinator yet.
    #[must_use]
    pub fn new(metrics: Metrics) -> Self {
        Self { metrics, coordinator: Arc::default() }
    }
}

/// Serves metrics and probes until `shutdown`.
///
/// # Errors
/// Fails if the listener fails.
pub async fn serve(
    listener: TcpListener,
    shown: Shown,
    shutdown: CancellationToken,
) -> std::io::Result<()> {
    axum::serve(listener, routes(shown)).with_graceful_shutdown(shutdown.cancelled_owned()).await
}

/// Like [`serve`], with optional TLS and further routes. `limits` holds the maximum concurrent calls
/// per connection and the resource budgets.
pub fn serve_with(
    listener: TcpListener,
    tls: (Acceptor, AuthPolicy),
    (shown, more): (Shown, Router),
    limits: (u32, Budgets),
    shutdown: CancellationToken,
) -> BoxFuture<'static, ()> {
    let admit = middleware::from_fn_with_state(shown.clone(), admit);
    let probes = get(async |State(shown): State<Shown>, uri: Uri| {
        probe(&shown, &uri).ok_or(StatusCode::NOT_FOUND)
    });
    // Not in `routes`, where they could collide with an embedder's own.
    let more = ["/livez", "/livez/{check}", "/readyz", "/readyz/{check}"]
        .into_iter()
        .fold(more, |all, path| all.route(path, probes.clone().with_state(shown.clone())));
    let routes = more.merge(routes(shown).layer(admit)).layer(middleware::from_fn(refuse_grpc));
    Box::pin(listener::serve(listener, tls, routes, limits, shutdown))
}

/// Charges a complete response to the memory for responses. It never waits, so metrics stay available.
pub async fn charged(response: Response, other: &ConnectionContext) -> Response {
    let (parts, body) = response.into_parts();
    match axum::body::to_bytes(body, usize::MAX).await {
        Ok(bytes) => Response::from_parts(parts, other.outlet.share().charge(bytes).into()),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}

/// Authenticates and authorizes requests for metrics and health. `/live` and `/ready` are public.
async fn admit(
    State(shown): State<Shown>,
    ConnectInfo(other): ConnectInfo<ConnectionContext>,
    request: Request,
    next: Next,
) -> Response {
    if ["/live", "/ready"].contains(&request.uri().path()) {
        return next.run(request).await;
    }
    match check(&shown, &other.peer_identity, request.headers()) {
        Ok(()) => charged(next.run(request).await, &other).await,
        Err(refused) => deny(&other.peer_identity, &refused),
    }
}

/// Tells a gRPC client that it has the wrong port. It would take a 404 for that of a proxy, and retry.
async fn refuse_grpc(request: Request, next: Next) -> Response {
    let is_grpc = request.uri().path().starts_with("/quorate.v1.")
        && content_type::refusal(request.headers()).is_none();
    if is_grpc {
        return wrong_port("metrics").into_http();
    }
    next.run(request).await
}

/// Serves `/metrics` on the client address, to the same callers as on the HTTP address.
pub async fn metrics_for(
    shown: &Shown,
    other: &ConnectionContext,
    headers: &HeaderMap,
) -> Response {
    match other.check().and_then(|()| check(shown, &other.peer_identity, headers)) {
        Ok(()) => charged(render(shown, &etcd_gauges(shown)), other).await,
        Err(refused) => deny(&other.peer_identity, &refused),
    }
}

/// Returns the gauges that etcd's tools read by name, such as `etcdctl check datascale`.
fn etcd_gauges(shown: &Shown) -> String {
    let in_contact = shown.coordinator.get().filter(|it| *it.in_contact().borrow());
    let leads = in_contact.is_some_and(|it| it.status().leader == Some(it.member_id()));
    let gauges = [
        (
            "etcd_server_has_leader",
            "1 if a leader is in contact.",
            Some(in_contact.is_some().into()),
        ),
        ("etcd_server_is_leader", "1 if this member leads.", Some(leads.into())),
    ];
    let text = |(name, help, value): (_, _, Option<u64>)| {
        Some(format!("# HELP {name} {help}\n# TYPE {name} gauge\n{name} {}\n", value?))
    };
    gauges.into_iter().filter_map(text).collect()
}

fn deny(peer: &PeerIdentity, refused: &Status) -> Response {
    static AUDIT: LazyLock<Audit> = LazyLock::new(Audit::default);
    AUDIT.refused(&peer.shown(peer.account(), None), "/metrics or /health", refused.message());
    let code = match refused.code() {
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        _ => StatusCode::UNAUTHORIZED,
    };
    let challenge = [(header::WWW_AUTHENTICATE, "Bearer")];
    (code, challenge, format!("{}\n", refused.message())).into_response()
}

fn check(shown: &Shown, peer_identity: &PeerIdentity, headers: &HeaderMap) -> Result<(), Status> {
    let identity = peer_identity.identify(headers)?;
    match shown.coordinator.get() {
        Some(coordinator) => {
            let needs = [Need::of_area(Right::Read, Area::Members)];
            identity.check(&coordinator.view().state, &needs)
        }
        // Accounts are stored in the state, which is not available yet.
        None if peer_identity.auth_policy.is_open || peer_identity.account().is_some() => Ok(()),
        None => Err(Status::unauthenticated(
            "this coordinator is waiting for its cluster and cannot verify tokens yet: use a client certificate",
        )),
    }
}

/// Returns the metrics and probe routes, for an embedder's own server.
pub fn routes(shown: Shown) -> Router {
    Router::new()
        .route("/metrics", get(metrics))
        .route("/health", get(health))
        .route("/ready", get(ready))
        .route("/live", get(async || "live\n"))
        .with_state(shown)
}

async fn metrics(State(shown): State<Shown>) -> Response {
    render(&shown, "")
}

fn render(shown: &Shown, more: &str) -> Response {
    let (mut families, mut process) = (shown.metrics.registry().gather(), process_families());
    // An embedder may have registered its own.
    process.retain(|it| families.iter().all(|known| known.name() != it.name()));
    families.append(&mut process);
    match TextEncoder::new().encode_to_string(&families) {
        Ok(text) => ([(header::CONTENT_TYPE, TEXT)], text + more).into_response(),
        Err(error) => {
            log::error!(%error, "metrics cannot be rendered");
            (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response()
        }
    }
}

async fn health(State(shown): State<Shown>) -> Response {
    let health = health::of(shown.coordinator.get());
    let json = [(header::CONTENT_TYPE, "application/json")];
    (code(&shown), json, health).into_response()
}

async fn ready(State(shown): State<Shown>) -> Response {
    let code = code(&shown);
    (code, if code == StatusCode::OK { "ready\n" } else { "not ready\n" }).into_response()
}

fn code(shown: &Shown) -> StatusCode {
    match shown.coordinator.get().is_some_and(is_serving) {
        true => StatusCode::OK,
        false => StatusCode::SERVICE_UNAVAILABLE,
    }
}
