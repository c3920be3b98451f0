//! The calls that a worker makes about itself and its partitions.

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
    rpc::{holder, ownership},
    v1::{self, ReportType, ShareState},
};

use crate::{call::Call, client::Client, error::Error};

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
    let request = v1::CrashedRequest { session: Some(id.into()), run_lock, context: None };
    match Call::repeatable(client, holder::Crashed(request)).await {
        Err(error) if error.reason() != Some(Reason::SessionExpired) => Err(error),
        _ => Ok(()),
    }
}

/// Declares what a session's worker can do.
pub(super) fn declare(
    client: &Client,
    session: SessionId,
    abilities: &Abilities,
) -> Call<holder::Declare> {
    let request = v1::DeclareRequest {
        session: Some(session.into()),
        serves_at_once: !abilities.reports_loads,
        keeps_standbys: abilities.keeps_standbys,
        keeps_state: abilities.keeps_state,
        run_lock: abilities.run_lock.clone(),
        context: None,
    };
    Call::repeatable(client, holder::Declare(request))
}

/// Reports that a worker has warmed up for a partition.
pub(super) fn report_ready(
    client: &Client,
    session: SessionId,
    id: &PartitionId,
) -> Call<ownership::Ready> {
    let request = v1::ReadyRequest {
        partition: id.to_string(),
        session: Some(session.into()),
        context: None,
    };
    Call::repeatable(client, ownership::Ready(request))
}

/// Reports on partitions.
pub(super) fn report_partitions(
    client: &Client,
    session: SessionId,
    reports: Vec<(PartitionId, Report)>,
) -> Call<holder::Report> {
    let reports = reports.iter().map(|(id, report)| report_message(id, report)).collect();
    let request =
        v1::ReportPartitionsRequest { session: Some(session.into()), reports, context: None };
    Call::repeatable(client, holder::Report(request))
}

fn report_message(id: &PartitionId, report: &Report) -> v1::PartitionReport {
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
    let standby = match report {
        Report::Lagging(_, standby) => standby.clone(),
        _ => Default::default(),
    };
    v1::PartitionReport {
        partition: id.to_string(),
        r#type: kind.into(),
        epoch: epoch.map(Into::into),
        error: report.error().to_owned(),
        standby,
    }
}

/// Whether a worker has its share, and what becomes of the states that it has kept. The map lacks those that it must discard.
type ShareAndStates = (Share, BTreeMap<PartitionId, Continuity>);

/// Asks for a worker's share, and about the states that it has `kept`.
pub(super) fn get_share(
    client: &Client,
    worker: &Name,
    session: SessionId,
    kept: &[(PartitionId, Epoch)],
) -> Call<holder::GetShare, ShareAndStates> {
    let message = |(id, epoch): &(PartitionId, Epoch)| v1::PartitionEpoch {
        partition: id.to_string(),
        epoch: Some((*epoch).into()),
    };
    let request = v1::GetShareRequest {
        worker: worker.to_string(),
        session: Some(session.into()),
        kept: kept.iter().map(message).collect(),
        read: None,
    };
    Call::read(client, holder::GetShare(request)).decode(share_and_states)
}

fn share_and_states(response: v1::GetShareResponse) -> Result<ShareAndStates, ConvertError> {
    let share = match response.state() {
        ShareState::Unspecified => Share::Unplanned,
        ShareState::Owed => Share::Owed,
        ShareState::Settled => Share::Settled,
        ShareState::Withheld => Share::Withheld,
    };
    let mut states = BTreeMap::new();
    for id in &response.pending {
        states.insert(partition_id(id, "pending")?, Continuity::Pending);
    }
    for continued in response.continued {
        let epoch = required_epoch(continued.epoch, "continued.epoch")?;
        states.insert(partition_id(&continued.partition, "continued")?, Continuity::Granted(epoch));
    }
    Ok((share, states))
}

/// Announces a worker's stop.
pub(super) fn announce_stop(
    client: &Client,
    worker: &Name,
    session: SessionId,
    warm_up: bool,
) -> Call<holder::Stop> {
    let request = v1::StopRequest {
        worker: worker.to_string(),
        session: Some(session.into()),
        warm_up,
        context: None,
    };
    Call::repeatable(client, holder::Stop(request))
}
