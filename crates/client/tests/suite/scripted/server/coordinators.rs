//! What a scripted coordinator says of coordinators.

use futures::stream;
use quorate_core::Level;
use quorate_proto::v1::{self, cluster_service_server as cluster};
use tonic::{Request, Response, Status, async_trait};

use super::{Asked, Script};

#[async_trait]
impl cluster::ClusterService for Script {
    async fn replication(
        &self,
        _: Request<v1::ReplicationRequest>,
    ) -> Result<Response<v1::ReplicationResponse>, Status> {
        Err(Status::unimplemented(""))
    }

    type VitalsStream = stream::BoxStream<'static, Result<v1::VitalsResponse, Status>>;

    async fn vitals(
        &self,
        _: Request<v1::VitalsRequest>,
    ) -> Result<Response<Self::VitalsStream>, Status> {
        Err(Status::unimplemented(""))
    }

    /// Not scripted, since clients ask for it by themselves.
    async fn status(
        &self,
        _request: Request<v1::StatusRequest>,
    ) -> Result<Response<v1::StatusResponse>, Status> {
        let header = Some(super::header(1));
        let role = v1::MemberRole::Follower.into();
        let status = self.status.lock().clone().unwrap_or_else(|| v1::StatusResponse {
            level_known: Some(Level::NEWEST.get().into()),
            ..v1::StatusResponse::default()
        });
        let response = v1::StatusResponse { header, role, ..status };
        Ok(Response::new(response))
    }

    async fn members(
        &self,
        request: Request<v1::MembersRequest>,
    ) -> Result<Response<v1::MembersResponse>, Status> {
        let header = Some(self.answer(Asked::Other, &request).await?);
        Ok(Response::new(v1::MembersResponse { header, members: vec![], leader_id: 2 }))
    }

    async fn transfer_leader(
        &self,
        request: Request<v1::TransferLeaderRequest>,
    ) -> Result<Response<v1::TransferLeaderResponse>, Status> {
        let leader_id = request.get_ref().target_id;
        let header = Some(self.answer(Asked::Other, &request).await?);
        Ok(Response::new(v1::TransferLeaderResponse { header, leader_id }))
    }

    async fn list_alerts(
        &self,
        request: Request<v1::ListAlertsRequest>,
    ) -> Result<Response<v1::ListAlertsResponse>, Status> {
        let header = Some(self.answer(Asked::Other, &request).await?);
        Ok(Response::new(v1::ListAlertsResponse { header, alerts: vec![] }))
    }

    async fn add_member(
        &self,
        request: Request<v1::AddMemberRequest>,
    ) -> Result<Response<v1::AddMemberResponse>, Status> {
        let member = v1::Member { id: request.get_ref().id, ..v1::Member::default() };
        let header = Some(self.answer(Asked::Other, &request).await?);
        Ok(Response::new(v1::AddMemberResponse { header, member: Some(member) }))
    }

    async fn promote_member(
        &self,
        request: Request<v1::PromoteMemberRequest>,
    ) -> Result<Response<v1::PromoteMemberResponse>, Status> {
        let member = v1::Member { id: request.get_ref().id, ..v1::Member::default() };
        let header = Some(self.answer(Asked::Other, &request).await?);
        Ok(Response::new(v1::PromoteMemberResponse { header, member: Some(member) }))
    }

    async fn remove_member(
        &self,
        request: Request<v1::RemoveMemberRequest>,
    ) -> Result<Response<v1::RemoveMemberResponse>, Status> {
        let member = v1::Member { id: request.get_ref().id, ..v1::Member::default() };
        let header = Some(self.answer(Asked::Other, &request).await?);
        Ok(Response::new(v1::RemoveMemberResponse { header, member: Some(member) }))
    }
}
