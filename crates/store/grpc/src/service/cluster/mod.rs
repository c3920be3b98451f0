//! `ClusterService`: status, membership and leadership of the coordinators.

pub(crate) mod forming;
pub(crate) mod health;
mod roster;
pub(crate) mod snapshot;
pub mod startup;

use std::{sync::Arc, time::Duration};

use futures::{StreamExt as _, stream, stream::BoxStream};
use quorate_core::{
    Area, Command, KeyRange, Kind, LogIndex, MemberId, Need, Origin, Right, internal::MemberAction,
};
use quorate_platform::log;
use quorate_proto::{
    ConvertError, ErrorDetails, Reason,
    convert::write::origin,
    internal::InHeader as _,
    v1::{self, cluster_service_server::ClusterService},
};
use quorate_replica::{
    consensus::membership::to_member,
    header,
    members::{self, MemberChange, MemberContact},
    vitals::{Vitals, leader_id, role},
};
use quorate_storage::View;
use tokio::time::{MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, async_trait};

use super::{
    call::{caller::Caller, read::Reader, write::not_attributed},
    streams::lists,
};
use crate::rpc::status;

/// Interval between updates on a `Vitals` stream.
const VITALS_EVERY: Duration = Duration::from_secs(1);

/// Implements `ClusterService` and `RosterService`.
#[derive(Clone)]
pub(super) struct Cluster {
    pub(super) reader: Reader,
    pub(super) cluster_name: String,
    pub(super) endpoint: String,
    pub(super) vitals: Vitals,
    pub(super) shutdown: CancellationToken,
}

impl Cluster {
    /// Returns the local state to any authenticated caller.
    async fn local_view(&self, caller: &Caller) -> Result<Arc<View>, Status> {
        let view = self.reader.coordinator().view();
        if caller.identity.check(&view.state, &[]).is_err() {
            // The account may be newer than the local state.
            self.reader.view(None, caller, &[]).await?;
        }
        Ok(view)
    }
}

#[async_trait]
impl ClusterService for Cluster {
    async fn status(
        &self,
        request: Request<v1::StatusRequest>,
    ) -> Result<Response<v1::StatusResponse>, Status> {
        let (_, caller) = self.reader.open(request);
        let status = self.reader.coordinator().status();
        let view = self.local_view(&caller).await?;
        let header = header::of_view(self.reader.coordinator().member_id(), &view);
        let state = &view.state;
        Ok(Response::new(v1::StatusResponse {
            header: Some(v1::ResponseHeader { term: status.term.get(), ..header.into() }),
            cluster_name: self.cluster_name.clone(),
            endpoint: self.endpoint.clone(),
            role: role(status.role).into(),
            leader_id: leader_id(status.leader),
            applied_index: view.index.get(),
            last_log_index: status.last_log_index.get(),
            last_log_term: Some(self.reader.coordinator().store().last_log_term().get()),
            checkpoint_index: status.checkpoint_index.get(),
            oldest_revision: state.history().oldest().get(),
            state_hash: state.hash().0,
            records: u64::try_from(state.len()).unwrap_or(u64::MAX),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            level: Some(state.level().get().into()),
            level_known: Some(self.reader.coordinator().level_known().get().into()),
            waits_for: String::new(),
            contacts: self.reader.coordinator().store().contacts().iter().map(contact).collect(),
        }))
    }

    async fn replication(
        &self,
        request: Request<v1::ReplicationRequest>,
    ) -> Result<Response<v1::ReplicationResponse>, Status> {
        let (request, caller) = self.reader.open(request);
        let view = self.local_view(&caller).await?;

        let coordinator = self.reader.coordinator();
        let mut response = v1::ReplicationResponse {
            header: Some(header::of_view(coordinator.member_id(), &view).into()),
            stall: coordinator.store().stall(),
            ..Default::default()
        };
        if request.with_tolerance {
            caller.identity.check(&view.state, &[sees_members()])?;
            // The leader waits for members that may be down, which is no slowness of this one.
            caller.trace.enter(crate::rpc::trace::Stage::Wait);
            response.tolerance = self.vitals.tolerance().await;
        }
        Ok(Response::new(response))
    }

