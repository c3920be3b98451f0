//! Request size limits: `limits.request_bytes_max`, and eight times that for a request that
//! describes a network or lists the names of shards.

use axum::{body::Body, response::Response};
use quorate_proto::{
    ErrorDetails, Reason,
    v1::{definition_service_server, network_service_server},
};
use quorate_replica::config::Limits;
use tonic::{Code, Status};

/// Multiplier of the size limit for large requests. With the default limit, the result equals the maximum command size, and fits
/// the longest names of the largest set.
const LARGE_FACTOR: usize = 8;

/// The calls that list the names of shards.
pub(crate) const NAME_LISTS: [&str; 3] = [
    "/quorate.v1.PartitionService/AddShards",
    "/quorate.v1.PartitionService/RemoveShards",
    "/quorate.v1.PartitionService/SyncShards",
];

/// Returns the maximum size in bytes of a request that describes a network or lists names.
pub fn large_bytes_max(limits: &Limits) -> usize {
    limits.request_bytes_max.saturating_mul(LARGE_FACTOR)
}

/// Returns whether a call to `path` may describe a network or list names.
pub(crate) fn is_large(path: &str) -> bool {
    let services = [network_service_server::SERVICE_NAME, definition_service_server::SERVICE_NAME];
    path.split('/').nth(1).is_some_and(|service| services.contains(&service))
        || NAME_LISTS.contains(&path)
}

/// Replaces the transport's error for an oversized request to `path` with one that names the limit.
pub(crate) fn name_limit(response: Response, path: &str, limits: &Limits) -> Response {
    let oversized = response.extensions().get::<Status>().is_some_and(|status| {
        status.code() == Code::OutOfRange
            && status.details().is_empty()
            && status.message().contains("message length too large")
    });
    if oversized { limit_exceeded(path, limits).into_http::<Body>() } else { response }
}

fn limit_exceeded(path: &str, limits: &Limits) -> Status {
    let rule = format!("limits.request_bytes_max = {}", limits.request_bytes_max);
    let limit = match is_large(path) {
        true => format!("{} bytes: {LARGE_FACTOR} times {rule}", large_bytes_max(limits)),
        false => rule.clone(),
    };
    let message = format!(
        "the request exceeds the limit of {limit}; a larger one needs a higher limit in the \
         configuration of every coordinator"
    );
    ErrorDetails::new(Reason::LimitExceeded, message).with_field("request", rule).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: fn() -> Limits = || Limits { request_bytes_max: 5, ..Limits::default() };
    const APPLY: &str = "/quorate.v1.NetworkService/Apply";
    const PUT: &str = "/quorate.v1.StoreService/Put";

    #[test]
    fn an_oversized_request_is_told_its_limit() {
        let complaint =
            "Error, decoded message length too large: found 9 bytes, the limit is: 5 bytes";
        for (path, limit) in [(PUT, "limits.request_bytes_max = 5"), (APPLY, "40 bytes")] {
            let response = name_limit(Status::out_of_range(complaint).into_http(), path, &LIMITS());
            let status = response.extensions().get::<Status>().unwrap();
            assert_eq!(status.code(), Code::InvalidArgument);
            let details = ErrorDetails::from_status(status).unwrap();
            assert_eq!(details.reason, Some(Reason::LimitExceeded));
            assert_eq!(details.rule, "limits.request_bytes_max = 5");
            assert!(details.message.contains(limit), "{}", details.message);
        }
    }

    #[test]
    fn other_answers_pass_unchanged() {
        let other = name_limit(Status::out_of_range("compacted").into_http(), PUT, &LIMITS());
        assert_eq!(other.extensions().get::<Status>().unwrap().code(), Code::OutOfRange);
        let fine = name_limit(Response::default(), PUT, &LIMITS());
        assert!(fine.extensions().get::<Status>().is_none());
    }
}
