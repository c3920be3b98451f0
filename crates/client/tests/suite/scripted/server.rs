//! A coordinator that responds as a script says, and records the requests.

mod coordinators;
mod partitions;
mod workers;

use std::{collections::VecDeque, sync::Arc, time::Duration};

use futures::{StreamExt as _, future, stream};
use parking_lot::Mutex;
use quorate_proto::v1::{
    self, cluster_service_server as cluster, network_service_server as network,
    partition_service_server as partition, selector::Target, session_service_server as session,
    store_service_server as store, watch_service_server as watch, worker_service_server as worker,
};
use tokio::time::Instant;
use tonic::{Request, Response, Status, async_trait, service::Routes};

use super::endpoints::Endpoint;

pub(crate) const CLUSTER: u64 = 0xc1;

/// A header of the cluster at a revision.
pub(crate) fn header(revision: u64) -> v1::ResponseHeader {
    v1::ResponseHeader {
        cluster_id: CLUSTER,
        member_id: 1,
        revision,
        term: 1,
        log_index: revision,
        restore_epoch: 0,
    }
}

/// What a coordinator does with a call.
pub(crate) enum Step {
    /// Answers with this header.
    Answer(v1::ResponseHeader),
    /// Answers at revision 1 after so long.
    AnswerAfter(Duration),
    /// Answers a range.
    Range(v1::RangeResponse),
    /// Fails.
    Fail(Status),
    /// Never answers.
    Hang,
    /// Streams these messages, then does as the end says.
    Stream(Vec<v1::WatchResponse>, End),
}

/// How a stream ends.
pub(crate) enum End {
    /// With this status.
    Fail(Status),
    /// Without one.
    Close,
    /// Not at all.
    Hang,
}

/// What a coordinator was asked.
#[derive(Debug, Clone)]
pub(crate) enum Asked {
    Range(v1::RangeRequest),
    Put(v1::PutRequest),
    Transaction(v1::TransactionRequest),
    Open(v1::OpenSessionRequest),
    Close(v1::CloseSessionRequest),
    Watch(v1::WatchRequest),
    Register(v1::RegisterWorkerRequest),
    Release(v1::ReleasePartitionRequest),
    Leave(v1::LeaveWorkerRequest),
    Other,
}

#[derive(Default)]
struct Script {
    steps: Mutex<VecDeque<Step>>,
    asked: Mutex<Vec<(Asked, Option<String>)>>,
    probes: Mutex<u64>,
    probe_refusal: Mutex<Option<Status>>,
    /// The revision in responses to probes.
    revision: Mutex<u64>,
    sessions: Arc<Sessions>,
    /// Replaces the usual status, which has no leader.
    status: Mutex<Option<v1::StatusResponse>>,
}

/// Sessions are not scripted: they are opened, kept alive until a test ends them, and closed.
#[derive(Default)]
struct Sessions {
    opened: Mutex<u64>,
    refusals: Mutex<VecDeque<Status>>,
    open_delay: Mutex<Option<Duration>>,
    kept: Mutex<Vec<(Instant, v1::KeepAliveRequest)>>,
    behaviour: Mutex<Behaviour>,
    ended: Mutex<Vec<v1::SessionId>>,
}

/// What a coordinator does with keep-alives.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Behaviour {
    /// Answers them.
    #[default]
    Answer,
    /// Answers each after so long.
    AnswerAfter(Duration),
    /// Takes them and says nothing.
    Silent,
    /// Ends the stream.
    Break,
}

/// A scripted coordinator.
pub(crate) struct Coordinator {
    endpoint: Endpoint,
    script: Arc<Script>,
}

impl Coordinator {
    /// Each call takes one step. After the last step, calls succeed at revision 1.
    pub(crate) fn new(steps: impl IntoIterator<Item = Step>) -> Self {
        let script = Arc::new(Script::default());
        script.steps.lock().extend(steps);
        Self { endpoint: Endpoint::serving(routes(&script)), script }
    }

