//! The calls of `HolderService`.

use std::collections::BTreeMap;

use quorate_core::{
    Epoch, Name, PartitionId, SessionId,
    internal::{
        policy::{Continuity, Share},
        status::{Abilities, Report},
    },
};
use quorate_proto::{
    ConvertError, Reason,
    convert::write::{partition_id, required_epoch},
    v1::{self, ReportType, ShareState},
};

use crate::{
    call::{Call, Carried, Operation, rpc},
    client::Client,
    error::Error,
};

/// Ends the session of a dead holder. Succeeds if it has already ended.
pub(super) async fn end_crashed(client: &Client, id: SessionId) -> Result<(), Error> {
    end_dead(client, id, String::new()).await
}

/// Like [`end_crashed`], if the session has declared `run_lock`, which is free. An empty one is not checked.
pub(super) async fn end_dead(
    client: &Client,
    id: SessionId,
    run_lock: String,
) -> Result<(), Error> {
    match Call::new(client, Crashed(id, run_lock)).await {
        Err(error) if error.reason() != Some(Reason::SessionExpired) => Err(error),
        _ => Ok(()),
    }
}

/// Declares what a session's worker can do.
#[derive(Debug, Clone)]
pub(super) struct Declare(pub(super) SessionId, pub(super) Abilities);

impl Operation for Declare {
    type Output = ();
    rpc!(Repeatable, holder_service_client::HolderServiceClient.declare(DeclareRequest) -> HolderResponse);

    fn request(&self, carried: Carried) -> Self::Request {
        let mut request = v1::DeclareRequest::default();
        (request.serves_at_once, request.keeps_standbys) =
            (!self.1.reports_loads, self.1.keeps_standbys);
        request.keeps_state = self.1.keeps_state;
        request.run_lock.clone_from(&self.1.run_lock);
        (request.session, request.context) = (Some(self.0.into()), carried.context);
        request
    }

    fn read(&self, _answer: Self::Answer) -> Result<(), ConvertError> {
        Ok(())
    }
}

/// Reports on partitions.
#[derive(Debug, Clone)]
pub(super) struct ReportPartitions(pub(super) SessionId, pub(super) Vec<(PartitionId, Report)>);

impl Operation for ReportPartitions {
    type Output = ();
    rpc!(Repeatable, holder_service_client::HolderServiceClient.report(ReportPartitionsRequest) -> HolderResponse);

    fn request(&self, carried: Carried) -> Self::Request {
        let message = |(id, report): &(PartitionId, Report)| {
            let (kind, epoch) = match report {
                Report::Serving(epoch) => (ReportType::Serving, Some(*epoch)),
                Report::Failed(epoch, _) => (ReportType::Failed, Some(*epoch)),
                Report::SaveFailed(epoch, _) => (ReportType::SaveFailed, Some(*epoch)),
                Report::PreloadFailed(_) => (ReportType::PreloadFailed, None),
                Report::Standby(since, true) => (ReportType::StandbyReady, Some(*since)),
                Report::Standby(since, false) => (ReportType::StandbyUnready, Some(*since)),
                Report::Lagging(epoch, _) => (ReportType::StandbyLagging, Some(*epoch)),
                Report::TaskFailed(epoch, _) => (ReportType::TaskFailed, Some(*epoch)),
                Report::Kept(epoch) => (ReportType::StateKept, Some(*epoch)),
                Report::StateLost(_) => (ReportType::StateLost, None),
                Report::Stopped(epoch) => (ReportType::Stopped, Some(*epoch)),
                Report::Released(..) => unreachable!("only heartbeats release on a condition"),
            };
            let mut message = v1::PartitionReport::default();
            (message.partition, message.error) = (id.to_string(), report.error().to_owned());
            (message.r#type, message.epoch) = (kind.into(), epoch.map(Into::into));
            if let Report::Lagging(_, standby) = report {
                message.standby.clone_from(standby);
            }
            message
        };
        let mut request = v1::ReportPartitionsRequest::default();
        (request.session, request.context) = (Some(self.0.into()), carried.context);
        request.reports = self.1.iter().map(message).collect();
        request
    }

    fn read(&self, _answer: Self::Answer) -> Result<(), ConvertError> {
        Ok(())
    }
}

/// Asks whether a worker has its share, and what becomes of the states that it has kept.
#[derive(Debug, Clone)]
pub(super) struct GetShare {
    pub(super) worker: Name,
    pub(super) session: SessionId,
    pub(super) kept: Vec<(PartitionId, Epoch)>,
}

impl Operation for GetShare {
    /// The map lacks the states that must be discarded.
    type Output = (Share, BTreeMap<PartitionId, Continuity>);
    rpc!(Read, holder_service_client::HolderServiceClient.get_share(GetShareRequest) -> GetShareResponse);

    fn request(&self, carried: Carried) -> Self::Request {
        let mut request = v1::GetShareRequest {
            worker: self.worker.to_string(),
            session: Some(self.session.into()),
            read: Some(carried.read.into()),
            ..Default::default()
        };
        for (id, epoch) in &self.kept {
            let kept =
                v1::PartitionEpoch { partition: id.to_string(), epoch: Some((*epoch).into()) };
            request.kept.push(kept);
        }
        request
    }

    fn read(&self, answer: Self::Answer) -> Result<Self::Output, ConvertError> {
        let share = match answer.state() {
            ShareState::Unspecified => Share::Unplanned,
            ShareState::Owed => Share::Owed,
            ShareState::Settled => Share::Settled,
            ShareState::Withheld => Share::Withheld,
        };
        let mut states = BTreeMap::new();
        for id in &answer.pending {
            states.insert(partition_id(id, "pending")?, Continuity::Pending);
        }
        for continued in answer.continued {
            let epoch = required_epoch(continued.epoch, "continued.epoch")?;
            states.insert(
                partition_id(&continued.partition, "continued")?,
                Continuity::Granted(epoch),
            );
        }
        Ok((share, states))
    }
}

/// Announces a worker's stop.
#[derive(Debug, Clone)]
pub(super) struct AnnounceStop {
    pub(super) worker: Name,
    pub(super) session: SessionId,
    pub(super) warms_up: bool,
}

impl Operation for AnnounceStop {
    type Output = ();
    rpc!(Repeatable, holder_service_client::HolderServiceClient.stop(StopRequest) -> HolderResponse);

    fn request(&self, carried: Carried) -> Self::Request {
        let mut request = v1::StopRequest::default();
        (request.session, request.context) = (Some(self.session.into()), carried.context);
        (request.worker, request.warm_up) = (self.worker.to_string(), self.warms_up);
        request
    }

    fn read(&self, _answer: Self::Answer) -> Result<(), ConvertError> {
        Ok(())
    }
}

#[derive(Debug, Clone)]
struct Crashed(SessionId, String);

impl Operation for Crashed {
    type Output = ();
    rpc!(Repeatable, holder_service_client::HolderServiceClient.crashed(CrashedRequest) -> HolderResponse);

    fn request(&self, carried: Carried) -> Self::Request {
        let mut request = v1::CrashedRequest::default();
        request.run_lock.clone_from(&self.1);
        (request.session, request.context) = (Some(self.0.into()), carried.context);
        request
    }

    fn read(&self, _answer: Self::Answer) -> Result<(), ConvertError> {
        Ok(())
    }
}
