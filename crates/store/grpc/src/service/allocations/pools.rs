//! `PoolService`: changes of pools, leases, and why requests wait.

use std::{collections::BTreeMap, ops::Bound, sync::Arc, time::Duration};

use futures::stream::BoxStream;
use quorate_core::{
    AllocationId, Command, KeyRange, Name, Need, PoolChange, Reply, Revision, SessionId,
    internal::lease::{Acquire, DEFAULT_TENANT, PoolCommand, Use},
};
use quorate_plan::internal::{Wait, describe_waits};
use quorate_proto::{
    ConvertError,
    convert::{self, pool::allocation_id, record::resources, write::required_session},
    v1::{self, pool_service_server::PoolService},
};
use tokio::{sync::Mutex, time::Instant};
use tonic::{Request, Response, Status, Streaming, async_trait};

use super::acquire;
use crate::{
    rpc::status,
    service::{
        Context,
        call::{caller::Caller, write::Sender},
        sessions::Sessions,
    },
    watch::Watches,
};

/// How old the reasons may be that waiting holders are told. Planning a pool for each of them would cost too much.
pub(crate) const WAITS_AGE_MAX: Duration = Duration::from_secs(1);
const PAGE_MAX: usize = 2_000;

type Waits = Arc<BTreeMap<AllocationId, Wait>>;
/// With the time and the revision at which they were found.
type Found = (Instant, Revision, Waits);
type Applied = Result<Response<v1::PoolResponse>, Status>;

/// Implements `PoolService`.
#[derive(Clone)]
pub(crate) struct Leases {
    pub(crate) context: Context,
    pub(crate) sessions: Sessions,
    pub(crate) watches: Watches,
    /// By pool.
    waits: Arc<Mutex<BTreeMap<Name, Found>>>,
}

#[async_trait]
impl PoolService for Leases {
    async fn create(&self, request: Request<v1::ChangePoolRequest>) -> Applied {
        self.change(request, PoolCommand::Create).await
    }

    async fn create_if_absent(&self, request: Request<v1::ChangePoolRequest>) -> Applied {
        self.change(request, PoolCommand::CreateIfAbsent).await
    }

    async fn set(&self, request: Request<v1::ChangePoolRequest>) -> Applied {
        self.change(request, PoolCommand::Set).await
    }

    type AcquireStream = BoxStream<'static, Result<v1::AcquireResponse, Status>>;

    async fn acquire(
        &self,
        request: Request<Streaming<v1::AcquireRequest>>,
    ) -> Result<Response<Self::AcquireStream>, Status> {
        let (requests, caller) = self.sessions.writer.open(request);
        acquire::serve(self.clone(), caller, requests).map(Response::new)
    }

    async fn enqueue(&self, request: Request<v1::EnqueueRequest>) -> Applied {
        let (request, caller) = self.sessions.writer.open(request);
        let session = required_session(request.session, "session")?;
        self.commit(self.lease_command(request.request, session)?, request.context, caller).await
    }

    async fn report_use(&self, request: Request<v1::ReportUseRequest>) -> Applied {
        let (request, caller) = self.sessions.writer.open(request);
        let read = |it: v1::AllocationUse| -> Result<Use, ConvertError> {
            let (id, amount) = (
                allocation_id(&it.allocation, "uses.allocation")?,
                resources(it.amount, "uses.amount")?,
            );
            Ok(Use { id, basis: Revision(it.basis), amount })
        };
        let uses = request.uses.into_iter().map(read).collect::<Result<_, _>>()?;
        let command = PoolCommand::Report(required_session(request.session, "session")?, uses);
        self.commit(command, request.context, caller).await
    }

    async fn list_waits(
        &self,
        request: Request<v1::ListWaitsRequest>,
    ) -> Result<Response<v1::ListWaitsResponse>, Status> {
        let (request, caller) = self.sessions.reader.open(request);
        let pool = convert::name(&request.pool, "pool")?;
        let id =
            |text: &str, field| (!text.is_empty()).then(|| allocation_id(text, field)).transpose();
        let (only, after) = (id(&request.allocation, "allocation")?, id(&request.after, "after")?);
        let needs = [Need::read(KeyRange::of_pool(&pool))];
        let (_, header) = self.sessions.reader.view(request.read, &caller, &needs).await?;
        let waits = self.waits(&pool, only.as_ref().or(after.as_ref()), caller.deadline).await?;
        let range = match only {
            Some(id) => (Bound::Included(id.clone()), Bound::Included(id)),
            None => (after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded),
        };
        let mut found = waits.range(range).map(|(id, wait)| wait_message(id, wait));
        let mut response = v1::ListWaitsResponse::default();
        (response.header, response.waits) =
            (Some(header.into()), found.by_ref().take(PAGE_MAX).collect());
        response.more = found.next().is_some();
        Ok(Response::new(response))
    }
}