    pub(crate) fn endpoint(&self) -> Endpoint {
        self.endpoint.clone()
    }

    /// From now on, reports a leader, the cluster's feature level, and the highest one that it supports.
    pub(crate) fn set_levels(&self, level: u32, level_known: u32) {
        *self.script.status.lock() = Some(v1::StatusResponse {
            leader_id: 1,
            level: Some(level),
            level_known: Some(level_known),
            ..v1::StatusResponse::default()
        });
    }

    /// Its services, to serve on a socket.
    pub(crate) fn routes(&self) -> Routes {
        routes(&self.script)
    }

    /// What it was asked, in order.
    pub(crate) fn asked(&self) -> Vec<Asked> {
        self.script.asked.lock().iter().map(|(asked, _)| asked.clone()).collect()
    }

    /// Sets the revision in responses to probes.
    pub(crate) fn set_revision(&self, revision: u64) {
        *self.script.revision.lock() = revision;
    }

    /// The number of probes that it has received.
    pub(crate) fn probes(&self) -> u64 {
        *self.script.probes.lock()
    }

    /// The contexts of the puts it was asked for.
    pub(crate) fn contexts(&self) -> Vec<v1::WriteContext> {
        let context = |asked| match asked {
            Asked::Put(request) => Some(request.context.unwrap_or_default()),
            _ => None,
        };
        self.asked().into_iter().filter_map(context).collect()
    }

    /// How many sessions were opened here.
    pub(crate) fn opened(&self) -> u64 {
        *self.script.sessions.opened.lock()
    }

    /// The next attempts to open a session fail with these statuses.
    pub(crate) fn refuse_to_open(&self, statuses: impl IntoIterator<Item = Status>) {
        self.script.sessions.refusals.lock().extend(statuses);
    }

    /// Responds this late to each attempt to open a session.
    pub(crate) fn delay_opening(&self, delay: Duration) {
        *self.script.sessions.open_delay.lock() = Some(delay);
    }

    /// Refuses all probes from now on.
    pub(crate) fn refuse_probes(&self, status: Status) {
        *self.script.probe_refusal.lock() = Some(status);
    }

    /// The keep-alives, with their times of arrival.
    pub(crate) fn keep_alives(&self) -> Vec<(Instant, v1::KeepAliveRequest)> {
        self.script.sessions.kept.lock().clone()
    }

    /// What it does with keep-alives from now on.
    pub(crate) fn behave(&self, behaviour: Behaviour) {
        *self.script.sessions.behaviour.lock() = behaviour;
    }

    /// Responses to keep-alives report this session as ended from now on.
    pub(crate) fn end_session(&self, id: v1::SessionId) {
        self.script.sessions.ended.lock().push(id);
    }

    /// The sessions that it was asked to close.
    pub(crate) fn closed(&self) -> Vec<v1::SessionId> {
        let closed = |asked| match asked {
            Asked::Close(request) => request.session,
            _ => None,
        };
        self.asked().into_iter().filter_map(closed).collect()
    }

    /// The watches it was asked for.
    pub(crate) fn watches(&self) -> Vec<v1::WatchRequest> {
        let watch = |asked| match asked {
            Asked::Watch(request) => Some(request),
            _ => None,
        };
        self.asked().into_iter().filter_map(watch).collect()
    }

    /// The `grpc-timeout` headers of the calls.
    pub(crate) fn timeouts(&self) -> Vec<Option<String>> {
        self.script.asked.lock().iter().map(|(_, timeout)| timeout.clone()).collect()
    }
}

fn routes(script: &Arc<Script>) -> Routes {
    Routes::new(store::StoreServiceServer::from_arc(script.clone()))
        .add_service(v1::list_service_server::ListServiceServer::from_arc(script.clone()))
        .add_service(watch::WatchServiceServer::from_arc(script.clone()))
        .add_service(network::NetworkServiceServer::from_arc(script.clone()))
        .add_service(partition::PartitionServiceServer::from_arc(script.clone()))
        .add_service(session::SessionServiceServer::from_arc(script.clone()))
        .add_service(worker::WorkerServiceServer::from_arc(script.clone()))
        .add_service(cluster::ClusterServiceServer::from_arc(script.clone()))
}

