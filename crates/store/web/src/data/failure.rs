//! RPC errors as JSON, with the same field names as the gRPC error details.

use axum::{
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse as _, Response},
};
use quorate_proto::{ErrorDetails, Reason};
use serde_json::{Map, Value};
use tonic::{Code, Status};

use super::JSON;

/// Extracts the error status, if any, from the headers or trailers of a gRPC response.
pub(super) fn of(headers: &HeaderMap) -> Option<Status> {
    Status::from_header_map(headers).filter(|status| status.code() != Code::Ok)
}

/// Builds the HTTP response for a failed call.
pub(crate) fn refuse(status: &Status) -> Response {
    let body = format!("{}\n", value(status));
    let mut response = (http_status(status.code()), [JSON], body).into_response();
    if status.code() == Code::Unauthenticated {
        let challenge = header::HeaderValue::from_static("Bearer");
        response.headers_mut().insert(header::WWW_AUTHENTICATE, challenge);
    }
    response
}

/// Converts an error to JSON, omitting empty fields.
pub(super) fn value(status: &Status) -> Value {
    let mut fields = Map::new();
    let mut add = |name: &str, value: Value| {
        if !value.is_null() && value != "" {
            fields.insert(name.to_owned(), value);
        }
    };
    add("error", status.message().into());
    if let Some(details) = ErrorDetails::from_status(status) {
        add("reason", details.reason.map(Reason::as_str).into());
        add("outcome", details.outcome.as_str().into());
        add("field", details.field.into());
        add("rule", details.rule.into());
        add("leader", details.leader.map(|leader| leader.get()).into());
        add("oldest", details.oldest.map(|oldest| oldest.get()).into());
        let wait = details.retry_after.and_then(|wait| u64::try_from(wait.as_millis()).ok());
        add("retry_after_ms", wait.into());
    }
    fields.into()
}

/// Maps a gRPC code to an HTTP status.
pub(super) fn http_status(code: Code) -> StatusCode {
    match code {
        Code::Ok => StatusCode::OK,
        Code::InvalidArgument | Code::OutOfRange => StatusCode::BAD_REQUEST,
        Code::FailedPrecondition => StatusCode::PRECONDITION_FAILED,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable | Code::Cancelled => StatusCode::SERVICE_UNAVAILABLE,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        Code::Unknown | Code::Internal | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_error_says_all_that_is_known() {
        let details = ErrorDetails::new(Reason::InvalidField, "limit: too large")
            .with_field("limit", "at most 5");
        let status = Status::from(details);
        assert_eq!(
            value(&status),
            json!({
                "error": "limit: too large", "reason": "INVALID_FIELD", "outcome": "NOT_APPLIED",
                "field": "limit", "rule": "at most 5",
            })
        );
        assert_eq!(refuse(&status).status(), StatusCode::BAD_REQUEST);
        assert_eq!(value(&Status::internal("a bug")), json!({ "error": "a bug" }));
    }
}
