//! Shards and routers: thin wrappers of those of the crate `quorate`.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use futures::future::join_all;
use parking_lot::Mutex;
use pyo3::{
    exceptions::{PyAttributeError, PyRuntimeError, PyTypeError},
    prelude::*,
};
use quorate::{
    Route, ShardEvent, ShardGuard, ShardId, ShardSet, WarmUps,
    internal::{guard_holding, number_of_key, route_holding, task_released},
};
use tokio::{
    sync::{mpsc, oneshot},
    time::timeout,
};
use tokio_util::sync::DropGuard;

use crate::{
    client::seconds,
    error::CallError,
    face::{CallAdapter, wait},
    pools::{UnitNames, unit_names},
    record::Record,
    runtime::InRuntime,
    shard_sets::{Amounts, Labels},
    state::State,
    text::Text,
    transaction::Transaction,
};

/// A shard's number, or its name in a named set.
#[derive(Clone, FromPyObject, IntoPyObject)]
pub(crate) enum NumberOrName {
    Number(u32),
    Name(String),
}

impl NumberOrName {
    /// `number` is called only for a hashed shard.
    pub(crate) fn of(is_named: bool, name: &str, number: impl FnOnce() -> u32) -> Self {
        if is_named { Self::Name(name.to_owned()) } else { Self::Number(number()) }
    }

    /// Returns the value of a property `number`, which a named shard does not have.
    pub(crate) fn number(&self) -> PyResult<u32> {
        match self {
            Self::Number(number) => Ok(*number),
            Self::Name(name) => Err(PyAttributeError::new_err(format!(
                "shard {name:?} is in a named set, and has no number; use `name` or `lineage`"
            ))),
        }
    }
}

impl From<NumberOrName> for ShardId<'static> {
    fn from(id: NumberOrName) -> Self {
        match id {
            NumberOrName::Number(number) => number.into(),
            NumberOrName::Name(name) => name.into(),
        }
    }
}

/// Returns the handle of a hashed set, or without a count that of a named one.
pub(crate) fn shard_set(client: &quorate::Client, name: &str, count: Option<u32>) -> ShardSet {
    count.map_or_else(|| client.named_shards(name), |count| client.shards(name, count))
}

/// One shard in one epoch. It may hold a guard, which delays the shard's handoff until it is released.
#[pyclass(frozen, module = "quorate")]
pub(crate) struct Shard {
    face: CallAdapter,
    shard: InRuntime<(quorate::Shard, Mutex<Option<ShardGuard>>)>,
}

/// The owner of a shard in one epoch. See `Router.peer`.
#[pyclass(frozen, eq, module = "quorate")]
#[derive(PartialEq)]
pub(crate) struct Peer(quorate::Peer);

#[pymethods]
impl Peer {
    /// The shard, such as `totals/3`.
    #[getter]
    fn partition(&self) -> String {
        self.0.partition().to_string()
    }

    /// The address that the owner has registered.
    #[getter]
    fn address(&self) -> &str {
        self.0.address()
    }

    /// The owner's fencing token.
    #[getter]
    fn token(&self) -> i64 {
        self.0.epoch().token()
    }

    fn __repr__(&self) -> String {
        format!("Peer({} at {}, token {})", self.partition(), self.address(), self.token())
    }
}

/// A shard that is about to move here.
#[pyclass(frozen, module = "quorate")]
pub(crate) struct WarmUp {
    face: CallAdapter,
    id: NumberOrName,
    #[pyo3(get)]
    name: String,
    warm_up: InRuntime<Mutex<Option<quorate::WarmUp>>>,
}

#[pymethods]
impl WarmUp {
    #[getter]
    fn number(&self) -> PyResult<u32> {
        self.id.number()
    }

    fn ready(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let warm_up = self.warm_up.checked()?.lock().take();
        let warm_up =
            warm_up.ok_or_else(|| PyRuntimeError::new_err("ready can be called only once"))?;
        self.face.run(py, async move { Ok(warm_up.ready().await) })
    }
}