/// Returns whether the request is the client's probe: a count of an empty range. It takes no step.
fn is_probe(request: &v1::RangeRequest) -> bool {
    let target = request.selector.as_ref().and_then(|selector| selector.target.as_ref());
    let nothing = matches!(target, Some(Target::Bounds(bounds)) if bounds.start == bounds.end);
    request.count_only && nothing
}

impl Sessions {
    async fn answer(
        &self,
        request: v1::KeepAliveRequest,
    ) -> Option<Result<v1::KeepAliveResponse, Status>> {
        self.kept.lock().push((Instant::now(), request.clone()));
        let behaviour = *self.behaviour.lock();
        if let Behaviour::AnswerAfter(pause) = behaviour {
            tokio::time::sleep(pause).await;
        }
        match behaviour {
            Behaviour::Silent => None,
            Behaviour::Break => Some(Err(Status::unavailable("out of contact"))),
            Behaviour::Answer | Behaviour::AnswerAfter(_) => {
                let gone = self.ended.lock().clone();
                let ended = request.sessions.into_iter().filter(|id| gone.contains(id)).collect();
                Some(Ok(v1::KeepAliveResponse { header: Some(header(1)), ended }))
            }
        }
    }
}

impl Script {
    fn next(&self, asked: Asked, metadata: &tonic::metadata::MetadataMap) -> Step {
        let timeout = metadata.get("grpc-timeout").map(|text| text.to_str().unwrap().to_owned());
        self.asked.lock().push((asked, timeout));
        self.steps.lock().pop_front().unwrap_or(Step::Answer(header(1)))
    }

    async fn answer<M>(
        &self,
        asked: Asked,
        request: &Request<M>,
    ) -> Result<v1::ResponseHeader, Status> {
        match self.next(asked, request.metadata()) {
            Step::Answer(header) => Ok(header),
            Step::AnswerAfter(pause) => {
                tokio::time::sleep(pause).await;
                Ok(header(1))
            }
            Step::Fail(status) => Err(status),
            Step::Hang => future::pending().await,
            Step::Range(_) | Step::Stream(..) => panic!("the script has a step of another call"),
        }
    }
}

/// Every listing expires, so that clients fall back to the list's own RPC, which takes a step.
#[async_trait]
impl v1::list_service_server::ListService for Script {
    async fn page(
        &self,
        _: Request<v1::ListPageRequest>,
    ) -> Result<Response<v1::ListPageResponse>, Status> {
        Err(quorate_proto::ErrorDetails::new(quorate_proto::Reason::Compacted, "expired").into())
    }
}

#[async_trait]
impl store::StoreService for Script {
    async fn list_folder(
        &self,
        _: Request<v1::ListFolderRequest>,
    ) -> Result<Response<v1::ListFolderResponse>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn history(
        &self,
        _: Request<v1::KeyHistoryRequest>,
    ) -> Result<Response<v1::KeyHistoryResponse>, Status> {
        Err(Status::unimplemented(""))
    }

    type PipelineStream = stream::BoxStream<'static, Result<v1::PipelineResponse, Status>>;

    async fn timeline(
        &self,
        _: Request<v1::TimelineRequest>,
    ) -> Result<Response<v1::TimelineResponse>, Status> {
        let revision = (*self.revision.lock()).max(1);
        let revisions = vec![v1::AppliedRevision { revision, age_us: u64::MAX }];
        Ok(Response::new(v1::TimelineResponse { header: Some(header(revision)), revisions }))
    }

