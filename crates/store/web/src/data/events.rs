//! Streams as server-sent events (SSE), one event per response. An error is sent as a final event
//! of type `error`.

use std::fmt::Write as _;

use axum::{
    body::{Body, Bytes},
    extract::Request,
    http::{HeaderName, Method as Verb, header},
    response::{IntoResponse as _, Response},
};
use futures::stream;
use http_body_util::BodyExt as _;
use quorate_grpc::rpc::response_memory::Share;
use quorate_json::messages::{Method, Part};
use tonic::{Code, Status};

use super::{failure, frames::Frames, written};

const EVENT_STREAM: &str = "text/event-stream";
const HEADERS: [(HeaderName, &str); 3] = [
    (header::CONTENT_TYPE, EVENT_STREAM),
    (header::CACHE_CONTROL, "no-store"),
    // Otherwise nginx holds events back until its buffer is full.
    (HeaderName::from_static("x-accel-buffering"), "no"),
];

/// Reads a gRPC response stream and converts it to events.
struct Reader {
    method: Method,
    body: Body,
    frames: Frames,
    share: Share,
}

/// Builds the SSE response for a gRPC stream.
pub(super) fn response(method: Method, body: Body, share: Share) -> Response {
    let reader = Reader { method, body, frames: Frames::default(), share };
    let events = stream::unfold(Some(reader), |reader| async {
        let mut reader = reader?;
        match reader.next().await {
            Ok(Some(events)) => Some((Ok::<_, !>(events), Some(reader))),
            Ok(None) => None,
            Err(status) => Some((Ok(error(&status).into()), None)),
        }
    });
    (HEADERS, Body::from_stream(events)).into_response()
}

/// Picks the error format that suits the client of `request`.
pub(crate) fn refusal_for(request: &Request) -> fn(&Status) -> Response {
    let accept = request.headers().get(header::ACCEPT);
    let is_event_source =
        request.method() == Verb::GET && accept.is_some_and(|it| it == EVENT_STREAM);
    if is_event_source { refuse_event_source } else { failure::refuse }
}

/// An `EventSource` reconnects when a stream ends, but gives up at any status other than 200. So a transient error is a
/// stream with one event.
fn refuse_event_source(status: &Status) -> Response {
    match status.code() {
        Code::Unavailable | Code::Cancelled | Code::DeadlineExceeded | Code::ResourceExhausted => {
            (HEADERS, error(status)).into_response()
        }
        _ => failure::refuse(status),
    }
}

impl Reader {
    /// Returns the events of the next response, or `None` at the end of the stream.
    async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        loop {
            if let Some(message) = self.frames.next() {
                let write = |parts: Vec<Part>| parts.iter().map(event).collect();
                return written(&self.method, message, &self.share, write).await.map(Some);
            }
            let Some(piece) = self.body.frame().await else { return Ok(None) };
            let piece = piece.map_err(|error| Status::internal(error.to_string()))?;
            if let Some(status) = piece.trailers_ref().and_then(failure::of) {
                return Err(status);
            }
            if let Ok(data) = piece.into_data() {
                self.frames.add(data);
            }
        }
    }
}

fn event(part: &Part) -> String {
    let mut text = String::new();
    if let Some(id) = &part.resume {
        writeln!(text, "id: {id}").expect("a String takes everything");
    }
    // JSON escapes line breaks, so one data line suffices.
    write!(text, "data: {}\n\n", part.json).expect("a String takes everything");
    text
}

/// The response began with the status 200, so the event has the one that a new request would get.
fn error(status: &Status) -> String {
    let mut details = failure::value(status);
    details["status"] = failure::http_status(status.code()).as_u16().into();
    format!("event: error\ndata: {details}\n\n")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_event_source_is_stopped_only_by_permanent_errors() {
        let status = |accept: &str, error: Status| {
            let request = axum::http::Request::get("/v1/watch").header(header::ACCEPT, accept);
            refusal_for(&request.body(Body::empty()).unwrap())(&error).status().as_u16()
        };
        assert_eq!(status(EVENT_STREAM, Status::unavailable("no quorum")), 200);
        assert_eq!(status(EVENT_STREAM, Status::resource_exhausted("overloaded")), 200);
        assert_eq!(status(EVENT_STREAM, Status::permission_denied("no")), 403);
        assert_eq!(status("*/*", Status::unavailable("no quorum")), 503);
    }

    #[test]
    fn an_event_is_one_line_whatever_it_says() {
        let part =
            Part { json: json!({ "key": "a\nevent: b" }).to_string(), resume: Some("0.7".into()) };
        assert_eq!(event(&part), "id: 0.7\ndata: {\"key\":\"a\\nevent: b\"}\n\n");
    }
}