    type VitalsStream = BoxStream<'static, Result<v1::VitalsResponse, Status>>;

    async fn vitals(
        &self,
        request: Request<v1::VitalsRequest>,
    ) -> Result<Response<Self::VitalsStream>, Status> {
        let (_, caller) = self.reader.open(request);
        caller.identity.check(&self.reader.coordinator().view().state, &[sees_members()])?;
        let mut ticks = interval(VITALS_EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let watched =
            (ticks, self.vitals.clone(), self.reader.coordinator().clone(), caller.identity);
        let stream =
            stream::try_unfold(watched, |(mut ticks, vitals, coordinator, identity)| async {
                ticks.tick().await;
                let members = vitals.of_all().await;
                let view = coordinator.view();
                identity.check(&view.state, &[sees_members()])?;
                let header = Some(header::of_view(coordinator.member_id(), &view).into());
                let leader_id = leader_id(coordinator.status().leader);
                let answer = v1::VitalsResponse { header, leader_id, members };
                Ok(Some((answer, (ticks, vitals, coordinator, identity))))
            });
        Ok(Response::new(stream.take_until(self.shutdown.clone().cancelled_owned()).boxed()))
    }

    async fn members(
        &self,
        request: Request<v1::MembersRequest>,
    ) -> Result<Response<v1::MembersResponse>, Status> {
        let (request, caller) = self.reader.open(request);
        let needs = [Need::read(KeyRange::all(Kind::Member))];
        let (view, header) = self.reader.view(request.read, &caller, &needs).await?;
        Ok(Response::new(v1::MembersResponse {
            header: Some(header.into()),
            members: members::list(&view).iter().map(to_member).collect(),
            leader_id: leader_id(self.reader.coordinator().status().leader),
        }))
    }

    async fn transfer_leader(
        &self,
        request: Request<v1::TransferLeaderRequest>,
    ) -> Result<Response<v1::TransferLeaderResponse>, Status> {
        let context = v1::WriteContext::read_from(request.metadata())?;
        let (request, caller) = self.reader.open(request);
        let target = match request.target_id {
            0 => None,
            id => Some(MemberId(id)),
        };
        let (view, origin) = self.authorize(context, &caller).await?;
        let target = target.map(|id| voter(&view, id)).transpose()?;
        let leader = self.reader.coordinator().transfer_leader(target, caller.deadline).await;
        let leader = leader.map_err(|unanswered| status::write(&unanswered))?;
        self.record(MemberAction::Transferred(leader), origin, &caller).await;
        let view = self.reader.coordinator().view();
        let header = header::of_view(self.reader.coordinator().member_id(), &view);
        Ok(Response::new(v1::TransferLeaderResponse {
            header: Some(header.into()),
            leader_id: leader.get(),
        }))
    }

    async fn add_member(
        &self,
        request: Request<v1::AddMemberRequest>,
    ) -> Result<Response<v1::AddMemberResponse>, Status> {
        let (request, caller) = self.reader.open(request);
        let change = MemberChange::Add {
            id: (request.id != 0).then_some(MemberId(request.id)),
            peer: request.peer_address,
            client: request.client_address,
        };
        let (header, member) = self.change(&change, request.context, &caller).await?;
        Ok(Response::new(v1::AddMemberResponse { header, member }))
    }

    async fn promote_member(
        &self,
        request: Request<v1::PromoteMemberRequest>,
    ) -> Result<Response<v1::PromoteMemberResponse>, Status> {
        let (request, caller) = self.reader.open(request);
        let change = MemberChange::Promote { id: named(request.id)? };
        let (header, member) = self.change(&change, request.context, &caller).await?;
        Ok(Response::new(v1::PromoteMemberResponse { header, member }))
    }

    async fn remove_member(
        &self,
        request: Request<v1::RemoveMemberRequest>,
    ) -> Result<Response<v1::RemoveMemberResponse>, Status> {
        let (request, caller) = self.reader.open(request);
        let change = MemberChange::Remove { id: named(request.id)?, force: request.force };
        let (header, member) = self.change(&change, request.context, &caller).await?;
        Ok(Response::new(v1::RemoveMemberResponse { header, member }))
    }

    async fn list_alerts(
        &self,
        request: Request<v1::ListAlertsRequest>,
    ) -> Result<Response<v1::ListAlertsResponse>, Status> {
        lists::whole(&self.reader, request.get_ref().read, request).await
    }
}

impl Cluster {
    pub(super) async fn change(
        &self,
        change: &MemberChange,
        context: Option<v1::WriteContext>,
        caller: &Caller,
    ) -> Result<(Option<v1::ResponseHeader>, Option<v1::Member>), Status> {
        let (view, origin) = self.authorize(context, caller).await?;
        let changed =
            self.reader.coordinator().change_members(change, &origin, caller.deadline).await;
        let changed = changed.map_err(|unanswered| status::write(&unanswered))?;
        let member = changed.map_err(ErrorDetails::from)?;
        if let MemberChange::Promote { id } = *change
            && view.membership.voter_ids().all(|voter| voter != id.get())
        {
            self.record(MemberAction::Promoted(id), origin, caller).await;
        }
        let view = self.reader.coordinator().view();
        let header = header::of_view(self.reader.coordinator().member_id(), &view);
        Ok((Some(header.into()), Some(to_member(&member))))
    }

