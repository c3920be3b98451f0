//! etcd's JSON gateway, on the client address. Each request becomes a call of the gRPC services in this process.
//!
//! The client address accepts HTTP/1.1 only for these paths, and for etcd's probes and `/metrics`.

use std::sync::Arc;

use axum::{
    Router,
    body::{Body, Bytes},
    extract::{Request, State},
    http::{HeaderValue, Method as Verb, StatusCode, Uri, Version, header},
    middleware::{self, Next},
    response::{IntoResponse as _, Response},
};
use http_body_util::BodyExt as _;
use quorate_etcd_api::{
    VERSION,
    json::{self, Method},
    unsupported,
};
use quorate_grpc::{
    http::{Shown, metrics_for, probe},
    rpc::response_memory::Share,
    service::{Context, call::connection_limit::ConnectionContext, is_serving},
};
use quorate_replica::config::EtcdLimits;
use serde_json::json;
use tonic::{Code, Status, service::Routes};
use tower::ServiceExt as _;

use super::{
    JSON,
    body::Bodies,
    converted, failure,
    frames::{Frames, frame},
};
use crate::Rules;

/// The HTTP paths of the client address.
struct Paths {
    shown: Shown,
    rules: Rules,
    /// `None` while the coordinator starts.
    gateway: Option<Gateway>,
}

struct Gateway {
    services: Router,
    bodies: Bodies,
}

/// Wraps the gRPC services with the gateway. Without a context, only probes and metrics are served.
pub(crate) fn with_etcd_gateway(
    services: Routes,
    (shown, context): (&Shown, Option<&Context>),
    rules: &Rules,
    limits: EtcdLimits,
) -> Routes {
    // Allow for base64 expansion.
    let bytes_max = limits.message_bytes_max() * 3 / 2;
    let services = services.into_axum_router();
    let gateway = context.map(|context| Gateway {
        services: services.clone(),
        bodies: Bodies::new(context, bytes_max),
    });
    // Any client that reaches this address can use gRPC anyway.
    let rules = Rules { is_open: true, ..rules.clone() };
    let paths = Arc::new(Paths { shown: shown.clone(), rules, gateway });
    Routes::from(services.layer(middleware::from_fn_with_state(paths, dispatch))).prepare()
}

async fn dispatch(State(paths): State<Arc<Paths>>, request: Request, next: Next) -> Response {
    if let Some(response) = probe(&paths.shown, request.uri()) {
        return response.into_response();
    }
    match request.uri().path() {
        "/version" => {
            ([JSON], json!({ "etcdserver": VERSION, "etcdcluster": "3.5.0" }).to_string())
                .into_response()
        }
        "/health" => paths.health(request.uri().query().unwrap_or_default()),
        path if path == "/metrics" || json::after_version(path).is_some() => {
            // Boxed, so that gRPC calls do not pay for its size.
            Box::pin(paths.serve_guarded(request)).await.unwrap_or_else(|it| refuse(&it))
        }
        _ if request.version() == Version::HTTP_2 => next.run(request).await,
        _ => refuse(&Status::not_found(
            "this address serves gRPC, /metrics, /livez, /readyz, and etcd's /v3, /version and /health",
        )),
    }
}

impl Paths {
    fn health(&self, query: &str) -> Response {
        // Liveness probes ask for this, so that a lost quorum restarts no member.
        let is_local = query.split('&').any(|it| it == "serializable=true");
        let is_healthy = self.shown.coordinator.get().is_some_and(|it| is_local || is_serving(it));
        let (code, health, reason) = match is_healthy {
            true => (StatusCode::OK, "true", ""),
            false => (StatusCode::SERVICE_UNAVAILABLE, "false", "RAFT NO LEADER"),
        };
        (code, [JSON], json!({ "health": health, "reason": reason }).to_string()).into_response()
    }

    /// Serves the paths that a foreign web page must not reach.
    async fn serve_guarded(&self, request: Request) -> Result<Response, Status> {
        let other = request.extensions().get::<ConnectionContext>().cloned();
        let other = other.ok_or_else(|| Status::internal("no connection"))?;
        self.rules.check(&other.peer_identity, request.uri(), request.headers())?;
        if request.uri().path() == "/metrics" {
            let (parts, _) = request.into_parts();
            return Ok(metrics_for(&self.shown, &other, &parts.headers).await);
        }
        self.gateway.as_ref().ok_or_else(super::joining)?.serve(request, &other).await
    }
}

