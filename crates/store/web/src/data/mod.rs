//! The gRPC interface as JSON over HTTP, for the web UI and for programs without gRPC.
//!
//! ```text
//! POST /v1/store/put {"key": "a", "value": "b"}    any call
//! GET  /v1/store/range?selector=a                  a call that changes nothing
//! GET  /v1/watch?snapshot=true                     a stream: server-sent events
//! GET  /v1                                         all calls, with the fields of their requests
//! ```
//!
//! Invariant: each request becomes an in-process call of the gRPC services, so authentication,
//! permissions, limits and errors are the same. Must not depend on any particular service.

mod body;
#[cfg(feature = "etcd")]
pub(crate) mod etcd;
mod events;
mod failure;
mod frames;
mod request;

use axum::{
    Router,
    body::{Body, Bytes},
    extract::{Query, Request},
    http::{HeaderMap, HeaderValue, Method as Verb, StatusCode, Uri, header},
    response::{IntoResponse, Response},
};
use http_body_util::BodyExt as _;
use quorate_grpc::{
    rpc::response_memory::Share,
    service::{
        Context,
        call::{connection_limit::ConnectionContext, request_size::large_bytes_max},
    },
};
use quorate_json::messages::{Method, Methods, Part, from_query};
use quorate_proto::{ConvertError, ErrorDetails, Reason, level};
use quorate_replica::vitals::Vitals;
use serde_json::{Value, json};
use std::sync::LazyLock;
use tonic::{Code, Status, service::Routes};
use tower::ServiceExt as _;

use self::{
    body::Bodies,
    frames::Frames,
    request::{GrpcCall, JsonCall},
};
pub(super) use self::{events::refusal_for, failure::refuse};

/// Path prefix of all calls.
const PREFIX: &str = "/v1/";
/// Size in bytes above which converting a message takes more than a few hundred microseconds.
const LARGE: usize = 16 << 10;
/// The header in which a reconnecting browser names the last event it received.
const LAST_EVENT: &str = "last-event-id";

/// Parsed on first use: most coordinators never get a call over HTTP.
static METHODS: LazyLock<Methods> = LazyLock::new(Methods::default);

/// Translates JSON requests into calls of the gRPC services.
#[derive(Clone)]
pub(crate) struct Gateway {
    services: Router,
    vitals: Vitals,
    bodies: Bodies,
}

impl Gateway {
    /// Creates a gateway to `services`.
    pub(crate) fn new(services: Routes, vitals: Vitals, context: &Context) -> Self {
        let services = services.into_axum_router();
        let bodies = Bodies::new(context, large_bytes_max(&context.config.limits));
        Self { services, vitals, bodies }
    }

    /// Returns the web UI addresses of the other coordinators.
    pub(super) async fn pages(&self) -> Vec<String> {
        let members = self.vitals.of_all().await;
        members.into_iter().map(|it| it.page).filter(|page| !page.is_empty()).collect()
    }

    /// Lists all calls, for `GET /v1`.
    pub(super) fn list(&self) -> Response {
        let call = |(path, method): (&str, &Method)| {
            let verbs = if method.only_reads() { vec!["GET", "POST"] } else { vec!["POST"] };
            json!({ "path": format!("{PREFIX}{path}"), "methods": verbs, "fields": method.fields() })
        };
        json_response(format!("{}\n", METHODS.iter().map(call).collect::<Value>()))
    }

    /// Translates a request into a gRPC call, and its response into JSON.
    pub(super) async fn serve(
        &self,
        other: ConnectionContext,
        request: Request,
    ) -> Result<Response, Status> {
        let path = request.uri().path().trim_start_matches(PREFIX).to_owned();
        let method = METHODS.get(&path).ok_or_else(|| {
            let message = format!("there is no call {path}: GET /v1 lists all");
            ErrorDetails::new(Reason::NotFound, message)
        })?;
        let headers = request.headers().clone();
        // A token is not verified yet, so the body counts against its connection.
        let sender = other.peer_identity.shown(None, None);
        let last_event = headers.get(LAST_EVENT).filter(|_| path == "watch");
        let last_event = last_event.and_then(|id| id.to_str().ok()).map(str::to_owned);
        let call = JsonCall { method, last_event };
        let (GrpcCall { method, framed }, _reservation) = match *request.method() {
            Verb::POST => {
                let budget = self.bodies.decoding.of(&method.grpc_path()).clone();
                let convert = move |text: &[u8], sender: &_| call.with_text(text, &budget, sender);
                self.bodies.convert(request.into_body(), &sender, convert).await?
            }
            Verb::GET if method.only_reads() => (call.with_value(query(request.uri())?)?, None),
            _ => return Ok(not_allowed(method)),
        };
        let method = &method;
        let share = other.outlet.json_share();
        let response = self.call(method, framed, &headers, (other, share.clone())).await;
        if let Some(status) = failure::of(response.headers()) {
            return Err(status);
        }
        if method.is_stream() {
            return Ok(events::response(method.clone(), response.into_body(), share));
        }
        let answer = first_message(response.into_body()).await?;
        written(method, answer, &share, |parts| {
            parts.into_iter().map(|it| it.json + "\n").collect()
        })
        .await
        .map(json_response)
    }

