//! `HolderService`: what holders report about themselves.

use quorate_core::{
    Command, LinkReport, PartitionId,
    internal::{
        link::LinkCommand,
        policy::PolicyCommand,
        status::{Abilities, Report},
    },
};
use quorate_proto::{
    ConvertError,
    convert::{
        self,
        write::{partition_id, required_epoch, required_session},
    },
    v1::{self, ReportType, holder_service_server::HolderService},
};
use tonic::{Request, Response, Status, async_trait};

use crate::service::call::{
    caller::Caller,
    write::{Sender, Writer},
};

/// Implements `HolderService`.
pub(crate) struct Holders(pub(crate) Writer);

type Applied = Result<Response<v1::HolderResponse>, Status>;

#[async_trait]
impl HolderService for Holders {
    async fn declare(&self, request: Request<v1::DeclareRequest>) -> Applied {
        let (request, caller) = self.0.open(request);
        let abilities = Abilities::new(!request.serves_at_once, request.keeps_standbys);
        let command =
            PolicyCommand::Declare(required_session(request.session, "session")?, abilities);
        self.commit(Command::Policy(command), request.context, caller).await
    }

    async fn report(&self, request: Request<v1::ReportPartitionsRequest>) -> Applied {
        let (request, caller) = self.0.open(request);
        let session = required_session(request.session, "session")?;
        let reports = request.reports.into_iter().enumerate().map(|(at, it)| report(at, it));
        let command = PolicyCommand::Report(session, reports.collect::<Result<_, _>>()?);
        self.commit(Command::Policy(command), request.context, caller).await
    }

    async fn report_links(&self, request: Request<v1::ReportLinksRequest>) -> Applied {
        let (request, caller) = self.0.open(request);
        let session = required_session(request.session, "session")?;
        let reports = request.reports.into_iter().enumerate().map(|(at, it)| {
            LinkReport::try_from(it).map_err(|error| error.within(&format!("reports[{at}]")))
        });
        let command = LinkCommand::Report(session, reports.collect::<Result<_, _>>()?);
        self.commit(Command::Link(command), request.context, caller).await
    }

    async fn stop(&self, request: Request<v1::StopRequest>) -> Applied {
        let (request, caller) = self.0.open(request);
        let command = PolicyCommand::Stop {
            worker: convert::name(&request.worker, "worker")?,
            session: required_session(request.session, "session")?,
            warms_up: request.warm_up,
        };
        self.commit(Command::Policy(command), request.context, caller).await
    }

    async fn crashed(&self, request: Request<v1::CrashedRequest>) -> Applied {
        let (request, caller) = self.0.open(request);
        let command = PolicyCommand::Crashed(required_session(request.session, "session")?);
        self.commit(Command::Policy(command), request.context, caller).await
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
        let mut response = v1::HolderResponse::default();
        response.header = Some(self.0.commit(command, &sender).await?.0.into());
        Ok(Response::new(response))
    }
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
        ReportType::Unspecified => return Err(ConvertError::new(field("type"), "required")),
    };
    Ok((partition_id(&message.partition, &field("partition"))?, report))
}
