//! `RosterService`: lists stopped members and removes members permanently.

use std::collections::BTreeSet;

use quorate_core::{
    KeyRange, Kind, MemberId, Need,
    internal::{Presence, exclude, presence},
};
use quorate_proto::{
    ConvertError, ErrorDetails, Reason,
    v1::{self, roster_service_server::RosterService},
};
use quorate_replica::members::{self, MemberChange};
use quorate_storage::View;
use tonic::{Request, Response, Status, async_trait};

use super::{Cluster, administers};
use crate::{rpc::status, service::call::caller::Caller};

#[async_trait]
impl RosterService for Cluster {
    async fn shrink(
        &self,
        request: Request<v1::ShrinkRequest>,
    ) -> Result<Response<v1::ShrinkResponse>, Status> {
        let (request, caller) = self.reader.open(request);
        let (view, _) = self.reader.view(None, &caller, &[administers()]).await?;
        let ids = removal_order(&view, &request.ids)?;
        drop(view);
        let mut response = v1::ShrinkResponse::default();
        for id in ids {
            // Exclude first, or the member could rejoin between the two steps.
            self.set_excluded(id, true, &caller).await?;
            let change = MemberChange::Remove { id, force: false };
            match self.change(&change, request.context.clone(), &caller).await {
                Ok((header, _)) => response.header = header,
                Err(error) => {
                    if error.code() == tonic::Code::FailedPrecondition {
                        self.set_excluded(id, false, &caller).await?;
                    }
                    return Err(error);
                }
            }
        }
        Ok(Response::new(response))
    }

    async fn list_stopped(
        &self,
        request: Request<v1::ListStoppedRequest>,
    ) -> Result<Response<v1::ListStoppedResponse>, Status> {
        let (request, caller) = self.reader.open(request);
        let needs = [Need::read(KeyRange::all(Kind::Member))];
        let (view, header) = self.reader.view(request.read, &caller, &needs).await?;
        let is_stopped = |id: &u64| presence(&view.state, MemberId(*id)) == Some(Presence::Stopped);
        Ok(Response::new(v1::ListStoppedResponse {
            header: Some(header.into()),
            ids: view.membership.nodes().map(|(id, _)| *id).filter(is_stopped).collect(),
        }))
    }
}

impl Cluster {
    async fn set_excluded(
        &self,
        id: MemberId,
        is_excluded: bool,
        caller: &Caller,
    ) -> Result<(), Status> {
        let coordinator = self.reader.coordinator();
        let committed = coordinator.propose(exclude(id, is_excluded), caller.deadline).await;
        let committed = committed.map_err(|unanswered| status::write(&unanswered))?;
        committed.outcome.result.map(drop).map_err(|it| ErrorDetails::from(it).into())
    }
}

/// Validates the whole request and orders the removals. Stopped members go first, since no quorum
/// needs them.
fn removal_order(view: &View, ids: &[u64]) -> Result<Vec<MemberId>, Status> {
    let ids: BTreeSet<MemberId> = ids.iter().copied().map(MemberId).collect();
    if ids.is_empty() {
        return Err(ConvertError::new("ids", "must name at least one member").into());
    }
    if let Some(id) = ids.iter().find(|id| members::standing(view, **id).is_none()) {
        return Err(ErrorDetails::new(Reason::NotFound, format!("there is no member {id}")).into());
    }
    if view.membership.voter_ids().all(|voter| ids.contains(&MemberId(voter))) {
        let message = "no voter would remain: promote a learner first";
        return Err(ErrorDetails::new(Reason::PreconditionFailed, message).into());
    }
    let mut ids = Vec::from_iter(ids);
    ids.sort_by_key(|id| presence(&view.state, *id) != Some(Presence::Stopped));
    Ok(ids)
}
