//! The client address before this coordinator has joined a cluster, or while it is suspended. Only `Status` is served;
//! every other call is rejected with an error that says what the coordinator is waiting for.

use std::sync::Arc;

use axum::{middleware::from_fn, response::IntoResponse as _};
use futures::stream::BoxStream;
use quorate_core::Level;
use quorate_proto::{
    ErrorDetails, Reason, WriteOutcome,
    v1::{
        self,
        cluster_service_server::{ClusterService, ClusterServiceServer},
    },
};
use quorate_replica::{config::Config, store::Store, transport::content_type};
use tonic::{Request, Response, Status, async_trait, body::Body, service::Routes};

use crate::service::call::connection_limit::ConnectionContext;

/// Callback that describes what the coordinator is currently waiting for.
pub type WaitsFor = Arc<dyn Fn() -> String + Send + Sync>;

/// Returns the routes of a coordinator that has not joined a cluster yet.
pub fn forming_routes(config: Arc<Config>, waits_for: WaitsFor) -> Routes {
    let member_id = config.node.id.get();
    routes(Forming { config, member_id, situation: "the cluster is being formed", waits_for })
}

/// Returns the routes of a member that waits beside a rival cluster. It reports no member id, which
/// may be in use there.
pub(crate) fn suspended_routes(config: Arc<Config>, store: Store) -> Routes {
    let waits_for = Arc::new(move || store.suspension().unwrap_or_default());
    routes(Forming { config, member_id: 0, situation: "there is a rival cluster", waits_for })
}

fn routes(forming: Forming) -> Routes {
    let other = forming.clone();
    let refuse = move |request: axum::extract::Request| {
        // A seed that names this address by mistake learns that, as it would from a member that serves.
        let refused = if request.uri().path().starts_with("/quorate.v1.SeedService/") {
            Status::unimplemented("this is a client address")
        } else {
            other.refusal(request.extensions())
        };
        let (parts, ()) = refused.into_http::<()>().into_parts();
        std::future::ready(http::Response::from_parts(parts, Body::empty()).into_response())
    };
    let routes = Routes::new(ClusterServiceServer::new(forming));
    Routes::from(routes.into_axum_router().fallback(refuse).layer(from_fn(content_type::require)))
}

#[derive(Clone)]
struct Forming {
    config: Arc<Config>,
    member_id: u64,
    situation: &'static str,
    waits_for: WaitsFor,
}

impl Forming {
    /// Builds the rejection. It names other coordinators only to authenticated callers. Tokens
    /// cannot be verified yet, since they are stored in the state.
    fn refusal(&self, call: &http::Extensions) -> Status {
        let other = call.get::<ConnectionContext>();
        if let Some(Err(refused)) = other.map(ConnectionContext::check) {
            return refused;
        }
        let mut message = self.situation.to_owned();
        let waits_for = (self.waits_for)();
        if !waits_for.is_empty()
            && other.is_none_or(|other| !other.peer_identity.is_unauthenticated())
        {
            message += &format!(": this coordinator waits for {waits_for}");
        }
        ErrorDetails::new(Reason::NoQuorum, message).with_outcome(WriteOutcome::NotApplied).into()
    }

    fn refuse<M, T>(&self, request: &Request<M>) -> Result<Response<T>, Status> {
        Err(self.refusal(request.extensions()))
    }
}

#[async_trait]
impl ClusterService for Forming {
    async fn status(
        &self,
        request: Request<v1::StatusRequest>,
    ) -> Result<Response<v1::StatusResponse>, Status> {
        let other = request.extensions().get::<ConnectionContext>();
        if other.is_some_and(|other| other.is_refused || other.peer_identity.is_unauthenticated()) {
            return self.refuse(&request);
        }
        let member_id = self.member_id;
        // Never empty: that is how callers distinguish this from a member of a formed cluster.
        let waits_for = Some((self.waits_for)()).filter(|waits_for| !waits_for.is_empty());
        Ok(Response::new(v1::StatusResponse {
            header: Some(v1::ResponseHeader { member_id, ..v1::ResponseHeader::default() }),
            cluster_name: self.config.cluster.name.as_str().to_owned(),
            endpoint: self.config.client_address(),
            role: v1::MemberRole::Candidate.into(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            level_known: Some(Level::NEWEST.get().into()),
            waits_for: waits_for.unwrap_or_else(|| "the first leader".to_owned()),
            ..v1::StatusResponse::default()
        }))
    }

    async fn replication(
        &self,
        request: Request<v1::ReplicationRequest>,
    ) -> Result<Response<v1::ReplicationResponse>, Status> {
        self.refuse(&request)
    }

    type VitalsStream = BoxStream<'static, Result<v1::VitalsResponse, Status>>;

    async fn vitals(
        &self,
        request: Request<v1::VitalsRequest>,
    ) -> Result<Response<Self::VitalsStream>, Status> {
        self.refuse(&request)
    }

    async fn members(
        &self,
        request: Request<v1::MembersRequest>,
    ) -> Result<Response<v1::MembersResponse>, Status> {
        self.refuse(&request)
    }

    async fn transfer_leader(
        &self,
        request: Request<v1::TransferLeaderRequest>,
    ) -> Result<Response<v1::TransferLeaderResponse>, Status> {
        self.refuse(&request)
    }

    async fn add_member(
        &self,
        request: Request<v1::AddMemberRequest>,
    ) -> Result<Response<v1::AddMemberResponse>, Status> {
        self.refuse(&request)
    }

    async fn promote_member(
        &self,
        request: Request<v1::PromoteMemberRequest>,
    ) -> Result<Response<v1::PromoteMemberResponse>, Status> {
        self.refuse(&request)
    }

    async fn remove_member(
        &self,
        request: Request<v1::RemoveMemberRequest>,
    ) -> Result<Response<v1::RemoveMemberResponse>, Status> {
        self.refuse(&request)
    }

    async fn list_alerts(
        &self,
        request: Request<v1::ListAlertsRequest>,
    ) -> Result<Response<v1::ListAlertsResponse>, Status> {
        self.refuse(&request)
    }
}