impl Leases {
    pub(crate) fn new(context: &Context, sessions: Sessions, watches: Watches) -> Self {
        Self { context: context.clone(), sessions, watches, waits: Arc::default() }
    }

    async fn change(
        &self,
        request: Request<v1::ChangePoolRequest>,
        command: fn(Name, Box<PoolChange>) -> PoolCommand,
    ) -> Applied {
        let (mut request, caller) = self.sessions.writer.open(request);
        let (name, context) = (convert::name(&request.name, "name")?, request.context.take());
        self.commit(command(name, Box::new(request.try_into()?)), context, caller).await
    }

    async fn commit(
        &self,
        command: PoolCommand,
        context: Option<v1::WriteContext>,
        caller: Caller,
    ) -> Applied {
        let may_create = matches!(command, PoolCommand::CreateIfAbsent(..));
        let command = Command::Pool(command);
        let sender = Sender::new(context, &command, caller)?;
        let (header, reply) = self.sessions.writer.commit(command, &sender).await?;
        let mut response = v1::PoolResponse {
            header: Some(header.into()),
            created: may_create && reply == Reply::Changed { changed: 1 },
            ..Default::default()
        };
        if let Reply::RequestAllocation { id } = reply {
            response.allocation = id.to_string();
        }
        Ok(Response::new(response))
    }

    /// Returns why the requests of a pool wait. With `about`, a recent answer is reused if that request is older.
    pub(crate) async fn waits(
        &self,
        pool: &Name,
        about: Option<&AllocationId>,
        deadline: Instant,
    ) -> Result<Waits, Status> {
        let mut known = self.waits.lock().await;
        known.retain(|_, (at, ..)| at.elapsed() < WAITS_AGE_MAX);
        let covers = |revision: Revision| about.is_some_and(|it| it.number <= revision.get());
        if let Some((.., waits)) = known.get(pool).filter(|it| covers(it.1)) {
            return Ok(waits.clone());
        }
        let (coordinator, name) = (&self.context.coordinator, pool.clone());
        let (view, now_ms) = (coordinator.view(), self.now_ms());
        let revision = view.state.revision();
        let described =
            coordinator.planner().ask(deadline, move || describe_waits(&view.state, &name, now_ms));
        let waits = Arc::new(described.await.map_err(status::plan)?);
        known.insert(pool.clone(), (Instant::now(), revision, waits.clone()));
        Ok(waits)
    }

    /// Returns the command that requests a lease.
    pub(crate) fn lease_command(
        &self,
        message: Option<v1::LeaseRequest>,
        session: SessionId,
    ) -> Result<PoolCommand, ConvertError> {
        let message = message.ok_or_else(|| ConvertError::new("request", "required"))?;
        let tenant = if message.tenant.is_empty() { DEFAULT_TENANT } else { &message.tenant };
        let lease = Acquire {
            pool: convert::name(&message.pool, "request.pool")?,
            tenant: convert::name(tenant, "request.tenant")?,
            amount: resources(Some(v1::Resources { amounts: message.amount }), "request.amount")?,
            priority: message.priority,
            session,
        };
        Ok(match message.job {
            Some(job) => PoolCommand::AcquireFor(lease, Box::new(job.into())),
            None => PoolCommand::Acquire(lease),
        })
    }

    pub(crate) fn now_ms(&self) -> u64 {
        let coordinator = &self.context.coordinator;
        coordinator.now_ms().max(coordinator.view().state.time_ms())
    }
}

pub(crate) fn wait_message(id: &AllocationId, wait: &Wait) -> v1::Wait {
    v1::Wait {
        allocation: id.to_string(),
        position: wait.position,
        reason: wait.reason.into(),
        message: wait.message.clone(),
    }
}
