//! etcd's `Cluster`, `Maintenance` and `Auth` services. Every account may query the cluster, and
//! uses its tokens as passwords.

use http::{HeaderMap, header::AUTHORIZATION};
use quorate_core::internal::store_quota;
use quorate_etcd_api::{
    Error, VERSION,
    etcdserverpb::{
        self as pb, alarm_request::AlarmAction, auth_server::Auth, cluster_server::Cluster,
        maintenance_server::Maintenance,
    },
    unsupported,
};
use quorate_grpc::service::call::connection_limit::ConnectionContext;
use quorate_replica::{
    members::{self, MemberInfo, Standing},
    outcome::{Freshness, Role},
    vitals::leader_id,
};
use tonic::{Request, Response, Status, async_trait};

use super::Etcd;

#[async_trait]
impl Cluster for Etcd {
    async fn member_list(
        &self,
        request: Request<pb::MemberListRequest>,
    ) -> Result<Response<pb::MemberListResponse>, Status> {
        let peer = request.extensions().get::<ConnectionContext>().map(|it| &it.peer_identity);
        let is_secured = peer.is_some_and(|it| it.is_secured);
        let is_open = peer.is_some_and(|it| it.auth_policy.is_member_list_open);
        let (request, caller) = self.reader.open(request);
        let freshness =
            if request.linearizable { Freshness::Linearizable } else { Freshness::Local };
        let view = match is_open {
            true => self.reader.read(freshness, &caller).await?,
            false => self.view(freshness, &caller, &[]).await?,
        };
        let url =
            |address| vec![format!("{}://{address}", if is_secured { "https" } else { "http" })];
        let member = |MemberInfo { id, peer, client, standing }| {
            // As in etcd, a member that has not started has no name and no client URL.
            let has_started = standing != Standing::Joining;
            pb::Member {
                id: id.get(),
                name: if has_started { format!("node{id}") } else { String::new() },
                peer_ur_ls: url(peer),
                client_ur_ls: if has_started { url(client) } else { Vec::new() },
                is_learner: standing != Standing::Voter,
            }
        };
        let members = members::list(&view).into_iter().map(member).collect();
        Ok(Response::new(pb::MemberListResponse { header: self.header_of(&view), members }))
    }
}

#[async_trait]
impl Maintenance for Etcd {
    async fn alarm(
        &self,
        request: Request<pb::AlarmRequest>,
    ) -> Result<Response<pb::AlarmResponse>, Status> {
        let (request, caller) = self.reader.open(request);
        if request.action() == AlarmAction::Activate {
            return Err(unsupported("Maintenance/Alarm"));
        }
        let view = self.view(Freshness::Local, &caller, &[]).await?;
        Ok(Response::new(pb::AlarmResponse { header: self.header_of(&view) }))
    }

    async fn status(
        &self,
        request: Request<pb::StatusRequest>,
    ) -> Result<Response<pb::StatusResponse>, Status> {
        let (_, caller) = self.reader.open(request);
        let view = self.view(Freshness::Local, &caller, &[]).await?;
        let (status, bytes) =
            (self.context.coordinator.status(), store_quota(&view.state).used_bytes);
        let header = self.header(view.state.revision(), status.term);
        let no_leader =
            status.leader.is_none().then(|| Status::from(Error::NoLeader).message().to_owned());
        Ok(Response::new(pb::StatusResponse {
            header: Some(header),
            version: VERSION.into(),
            db_size: bytes.cast_signed(),
            leader: leader_id(status.leader),
            raft_index: status.committed_index.max(view.index).get(),
            raft_term: header.raft_term,
            raft_applied_index: view.index.get(),
            errors: no_leader.into_iter().collect(),
            db_size_in_use: bytes.cast_signed(),
            is_learner: status.role == Role::Learner,
        }))
    }

    async fn defragment(
        &self,
        request: Request<pb::DefragmentRequest>,
    ) -> Result<Response<pb::DefragmentResponse>, Status> {
        let (_, caller) = self.reader.open(request);
        let view = self.view(Freshness::Local, &caller, &[]).await?;
        Ok(Response::new(pb::DefragmentResponse { header: self.header_of(&view) }))
    }
}

#[async_trait]
impl Auth for Etcd {
    async fn auth_status(
        &self,
        request: Request<pb::AuthStatusRequest>,
    ) -> Result<Response<pb::AuthStatusResponse>, Status> {
        let connection = request.extensions().get::<ConnectionContext>();
        let is_required = connection.is_some_and(|it| !it.peer_identity.auth_policy.is_open);
        let (_, caller) = self.reader.open(request);
        let view = self.view(Freshness::Linearizable, &caller, &[]).await?;
        Ok(Response::new(pb::AuthStatusResponse {
            header: self.header_of(&view),
            enabled: is_required || view.state.has_accounts(),
            auth_revision: view.state.access_changed().get().max(1),
        }))
    }

    async fn authenticate(
        &self,
        request: Request<pb::AuthenticateRequest>,
    ) -> Result<Response<pb::AuthenticateResponse>, Status> {
        let peer_identity =
            request.extensions().get::<ConnectionContext>().map(|it| it.peer_identity.clone());
        let (pb::AuthenticateRequest { name, password }, caller) = self.reader.open(request);
        let (view, _) = self.reader.unchecked_view(None, &caller).await?;
        let Some(peer_identity) =
            peer_identity.filter(|it| !it.auth_policy.is_open || view.state.has_accounts())
        else {
            return Err(Error::AuthenticationOff.into());
        };
        let wrong = || Status::unauthenticated("the password is not a token of that account");
        password.parse::<quorate_tls::Secret>().map_err(|_| wrong())?;
        let bearer = format!("Bearer {password}").parse().map_err(|_| wrong())?;
        let identity = peer_identity.identify(&HeaderMap::from_iter([(AUTHORIZATION, bearer)]))?;
        identity.attribution(&view.state)?;
        if identity.account().is_none_or(|it| it.as_str() != name) {
            return Err(wrong());
        }
        Ok(Response::new(pb::AuthenticateResponse {
            header: self.header_of(&view),
            token: password,
        }))
    }
}
