//! The web UI, and the gRPC interface as JSON over HTTP. Internal, and optional.
//!
//! `/` is the web UI, and `/v1/...` are the calls. Both are served on the address for metrics, even
//! before the coordinator has joined its cluster. A call goes through the gRPC services, so this
//! crate must not know what it does.

mod access_rules;
mod data;
mod page;

use std::{
    net::{IpAddr, SocketAddr},
    sync::{Arc, OnceLock},
};

use axum::{
    Router,
    extract::{ConnectInfo, Request, State},
    middleware::{self, Next},
    response::Response,
    routing::{any, get},
};
use quorate_grpc::{
    http::charged,
    service::{Context, call::connection_limit::ConnectionContext},
};
use quorate_replica::{
    config::{self, Config},
    vitals::Vitals,
};
use tonic::service::Routes;

use self::{
    access_rules::{Rules, name_of},
    data::Gateway,
};

/// The state of the web UI and the API. Clones share it.
#[derive(Clone)]
pub struct Site {
    /// The API gateway, set once this coordinator has joined its cluster.
    gateway: Arc<OnceLock<Gateway>>,
    rules: Arc<Rules>,
}

impl Site {
    /// Creates the site for the HTTP address `http`. It refuses calls until [`Site::connect`].
    #[must_use]
    pub fn new(config: &Config, http: SocketAddr, rules: &config::Http) -> Self {
        Self { gateway: Arc::default(), rules: Arc::new(rules_of(config, http, rules)) }
    }

    /// Starts passing calls to the gRPC services in `routes`.
    pub fn connect(&self, context: &Context, routes: Routes, vitals: Vitals) {
        self.gateway.get_or_init(|| Gateway::new(routes, vitals, context));
    }

    /// Adds etcd's JSON gateway to the routes of the client address.
    #[cfg(feature = "etcd")]
    #[must_use]
    pub fn with_etcd_gateway(
        &self,
        routes: Routes,
        shown: &quorate_grpc::http::Shown,
        context: Option<&Context>,
        limits: config::EtcdLimits,
    ) -> Routes {
        data::etcd::with_etcd_gateway(routes, (shown, context), &self.rules, limits)
    }

    /// Returns the routes of the web UI and the API.
    pub fn routes(&self) -> Router {
        Router::new()
            .route("/", get(page::index))
            .route("/page/{file}", get(page::file))
            .route("/v1", get(list))
            .route("/v1/{*call}", any(call))
            .layer(middleware::from_fn_with_state(self.clone(), guard))
            .with_state(self.clone())
    }
}

/// Refuses requests for a foreign host name or from a foreign origin.
async fn guard(
    State(site): State<Site>,
    ConnectInfo(other): ConnectInfo<ConnectionContext>,
    request: Request,
    next: Next,
) -> Response {
    match site.rules.check(&other.peer_identity, request.uri(), request.headers()) {
        Ok(()) => next.run(request).await,
        Err(refused) => data::refuse(&refused),
    }
}

async fn list(
    State(site): State<Site>,
    ConnectInfo(other): ConnectInfo<ConnectionContext>,
) -> Response {
    let list = site.gateway.get().map_or_else(|| data::refuse(&data::joining()), Gateway::list);
    charged(list, &other).await
}

async fn call(
    State(site): State<Site>,
    ConnectInfo(other): ConnectInfo<ConnectionContext>,
    request: Request,
) -> Response {
    let refuse = data::refusal_for(&request);
    let response = match site.gateway.get() {
        Some(gateway) => gateway.serve(other, request).await,
        None => Err(data::joining()),
    };
    response.unwrap_or_else(|status| refuse(&status))
}

/// Builds the rules for access to everything but metrics and probes at the HTTP address.
fn rules_of(config: &Config, http: SocketAddr, rules: &config::Http) -> Rules {
    let members = config.cluster.initial_members.iter().flat_map(|it| [&it.client, &it.peer]);
    let own = [config.client_address(), config.peer_address()];
    let names = members.chain(&own).filter_map(|address| name_of(address));
    Rules {
        is_local: http.ip().is_loopback(),
        is_open: rules.data,
        names: names.chain(rules.names.iter().cloned()).collect(),
    }
}

/// Returns the URL of the web UI, on the host of the client address. Empty if others cannot reach
/// it.
#[must_use]
pub fn url(config: &Config, http: SocketAddr, is_secured: bool) -> String {
    let Some(host) = name_of(&config.client_address()) else { return String::new() };
    let is_here = host == "localhost"
        || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
    if http.port() == 0 || (http.ip().is_loopback() && !is_here) {
        return String::new();
    }
    format!("{}://{host}:{}", if is_secured { "https" } else { "http" }, http.port())
}
