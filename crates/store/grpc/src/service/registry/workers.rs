//! `WorkerService`: registration, draining and load reports of workers.

use std::{collections::BTreeMap, slice, sync::Arc};

use quorate_core::{
    Command, Key, KeyRange, Kind, Load, LoadId, Name, Need, Reason, Record, RegisterWorker,
    Rejection, Reply, Right, SessionId, State, Worker,
    internal::{
        partial,
        policy::{Drain, PolicyCommand},
        room::without_room,
    },
};
use quorate_proto::{
    ConvertError, ErrorDetails,
    convert::{
        self, needs::read_units, record::resources, throughput::reports, write::required_session,
    },
    v1::{self, worker_service_server::WorkerService},
};
use quorate_replica::{header, outcome::Freshness};
use quorate_storage::View;
use tokio::time::Instant;
use tonic::{Request, Response, Status, async_trait};

use super::{
    load_reports::{LoadReports, fits, holds},
    placement::PlacementQuery,
};
use crate::{
    rpc::status,
    service::{
        call::{
            caller::Caller,
            read::Reader,
            write::{Sender, Writer, wrong_reply},
        },
        streams::lists,
    },
};

/// Implements `WorkerService`.
pub(crate) struct Workers {
    pub(crate) reader: Reader,
    pub(crate) writer: Writer,
    pub(crate) loads: LoadReports,
}

#[async_trait]
impl WorkerService for Workers {
    async fn register(
        &self,
        request: Request<v1::RegisterWorkerRequest>,
    ) -> Result<Response<v1::RegisterWorkerResponse>, Status> {
        let (request, caller) = self.writer.open(request);
        let v1::RegisterWorkerRequest { name, session, address, capacity, labels, units, context } =
            request;
        let command = RegisterWorker {
            name: convert::name(&name, "name")?,
            session: required_session(session, "session")?,
            address,
            capacity: resources(capacity, "capacity")?,
            labels,
        };
        let units = read_units(units, "units")?;
        // Without units, a retry must match a first attempt that a coordinator of 0.6.0 has served.
        let sender = match units.is_empty() {
            true => Sender::new(context, &command, caller)?,
            false => Sender::new(context, &(&command, &units), caller)?,
        };
        let (header, _) = self.writer.commit(command.with_units(units), &sender).await?;
        Ok(Response::new(v1::RegisterWorkerResponse { header: Some(header.into()) }))
    }

    async fn report(
        &self,
        request: Request<v1::ReportLoadsRequest>,
    ) -> Result<Response<v1::ReportLoadsResponse>, Status> {
        let (request, caller) = self.writer.open(request);
        let session = required_session(request.session, "session")?;
        let (loads, seen) = (read_loads(&request.loads)?, reports(request.throughput)?);
        let mut view = self.writer.coordinator().view();
        let count = loads.len() as u64;
        let asked = [
            Command::ReportLoads { loads: loads.clone() },
            Command::ReportThroughput { seen: seen.clone() },
        ];
        let may_ask = |state: &State| {
            asked.iter().try_for_each(|command| caller.may_ask(state, command, session))
        };
        let known = may_ask(&view.state).is_ok()
            && view.state.session(session).is_some()
            && count <= view.state.settings().reported_loads_max
            && loads.iter().all(|(id, _)| holds(&view.state, session, id))
            && seen.iter().all(|(id, seen)| fits(&view.state, session, id, seen));
        if !known {
            // The local state may be stale, so recheck against the latest.
            view = self.newest(caller.deadline).await?;
            may_ask(&view.state)?;
        }
        let taken = admit(&view.state, session, loads).map_err(ErrorDetails::from)?;
        let header = header::of_view(self.writer.coordinator().member_id(), &view);
        let response = v1::ReportLoadsResponse {
            header: Some(header.into()),
            taken: u32::try_from(taken.len()).unwrap_or(u32::MAX),
        };
        let loads = taken.into_iter().map(|(id, load)| (Key::load(&id), Record::Load(load)));
        let seen = seen.into_iter().filter(|(id, seen)| fits(&view.state, session, id, seen));
        let seen = seen.map(|(id, seen)| (Key::throughput(&id), Record::Throughput(seen)));
        self.loads.report(session, view.state.revision(), loads.chain(seen));
        Ok(Response::new(response))
    }

