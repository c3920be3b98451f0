//! `OwnershipService`: cordons, pins, warm-up, holds and observed loads.

use std::collections::BTreeMap;

use quorate_core::{
    Command, Key, KeyRange, Kind, Name, Need, Partition, PartitionId, RecordValue as _, Reply,
    Resources, State,
    internal::policy::{PolicyCommand, cordons},
};
use quorate_plan::internal::{DescribedHold, describe_holds};
use quorate_proto::{
    ConvertError,
    convert::{
        self,
        write::{partition_id, required_session},
    },
    v1::{self, ownership_service_server::OwnershipService},
};
use quorate_replica::clock::{Clock as _, SystemClock};
use tonic::{Request, Response, Status, async_trait};

use super::{
    caller::Caller,
    partitions::range,
    read::{Extent, Reader},
    write::{Sender, Writer, wrong_reply},
};
use crate::{observed::observed, rpc::status};

/// Implements `OwnershipService`.
pub(super) struct Policies {
    pub(super) reader: Reader,
    pub(super) writer: Writer,
}

type Changed = Result<Response<v1::OwnershipResponse>, Status>;

#[async_trait]
impl OwnershipService for Policies {
    async fn cordon(&self, request: Request<v1::CordonRequest>) -> Changed {
        let (request, caller) = self.writer.open(request);
        let name = convert::name(&request.name, "name")?;
        let command = if request.uncordon {
            PolicyCommand::Uncordon(name)
        } else {
            PolicyCommand::Cordon(name)
        };
        self.commit(command, request.context, caller).await
    }

    async fn pin(&self, request: Request<v1::PinRequest>) -> Changed {
        let (request, caller) = self.writer.open(request);
        let ids = partitions(&request.partitions)?;
        let command = match (request.unpin, request.worker.as_str()) {
            (true, "") => PolicyCommand::Unpin(ids),
            (true, _) => return Err(ConvertError::new("worker", "must be empty with unpin").into()),
            (false, "") => PolicyCommand::Pin(ids, None),
            (false, worker) => PolicyCommand::Pin(ids, Some(convert::name(worker, "worker")?)),
        };
        self.commit(command, request.context, caller).await
    }

    async fn resume(&self, request: Request<v1::ResumeRequest>) -> Changed {
        let (request, caller) = self.writer.open(request);
        let command = PolicyCommand::Resume(partitions(&request.partitions)?);
        self.commit(command, request.context, caller).await
    }

    async fn ready(&self, request: Request<v1::ReadyRequest>) -> Changed {
        let (request, caller) = self.writer.open(request);
        let id = partition_id(&request.partition, "partition")?;
        let command = PolicyCommand::Ready(id, required_session(request.session, "session")?);
        self.commit(command, request.context, caller).await
    }

    async fn holds(
        &self,
        request: Request<v1::ListHoldsRequest>,
    ) -> Result<Response<v1::ListHoldsResponse>, Status> {
        let (request, caller) = self.reader.open(request);
        let network = range(Kind::Partition, &request.network)?;
        let selected = match request.partition.as_str() {
            "" => network.clone(),
            text => KeyRange::Single(Key::partition(&partition_id(text, "partition")?)),
        };
        let build = || async {
            let (view, header) =
                self.reader.view(request.read, &caller, &[Need::read(selected.clone())]).await?;
            let (coordinator, ranges) =
                (self.reader.coordinator(), [network.clone(), selected.clone()]);
            let now_ms = SystemClock.unix_ms().max(view.state.time_ms());
            let wanted =
                move |id: &PartitionId| ranges.iter().all(|it| it.contains(&Key::partition(id)));
            let found = coordinator
                .planner()
                .ask(caller.deadline, move || describe_holds(&view.state, now_ms, wanted));
            let mut response = v1::ListHoldsResponse::default();
            response.header = Some(header.into());
            response.holds =
                found.await.map_err(status::plan)?.into_iter().map(|it| hold(it, now_ms)).collect();
            Ok(response)
        };
        caller.fit(build).await.map(Response::new)
    }

