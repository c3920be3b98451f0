//! The routes of etcd's API, and middleware that translates its token header and its errors.
//!
//! Errors are translated last, so that the audit log and the metrics have their real causes.

use std::sync::{Arc, LazyLock};

use axum::{Router, body::Body, extract::Request, response::Response};
use http::{HeaderValue, header::AUTHORIZATION};
use quorate_core::internal::etcd::Fault;
use quorate_etcd_api::{
    DESCRIPTORS, Error,
    etcdserverpb::{
        auth_server::AuthServer, cluster_server::ClusterServer, kv_server::KvServer,
        lease_server::LeaseServer, maintenance_server::MaintenanceServer,
        watch_server::WatchServer,
    },
    json::PATHS,
    unsupported,
    v3electionpb::election_server::ElectionServer,
    v3lockpb::lock_server::LockServer,
};
use quorate_grpc::service::{
    Context, SharedServices,
    call::{
        admission::{AUTHENTICATE, MEMBER_LIST_HINT},
        decoding::Schema,
    },
};
use quorate_proto::{ErrorDetails, Reason, WriteOutcome};
use quorate_replica::config::EtcdLimits;
use tonic::{Code, Status, metadata::MetadataValue};
use tower::{Layer as _, Service, service_fn, util::MapResponse};

use super::{Etcd, Shared};

/// Maximum message size for a caller that is not authenticated yet.
const AUTHENTICATE_BYTES_MAX: usize = 4 << 10;

static SCHEMA: LazyLock<Schema> = LazyLock::new(|| Schema::new(DESCRIPTORS));

/// Builds the router for the services, each wrapped in `layer`.
pub fn router(
    context: &Context,
    limits: EtcdLimits,
    SharedServices { sessions, watches, audit, mut layer }: SharedServices,
) -> Router {
    layer.metrics = layer.metrics.with_methods(PATHS.map(|(_, path)| path));
    layer.schema = &SCHEMA;
    let (reader, writer, context) =
        (sessions.reader.clone(), sessions.writer.clone(), context.clone());
    // Request memory is reserved only for messages within the general limit.
    let bytes_max = limits.message_bytes_max().min(context.config.limits.request_bytes_max);
    let (written, term) = Default::default();
    let etcd = Etcd(Arc::new(Shared {
        context,
        limits,
        reader,
        writer,
        sessions,
        watches,
        audit,
        written,
        term,
    }));
    macro_rules! served {
        ($server:ident, $bytes_max:expr) => {{
            let server = $server::new(etcd.clone()).max_decoding_message_size($bytes_max);
            let server = MapResponse::new(server, |it: http::Response<_>| it.map(Body::new));
            // One service, since the router boxes and clones each of its own layers for every call.
            let called = layer.layer(server);
            service_fn(move |request| translate_call(request, called.clone()))
        }};
    }
    Router::new()
        .route_service("/etcdserverpb.KV/{*method}", served!(KvServer, bytes_max))
        .route_service("/etcdserverpb.Watch/{*method}", served!(WatchServer, bytes_max))
        .route_service("/etcdserverpb.Lease/{*method}", served!(LeaseServer, bytes_max))
        .route_service(
            "/etcdserverpb.Cluster/{*method}",
            served!(ClusterServer, AUTHENTICATE_BYTES_MAX),
        )
        .route_service("/etcdserverpb.Maintenance/{*method}", served!(MaintenanceServer, bytes_max))
        .route_service("/v3lockpb.Lock/{*method}", served!(LockServer, bytes_max))
        .route_service("/v3electionpb.Election/{*method}", served!(ElectionServer, bytes_max))
        .route_service("/etcdserverpb.Auth/{*method}", served!(AuthServer, AUTHENTICATE_BYTES_MAX))
}

/// Translates the token header of a request and the error of its response. `next` must always be
/// ready.
async fn translate_call(
    mut request: Request,
    mut next: impl Service<Request, Response = Response, Error = !>,
) -> Result<Response, !> {
    let (uri, headers) = (request.uri().clone(), request.headers_mut());
    let tokens = [headers.remove("token"), headers.remove(AUTHORIZATION)];
    let token = tokens.into_iter().flatten().find(|it| !it.is_empty());
    // Clients send their old token with the password.
    if let Some(token) = token.as_ref().filter(|_| uri.path() != AUTHENTICATE) {
        let secret = token.as_bytes().strip_prefix(b"Bearer ").unwrap_or(token.as_bytes());
        let bearer = HeaderValue::from_bytes(&[b"Bearer ", secret].concat());
        headers.insert(AUTHORIZATION, bearer.unwrap_or_else(|_| token.clone()));
    }
    let response = next.call(request).await?;
    let Some(status) = Status::from_header_map(response.headers()) else { return Ok(response) };
    let status = match status.code() {
        Code::Ok => return Ok(response),
        // The request was not gRPC.
        _ if !response.status().is_success() => return Ok(response),
        Code::Unimplemented if status.message().is_empty() => unsupported(uri.path()),
        // No client can recover from these, and etcd's texts would hide the cause.
        Code::Unauthenticated if status.message().contains("TLS") => status,
        Code::Unauthenticated if uri.path() == AUTHENTICATE => Error::AuthenticationFailed.into(),
        // Clients log in when they see exactly etcd's text, so the hint goes beside it.
        Code::Unauthenticated if status.message() == MEMBER_LIST_HINT => {
            let mut status = Status::from(Error::NoUser);
            status.metadata_mut().insert("hint", MetadataValue::from_static(MEMBER_LIST_HINT));
            status
        }
        Code::Unauthenticated if token.is_none() => Error::NoUser.into(),
        _ => translate(status),
    };
    Ok(status.into_http())
}

/// Like `translate`, for the error that ends a stream. `NoQuorum` keeps our text so that the client
/// resumes elsewhere: Go's client treats "no leader" as final.
pub(super) fn translate_end(status: Status) -> Status {
    let reason = ErrorDetails::from_status(&status).and_then(|it| it.reason);
    if reason == Some(Reason::NoQuorum) { status } else { translate(status) }
}

/// Translates one of our errors to the etcd error that its clients recognize, if there is one.
pub(super) fn translate(status: Status) -> Status {
    let Some(details) = ErrorDetails::from_status(&status) else { return status };
    let error = match details.reason {
        _ if details.outcome == WriteOutcome::Unknown => Error::Timeout,
        Some(Reason::NoQuorum) => Error::NoLeader,
        Some(Reason::FutureRevision) => Error::Timeout,
        Some(Reason::Overloaded) => Error::TooManyRequests,
        Some(Reason::QuotaExceeded) => Error::NoSpace,
        Some(Reason::SessionExpired) => Error::LeaseNotFound,
        Some(Reason::PermissionDenied) => Error::PermissionDenied,
        Some(Reason::Unauthenticated) => Error::InvalidToken,
        Some(Reason::LimitExceeded) if details.rule.starts_with("limits.request_bytes_max") => {
            Error::TooLarge
        }
        _ => return Fault::of_rule(&details.rule).map_or(status, |it| Error::from(it).into()),
    };
    error.into()
}