    async fn drain(
        &self,
        request: Request<v1::DrainWorkerRequest>,
    ) -> Result<Response<v1::DrainWorkerResponse>, Status> {
        let (request, caller) = self.writer.open(request);
        if !request.labels.is_empty() {
            return self.drain_by_labels(request, caller).await.map(Response::new);
        }
        let name = convert::name(&request.name, "name")?;
        let drain = !request.undrain;
        let command = if drain && !request.force {
            Command::Policy(PolicyCommand::DrainServing(name.clone()))
        } else {
            Command::DrainWorker { name: name.clone(), drain }
        };
        let sender = Sender::new(request.context, &(&name, drain), caller)?;

        let mut response = v1::DrainWorkerResponse::default();
        if drain {
            let view = before_drain(&self.writer, &sender, &name).await?;
            response.without_room = without_room(&view.state, slice::from_ref(&name));
        }
        let (header, reply) = self.writer.commit(command, &sender).await?;
        let Reply::Changed { changed } = reply else { return Err(wrong_reply(&reply)) };
        response.header = Some(header.into());
        response.releasing = changed;
        Ok(Response::new(response))
    }

    async fn leave(
        &self,
        request: Request<v1::LeaveWorkerRequest>,
    ) -> Result<Response<v1::LeaveWorkerResponse>, Status> {
        let (request, caller) = self.writer.open(request);
        let name = convert::name(&request.name, "name")?;
        let session = request.session.map(SessionId::from);
        let sender = Sender::new(request.context, &(&name, session), caller)?;
        let command = Command::LeaveWorker { name, session };
        let (header, _) = self.writer.commit(command, &sender).await?;
        Ok(Response::new(v1::LeaveWorkerResponse { header: Some(header.into()) }))
    }

    async fn list(
        &self,
        request: Request<v1::ListWorkersRequest>,
    ) -> Result<Response<v1::ListWorkersResponse>, Status> {
        lists::whole(&self.reader, request.get_ref().read, request).await
    }

    async fn what_if_lost(
        &self,
        request: Request<v1::WhatIfLostRequest>,
    ) -> Result<Response<v1::WhatIfLostResponse>, Status> {
        let (request, caller) = self.reader.open(request);
        let name = convert::name(&request.name, "name")?;
        let subjects = vec![Key::worker(&name)];
        let (question, header) =
            PlacementQuery::preview(&self.reader, request.read, &caller, subjects).await?;
        let (plan, _) = question.workers_lost([name].into(), "name").await?;
        let (header, plan) = (Some(header.into()), Some((&plan).into()));
        Ok(Response::new(v1::WhatIfLostResponse { header, plan }))
    }
}

impl Workers {
    /// Drains all selected workers at one revision, so that none of them takes over a partition of another.
    async fn drain_by_labels(
        &self,
        request: v1::DrainWorkerRequest,
        caller: Caller,
    ) -> Result<v1::DrainWorkerResponse, Status> {
        let v1::DrainWorkerRequest { name, undrain, force, labels, context } = request;
        if !name.is_empty() {
            return Err(ConvertError::new("name", "must be empty with labels").into());
        }
        let sender = Sender::new(context, &(&labels, undrain, force), caller)?;

        // Workers that the caller may not read are not selected. The command needs the right to write the others.
        let needs = [partial(Need::read(KeyRange::all(Kind::Worker)))];
        let (view, _) = self.writer.basis(&sender, &needs).await?;
        let visible = sender.caller.identity.visible(&view.state, &needs)?;
        let mut names = running_with(&view.state, &labels);
        names.retain(|name| visible.may_read(&Key::worker(name)));
        // A retry gets the outcome of its first attempt, also if the workers have stopped since.
        if names.is_empty() && sender.kept(&view.state).is_none() {
            return Err(none_selected(&labels));
        }
        let without_room = if undrain { 0 } else { without_room(&view.state, &names) };
        drop(view);

        let drain = match (undrain, force) {
            (true, _) => Drain::Ended,
            (false, true) => Drain::Forced,
            (false, false) => Drain::Serving,
        };
        let workers = names.iter().map(ToString::to_string).collect();
        let command = Command::Policy(PolicyCommand::DrainAll(names, drain));
        let (header, reply) = self.writer.commit(command, &sender).await?;
        let Reply::Changed { changed } = reply else { return Err(wrong_reply(&reply)) };
        Ok(v1::DrainWorkerResponse {
            header: Some(header.into()),
            releasing: changed,
            without_room,
            workers,
        })
    }

