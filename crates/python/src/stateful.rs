//! Shards with `load` and `save`. Rust decides when they run, and Python takes each call from a queue.

use std::sync::Arc;

use parking_lot::Mutex;
use pyo3::prelude::*;
use quorate::{JobError, ShardSet};
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use crate::{
    error::CallError,
    face::CallAdapter,
    runtime::InRuntime,
    shards::{Router, Shard},
};

type Outcome = Result<Py<PyAny>, String>;

/// One call of `preload`, `load` or `save`.
#[pyclass(frozen, module = "quorate")]
pub(crate) struct StateCall {
    face: CallAdapter,
    #[pyo3(get)]
    kind: &'static str,
    #[pyo3(get)]
    number: u32,
    shard: InRuntime<Option<quorate::Shard>>,
    state: Option<Arc<Py<PyAny>>>,
    reply: InRuntime<Mutex<Option<oneshot::Sender<Outcome>>>>,
}

/// This copy's share of a shard set with state.
#[pyclass(frozen, module = "quorate")]
pub(crate) struct StatefulShards {
    face: CallAdapter,
    shared: InRuntime<Arc<Shared>>,
}

struct Shared {
    shards: quorate::StatefulShards<Py<PyAny>>,
    calls: tokio::sync::Mutex<mpsc::Receiver<StateCall>>,
    stopped: CancellationToken,
}

/// The sending side of the queue of calls.
#[derive(Clone)]
struct Calls(mpsc::Sender<StateCall>, CallAdapter);

impl Calls {
    async fn call(
        self,
        kind: &'static str,
        number: u32,
        shard: Option<quorate::Shard>,
        state: Option<Arc<Py<PyAny>>>,
    ) -> Result<Py<PyAny>, JobError> {
        let (reply, outcome) = oneshot::channel();
        let (shard, reply) = (InRuntime::new(shard), InRuntime::new(Mutex::new(Some(reply))));
        let call = StateCall { face: self.1, kind, number, shard, state, reply };
        self.0.send(call).await.map_err(|_| "the shards were dropped")?;
        Ok(outcome.await??)
    }
}

#[pymethods]
impl StateCall {
    fn arguments(&self, py: Python<'_>) -> PyResult<(Option<Shard>, Option<Py<PyAny>>)> {
        let shard = self.shard.checked()?.clone().map(|shard| Shard::new(shard, self.face));
        Ok((shard, self.state.as_ref().map(|state| state.clone_ref(py))))
    }

    fn finish(&self, state: Py<PyAny>, error: Option<String>) -> PyResult<()> {
        if let Some(reply) = self.reply.checked()?.lock().take() {
            // Nobody waits for a call that has timed out.
            drop(reply.send(error.map_or(Ok(state), Err)));
        }
        Ok(())
    }
}

impl StatefulShards {
    pub(crate) async fn serve(
        set: ShardSet,
        address: String,
        warm_up: Option<std::time::Duration>,
        face: CallAdapter,
    ) -> Result<Self, CallError> {
        let (sender, calls) = mpsc::channel(1);
        let [load, save, preload] = [(); 3].map(|()| Calls(sender.clone(), face));
        let mut set = set.with_state(
            move |shard, state: Option<Py<PyAny>>| {
                load.clone().call("load", shard.number(), Some(shard), state.map(Arc::new))
            },
            move |shard, state| {
                let saved = save.clone().call("save", shard.number(), Some(shard), Some(state));
                async move { saved.await.map(drop) }
            },
        );
        if let Some(timeout) = warm_up {
            set = set.warm_up(timeout, move |number| {
                preload.clone().call("preload", number, None, None)
            });
        }
        let shards = set.serve_at(address).await?;
        let shared = Shared { shards, calls: calls.into(), stopped: CancellationToken::new() };
        Ok(Self { face, shared: InRuntime::new(Arc::new(shared)) })
    }
}

#[pymethods]
impl StatefulShards {
    fn router(&self) -> PyResult<Router> {
        Ok(Router::new(self.shared.checked()?.shards.router(), self.face))
    }

    fn owned(&self) -> PyResult<Vec<Shard>> {
        let owned = self.shared.checked()?.shards.owned();
        Ok(owned.into_iter().map(|shard| Shard::new(shard, self.face)).collect())
    }

    /// Waits for the next call. Yields `None` once this copy has left.
    fn next_call(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let shared = self.shared.checked()?.clone();
        self.face.run(py, async move {
            let mut calls = shared.calls.lock().await;
            Ok(shared.stopped.run_until_cancelled(calls.recv()).await.flatten())
        })
    }

    fn stop(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        self.face.close(py, || {
            let shared = Arc::clone(&self.shared);
            // A task of its own, so that the saves continue if the caller is cancelled.
            let stop = async move {
                let _stopped = shared.stopped.clone().drop_guard();
                shared.shards.stop().await
            };
            async move { Ok(tokio::spawn(stop).await.unwrap_or(Err(quorate::Error::Stopped))?) }
        })
    }
}