    async fn cordons(
        &self,
        request: Request<v1::ListCordonsRequest>,
    ) -> Result<Response<v1::ListCordonsResponse>, Status> {
        let (request, caller) = self.reader.open(request);
        let needs = [Need::read(KeyRange::all(Kind::Worker))];
        let (view, header) = self.reader.view(request.read, &caller, &needs).await?;
        let mut response = v1::ListCordonsResponse::default();
        response.header = Some(header.into());
        response.workers = cordons(&view.state).map(String::from).collect();
        Ok(Response::new(response))
    }

    async fn loads(
        &self,
        request: Request<v1::ListLoadsRequest>,
    ) -> Result<Response<v1::ListLoadsResponse>, Status> {
        let (request, caller) = self.reader.open(request);
        let range = range(Kind::Partition, &request.network)?;
        let build = || async {
            let (view, header, _turn) =
                self.reader.scan(request.read, &caller, &range, Extent::ALL).await?;
            let mut response = loads(&view.state, &range, request.workers_only);
            response.header = Some(header.into());
            Ok(response)
        };
        caller.fit(build).await.map(Response::new)
    }
}

impl Policies {
    async fn commit(
        &self,
        command: PolicyCommand,
        context: Option<v1::WriteContext>,
        caller: Caller,
    ) -> Changed {
        let command = Command::Policy(command);
        let sender = Sender::new(context, &command, caller)?;
        let (header, reply) = self.writer.commit(command, &sender).await?;
        let Reply::Changed { changed } = reply else { return Err(wrong_reply(&reply)) };
        let mut response = v1::OwnershipResponse::default();
        (response.header, response.changed) = (Some(header.into()), changed);
        Ok(Response::new(response))
    }
}

fn partitions(texts: &[String]) -> Result<Vec<PartitionId>, ConvertError> {
    if texts.is_empty() {
        return Err(ConvertError::new("partitions", "must not be empty"));
    }
    texts
        .iter()
        .enumerate()
        .map(|(at, text)| partition_id(text, &format!("partitions[{at}]")))
        .collect()
}

fn hold(described: DescribedHold, now_ms: u64) -> v1::Hold {
    let mut hold = v1::Hold::default();
    hold.partition = described.partition.to_string();
    described.policy.clone_into(&mut hold.policy);
    hold.worker = described.worker.map(String::from).unwrap_or_default();
    hold.until_ms = described.until_ms.unwrap_or(0);
    hold.left_ms = hold.until_ms.saturating_sub(now_ms);
    hold.text = described.text;
    hold
}

fn loads(state: &State, range: &KeyRange, workers_only: bool) -> v1::ListLoadsResponse {
    let message = |of: String, load_ppm, usage: &Resources| {
        let mut message = v1::ObservedUsage::default();
        (message.of, message.load_ppm, message.usage) = (of, load_ppm, Some(usage.into()));
        message
    };
    let (mut response, mut workers) =
        (v1::ListLoadsResponse::default(), BTreeMap::<&Name, (u64, Resources)>::new());
    for (key, record) in state.range(range) {
        let Some((id, partition)) = key.as_partition().zip(Partition::of(&record.value)) else {
            continue;
        };
        let Some((load_ppm, usage)) = observed(state, &id, partition) else { continue };
        if let Some(owner) = &partition.owner {
            let sums = workers.entry(&owner.worker).or_default();
            sums.0 = sums.0.saturating_add(load_ppm);
            sums.1.add(&usage, 1);
        }
        response
            .partitions
            .extend((!workers_only).then(|| message(id.to_string(), load_ppm, &usage)));
    }
    response.workers =
        workers.iter().map(|(name, (ppm, usage))| message(name.to_string(), *ppm, usage)).collect();
    response
}