/// The options of one copy, from a dictionary. Durations are in seconds.
#[derive(FromPyObject)]
#[pyo3(from_item_all)]
pub(crate) struct ShardOptions {
    pub(crate) ttl: f64,
    handoff_timeout: f64,
    force_stop_after: Option<f64>,
    identity: Option<String>,
    capacity: Option<u32>,
    zone: Option<String>,
    restart_grace: Option<f64>,
    pub(crate) warm_up: Option<f64>,
    release_deadline: Option<f64>,
    pub(crate) load_timeout: Option<f64>,
    pub(crate) save_every: Option<f64>,
    pub(crate) periodic_saves: bool,
    pub(crate) has_task: bool,
    resizable: bool,
    pub(crate) standbys: Option<u32>,
    labels: Labels,
    amounts: Amounts,
    units: UnitNames,
    needs: Amounts,
    requires: Labels,
    pool: Option<String>,
    tenant: Option<String>,
}

impl ShardOptions {
    pub(crate) fn apply(self, mut set: ShardSet) -> PyResult<ShardSet> {
        for (name, value) in self.labels {
            set = set.label(name, value);
        }
        for (resource, amount) in self.amounts {
            set = set.resource(&resource, amount);
        }
        for (resource, units) in self.units {
            set = set.units(&resource, units);
        }

        for (resource, amount) in self.needs {
            set = set.needs(&resource, amount);
        }
        for (name, value) in self.requires {
            set = set.requires(name, value);
        }
        if let Some(pool) = &self.pool {
            set = set.pool(pool);
        }
        if let Some(tenant) = &self.tenant {
            set = set.tenant(tenant);
        }

        let duration = |value: Option<f64>| value.map(seconds).transpose();
        let set = set.handoff_timeout(seconds(self.handoff_timeout)?);
        let set =
            duration(self.force_stop_after)?.into_iter().fold(set, ShardSet::force_stop_after);
        let set = if self.resizable { set.resizable() } else { set };
        let set = self.identity.into_iter().fold(set, ShardSet::identity);
        let set = self.capacity.into_iter().fold(set, ShardSet::capacity);
        let set = self.zone.into_iter().fold(set, ShardSet::zone);
        let set = duration(self.restart_grace)?.into_iter().fold(set, ShardSet::restart_grace);
        let set = duration(self.warm_up)?.into_iter().fold(set, ShardSet::warm_up);
        Ok(duration(self.release_deadline)?.into_iter().fold(set, ShardSet::release_deadline))
    }
}

/// Finds the owners of keys.
#[pyclass(frozen, module = "quorate")]
pub(crate) struct Router {
    face: CallAdapter,
    router: InRuntime<quorate::Router>,
}

/// This copy's share of a shard set. A task owns it, so that it can be stopped while a caller waits
/// for an event.
///
/// Python waits until an event is ready and takes it afterwards, so a cancelled wait loses none.
#[pyclass(frozen, module = "quorate")]
pub(crate) struct Shards {
    face: CallAdapter,
    router: InRuntime<quorate::Router>,
    /// The task's request queue. Each caller has at most one request in it.
    requests: InRuntime<mpsc::UnboundedSender<Request>>,
    ready: InRuntime<Ready>,
    warm_ups: InRuntime<WarmUps>,
    /// Warm-ups that Python has not taken yet. Dropping one would report it ready.
    unread_warm_ups: InRuntime<Arc<Mutex<VecDeque<quorate::WarmUp>>>>,
}

/// Events that Python has not taken yet. `None` marks the end.
type Ready = Arc<Mutex<VecDeque<Result<Option<ShardEvent>, CallError>>>>;
/// A local shard, or the address of its owner.
type Routed = (Option<Shard>, Option<String>);

/// A `Sender<()>` is dropped when its request is done.
enum Request {
    Fill(oneshot::Sender<()>),
    Owned(oneshot::Sender<Vec<quorate::Shard>>),
    IsReady(oneshot::Sender<bool>),
    Stop,
    Leave(oneshot::Sender<()>),
}

impl Shard {
    pub(crate) fn new(shard: quorate::Shard, face: CallAdapter) -> Self {
        Self { face, shard: InRuntime::new((shard, Mutex::default())) }
    }

    fn guarded(guard: ShardGuard, face: CallAdapter) -> Self {
        let shard = quorate::Shard::clone(&guard);
        Self { face, shard: InRuntime::new((shard, Mutex::new(Some(guard)))) }
    }
}

