//! etcd's JSON gateway, on the client address. Each request becomes a call of the gRPC services in this process.
//!
//! The client address accepts HTTP/1.1 only for these paths.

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
use quorate_grpc::metrics::HasShedding;
use quorate_grpc::{
    rpc::response_memory::Share,
    service::{Context, connection_limit::ConnectionContext, is_serving, request_memory::Pool},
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

struct Gateway {
    services: Router,
    context: Context,
    rules: Rules,
    bodies: Bodies,
}

/// Wraps the gRPC services with the gateway.
pub(crate) fn with_etcd_gateway(
    services: Routes,
    context: &Context,
    rules: &Rules,
    limits: EtcdLimits,
) -> Routes {
    // Allow for base64 expansion.
    let bytes_max = limits.message_bytes_max() * 3 / 2;
    let memory = Pool::new(bytes_max, context.metrics.shedding());
    let gateway = Arc::new(Gateway {
        services: services.into_axum_router(),
        context: context.clone(),
        // Any client that reaches this address can use gRPC anyway.
        rules: Rules { is_open: true, ..rules.clone() },
        bodies: Bodies { memory, bytes_max },
    });
    let services = gateway.services.clone();
    Routes::from(services.layer(middleware::from_fn_with_state(gateway, dispatch))).prepare()
}

async fn dispatch(State(gateway): State<Arc<Gateway>>, request: Request, next: Next) -> Response {
    match request.uri().path() {
        "/version" => {
            ([JSON], json!({ "etcdserver": VERSION, "etcdcluster": "3.5.0" }).to_string())
                .into_response()
        }
        "/health" => {
            let (code, health, reason) = match is_serving(&gateway.context.coordinator) {
                true => (StatusCode::OK, "true", ""),
                false => (StatusCode::SERVICE_UNAVAILABLE, "false", "RAFT NO LEADER"),
            };
            (code, [JSON], json!({ "health": health, "reason": reason }).to_string())
                .into_response()
        }
        path if json::after_version(path).is_some() => {
            gateway.serve(request).await.unwrap_or_else(|it| refuse(&it))
        }
        _ if request.version() == Version::HTTP_2 => next.run(request).await,
        _ => refuse(&Status::not_found(
            "this address serves gRPC, and etcd's /v3, /version and /health",
        )),
    }
}

impl Gateway {
    async fn serve(&self, request: Request) -> Result<Response, Status> {
        let (mut parts, body) = request.into_parts();
        let other = parts
            .extensions
            .get::<ConnectionContext>()
            .ok_or_else(|| Status::internal("no connection"))?;
        self.rules.check(&other.peer_identity, &parts.uri, &parts.headers)?;
        // A token is not verified yet, so the body counts against its connection.
        let (body, reservation) =
            self.bodies.receive(body, &other.peer_identity.shown(None, None)).await?;
        let path = json::after_version(parts.uri.path()).unwrap_or_default();
        let method = Method::at(path).ok_or_else(|| unsupported(path))?;
        if parts.method != Verb::POST {
            let body = json::error(&Status::unimplemented("use POST")).to_string();
            return Ok((StatusCode::METHOD_NOT_ALLOWED, [(header::ALLOW, "POST"), JSON], body)
                .into_response());
        }
        let frames: Vec<_> = method.requests(&body)?.iter().map(|it| frame(it)).collect();
        drop(body);
        let share = other.outlet.json_share();
        parts.extensions.insert(share.clone());
        parts.uri = Uri::from_static(method.path);
        parts.headers.remove(header::CONTENT_LENGTH);
        parts.headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        let Ok(response) = self
            .services
            .clone()
            .oneshot(Request::from_parts(parts, Body::from(frames.concat())))
            .await;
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
    (http_status(status.code()), [JSON], json::error(status).to_string()).into_response()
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
