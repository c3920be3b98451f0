//! Shards with `load`, `save` or a task. Rust decides when they run, and Python takes each call from a queue.

use std::{collections::BTreeSet, sync::Arc};

use futures::{FutureExt as _, future::join_all};
use parking_lot::Mutex;
use pyo3::prelude::*;
use quorate::{
    JobError, ShardGuard, ShardSet,
    internal::{Refusal, guard_of, is_lasting_rejection, lease_ends, loaded_in, paced_by},
    store::Epoch,
};
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::{
    client::seconds,
    error::CallError,
    face::{CallAdapter, wait},
    runtime::InRuntime,
    shards::{NumberOrName, Router, Shard, ShardOptions},
    standby::Standby,
    state::State,
};

type Outcome = Result<State, JobError>;

/// The saves and tasks that Python runs, by their kind, their shard, and the epoch in which that was loaded.
type Running = watch::Sender<BTreeSet<(&'static str, String, Epoch)>>;

/// Lasts until a save or task has returned in Python, where a cancelled one may continue. Until then the shard is not handed
/// off, and no second call of that kind starts.
struct Turn {
    running: Running,
    kind: &'static str,
    shard: ShardGuard,
}

impl Turn {
    async fn take(running: &Running, kind: &'static str, shard: &quorate::Shard) -> Self {
        let key = (kind, shard.name().to_owned(), loaded_in(shard));
        while !running.send_if_modified(|it| it.insert(key.clone())) {
            drop(running.subscribe().wait_for(|it| !it.contains(&key)).await);
        }
        Self { running: running.clone(), kind, shard: guard_of(shard) }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.running.send_if_modified(|it| {
            it.remove(&(self.kind, self.shard.name().to_owned(), loaded_in(&self.shard)))
        });
    }
}

/// What a call keeps until Python has finished it.
struct Pending {
    reply: oneshot::Sender<Outcome>,
    turn: Option<Turn>,
}

/// What a call is about.
#[derive(Clone)]
enum Subject {
    Id(NumberOrName),
    Shard(quorate::Shard),
    Standby(quorate::Standby),
}

/// One call of `preload`, `follow`, `load`, `save` or a shard's task, or a `probe`, which only returns.
#[pyclass(frozen, module = "quorate")]
pub(crate) struct StateCall {
    face: CallAdapter,
    #[pyo3(get)]
    kind: &'static str,
    subject: InRuntime<Subject>,
    state: Option<State>,
    pending: InRuntime<Mutex<Option<Pending>>>,
    /// Cancelled when Rust no longer waits for the call.
    dropped: CancellationToken,
    /// Cancelled when Python has been told to cancel the call because the lease has run out.
    interrupted: CancellationToken,
}

/// The receiving side of the queue of calls.
#[pyclass(frozen, module = "quorate")]
pub(crate) struct CallQueue {
    face: CallAdapter,
    calls: InRuntime<Arc<tokio::sync::Mutex<mpsc::Receiver<StateCall>>>>,
    ended: CancellationToken,
}

/// This copy's share of a shard set with state.
#[pyclass(frozen, module = "quorate")]
pub(crate) struct StatefulShards {
    face: CallAdapter,
    shards: InRuntime<Arc<quorate::StatefulShards<State>>>,
    /// Ends the queue of calls.
    ended: CancellationToken,
}

/// The sending side of the queue of calls.
#[derive(Clone)]
pub(crate) struct Calls {
    queue: mpsc::Sender<StateCall>,
    face: CallAdapter,
    running: Running,
}

impl Calls {
    pub(crate) fn new(face: CallAdapter) -> (Self, CallQueue) {
        let (sender, calls) = mpsc::channel(1);
        let calls = InRuntime::new(Arc::new(calls.into()));
        (
            Self { queue: sender, face, running: Running::default() },
            CallQueue { face, calls, ended: CancellationToken::new() },
        )
    }

    /// Runs a shard's task in Python.
    pub(crate) async fn task(
        self,
        shard: quorate::Shard,
        state: Option<State>,
    ) -> Result<(), JobError> {
        self.call("task", Subject::Shard(shard), state).await.map(drop)
    }

    /// Rust pauses a callback during a suspension by not polling this future. Python goes on, so it cancels the call instead, and
    /// this repeats it once it is polled again.
    async fn call(
        self,
        kind: &'static str,
        subject: Subject,
        state: Option<State>,
    ) -> Result<State, JobError> {
        loop {
            let interrupted = CancellationToken::new();
            let outcome =
                self.attempt(kind, subject.clone(), state.clone(), interrupted.clone()).await;
            if outcome.is_ok() || !interrupted.is_cancelled() {
                return outcome;
            }
        }
    }

    async fn attempt(
        &self,
        kind: &'static str,
        subject: Subject,
        state: Option<State>,
        interrupted: CancellationToken,
    ) -> Result<State, JobError> {
        let (reply, outcome) = oneshot::channel();
        let turn = match (&subject, kind) {
            (Subject::Shard(shard), "save" | "task") => {
                Some(Turn::take(&self.running, kind, shard).await)
            }
            _ => None,
        };
        let subject = InRuntime::new(subject);
        let pending = InRuntime::new(Mutex::new(Some(Pending { reply, turn })));
        let dropped = CancellationToken::new();
        let _waiting = dropped.clone().drop_guard();
        let call =
            StateCall { face: self.face, kind, subject, state, pending, dropped, interrupted };
        self.queue.send(call).await.map_err(|_| Refusal("the shards were dropped".to_owned()))?;
        outcome.await?
    }
}

#[pymethods]
impl StateCall {
    fn arguments(&self, py: Python<'_>) -> PyResult<(Option<Shard>, Option<Py<PyAny>>)> {
        let Subject::Shard(shard) = self.subject.checked()?.clone() else {
            return Ok((None, None));
        };
        Ok((Some(Shard::new(shard, self.face)), self.state.as_ref().map(|state| state.object(py))))
    }

    fn standby(&self) -> PyResult<Option<Standby>> {
        let Subject::Standby(standby) = self.subject.checked()?.clone() else { return Ok(None) };
        Ok(Some(Standby { face: self.face, standby: InRuntime::new(standby) }))
    }

    /// The shard's number, or its name in a named set.
    #[getter]
    fn id(&self) -> NumberOrName {
        match &*self.subject {
            Subject::Id(id) => id.clone(),
            Subject::Shard(it) => NumberOrName::of(it.is_named(), it.name(), || it.number()),
            Subject::Standby(it) => NumberOrName::of(it.is_named(), it.name(), || it.number()),
        }
    }

    /// `rejection` is the reason for which the cluster has rejected a request, if that is the error.
    #[pyo3(signature = (state, error, rejection=None))]
    fn finish(
        &self,
        state: Option<Py<PyAny>>,
        error: Option<String>,
        rejection: Option<&str>,
    ) -> PyResult<()> {
        let error = error.map(|error| match rejection {
            Some(reason) if is_lasting_rejection(reason) => Refusal(error).into(),
            _ => JobError::from(error),
        });
        if let Some(Pending { reply, turn }) = self.pending.checked()?.lock().take() {
            drop(turn);
            // Nobody waits for a call that has timed out.
            drop(reply.send(error.map_or(Ok(State::new(state)), Err)));
        }
        Ok(())
    }

    /// Waits until Rust no longer waits for the call, or the lease of a load or save has run out.
    fn cancelled(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let dropped = self.dropped.clone();
        let interrupted = self.interrupted.clone();
        let leased = match self.subject.checked()? {
            Subject::Shard(shard) if self.kind != "task" => Some(shard.clone()),
            _ => None,
        };
        self.face.run(py, async move {
            match leased {
                Some(shard) => {
                    if dropped.run_until_cancelled(lease_ends(&shard)).await.is_some() {
                        interrupted.cancel();
                    }
                }
                None => dropped.cancelled().await,
            }
            Ok(())
        })
    }
}

impl CallQueue {
    /// Returns a guard that ends the queue when it is dropped.
    pub(crate) fn end_guard(&self) -> DropGuard {
        self.ended.clone().drop_guard()
    }
}

#[pymethods]
impl CallQueue {
    /// Waits for the next call. Yields `None` once this copy has left.
    fn next(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let (calls, ended) = (self.calls.checked()?.clone(), self.ended.clone());
        let next = async move {
            loop {
                let call = calls.lock().await.recv().await?;
                if !call.dropped.is_cancelled() {
                    return Some(call);
                }
            }
        };
        self.face.run(py, async move { Ok(ended.run_until_cancelled(next).await.flatten()) })
    }
}

impl StatefulShards {
    pub(crate) fn serve(
        set: ShardSet,
        is_named: bool,
        address: String,
        options: ShardOptions,
        face: CallAdapter,
    ) -> PyResult<impl Future<Output = Result<(Self, CallQueue), CallError>>> {
        let ShardOptions {
            warm_up,
            load_timeout,
            save_every,
            periodic_saves,
            has_task,
            standbys,
            ..
        } = options;
        let (calls, queue) = Calls::new(face);
        let [load, save, preload, follow, probe] = [(); 5].map(|()| calls.clone());
        let set = options.apply(set)?.with_state(
            move |shard, state| load.clone().call("load", Subject::Shard(shard), state),
            move |shard, state| {
                let saved =
                    save.clone().call("save", Subject::Shard(shard), Some(State::clone(&state)));
                async move { saved.await.map(drop) }
            },
        );
        // Unlike the host's probe, this one also notices threads that compete for the GIL.
        let probe = move || {
            probe
                .clone()
                .call("probe", Subject::Id(NumberOrName::Number(0)), None)
                .map(drop)
                .boxed()
        };
        let mut set = paced_by(set.clone_preloaded(), Arc::new(probe));
        if let Some(timeout) = load_timeout {
            set = set.load_timeout(seconds(timeout)?);
        }
        if let Some(interval) = save_every {
            set = set.save_every(seconds(interval)?);
        }
        if !periodic_saves {
            set = set.without_periodic_saves();
        }
        if let Some(timeout) = warm_up {
            let preload = move |id| preload.clone().call("preload", Subject::Id(id), None);
            set = match is_named {
                true => set.warm_up_by_name(seconds(timeout)?, move |name| {
                    preload(NumberOrName::Name(name))
                }),
                false => set.warm_up(seconds(timeout)?, move |number| {
                    preload(NumberOrName::Number(number))
                }),
            };
        }
        if let Some(count) = standbys {
            set = set.standbys(count, move |it| {
                follow.clone().call("follow", Subject::Standby(it), None)
            });
        }
        if has_task {
            set = set.with_task(move |shard, state| {
                calls.clone().task(shard, Some(State::clone(&state)))
            });
        }
        Ok(async move {
            let shards = InRuntime::new(Arc::new(set.serve_at(address).await?));
            Ok((Self { face, shards, ended: queue.ended.clone() }, queue))
        })
    }
}

#[pymethods]
impl StatefulShards {
    fn router(&self) -> PyResult<Router> {
        Ok(Router::new(self.shards.checked()?.router(), self.face))
    }

    fn owned(&self) -> PyResult<Vec<Shard>> {
        let owned = self.shards.checked()?.owned();
        Ok(owned.into_iter().map(|shard| Shard::new(shard, self.face)).collect())
    }

    #[getter]
    fn is_ready(&self) -> bool {
        self.shards.checked().is_ok_and(|shards| shards.is_ready())
    }

    /// Yields the fields of `quorate.StateLoss`, or `None` once this copy has left.
    fn lost(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let shards = Arc::clone(self.shards.checked()?);
        let ended = self.ended.clone();
        self.face.run(py, async move {
            match ended.run_until_cancelled(shards.lost()).await {
                Some(quorate::Error::StateLost { shards, cause, names, .. }) => {
                    Ok(Some((shards, cause, names)))
                }
                Some(other) => Err(other.into()),
                None => Ok(None),
            }
        })
    }

    /// Stops these sets concurrently, from any thread. It blocks, and a loss is only logged.
    #[staticmethod]
    fn stop_all(py: Python<'_>, sets: Vec<PyRef<'_, Self>>) -> PyResult<()> {
        let mut stops = Vec::new();
        for set in &sets {
            let shards = Arc::clone(set.shards.checked()?);
            stops.push(async move { shards.stop().await });
        }
        wait(py, join_all(stops).map(drop))
    }

    fn stop(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        self.face.close(py, || {
            let (shards, ended) = (Arc::clone(&self.shards), self.ended.clone());
            // A task of its own, so that the saves continue if the caller is cancelled.
            let stop = async move {
                let _ended = ended.drop_guard();
                shards.stop().await
            };
            async move { Ok(tokio::spawn(stop).await.unwrap_or(Err(quorate::Error::Stopped))?) }
        })
    }
}