    /// Refused, so that each call is a unary RPC and takes one step.
    async fn pipeline(
        &self,
        _: Request<tonic::Streaming<v1::PipelineRequest>>,
    ) -> Result<Response<Self::PipelineStream>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn range(
        &self,
        request: Request<v1::RangeRequest>,
    ) -> Result<Response<v1::RangeResponse>, Status> {
        if is_probe(request.get_ref()) {
            *self.probes.lock() += 1;
            if let Some(status) = self.probe_refusal.lock().clone() {
                return Err(status);
            }
            let header = Some(header((*self.revision.lock()).max(1)));
            return Ok(Response::new(v1::RangeResponse { header, ..Default::default() }));
        }
        let header = match self.next(Asked::Range(request.get_ref().clone()), request.metadata()) {
            Step::Range(response) => return Ok(Response::new(response)),
            Step::Answer(header) => Some(header),
            Step::AnswerAfter(pause) => {
                tokio::time::sleep(pause).await;
                Some(header(1))
            }
            Step::Fail(status) => return Err(status),
            Step::Hang => future::pending().await,
            Step::Stream(..) => panic!("the script has a step of another call"),
        };
        Ok(Response::new(v1::RangeResponse { header, ..v1::RangeResponse::default() }))
    }

    async fn put(
        &self,
        request: Request<v1::PutRequest>,
    ) -> Result<Response<v1::PutResponse>, Status> {
        let header = self.answer(Asked::Put(request.get_ref().clone()), &request).await?;
        Ok(Response::new(v1::PutResponse { header: Some(header), previous: None }))
    }

    async fn delete(
        &self,
        request: Request<v1::DeleteRequest>,
    ) -> Result<Response<v1::DeleteResponse>, Status> {
        let header = self.answer(Asked::Other, &request).await?;
        Ok(Response::new(v1::DeleteResponse { header: Some(header), deleted: 1, previous: vec![] }))
    }

    async fn transaction(
        &self,
        request: Request<v1::TransactionRequest>,
    ) -> Result<Response<v1::TransactionResponse>, Status> {
        let asked = Asked::Transaction(request.get_ref().clone());
        let header = Some(self.answer(asked, &request).await?);
        Ok(Response::new(v1::TransactionResponse { header, succeeded: true, results: vec![] }))
    }
}

#[async_trait]
impl watch::WatchService for Script {
    type WatchStream = stream::BoxStream<'static, Result<v1::WatchResponse, Status>>;

    async fn watch(
        &self,
        request: Request<v1::WatchRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        match self.next(Asked::Watch(request.get_ref().clone()), request.metadata()) {
            Step::Stream(messages, end) => {
                let messages = stream::iter(messages.into_iter().map(Ok));
                Ok(Response::new(match end {
                    End::Fail(status) => messages.chain(stream::iter([Err(status)])).boxed(),
                    End::Close => messages.boxed(),
                    End::Hang => messages.chain(stream::pending()).boxed(),
                }))
            }
            Step::Fail(status) => Err(status),
            Step::Hang => future::pending().await,
            // Used up: a stream that says nothing.
            Step::Answer(_) => Ok(Response::new(stream::pending().boxed())),
            Step::Range(_) | Step::AnswerAfter(_) => {
                panic!("the script has a step of another call")
            }
        }
    }
}

#[async_trait]
impl network::NetworkService for Script {
    async fn draw(
        &self,
        _: Request<v1::DrawNetworkRequest>,
    ) -> Result<Response<v1::DrawNetworkResponse>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn apply(
        &self,
        request: Request<v1::ApplyNetworkRequest>,
    ) -> Result<Response<v1::ApplyNetworkResponse>, Status> {
        let header = Some(self.answer(Asked::Other, &request).await?);
        let network = Some(v1::NetworkSummary {
            name: request.into_inner().name,
            generation: 1,
            partitions: 2,
            strategy: "round-robin".into(),
            ..v1::NetworkSummary::default()
        });
        let outcome = v1::ApplyOutcome::Created.into();
        Ok(Response::new(v1::ApplyNetworkResponse { header, outcome, network }))
    }

    async fn get(
        &self,
        request: Request<v1::GetNetworkRequest>,
    ) -> Result<Response<v1::GetNetworkResponse>, Status> {
        let header = Some(self.answer(Asked::Other, &request).await?);
        Ok(Response::new(v1::GetNetworkResponse { header, summary: None, network: None }))
    }

