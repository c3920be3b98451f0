//! `HolderService`: what holders report about themselves, and what they ask about their shares.

use quorate_core::{
    Command, Key, KeyRange, LinkReport, Need, PartitionId, Reason, Rejection,
    internal::{
        link::{LinkCommand, skipped_link_reports},
        policy::{Continuity, PolicyCommand, Share, continuity, share_of},
        status::{Abilities, Report},
    },
};
use quorate_proto::{
    ConvertError, ErrorDetails,
    convert::{
        self, Header,
        write::{partition_id, required_epoch, required_session},
    },
    v1::{self, ReportType, ShareState, holder_service_server::HolderService},
};
use tonic::{Request, Response, Status, async_trait};

use super::peers::{self, SKIPPED_MAX};
use crate::service::call::{
    caller::{Caller, owns_sessions},
    read::Reader,
    write::{Sender, Writer},
};

/// Implements `HolderService`.
pub(crate) struct Holders {
    pub(crate) reader: Reader,
    pub(crate) writer: Writer,
}

type Applied = Result<Response<v1::HolderResponse>, Status>;

#[async_trait]
impl HolderService for Holders {
    async fn declare(&self, request: Request<v1::DeclareRequest>) -> Applied {
        let (request, caller) = self.writer.open(request);
        let mut abilities = Abilities::new(!request.serves_at_once, request.keeps_standbys);
        abilities.keeps_state = request.keeps_state;
        abilities.run_lock = request.run_lock;
        let session = required_session(request.session, "session")?;
        let declare = |abilities| Command::Policy(PolicyCommand::Declare(session, abilities));
        // During an upgrade, the worker does without its lock, so its session expires if it dies.
        if self.writer.coordinator().view().state.admits(&declare(abilities.clone())).is_err() {
            abilities.run_lock.clear();
        }
        self.commit(declare(abilities), request.context, caller).await
    }

    async fn report(&self, request: Request<v1::ReportPartitionsRequest>) -> Applied {
        let (request, caller) = self.writer.open(request);
        let session = required_session(request.session, "session")?;
        let reports = request.reports.into_iter().enumerate().map(|(at, it)| report(at, it));
        let command = PolicyCommand::Report(session, reports.collect::<Result<_, _>>()?);
        self.commit(Command::Policy(command), request.context, caller).await
    }

    async fn report_links(&self, request: Request<v1::ReportLinksRequest>) -> Applied {
        let (request, caller) = self.writer.open(request);
        let session = required_session(request.session, "session")?;
        let reports = request.reports.into_iter().enumerate().map(|(at, it)| {
            LinkReport::try_from(it).map_err(|error| error.within(&format!("reports[{at}]")))
        });
        let reports: Vec<_> = reports.collect::<Result<_, _>>()?;
        let command = Command::Link(LinkCommand::Report(session, reports.clone()));
        let sender = Sender::new(request.context, &command, caller)?;

        let mut skipped = skipped_link_reports(&self.writer.newest(&sender).await?.state, &reports);
        skipped.truncate(SKIPPED_MAX);
        let (header, _) = self.writer.commit(command, &sender).await?;
        Ok(applied(header, skipped))
    }

    async fn report_peers(&self, request: Request<v1::ReportPeersRequest>) -> Applied {
        let (request, caller) = self.writer.open(request);
        let session = required_session(request.session, "session")?;
        let reports = peers::parse(&request.peers)?;
        let sender = Sender::new(request.context, &(session, &reports), caller)?;

        let (view, mut header) = self.writer.basis(&sender, &[]).await?;
        owns_sessions(&sender.caller.identity, &view.state, &[session])?;
        if !view.state.is_alive(session) {
            let message = format!("there is no session {session}, or it has ended");
            return Err(ErrorDetails::from(Rejection::new(Reason::SessionExpired, message)).into());
        }
        let news = peers::news(&view.state, session, &reports).map_err(ErrorDetails::from)?;
        drop(view);

        if let Some(command) = news.command {
            header = self.writer.commit(command, &sender).await?.0;
        }
        Ok(applied(header, news.skipped))
    }

    async fn stop(&self, request: Request<v1::StopRequest>) -> Applied {
        let (request, caller) = self.writer.open(request);
        let command = PolicyCommand::Stop {
            worker: convert::name(&request.worker, "worker")?,
            session: required_session(request.session, "session")?,
            warms_up: request.warm_up,
        };
        self.commit(Command::Policy(command), request.context, caller).await
    }

