//! Singletons. A proxy job in the `quorate` crate represents the Python job, and runs as long as it
//! does.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use parking_lot::Mutex;
use pyo3::prelude::*;
use quorate::SingletonContext;
use tokio::{sync::mpsc, time::timeout};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::{client::seconds, face::CallAdapter, runtime::InRuntime, transaction::Transaction};

/// This copy's candidacy for a singleton.
#[pyclass(frozen, module = "quorate")]
pub(crate) struct Singleton {
    face: CallAdapter,
    singleton: InRuntime<Mutex<Option<quorate::Singleton>>>,
    runs: InRuntime<Arc<tokio::sync::Mutex<mpsc::Receiver<Run>>>>,
    /// Cancelled when Python must end its job and start no new one.
    interrupted: CancellationToken,
}

/// One run of the job. This copy resigns when it is finished or dropped.
#[pyclass(frozen, module = "quorate")]
pub(crate) struct Run {
    face: CallAdapter,
    context: InRuntime<SingletonContext>,
    /// Cancelled when the job must end.
    ending: CancellationToken,
    /// Cancelled when this copy no longer leads.
    dropped: CancellationToken,
    /// Whether the job has asked for a stop notice, so that a stop does not cancel it.
    wants_notice: Arc<AtomicBool>,
    running: InRuntime<Mutex<Option<DropGuard>>>,
}

impl Singleton {
    /// Must be called within the runtime.
    pub(crate) fn start(client: &quorate::Client, name: &str, face: CallAdapter) -> Self {
        let ((sender, runs), interrupted) = (mpsc::channel(1), CancellationToken::new());
        let parent = interrupted.clone();
        let singleton = client.singleton(name, move |context| {
            let (sender, ending) = (sender.clone(), parent.child_token());
            async move {
                let (_end, finished) = (ending.clone().drop_guard(), CancellationToken::new());
                let dropped = CancellationToken::new();
                let _leading = dropped.clone().drop_guard();
                let running = InRuntime::new(Mutex::new(Some(finished.clone().drop_guard())));
                let (context, wants_notice) = (InRuntime::new(context), Arc::default());
                let run = Run { face, context, ending, dropped, wants_notice, running };
                // A run that is never received is dropped, which finishes it.
                drop(sender.send(run).await);
                finished.cancelled().await;
                Ok(())
            }
        });
        let singleton = InRuntime::new(Mutex::new(Some(singleton)));
        Self { face, singleton, runs: InRuntime::new(Arc::new(runs.into())), interrupted }
    }
}

#[pymethods]
impl Singleton {
    /// Waits until this copy is the leader. Returns `None` if interrupted.
    fn next(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let (runs, interrupted) = (self.runs.checked()?.clone(), self.interrupted.clone());
        self.face.run(py, async move {
            let next = async {
                loop {
                    let run = runs.lock().await.recv().await?;
                    if !run.ending.is_cancelled() {
                        return Some(run);
                    }
                }
            };
            Ok(interrupted.run_until_cancelled(next).await.flatten())
        })
    }

    /// Raises the error of a denied campaign. Returns after `within` seconds without one, or if interrupted.
    fn check(&self, py: Python<'_>, within: Option<f64>) -> PyResult<Py<PyAny>> {
        let denied = self.singleton.checked()?.lock().as_ref().map(quorate::Singleton::denied);
        let interrupted = self.interrupted.clone();
        let within = within.map(seconds).transpose()?.unwrap_or(std::time::Duration::MAX);
        self.face.run(py, async move {
            let Some(denied) = denied else { return Ok(()) };
            match timeout(within, interrupted.run_until_cancelled(denied)).await {
                Ok(Some(error)) => Err(error.into()),
                Ok(None) | Err(_) => Ok(()),
            }
        })
    }

    /// Asks the job to end, keeping the leadership until it does. Returns false in a forked child,
    /// which has no job.
    fn interrupt(&self) -> bool {
        self.face.owner.check().map(|()| self.interrupted.cancel()).is_ok()
    }

    /// Stops the singleton and resigns.
    fn stop(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        self.face.close(py, || {
            let singleton = self.singleton.lock().take();
            async move {
                if let Some(singleton) = singleton {
                    singleton.stop().await;
                }
                Ok(())
            }
        })
    }
}

#[pymethods]
impl Run {
    #[getter]
    fn epoch(&self) -> (u64, u64) {
        let epoch = self.context.epoch();
        (epoch.restore.get(), epoch.revision.get())
    }

    #[getter]
    fn is_held(&self) -> bool {
        self.context.checked().is_ok_and(SingletonContext::is_held)
    }

    fn transaction(&self, py: Python<'_>, transaction: Transaction<'_>) -> PyResult<Py<PyAny>> {
        transaction.commit(py, self.context.checked()?.transaction(), self.face)
    }

    /// Waits up to `within` seconds until the job must end. Returns whether it must.
    fn lost(&self, py: Python<'_>, within: Option<f64>) -> PyResult<Py<PyAny>> {
        let (context, ending) = (self.context.checked()?.clone(), self.ending.clone());
        let within = within.map(seconds).transpose()?.unwrap_or(std::time::Duration::MAX);
        self.face.run(py, async move {
            Ok(timeout(within, ending.cancelled()).await.is_ok() || !context.is_held())
        })
    }

    /// Returns whether the job must end. From now on, a stop gives it time to return.
    fn is_stopping(&self) -> bool {
        self.wants_notice.store(true, Ordering::Relaxed);
        !self.is_held() || self.ending.is_cancelled()
    }

    /// Waits until the job must be cancelled.
    fn cancelled(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let (ending, dropped) = (self.ending.clone(), self.dropped.clone());
        let wants_notice = self.wants_notice.clone();
        self.face.run(py, async move {
            ending.cancelled().await;
            if wants_notice.load(Ordering::Relaxed) {
                dropped.cancelled().await;
            }
            Ok(())
        })
    }

    fn finish(&self) {
        if let Ok(running) = self.running.checked() {
            running.lock().take();
        }
    }
}