    /// Checks that the caller administers the members, and returns the origin to record.
    async fn authorize(
        &self,
        context: Option<v1::WriteContext>,
        caller: &Caller,
    ) -> Result<(Arc<View>, Origin), Status> {
        let origin = origin(context)?;
        not_attributed(&origin)?;
        let (view, _) = self.reader.view(None, caller, &[administers()]).await?;
        let who = caller.identity.attribution(&view.state)?;
        Ok((view, who.map_or(origin.clone(), |who| origin.by(&who))))
    }

    /// Leaves an event for an action. The action has taken effect, so a failure is only logged.
    async fn record(&self, action: MemberAction, origin: Origin, caller: &Caller) {
        let coordinator = self.reader.coordinator();
        let command = Command::RecordAction(action);
        let request = quorate_core::Request { origin: origin.clone(), ..command.into() };
        let result =
            coordinator.propose(request, caller.deadline).await.map(|it| it.outcome.result);
        if !matches!(result, Ok(Ok(_))) {
            log::warn!(?action, ?origin, ?result, "an operator's action may have left no event");
        }
    }
}

/// The permission needed to read the members' vitals.
fn sees_members() -> Need {
    Need::of_area(Right::Read, Area::Members)
}

/// The permission needed to change membership or transfer leadership.
pub(super) fn administers() -> Need {
    Need::new(Right::Admin, KeyRange::all(Kind::Member))
}

fn contact(contact: &MemberContact) -> v1::MemberContact {
    let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    v1::MemberContact {
        member_id: contact.id.get(),
        silent_ms: contact.silent.map(millis),
        lost: contact.lost,
    }
}

fn named(id: u64) -> Result<MemberId, ConvertError> {
    if id == 0 {
        return Err(ConvertError::new("id", "must be the id of a member, at least 1"));
    }
    Ok(MemberId(id))
}

fn voter(view: &View, id: MemberId) -> Result<MemberId, Status> {
    // Until this member has applied an entry it does not know the membership, so the leader
    // decides.
    if view.index == LogIndex(0) || view.membership.membership().voter_ids().any(|v| v == id.get())
    {
        return Ok(id);
    }
    let message = format!("member {id} is not a voter of this cluster");
    let error = ErrorDetails::new(Reason::NotFound, message);
    Err(error.with_field("target_id", "must be a voter's id, or 0").into())
}