    /// Calls the gRPC services, attributing the call to the request's connection.
    async fn call(
        &self,
        method: &Method,
        framed: Bytes,
        headers: &HeaderMap,
        (other, share): (ConnectionContext, Share),
    ) -> Response {
        let mut request = Request::new(Body::from(framed));
        *request.method_mut() = Verb::POST;
        *request.uri_mut() = Uri::try_from(method.grpc_path()).expect("names are letters and dots");
        let passed = [header::AUTHORIZATION, header::HeaderName::from_static("grpc-timeout")];
        for name in passed {
            if let Some(value) = headers.get(&name) {
                request.headers_mut().insert(name, value.clone());
            }
        }
        let grpc = HeaderValue::from_static("application/grpc");
        request.headers_mut().insert(header::CONTENT_TYPE, grpc);
        request.headers_mut().insert(level::HEADER, level::own().into());
        request.extensions_mut().insert(other);
        request.extensions_mut().insert(share);
        match self.services.clone().oneshot(request).await {
            Ok(response) => response,
            Err(never) => match never {},
        }
    }
}

/// Reads a response to its end and returns the first message. Further ones, as from a pipeline, are
/// discarded.
async fn first_message(mut body: Body) -> Result<Bytes, Status> {
    let (mut frames, mut first) = (Frames::default(), None);
    while let Some(piece) = body.frame().await {
        let piece = piece.map_err(|error| Status::internal(error.to_string()))?;
        if let Some(status) = piece.trailers_ref().and_then(failure::of) {
            return Err(status);
        }
        if let (Ok(data), None) = (piece.into_data(), &first) {
            frames.add(data);
            first = frames.next();
        }
    }
    Ok(first.unwrap_or_default())
}

fn query(uri: &Uri) -> Result<Value, Status> {
    let pairs = Query::<Vec<(String, String)>>::try_from_uri(uri)
        .map_err(|error| ErrorDetails::from(ConvertError::new("query", error.to_string())))?;
    Ok(from_query(pairs.0))
}

fn not_allowed(method: &Method) -> Response {
    let (allowed, hint) = match method.only_reads() {
        true => ("GET, POST", "use GET or POST"),
        false => ("POST", "this call may change something: use POST"),
    };
    let json = format!("{}\n", json!({ "error": hint }));
    (StatusCode::METHOD_NOT_ALLOWED, [(header::ALLOW, allowed), JSON], json).into_response()
}

fn unreadable(error: ConvertError) -> Status {
    Status::internal(format!("cannot encode the response as JSON: {error}"))
}

const JSON: (header::HeaderName, &str) = (header::CONTENT_TYPE, "application/json");

fn json_response(answer: impl IntoResponse) -> Response {
    ([JSON, (header::CACHE_CONTROL, "no-store")], answer).into_response()
}

/// Converts a response to JSON parts and formats them with `write`.
async fn written(
    method: &Method,
    answer: Bytes,
    share: &Share,
    write: impl FnOnce(Vec<Part>) -> String + Send + 'static,
) -> Result<Bytes, Status> {
    let method = method.clone();
    converted(answer, share, move |answer| {
        Ok(write(method.answer(&answer).map_err(unreadable)?).into())
    })
    .await
}

/// Converts a message to JSON and charges the text to the response memory budget. A large message
/// is converted on a blocking thread, so that it does not delay heartbeats.
async fn converted(
    message: Bytes,
    share: &Share,
    convert: impl FnOnce(Bytes) -> Result<Vec<u8>, Status> + Send + 'static,
) -> Result<Bytes, Status> {
    if message.len() <= LARGE {
        return Ok(share.charge(convert(message)?.into()));
    }
    let (turn, share) = (share.conversion_turn(message.len()).await, share.clone());
    // The thread owns the share, so the memory stays reserved if the caller is cancelled.
    let converting = tokio::task::spawn_blocking(move || {
        let _turn = turn;
        Ok(share.charge(convert(message)?.into()))
    });
    converting.await.map_err(|error| Status::internal(error.to_string()))?
}

/// Returns the error that every call gets until this coordinator has joined its cluster.
pub(super) fn joining() -> Status {
    Status::new(Code::Unavailable, "this coordinator has not joined its cluster yet")
}
