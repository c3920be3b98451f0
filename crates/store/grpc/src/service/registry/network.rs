//! `NetworkService`: networks of processes.

use quorate_control::network::{dry_run_with, planner_for, planner_for_stored, summary};
use quorate_core::{
    Command, Key, KeyRange, Kind, Level, Name, Need, NetworkSpec, Record, Reply, Revision, Right,
    State, WorkerState,
    dataflow::definition::NetworkOptions,
    internal::{
        Visible, changes_options,
        deployment::PendingDefinition,
        shard_set::{WITH_SETS, former, refuse_as_network},
    },
};
use quorate_plan::cluster::WorkerSpec;
use quorate_proto::{
    ConvertError, ErrorDetails, Reason,
    convert::{
        self,
        network::{NetworkNumbers, network_spec},
        record::{record, resources},
    },
    level,
    v1::{self, network_service_server::NetworkService},
};
use tonic::{Request, Response, Status, async_trait};

use super::placement::hide_unreadable;
use crate::{
    rpc::status,
    service::{
        call::{
            caller::Caller,
            read::Reader,
            write::{Sender, Writer, wrong_reply},
        },
        dataflow::drawing::Graph,
        streams::lists,
    },
};

/// Implements `NetworkService` and `DefinitionService`.
#[derive(Clone)]
pub(crate) struct Networks {
    pub(crate) reader: Reader,
    pub(crate) writer: Writer,
}

#[async_trait]
impl NetworkService for Networks {
    async fn apply(
        &self,
        request: Request<v1::ApplyNetworkRequest>,
    ) -> Result<Response<v1::ApplyNetworkResponse>, Status> {
        let (mut request, caller) = self.writer.open(request);
        let context = request.context.take();
        let asked = <(Name, NetworkSpec)>::try_from(request)?;
        let sender = Sender::new(context, &asked, caller)?;
        let (name, spec) = asked;
        let applied = self.deploy(name, PendingDefinition::new(spec, None, false), true, &sender);
        Ok(Response::new(applied.await?.response))
    }

    async fn get(
        &self,
        request: Request<v1::GetNetworkRequest>,
    ) -> Result<Response<v1::GetNetworkResponse>, Status> {
        let known = level_of(&request);
        let (request, caller) = self.reader.open(request);
        let name = convert::name(&request.name, "name")?;
        let needs = [of_network(Right::Read, &name)];
        let build = || async {
            let (view, header) = self.reader.view(request.read, &caller, &needs).await?;
            refuse_to_describe_set(&view.state, &name, known)?;
            let (numbers, network) = find(&view.state, &name)?;
            Ok(v1::GetNetworkResponse {
                header: Some(header.into()),
                summary: Some((&numbers).into()),
                network: Some(network),
            })
        };
        caller.fit(build).await.map(Response::new)
    }

    async fn list(
        &self,
        request: Request<v1::ListNetworksRequest>,
    ) -> Result<Response<v1::ListNetworksResponse>, Status> {
        lists::whole(&self.reader, request.get_ref().read, request).await
    }

    async fn draw(
        &self,
        request: Request<v1::DrawNetworkRequest>,
    ) -> Result<Response<v1::DrawNetworkResponse>, Status> {
        let (request, caller) = self.reader.open(request);
        let name = convert::name(&request.name, "name")?;
        let needs = [of_network(Right::Read, &name)];
        let build = || async {
            let (view, header) = self.reader.view(request.read, &caller, &needs).await?;
            refuse_set(&view.state, &name)?;
            let Some(Record::Network(network)) =
                view.state.get(&Key::network(&name)).map(|it| &it.value)
            else {
                return Err(missing(&name).into());
            };
            let picture = match request.partitions {
                true => Graph::of_partitions(&view.state, &name),
                false => Graph::of_processes(&network.spec),
            };
            let planner =
                planner_for_stored(self.reader.coordinator().planner(), &view.state, &name);
            let drawn =
                planner.ask(caller.deadline, || picture.draw()).await.map_err(status::plan)?;
            Ok(v1::DrawNetworkResponse { header: Some(header.into()), ..drawn })
        };
        caller.fit(build).await.map(Response::new)
    }

    async fn delete(
        &self,
        request: Request<v1::DeleteNetworkRequest>,
    ) -> Result<Response<v1::DeleteNetworkResponse>, Status> {
        let (request, caller) = self.writer.open(request);
        let name = convert::name(&request.name, "name")?;
        let sender = Sender::new(request.context, &name, caller)?;

        // Below its feature level, this command also deletes sets.
        let (view, _) = self.writer.basis(&sender, &[of_network(Right::Admin, &name)]).await?;
        if sender.kept(&view.state).is_none() {
            refuse_set(&view.state, &name)?;
        }
        drop(view);

        match self.writer.commit(Command::DeleteNetwork { name }, &sender).await? {
            (header, Reply::DeleteNetwork { partitions, connections }) => {
                let header = Some(header.into());
                Ok(Response::new(v1::DeleteNetworkResponse { header, partitions, connections }))
            }
            (_, reply) => Err(wrong_reply(&reply)),
        }
    }

    async fn plan(
        &self,
        request: Request<v1::PlanNetworkRequest>,
    ) -> Result<Response<v1::PlanNetworkResponse>, Status> {
        let (request, caller) = self.reader.open(request);
        Ok(Response::new(self.plan_with(request, None, &caller).await?.0))
    }