    async fn crashed(&self, request: Request<v1::CrashedRequest>) -> Applied {
        let (request, caller) = self.writer.open(request);
        let session = required_session(request.session, "session")?;
        let command = match request.run_lock {
            lock if lock.is_empty() => PolicyCommand::Crashed(session),
            lock => PolicyCommand::Died(session, lock),
        };
        self.commit(Command::Policy(command), request.context, caller).await
    }

    async fn get_share(
        &self,
        request: Request<v1::GetShareRequest>,
    ) -> Result<Response<v1::GetShareResponse>, Status> {
        let (request, caller) = self.reader.open(request);
        let name = convert::name(&request.worker, "worker")?;
        let session = required_session(request.session, "session")?;
        let mut kept = Vec::new();
        for (at, message) in request.kept.into_iter().enumerate() {
            let id = partition_id(&message.partition, &format!("kept[{at}].partition"))?;
            kept.push((id, required_epoch(message.epoch, &format!("kept[{at}].epoch"))?));
        }

        let keys = kept.iter().map(|(id, _)| Key::partition(id)).chain([Key::worker(&name)]);
        let needs: Vec<Need> = keys.map(|key| Need::read(KeyRange::Single(key))).collect();
        let (view, header) = self.reader.view(request.read, &caller, &needs).await?;
        let state = &view.state;
        owns_sessions(&caller.identity, state, &[session])?;
        let Some(worker) = state.worker(&name).filter(|it| it.session == Some(session)) else {
            let message = format!("worker {name} is not registered by session {session}");
            return Err(ErrorDetails::from(Rejection::new(Reason::NotFound, message)).into());
        };

        let mut response =
            v1::GetShareResponse { header: Some(header.into()), ..Default::default() };
        response.set_state(match share_of(state, &name, worker, state.time_ms()) {
            Share::Unplanned => ShareState::Unspecified,
            Share::Owed => ShareState::Owed,
            Share::Settled => ShareState::Settled,
            Share::Withheld => ShareState::Withheld,
        });
        for (id, epoch) in kept {
            match continuity(state, (&name, session), &id, epoch) {
                Continuity::Granted(epoch) => {
                    let continued =
                        v1::PartitionEpoch { partition: id.to_string(), epoch: Some(epoch.into()) };
                    response.continued.push(continued);
                }
                Continuity::Pending => response.pending.push(id.to_string()),
                Continuity::Broken => {}
            }
        }
        Ok(Response::new(response))
    }
}

impl Holders {
    async fn commit(
        &self,
        command: Command,
        context: Option<v1::WriteContext>,
        caller: Caller,
    ) -> Applied {
        let sender = Sender::new(context, &command, caller)?;
        let (header, _) = self.writer.commit(command, &sender).await?;
        Ok(applied(header, Vec::new()))
    }
}

fn applied(header: Header, skipped: Vec<String>) -> Response<v1::HolderResponse> {
    Response::new(v1::HolderResponse { header: Some(header.into()), skipped })
}

fn report(at: usize, message: v1::PartitionReport) -> Result<(PartitionId, Report), ConvertError> {
    let field = |name: &str| format!("reports[{at}].{name}");
    let epoch = required_epoch(message.epoch, &field("epoch"));
    let report = match message.r#type() {
        ReportType::Serving => Report::Serving(epoch?),
        ReportType::Failed => Report::Failed(epoch?, message.error),
        ReportType::SaveFailed => Report::SaveFailed(epoch?, message.error),
        ReportType::PreloadFailed => Report::PreloadFailed(message.error),
        ReportType::StandbyReady => Report::Standby(epoch?, true),
        ReportType::StandbyUnready => Report::Standby(epoch?, false),
        ReportType::StandbyLagging => Report::Lagging(epoch?, message.standby),
        ReportType::TaskFailed => Report::TaskFailed(epoch?, message.error),
        ReportType::StateKept => Report::Kept(epoch?),
        ReportType::StateLost => Report::StateLost(message.error),
        ReportType::Stopped => Report::Stopped(epoch?),
        ReportType::Unspecified => return Err(ConvertError::new(field("type"), "required")),
    };
    Ok((partition_id(&message.partition, &field("partition"))?, report))
}