impl Gateway {
    async fn serve(&self, request: Request, other: &ConnectionContext) -> Result<Response, Status> {
        let (mut parts, body) = request.into_parts();
        // A token is not verified yet, so the body counts against its connection.
        let sender = other.peer_identity.shown(None, None);
        let path = json::after_version(parts.uri.path()).unwrap_or_default();
        let Some(method) = Method::at(path).filter(|_| parts.method == Verb::POST) else {
            // A client that is still sending might not see the response.
            self.bodies.receive(body, &sender).await?;
            Method::at(path).ok_or_else(|| unsupported(path))?;
            let body = json::error(&Status::unimplemented("use POST")).to_string();
            return Ok((StatusCode::METHOD_NOT_ALLOWED, [(header::ALLOW, "POST"), JSON], body)
                .into_response());
        };

        let budget = self.bodies.decoding.of(method.path).clone();
        let converter = method.clone();
        let convert = move |text: &[u8], sender: &_| {
            let _reservation = budget.reserve_json_tree(sender, text)?;
            let frames: Vec<_> = converter.requests(text)?.into_iter().map(frame).collect();
            Ok(frames.concat())
        };
        let (framed, reservation) = self.bodies.convert(body, &sender, convert).await?;
        let share = other.outlet.json_share();
        parts.extensions.insert(share.clone());
        parts.uri = Uri::from_static(method.path);
        parts.headers.remove(header::CONTENT_LENGTH);
        parts.headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        let Ok(response) =
            self.services.clone().oneshot(Request::from_parts(parts, Body::from(framed))).await;
        drop(reservation);
        if let Some(status) = failure::of(response.headers()) {
            return Err(status);
        }
        let mut responses =
            Responses { method, body: response.into_body(), frames: Frames::default(), share };
        if !responses.method.is_stream() {
            return Ok(([JSON], responses.next().await?.unwrap_or_default()).into_response());
        }
        // One message in each chunk: some clients parse chunks.
        let chunks = futures::stream::unfold(Some(responses), |responses| async {
            let mut responses = responses?;
            Some(match responses.next().await.transpose()? {
                Ok(line) => (Ok::<_, Status>(line), Some(responses)),
                Err(status) => (Ok(stream_error(&status)), None),
            })
        });
        Ok(([JSON], Body::from_stream(chunks)).into_response())
    }
}

/// Reads the messages of a gRPC response.
struct Responses {
    method: Method,
    body: Body,
    frames: Frames,
    share: Share,
}

impl Responses {
    /// Returns the next message as JSON, or `None` at the end.
    async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        let internal = |error: &dyn std::error::Error| Status::internal(error.to_string());
        loop {
            if let Some(message) = self.frames.next() {
                let method = self.method.clone();
                return converted(message, &self.share, move |it| method.response(it))
                    .await
                    .map(Some);
            }
            let Some(piece) = self.body.frame().await else { return Ok(None) };
            match piece.map_err(|it| internal(&it))?.into_data() {
                Ok(data) => self.frames.add(data),
                Err(end) => return end.trailers_ref().and_then(failure::of).map_or(Ok(None), Err),
            }
        }
    }
}

fn http_status(code: Code) -> StatusCode {
    if code == Code::FailedPrecondition {
        StatusCode::BAD_REQUEST
    } else {
        failure::http_status(code)
    }
}

fn refuse(status: &Status) -> Response {
    let mut error = json::error(status);
    if let Some(hint) = status.metadata().get("hint").and_then(|it| it.to_str().ok()) {
        error["hint"] = hint.into();
    }
    (http_status(status.code()), [JSON], error.to_string()).into_response()
}

fn stream_error(status: &Status) -> Bytes {
    let http = http_status(status.code());
    let error = json!({
        "grpc_code": i32::from(status.code()),
        "http_code": http.as_u16(),
        "message": status.message(),
        "http_status": http.canonical_reason(),
    });
    format!("{}\n", json!({ "error": error })).into()
}