    async fn scale(
        &self,
        request: Request<v1::ScaleNetworkRequest>,
    ) -> Result<Response<v1::ScaleNetworkResponse>, Status> {
        let (request, caller) = self.writer.open(request);
        let name = convert::name(&request.name, "name")?;
        let sender = Sender::new(request.context, &("scale", &name), caller)?;
        let (header, planned, changed) = self.scale_now(&name, &sender).await?;
        let decisions = planned.decisions.iter().map(Into::into).collect();
        let header = Some(header.into());
        Ok(Response::new(v1::ScaleNetworkResponse { header, decisions, changed }))
    }

    async fn plan_scale(
        &self,
        request: Request<v1::PlanScaleRequest>,
    ) -> Result<Response<v1::PlanScaleResponse>, Status> {
        let (request, caller) = self.reader.open(request);
        let name = convert::name(&request.name, "name")?;
        let needs = [of_network(Right::Read, &name)];
        let (view, header) = self.reader.view(request.read, &caller, &needs).await?;
        let planned = self.plan_scale_now(view, &name, caller.deadline).await?;
        let decisions = planned.decisions.iter().map(Into::into).collect();
        Ok(Response::new(v1::PlanScaleResponse { header: Some(header.into()), decisions }))
    }
}

impl Networks {
    /// The dry run of [`Self::deploy`].
    pub(crate) async fn plan_with(
        &self,
        request: v1::PlanNetworkRequest,
        options: Option<NetworkOptions>,
        caller: &Caller,
    ) -> Result<(v1::PlanNetworkResponse, bool), Status> {
        let name = convert::name(&request.name, "name")?;
        let spec = network_spec(request.spec)?;
        let workers = Need::read(KeyRange::all(Kind::Worker));
        let needs = [of_network(Right::Read, &name), workers];
        let (view, header) = self.reader.view(request.read, caller, &needs).await?;
        refuse_set(&view.state, &name)?;
        let partitions_max = view.state.settings().worker_partitions_max;
        let workers = supposed_workers(request.workers, partitions_max)?;
        let workers = (!workers.is_empty()).then_some(workers);
        let planner = self.reader.coordinator().planner();
        let planner = planner_for(planner, &view.state, &name, &spec, options.as_ref());
        let strategies = planner.strategies();
        let viewer = caller.identity.limited_account(&view.state)?;
        let plan = move || {
            let options = options.as_ref();
            let changed =
                options.map(|it| changes_options(&view.state, &name, &spec, it)).transpose()?;
            dry_run_with(&view.state, &strategies, &name, spec, options, workers).map(
                |mut planned| {
                    if let Some(viewer) = &viewer {
                        hide_unreadable(
                            &mut planned.plan.placement,
                            &Visible::to(&view.state, viewer),
                        );
                    }
                    (planned, changed == Some(true))
                },
            )
        };
        let planned = planner.ask(caller.deadline, plan).await.map_err(status::plan)?;
        let (planned, options_changed) = planned.map_err(ErrorDetails::from)?;
        let plan = &planned.plan;
        let response = v1::PlanNetworkResponse {
            header: Some(header.into()),
            outcome: v1::ApplyOutcome::from(plan.outcome).into(),
            network: Some((&planned.numbers).into()),
            before: Some((&plan.before).into()),
            after: Some((&plan.after).into()),
            moves: plan.moves.iter().map(Into::into).collect(),
            placement: Some((&plan.placement).into()),
        };
        Ok((response, options_changed))
    }
}

pub(crate) fn of_network(right: Right, name: &Name) -> Need {
    Need::new(right, KeyRange::Single(Key::network(name)))
}

/// Fails if `name` is a shard set, in whichever form it is stored.
pub(crate) fn refuse_set(state: &State, name: &Name) -> Result<(), Status> {
    Ok(refuse_as_network(state, name).map_err(ErrorDetails::from)?)
}

/// Like [`refuse_set`], but a library of 0.6.0 may read a set that is still a network, since it cannot serve it otherwise.
pub(crate) fn refuse_to_describe_set(
    state: &State,
    name: &Name,
    known: Level,
) -> Result<(), Status> {
    if known < WITH_SETS && former::find(state, name).is_some() {
        return Ok(());
    }
    refuse_set(state, name)
}

/// Returns the feature level that a caller has advertised.
pub(crate) fn level_of<M>(request: &Request<M>) -> Level {
    level::told(request.metadata().get(level::HEADER).map(|value| value.as_bytes()))
}

/// Maximum number of hypothetical workers.
const SUPPOSED_MAX: usize = 10_000;

/// Converts the hypothetical workers of a dry run. Each is active and has the normal partition
/// limit.
fn supposed_workers(
    workers: Vec<v1::SupposedWorker>,
    partitions_max: u64,
) -> Result<Vec<WorkerSpec>, ConvertError> {
    if workers.len() > SUPPOSED_MAX {
        return Err(ConvertError::new("workers", format!("at most {SUPPOSED_MAX}")));
    }
    let worker = |(at, worker): (usize, v1::SupposedWorker)| {
        let field = |name: &str| format!("workers[{at}].{name}");
        Ok(WorkerSpec {
            name: convert::name(&worker.name, &field("name"))?,
            version: Revision(0),
            capacity: resources(worker.capacity, &field("capacity"))?,
            labels: worker.labels,
            partitions_max,
            state: WorkerState::Active,
        })
    };
    workers.into_iter().enumerate().map(worker).collect()
}

fn find(state: &State, name: &Name) -> Result<(NetworkNumbers, v1::Record), Status> {
    let key = Key::network(name);
    let found = summary(state, name).zip(state.get(&key));
    let (numbers, network) = found.ok_or_else(|| missing(name))?;
    Ok((numbers, record(&key, network)))
}

pub(crate) fn missing(name: &Name) -> ErrorDetails {
    ErrorDetails::new(Reason::NotFound, format!("there is no network {name}"))
        .with_field("name", "must be an existing network")
}