#[pymethods]
impl Shard {
    #[getter]
    fn number(&self) -> PyResult<u32> {
        let shard = &self.shard.0;
        NumberOrName::of(shard.is_named(), shard.name(), || shard.number()).number()
    }

    #[getter]
    fn name(&self) -> &str {
        self.shard.0.name()
    }

    #[getter]
    fn epoch(&self) -> (u64, u64) {
        let epoch = self.shard.0.epoch();
        (epoch.restore.get(), epoch.revision.get())
    }

    #[getter]
    fn is_owned(&self) -> bool {
        self.shard.checked().is_ok_and(|(shard, _)| shard.is_owned())
    }

    #[getter]
    fn is_leaving(&self) -> bool {
        self.shard.checked().map_or(true, |(shard, _)| shard.is_leaving())
    }

    #[getter]
    fn lineage(&self) -> Vec<String> {
        self.shard.0.lineage()
    }

    #[getter]
    fn units(&self) -> UnitNames {
        unit_names(self.shard.0.all_units())
    }

    fn contains(&self, key: Text) -> bool {
        self.shard.0.contains(key.0)
    }

    fn report_lagging(&self, standby: &str) -> PyResult<()> {
        self.shard.checked().map(|(shard, _)| shard.report_lagging(standby))
    }

    /// Waits up to `within` seconds until the shard is leaving. Returns whether it is.
    fn leaving(&self, py: Python<'_>, within: Option<f64>) -> PyResult<Py<PyAny>> {
        let shard = self.shard.checked()?.0.clone();
        let within = within.map(seconds).transpose()?.unwrap_or(Duration::MAX);
        self.face.run(py, async move {
            let is_leaving = timeout(within, shard.leaving()).await.is_ok();
            task_released(&shard).await;
            Ok(is_leaving)
        })
    }

    fn give_back(&self, error: &str) -> PyResult<()> {
        self.shard.checked().map(|(shard, _)| shard.give_back(error))
    }

    fn put_blob(&self, py: Python<'_>, key: String, value: Text) -> PyResult<Py<PyAny>> {
        let shard = self.shard.checked()?.0.clone();
        self.face.run(py, async move { Ok(shard.put_blob(&key, value.0).await?) })
    }

    fn get_blob(&self, py: Python<'_>, key: String) -> PyResult<Py<PyAny>> {
        let shard = self.shard.checked()?.0.clone();
        self.face.run(py, async move { Ok(shard.get_blob(&key).await?) })
    }

    /// Returns the state of a routed shard, if its set has one.
    fn state(&self, py: Python<'_>) -> PyResult<Option<Py<PyAny>>> {
        let guard = self.shard.checked()?.1.lock();
        let state = guard.as_ref().and_then(quorate::internal::state_of::<State>);
        Ok(state.map(|state| state.object(py)))
    }

    fn get(&self, py: Python<'_>, key: Text) -> PyResult<Py<PyAny>> {
        let (shard, key) = (self.shard.checked()?.0.clone(), quorate_core::Key::entry(key.0));
        self.face.run(py, async move {
            Ok(shard.get(key.clone()).await?.and_then(|found| Record::new(&key, &found)))
        })
    }

    fn transaction(&self, py: Python<'_>, transaction: Transaction<'_>) -> PyResult<Py<PyAny>> {
        transaction.commit(py, self.shard.checked()?.0.transaction(), self.face)
    }

    fn report_load(&self, load: f64) -> PyResult<()> {
        self.shard.checked().map(|(shard, _)| shard.report_load(load))
    }

    fn report_up(&self, peer: &Peer) -> PyResult<()> {
        self.shard.checked().map(|(shard, _)| shard.report_up(&peer.0))
    }

    fn report_broken(&self, peer: &Peer, error: &str) -> PyResult<()> {
        self.shard.checked().map(|(shard, _)| shard.report_broken(&peer.0, error))
    }

    fn release(&self) {
        if let Ok((_, guard)) = self.shard.checked() {
            guard.lock().take();
        }
    }
}

impl Router {
    pub(crate) fn new(router: quorate::Router, face: CallAdapter) -> Self {
        Self { face, router: InRuntime::new(router) }
    }
}

