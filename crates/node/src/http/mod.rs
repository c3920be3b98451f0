//! The HTTP server for the web UI, probes, Prometheus and programs without gRPC.
//!
//! - `/` is the web UI; `/v1/...` are the calls of the gRPC interface, as JSON.
//! - `/live` returns 200 as long as the process responds.
//! - `/ready` and `/health` return 200 only while this coordinator can serve clients,
//!   otherwise 503. `/health` adds details as JSON.
//!
//! The server runs before the coordinator has joined its cluster, so that a startup that waits for
//! other members can be monitored. Must not interpret the metrics.

mod data;
mod health;
mod listener;
mod page;
mod visitors;

use std::sync::{Arc, OnceLock};

use axum::{
    Router,
    extract::{ConnectInfo, Request, State},
    http::{HeaderMap, StatusCode, header},
    middleware::{self, Next},
    response::{IntoResponse, Response},
    routing::{any, get},
};
use quorate_core::{Area, Need, Right};
use quorate_tls::Acceptor;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status};

#[cfg(feature = "etcd")]
pub(crate) use self::data::etcd::with_etcd_gateway;
pub(crate) use self::{
    data::Gateway,
    visitors::{Rules, name_of},
};
use crate::{
    coordinator::Coordinator,
    identity::Visitor,
    metrics::Metrics,
    security::Gate,
    service::{
        connection_limit::{Budgets, OtherSide},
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

/// State of the full server: metrics and probes, plus the web UI and the API.
#[derive(Clone)]
pub(crate) struct Site {
    /// Metrics and health.
    pub(crate) shown: Shown,
    /// The API gateway, set once this coordinator has joined its cluster.
    pub(crate) gateway: Arc<OnceLock<Gateway>>,
    /// Access rules for the web UI and the API.
    pub(crate) rules: Arc<Rules>,
}

/// Like [`serve`], with optional TLS, the web UI and the API. `limits` holds the maximum concurrent
/// calls per connection and the resource budgets.
pub(crate) async fn serve_site(
    listener: TcpListener,
    door: (Acceptor, Gate),
    site: Site,
    limits: (u32, Budgets),
    shutdown: CancellationToken,
) {
    let admit = middleware::from_fn_with_state(site.shown.clone(), admit);
    let guard = middleware::from_fn_with_state(site.clone(), guard);
    let routes = Router::new()
        .route("/", get(page::index))
        .route("/page/{file}", get(page::file))
        .route("/v1", get(list))
        .route("/v1/{*call}", any(call))
        .layer(guard)
        .with_state(site.clone())
        .merge(routes(site.shown).layer(admit));
    listener::serve(listener, door, routes, limits, shutdown).await;
}

/// Refuses requests for a foreign host name or from a foreign origin.
async fn guard(
    State(site): State<Site>,
    ConnectInfo(other): ConnectInfo<OtherSide>,
    request: Request,
    next: Next,
) -> Response {
    match site.rules.check(&other.visitor, request.uri(), request.headers()) {
        Ok(()) => next.run(request).await,
        Err(refused) => data::refuse(&refused),
    }
}

async fn list(State(site): State<Site>, ConnectInfo(other): ConnectInfo<OtherSide>) -> Response {
    let list = site.gateway.get().map_or_else(|| data::refuse(&data::joining()), Gateway::list);
    charged(list, &other).await
}

/// Charges a complete response to the memory for responses. It never waits, so metrics stay available.
async fn charged(response: Response, other: &OtherSide) -> Response {
    let (parts, body) = response.into_parts();
    match axum::body::to_bytes(body, usize::MAX).await {
        Ok(bytes) => Response::from_parts(parts, other.outlet.share().charge(bytes).into()),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}

async fn call(
    State(site): State<Site>,
    ConnectInfo(other): ConnectInfo<OtherSide>,
    request: Request,
) -> Response {
    let refuse = data::refusal_for(&request);
    let response = match site.gateway.get() {
        Some(gateway) => gateway.serve(other, request).await,
        None => Err(data::joining()),
    };
    response.unwrap_or_else(|status| refuse(&status))
}

/// Authenticates and authorizes requests for metrics and health. `/live` and `/ready` are public.
async fn admit(
    State(shown): State<Shown>,
    ConnectInfo(other): ConnectInfo<OtherSide>,
    request: Request,
    next: Next,
) -> Response {
    if ["/live", "/ready"].contains(&request.uri().path()) {
        return next.run(request).await;
    }
    match check(&shown, &other.visitor, request.headers()) {
        Ok(()) => charged(next.run(request).await, &other).await,
        Err(refused) => {
            let code = match refused.code() {
                Code::PermissionDenied => StatusCode::FORBIDDEN,
                _ => StatusCode::UNAUTHORIZED,
            };
            let challenge = [(header::WWW_AUTHENTICATE, "Bearer")];
            (code, challenge, format!("{}\n", refused.message())).into_response()
        }
    }
}

fn check(shown: &Shown, visitor: &Visitor, headers: &HeaderMap) -> Result<(), Status> {
    let identity = visitor.identify(headers)?;
    match shown.coordinator.get() {
        Some(coordinator) => {
            let needs = [Need::of_area(Right::Read, Area::Members)];
            identity.check(&coordinator.view().state, &needs)
        }
        // Accounts are stored in the state, which is not available yet.
        None if visitor.gate.is_open || visitor.account().is_some() => Ok(()),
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
    match shown.metrics.render() {
        Ok(text) => ([(header::CONTENT_TYPE, TEXT)], text).into_response(),
        Err(error) => {
            tracing::error!(%error, "metrics cannot be rendered");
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
