//! Locks and elections.

use std::{future::Future, sync::Arc, time::Duration};

use bytes::Bytes;
use parking_lot::Mutex;
use pyo3::{prelude::*, types::PyString};
use quorate_client::{Client, Leadership, Lock, LockError, Session, internal::lock_in_own_session};
use quorate_core::{Epoch, Key, RestoreEpoch, Revision};
use tokio::time::timeout;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{
    error::CallError,
    face::CallAdapter,
    runtime::InRuntime,
    text::{Text, to_str},
};

/// The minimum timeout of a campaign, since becoming a candidate takes several calls.
const CANDIDACY: Duration = Duration::from_secs(1);

/// A held lock or leadership.
#[derive(Debug)]
pub(crate) enum Held {
    Lock(Lock),
    Leadership(Leadership),
}

impl Held {
    /// Campaigns in an election if `value` is given, and otherwise acquires a lock. `within` limits
    /// the wait.
    pub(crate) async fn take(
        client: &Client,
        session: &Session,
        queue: &str,
        value: Option<Bytes>,
        within: Option<Duration>,
        is_own_session: bool,
    ) -> Result<Self, LockError> {
        Ok(match (value, within) {
            (None, _) if is_own_session => {
                Self::Lock(lock_in_own_session(session, queue, within).await?)
            }
            (Some(value), None) => Self::Leadership(session.campaign_at(queue, value).await?),
            (Some(_), Some(Duration::ZERO)) if client.leader_at(queue).await?.is_some() => {
                return Err(LockError::Timeout);
            }
            (Some(value), Some(limit)) => {
                let limit = limit.max(CANDIDACY);
                let led = timeout(limit, session.campaign_at(queue, value)).await;
                Self::Leadership(led.map_err(|_| LockError::Timeout)??)
            }
            (None, None) => Self::Lock(session.lock_at(queue).await?),
            (None, Some(Duration::ZERO)) => {
                Self::Lock(session.try_lock_at(queue).await?.ok_or(LockError::Timeout)?)
            }
            (None, Some(limit)) => Self::Lock(session.lock_at_within(queue, limit).await?),
        })
    }

    fn epoch(&self) -> Epoch {
        match self {
            Self::Lock(it) => it.epoch(),
            Self::Leadership(it) => it.epoch(),
        }
    }

    fn key(&self) -> &Key {
        match self {
            Self::Lock(it) => it.key(),
            Self::Leadership(it) => it.key(),
        }
    }

    fn is_held(&self) -> bool {
        match self {
            Self::Lock(it) => it.is_held(),
            Self::Leadership(it) => it.is_held(),
        }
    }

    async fn lost(&self) {
        match self {
            Self::Lock(it) => it.lost().await,
            Self::Leadership(it) => it.lost().await,
        };
    }

    async fn give_up(self) -> Result<(), quorate_client::Error> {
        match self {
            Self::Lock(it) => it.release().await,
            Self::Leadership(it) => it.resign().await,
        }
    }
}

/// A lock or a leadership, held until it is released.
#[pyclass(frozen, module = "quorate")]
pub(crate) struct HeldLock {
    face: CallAdapter,
    turn: Mutex<Option<Arc<InRuntime<Held>>>>,
    /// The in-flight operations that use the lock. They end when it is released.
    in_flight: TaskTracker,
    released: CancellationToken,
    epoch: Epoch,
    key: Key,
}

impl HeldLock {
    pub(crate) fn new(turn: Held, face: CallAdapter) -> Self {
        Self {
            face,
            epoch: turn.epoch(),
            key: turn.key().clone(),
            turn: Mutex::new(Some(Arc::new(InRuntime::new(turn)))),
            in_flight: TaskTracker::new(),
            released: CancellationToken::new(),
        }
    }

    /// Runs `work` on the held lock. The future yields `None` if the lock is released first.
    fn with_held<F, T>(
        &self,
        work: impl FnOnce(Arc<InRuntime<Held>>) -> F,
    ) -> impl Future<Output = Option<T>> + Send + 'static
    where
        F: Future<Output = T> + Send + 'static,
        T: Send + 'static,
    {
        let (released, turn) = (self.released.clone(), self.turn.lock().clone());
        let work = turn.map(work);
        self.in_flight.track_future(async move {
            tokio::select! {
                biased;
                () = released.cancelled() => None,
                done = async { Some(work?.await) } => done,
            }
        })
    }
}

#[pymethods]
impl HeldLock {
    #[getter]
    fn epoch(&self) -> (u64, u64) {
        (self.epoch.restore.get(), self.epoch.revision.get())
    }

    #[getter]
    fn key<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyString>> {
        to_str(py, &self.key.bytes)
    }

    #[getter]
    fn is_held(&self) -> bool {
        self.face.owner.is_current() && self.turn.lock().as_ref().is_some_and(|turn| turn.is_held())
    }

    /// Waits until the lock or leadership is lost or released.
    fn lost(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        self.face.owner.check()?;
        let lost = self.with_held(|turn| async move { turn.lost().await });
        self.face.run(py, async move {
            lost.await;
            Ok(())
        })
    }

    /// Publishes a new value for a leadership.
    fn proclaim(&self, py: Python<'_>, value: Text) -> PyResult<Py<PyAny>> {
        self.face.owner.check()?;
        let proclaimed = self.with_held(|turn| async move {
            match &**turn {
                Held::Leadership(it) => it.proclaim(value.0).await.map_err(CallError::from),
                Held::Lock(_) => Err(CallError::new(
                    "Rejected",
                    "only a leadership can proclaim a value, not a lock",
                )),
            }
        });
        self.face.run(py, async move {
            proclaimed.await.unwrap_or_else(|| Err(CallError::new("LockLost", "it was released")))
        })
    }

    fn release(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        self.face.release(py, || {
            let (turn, in_flight) = (self.turn.lock().take(), self.in_flight.clone());
            self.released.cancel();
            in_flight.close();
            async move {
                in_flight.wait().await;
                match turn.and_then(Arc::into_inner) {
                    Some(turn) => Ok(turn.into_inner().give_up().await?),
                    None => Ok(()),
                }
            }
        })
    }
}

/// Returns an epoch as one integer.
#[pyfunction]
pub(crate) fn fencing_token(epoch: (u64, u64)) -> i64 {
    Epoch { restore: RestoreEpoch(epoch.0), revision: Revision(epoch.1) }.token()
}

/// The current leader of an election.
#[pyclass(frozen, get_all, module = "quorate")]
pub(crate) struct Leader {
    /// The epoch, which increases with every new leader.
    epoch: (u64, u64),
    /// The value that the leader published, as bytes.
    value: Bytes,
}

impl Leader {
    pub(crate) fn new(leader: quorate_client::Leader) -> Self {
        let quorate_client::Leader { epoch, value, .. } = leader;
        Self { epoch: (epoch.restore.get(), epoch.revision.get()), value }
    }
}

#[pymethods]
impl Leader {
    /// The fencing token: the epoch as one integer.
    #[getter]
    fn token(&self) -> i64 {
        fencing_token(self.epoch)
    }

    /// The value that the leader published, as text.
    #[getter]
    fn text<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyString>> {
        to_str(py, &self.value)
    }
}