#[pymethods]
impl Router {
    fn shard_of(&self, key: Text) -> PyResult<u32> {
        number_of_key(&self.router, &key.0)
            .ok_or_else(|| PyTypeError::new_err("the shards of a named set have no numbers"))
    }

    fn try_route(&self, key: Text) -> PyResult<Option<Routed>> {
        Ok(self.router.checked()?.try_route(key.0).map(|route| routed(route, self.face)))
    }

    fn try_peer(&self, key: Text) -> PyResult<Option<Peer>> {
        Ok(self.router.checked()?.try_peer(key.0).map(Peer))
    }

    fn peer(&self, py: Python<'_>, key: Text) -> PyResult<Py<PyAny>> {
        let router = self.router.checked()?.clone();
        self.face.run(py, async move { Ok(Peer(router.peer(key.0).await?)) })
    }

    fn guard(&self, id: NumberOrName) -> PyResult<Option<Shard>> {
        Ok(self.router.checked()?.guard(id).map(|guard| Shard::guarded(guard, self.face)))
    }

    /// `held` are the shards whose guards the request has.
    fn wait_for_guard(
        &self,
        py: Python<'_>,
        id: NumberOrName,
        held: Vec<PyRef<'_, Shard>>,
    ) -> PyResult<Py<PyAny>> {
        let held: Vec<_> = held.iter().map(|shard| shard.shard.0.clone()).collect();
        let router = self.router.checked()?.clone();
        let face = self.face;
        face.run(py, async move {
            let guard = guard_holding(&router, &id.into(), &held).await;
            Ok(guard.map(|guard| Shard::guarded(guard, face)))
        })
    }

    fn wait_for_move(
        &self,
        py: Python<'_>,
        key: Text,
        owner: String,
        timeout: f64,
    ) -> PyResult<Py<PyAny>> {
        let (router, limit) = (self.router.checked()?.clone(), seconds(timeout)?);
        self.face.run(py, async move { Ok(router.wait_for_move(key.0, &owner, limit).await) })
    }

    /// `held` are the shards whose guards the request has.
    fn route(&self, py: Python<'_>, key: Text, held: Vec<PyRef<'_, Shard>>) -> PyResult<Py<PyAny>> {
        let held: Vec<_> = held.iter().map(|it| it.shard.0.clone()).collect();
        let (router, face) = (self.router.checked()?.clone(), self.face);
        face.run(py, async move { Ok(routed(route_holding(&router, &key.0, &held).await?, face)) })
    }
}

fn routed(route: Route, face: CallAdapter) -> Routed {
    match route {
        Route::Local(guard) => (Some(Shard::guarded(guard, face)), None),
        Route::Remote(address) => (None, Some(address.to_string())),
    }
}

impl Shards {
    /// Must be called within the runtime. Dropping the result hands the shards off in the background.
    /// `calls` is dropped once this copy has left.
    pub(crate) fn new(shards: quorate::Shards, calls: DropGuard, face: CallAdapter) -> Self {
        let ((requests, received), ready) = (mpsc::unbounded_channel(), Ready::default());
        let (router, warm_ups) =
            (InRuntime::new(shards.router()), InRuntime::new(shards.warm_ups()));
        tokio::spawn(serve(shards, received, ready.clone(), calls));
        Self {
            face,
            router,
            warm_ups,
            unread_warm_ups: InRuntime::new(Arc::default()),
            requests: InRuntime::new(requests),
            ready: InRuntime::new(ready),
        }
    }

    /// Sends a request to the task. Yields `None` if the request finished without a reply, or this
    /// copy has left.
    fn ask<T, F>(&self, request: F) -> impl Future<Output = Option<T>> + use<T, F>
    where
        F: FnOnce(oneshot::Sender<T>) -> Request,
    {
        let (requests, (reply, replied)) = (self.requests.clone(), oneshot::channel());
        async move {
            requests.send(request(reply)).ok()?;
            replied.await.ok()
        }
    }
}

#[pymethods]
impl Shards {
    fn router(&self) -> PyResult<Router> {
        Ok(Router::new(self.router.checked()?.clone(), self.face))
    }