    async fn list(
        &self,
        request: Request<v1::ListNetworksRequest>,
    ) -> Result<Response<v1::ListNetworksResponse>, Status> {
        let header = Some(self.answer(Asked::Other, &request).await?);
        Ok(Response::new(v1::ListNetworksResponse { header, networks: vec![] }))
    }

    async fn delete(
        &self,
        request: Request<v1::DeleteNetworkRequest>,
    ) -> Result<Response<v1::DeleteNetworkResponse>, Status> {
        let header = Some(self.answer(Asked::Other, &request).await?);
        Ok(Response::new(v1::DeleteNetworkResponse { header, partitions: 2, connections: 1 }))
    }

    async fn plan(
        &self,
        request: Request<v1::PlanNetworkRequest>,
    ) -> Result<Response<v1::PlanNetworkResponse>, Status> {
        let header = Some(self.answer(Asked::Other, &request).await?);
        Ok(Response::new(v1::PlanNetworkResponse { header, ..Default::default() }))
    }

    async fn scale(
        &self,
        request: Request<v1::ScaleNetworkRequest>,
    ) -> Result<Response<v1::ScaleNetworkResponse>, Status> {
        let header = Some(self.answer(Asked::Other, &request).await?);
        Ok(Response::new(v1::ScaleNetworkResponse { header, ..Default::default() }))
    }

    async fn plan_scale(
        &self,
        request: Request<v1::PlanScaleRequest>,
    ) -> Result<Response<v1::PlanScaleResponse>, Status> {
        let header = Some(self.answer(Asked::Other, &request).await?);
        Ok(Response::new(v1::PlanScaleResponse { header, ..Default::default() }))
    }
}

#[async_trait]
impl session::SessionService for Script {
    async fn list_locks(
        &self,
        _: Request<v1::ListLocksRequest>,
    ) -> Result<Response<v1::ListLocksResponse>, Status> {
        Err(Status::unimplemented(""))
    }

    type KeepAliveStream = stream::BoxStream<'static, Result<v1::KeepAliveResponse, Status>>;

    async fn open(
        &self,
        request: Request<v1::OpenSessionRequest>,
    ) -> Result<Response<v1::OpenSessionResponse>, Status> {
        let request = request.into_inner();
        self.asked.lock().push((Asked::Open(request.clone()), None));
        let delay = *self.sessions.open_delay.lock();
        if let Some(delay) = delay {
            tokio::time::sleep(delay).await;
        }
        if let Some(status) = self.sessions.refusals.lock().pop_front() {
            return Err(status);
        }
        let mut opened = self.sessions.opened.lock();
        *opened += 1;
        let session = Some(v1::SessionId { restore: 0, revision: *opened });
        let header = Some(header(1));
        Ok(Response::new(v1::OpenSessionResponse { header, session, ttl_ms: request.ttl_ms }))
    }

    async fn keep_alive(
        &self,
        request: Request<tonic::Streaming<v1::KeepAliveRequest>>,
    ) -> Result<Response<Self::KeepAliveStream>, Status> {
        let sessions = self.sessions.clone();
        let answers = request.into_inner().filter_map(move |request| {
            let sessions = sessions.clone();
            async move { sessions.answer(request.ok()?).await }
        });
        Ok(Response::new(answers.boxed()))
    }

    async fn close(
        &self,
        request: Request<v1::CloseSessionRequest>,
    ) -> Result<Response<v1::CloseSessionResponse>, Status> {
        self.asked.lock().push((Asked::Close(request.into_inner()), None));
        Ok(Response::new(v1::CloseSessionResponse { header: Some(header(1)), evicted: false }))
    }

    async fn list(
        &self,
        _request: Request<v1::ListSessionsRequest>,
    ) -> Result<Response<v1::ListSessionsResponse>, Status> {
        Ok(Response::new(v1::ListSessionsResponse { header: Some(header(1)), sessions: vec![] }))
    }
}
