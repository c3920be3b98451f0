//! The files of the web UI, which are compiled in. They use only relative URLs, so a proxy can serve them at any path.
//!
//! The content security policy allows no other script, so names, keys and values cannot inject one.

use std::time::Duration;

use axum::{
    extract::{ConnectInfo, Path, State},
    http::{HeaderName, StatusCode, header},
    response::{IntoResponse, Response},
};
use quorate_grpc::service::call::connection_limit::ConnectionContext;
use tokio::time::timeout;

use super::Site;

/// Timeout for fetching the other coordinators' web UI addresses.
const PAGES_MAX: Duration = Duration::from_secs(1);

const HTML: &str = "text/html; charset=utf-8";
const CSS: &str = "text/css; charset=utf-8";
const ICON: &str = "image/svg+xml";
const SCRIPT: &str = "text/javascript; charset=utf-8";

/// Embeds the web UI's files as (name, content type, text).
macro_rules! files {
    ($($name:literal: $kind:expr,)*) => {
        const FILES: &[(&str, &str, &str)] =
            &[$(($name, $kind, include_str!(concat!("page/", $name))),)*];
    };
}

files! {
    "index.html": HTML,
    "style.css": CSS,
    "icon.svg": ICON,
    "access.js": SCRIPT,
    "addresses.js": SCRIPT,
    "api.js": SCRIPT,
    "batches.js": SCRIPT,
    "census.js": SCRIPT,
    "contact.js": SCRIPT,
    "coordinators.js": SCRIPT,
    "dead-letters.js": SCRIPT,
    "diagnosis.js": SCRIPT,
    "dom.js": SCRIPT,
    "drawing.js": SCRIPT,
    "events.js": SCRIPT,
    "exact.js": SCRIPT,
    "explanation.js": SCRIPT,
    "health.js": SCRIPT,
    "history.js": SCRIPT,
    "key.js": SCRIPT,
    "keys.js": SCRIPT,
    "lanes.js": SCRIPT,
    "links.js": SCRIPT,
    "losses.js": SCRIPT,
    "main.js": SCRIPT,
    "maintenance.js": SCRIPT,
    "network.js": SCRIPT,
    "networks.js": SCRIPT,
    "overview.js": SCRIPT,
    "ownership.js": SCRIPT,
    "pager.js": SCRIPT,
    "panel.js": SCRIPT,
    "partition.js": SCRIPT,
    "partitions.js": SCRIPT,
    "paths.js": SCRIPT,
    "pools.js": SCRIPT,
    "records.js": SCRIPT,
    "replay.js": SCRIPT,
    "routes.js": SCRIPT,
    "sessions.js": SCRIPT,
    "set.js": SCRIPT,
    "sign-in.js": SCRIPT,
    "states.js": SCRIPT,
    "status.js": SCRIPT,
    "store.js": SCRIPT,
    "streams.js": SCRIPT,
    "table.js": SCRIPT,
    "tiles.js": SCRIPT,
    "timeline.js": SCRIPT,
    "usage.js": SCRIPT,
    "worker.js": SCRIPT,
    "workers.js": SCRIPT,
}

/// Serves the HTML document. Its policy allows failover to the other coordinators, which are not
/// revealed to an unauthenticated client.
pub(super) async fn index(
    State(site): State<Site>,
    ConnectInfo(ConnectionContext { peer_identity, .. }): ConnectInfo<ConnectionContext>,
) -> Response {
    let mut pages = Vec::new();
    if let Some(gateway) = site.gateway.get().filter(|_| !peer_identity.is_unauthenticated()) {
        pages = timeout(PAGES_MAX, gateway.pages()).await.unwrap_or_default();
    }
    let policy = format!(
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self' {}; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
        pages.join(" ")
    );
    let policy = [(header::CONTENT_SECURITY_POLICY, policy)];
    (policy, served("index.html")).into_response()
}

/// Serves a static file of the web UI.
pub(super) async fn file(Path(name): Path<String>) -> Response {
    served(&name)
}

fn served(name: &str) -> Response {
    let Some((_, kind, text)) = FILES.iter().find(|(known, ..)| *known == name) else {
        return (StatusCode::NOT_FOUND, "there is no such file\n").into_response();
    };
    let headers: [(HeaderName, &str); 4] = [
        (header::CONTENT_TYPE, kind),
        // A coordinator of another release serves different files.
        (header::CACHE_CONTROL, "no-cache"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "no-referrer"),
    ];
    (headers, *text).into_response()
}