    /// Returns the owned shards. Waits only for the task, never for the cluster.
    fn owned(&self, py: Python<'_>) -> PyResult<Vec<Shard>> {
        self.face.owner.check()?;
        let owned = wait(py, self.ask(Request::Owned))?.unwrap_or_default();
        Ok(owned.into_iter().map(|shard| Shard::new(shard, self.face)).collect())
    }

    fn is_ready(&self, py: Python<'_>) -> PyResult<bool> {
        self.face.owner.check()?;
        Ok(wait(py, self.ask(Request::IsReady))?.unwrap_or(false))
    }

    /// Waits until `take` has an event to return.
    fn fill(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let filled = self.ask(Request::Fill);
        self.face.run(py, async move { Ok(filled.await) })
    }

    /// Returns the next event's kind and shard, or `None` if no event is ready. The shard is `None`
    /// at the end. Fails once if the set was replaced.
    fn take(&self, py: Python<'_>) -> PyResult<Option<(&'static str, Option<Shard>)>> {
        let event = self.ready.checked()?.lock().pop_front();
        let event = event.transpose().map_err(|error| error.into_exception(py))?;
        Ok(event.map(|event| match event {
            Some(ShardEvent::Gained(shard)) => ("gained", Some(Shard::new(shard, self.face))),
            Some(ShardEvent::Leaving(guard)) => ("leaving", Some(Shard::guarded(guard, self.face))),
            Some(ShardEvent::Lost(shard)) => ("lost", Some(Shard::new(shard, self.face))),
            None => {
                self.ready.lock().push_back(Ok(None));
                ("", None)
            }
        }))
    }

    /// Waits for another warm-up for `take_warm_up`. Yields false once this copy is leaving.
    fn fill_warm_ups(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let warm_ups = self.warm_ups.checked()?.clone();
        let unread = self.unread_warm_ups.checked()?.clone();
        self.face.run(py, async move {
            let Some(warm_up) = warm_ups.next().await else { return Ok(false) };
            unread.lock().push_back(warm_up);
            Ok(true)
        })
    }

    fn take_warm_up(&self) -> PyResult<Option<WarmUp>> {
        let warm_up = self.unread_warm_ups.checked()?.lock().pop_front();
        Ok(warm_up.map(|it| WarmUp {
            face: self.face,
            id: NumberOrName::of(it.is_named(), it.name(), || it.number()),
            name: it.name().to_owned(),
            warm_up: InRuntime::new(Mutex::new(Some(it))),
        }))
    }

    fn stop(&self) {
        // The send fails if this copy has already left.
        let _ = self.requests.checked().map(|requests| requests.send(Request::Stop));
    }

    fn leave(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let left = self.ask(Request::Leave);
        self.face.close(py, || async move {
            left.await;
            Ok(())
        })
    }
}

/// Serves requests. Reads an event only while Python waits for one, because after the first read,
/// every handoff waits for the reader.
async fn serve(
    mut shards: quorate::Shards,
    mut requests: mpsc::UnboundedReceiver<Request>,
    ready: Ready,
    _calls: DropGuard,
) {
    let mut waiting: Vec<oneshot::Sender<()>> = Vec::new();
    let _leaving = loop {
        let is_awaited = !waiting.is_empty();
        tokio::select! {
            biased;
            // A `Leaving` that nobody takes would hold its shard for good.
            _ = join_all(waiting.iter_mut().map(oneshot::Sender::closed)), if is_awaited => waiting.clear(),
            event = shards.try_next(), if is_awaited => {
                ready.lock().push_back(event.map_err(CallError::from));
                waiting.clear();
            }
            request = requests.recv() => match request {
                Some(Request::Fill(reply)) => {
                    waiting.retain(|it| !it.is_closed());
                    waiting.extend(ready.lock().is_empty().then_some(reply));
                }
                Some(Request::Owned(reply)) => drop(reply.send(shards.owned())),
                Some(Request::IsReady(reply)) => _ = reply.send(shards.is_ready()),
                Some(Request::Stop) => shards.stop(),
                Some(Request::Leave(reply)) => break Some(reply),
                None => break None,
            },
        }
    };
    *ready.lock() = VecDeque::from([Ok(None)]);
    drop((waiting, requests));
    shards.leave().await;
}