    async fn newest(&self, deadline: Instant) -> Result<Arc<View>, Status> {
        let view = self.writer.coordinator().read(Freshness::Linearizable, deadline).await;
        view.map_err(|unanswered| status::read(&unanswered))
    }
}

/// Returns the latest view, in which a drain or a cordon of `worker` looks for room.
pub(super) async fn before_drain(
    writer: &Writer,
    sender: &Sender,
    worker: &Name,
) -> Result<Arc<View>, Status> {
    let need = Need::new(Right::Write, KeyRange::Single(Key::worker(worker)));
    let (view, _) = writer.basis(sender, &[need]).await?;
    Ok(view)
}

/// Returns the workers that have a session and all of these labels, sorted by name.
fn running_with(state: &State, labels: &BTreeMap<String, String>) -> Vec<Name> {
    let is_selected = |worker: &Worker| {
        labels.iter().all(|(label, value)| worker.labels.get(label) == Some(value))
    };
    state.live_workers().filter(|(_, worker)| is_selected(worker)).map(|(name, _)| name).collect()
}

fn none_selected(labels: &BTreeMap<String, String>) -> Status {
    let pairs: Vec<_> = labels.iter().map(|(label, value)| format!("{label}={value}")).collect();
    let message = format!("no running worker has the labels {}", pairs.join(", "));
    ErrorDetails::from(Rejection {
        field: "labels".into(),
        ..Rejection::new(Reason::NotFound, message)
    })
    .into()
}

fn read_loads(loads: &[v1::ObservedLoad]) -> Result<Vec<(LoadId, Load)>, ConvertError> {
    let read = |(at, load): (usize, &v1::ObservedLoad)| {
        let id = LoadId::parse(&load.of).ok_or_else(|| {
            let rule =
                "must be a worker's name, a partition such as net/0, a connection such as net/0->net/1, or allocation:pool/17";
            ConvertError::new(format!("loads[{at}].of"), rule)
        })?;
        Ok((id, Load { load_ppm: load.load_ppm }))
    };
    loads.iter().enumerate().map(read).collect()
}

/// Returns the accepted loads of a report. Loads of partitions that the session has just lost are
/// dropped. A load for another session's worker rejects the report.
fn admit(
    state: &State,
    session: SessionId,
    mut loads: Vec<(LoadId, Load)>,
) -> Result<Vec<(LoadId, Load)>, Rejection> {
    let (count, max) = (loads.len() as u64, state.settings().reported_loads_max);
    if count > max {
        return Err(Rejection::limit("loads", "reported_loads_max", count, max));
    }
    if state.session(session).is_none() {
        let message = format!("there is no session {session}, or it has ended");
        return Err(Rejection::new(Reason::SessionExpired, message));
    }
    for (at, (id, _)) in loads.iter().enumerate() {
        if matches!(id, LoadId::Worker(_)) && !holds(state, session, id) {
            let message = format!("session {session} does not hold worker {id}");
            let field = format!("loads[{at}].of");
            let reason = Reason::PreconditionFailed;
            return Err(Rejection { field, ..Rejection::new(reason, message) });
        }
    }
    loads.retain(|(id, _)| holds(state, session, id));
    Ok(loads)
}
