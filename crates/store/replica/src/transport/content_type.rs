//! Requires gRPC's content type, on the peer address and on the client address.
//!
//! With TLS, browsers speak HTTP/2 and present their user's certificate. Any web page can post a gRPC message as
//! `text/plain`. For `application/grpc` it needs a CORS preflight, which is never granted.

use axum::{extract::Request, middleware::Next, response::Response};
use http::{HeaderMap, StatusCode, header::CONTENT_TYPE};
use tonic::Status;

const GRPC: &[u8] = b"application/grpc";

/// The response to a request that is not gRPC, with the HTTP status that gRPC's specification asks for.
pub fn refusal(headers: &HeaderMap) -> Option<Response> {
    let value = headers.get(CONTENT_TYPE).map_or(&[][..], |it| it.as_bytes());
    if let Some((kind, [] | [b'+' | b';', ..])) = value.split_at_checked(GRPC.len())
        && kind.eq_ignore_ascii_case(GRPC)
    {
        return None;
    }
    let message = "this path serves only gRPC: the content type must be application/grpc";
    let mut response: Response = Status::invalid_argument(message).into_http();
    *response.status_mut() = StatusCode::UNSUPPORTED_MEDIA_TYPE;
    Some(response)
}

/// [`refusal`] as middleware.
pub async fn require(request: Request, next: Next) -> Response {
    match refusal(request.headers()) {
        Some(refusal) => refusal,
        None => next.run(request).await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_types_that_need_a_preflight_pass() {
        let passes = |value: &str| {
            refusal(&[(CONTENT_TYPE, value.parse().unwrap())].into_iter().collect()).is_none()
        };
        for value in
            ["application/grpc", "application/grpc+proto", "Application/gRPC;charset=utf-8"]
        {
            assert!(passes(value), "{value}");
        }
        for value in [
            "",
            "text/plain",
            "text/plain; a=application/grpc",
            "application/grpc, text/plain",
            "application/grpc-web",
            "application/x-www-form-urlencoded",
            "multipart/form-data",
        ] {
            assert!(!passes(value), "{value}");
        }
        assert!(refusal(&HeaderMap::new()).is_some(), "a page can leave the header out");
    }
}
