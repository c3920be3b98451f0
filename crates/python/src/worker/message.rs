//! The message that a Python handler receives, and the effects that the handler records on it.

use std::{
    collections::BTreeMap,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use bytes::Bytes;
use parking_lot::Mutex;
use pyo3::{
    exceptions::{PyTypeError, PyValueError},
    prelude::*,
    sync::PyOnceLock,
    types::{PyBytes, PyString},
};
use quorate_worker::{Output, message::MessageId};

use crate::{
    pools::{UnitNames, unit_names},
    text::{Data, Text, to_str},
};

/// A message that a process handles. Create one to test a handler:
/// `Message("data", key="k", state="1")`.
#[pyclass(frozen, module = "quorate")]
pub(crate) struct Message {
    id: MessageId,
    key: Bytes,
    /// The payload, as bytes.
    #[pyo3(get)]
    data: Bytes,
    /// The key's state before this call.
    state: Option<Bytes>,
    /// The name of the timer that has fired. None for an ordinary message.
    #[pyo3(get)]
    timer: Option<String>,
    /// The epoch of the partition. Each later owner of the key has a higher one.
    #[pyo3(get)]
    epoch: (u64, u64),
    /// The named units that the partition may use, such as `{"gpu": ["0"]}`.
    #[pyo3(get)]
    units: UnitNames,
    outcome: Mutex<Outcome>,
}

/// The effects recorded so far. Handlers may add to them from several threads.
#[derive(Default)]
struct Outcome {
    /// The new state; `Some(None)` if it is deleted.
    saved: Option<Option<Bytes>>,
    /// When each changed timer is due; None if it is cancelled.
    timers: BTreeMap<String, Option<SystemTime>>,
    answer: Option<Bytes>,
    /// The downstream messages, as port, key and data.
    sent: Vec<(String, Bytes, Bytes)>,
}

impl Message {
    pub(super) fn new(message: &quorate_worker::Message, output: &Output) -> Self {
        let epoch = output.epoch();
        Self {
            id: message.id,
            key: message.key.clone(),
            data: message.data.clone(),
            state: output.state().cloned(),
            epoch: (epoch.restore.get(), epoch.revision.get()),
            units: unit_names(output.all_units()),
            timer: message.timer().map(str::to_owned),
            outcome: Mutex::default(),
        }
    }

    /// Moves the recorded effects to `output`.
    pub(super) fn leave(&self, output: &mut Output) {
        let Outcome { saved, timers, answer, sent } = std::mem::take(&mut *self.outcome.lock());
        for (port, key, data) in sent {
            output.send(&port, data).key(key);
        }
        if let Some(answer) = answer {
            output.answer(answer);
        }
        match saved {
            Some(Some(saved)) => output.save(saved),
            Some(None) => output.forget(),
            None => {}
        }
        for (name, at) in timers {
            match at {
                Some(at) => output.set_timer_at(&name, at),
                None => output.cancel_timer(&name),
            }
        }
    }
}

#[pymethods]
impl Message {
    #[new]
    #[pyo3(signature = (data, key = None, state = None, *, timer = None, epoch = (0, 0), units = UnitNames::new()))]
    fn made(
        data: Data,
        key: Option<Text>,
        state: Option<Data>,
        timer: Option<String>,
        epoch: (u64, u64),
        units: UnitNames,
    ) -> Self {
        Self {
            id: MessageId::default(),
            key: key.map(|key| key.0).unwrap_or_default(),
            data: data.0,
            state: state.map(|state| state.0),
            timer,
            epoch,
            units,
            outcome: Mutex::default(),
        }
    }

    /// The unique message id. A redelivered message has the same id.
    #[getter]
    fn id(&self) -> String {
        self.id.to_string()
    }

    /// The fencing token: the epoch as one integer.
    #[getter]
    fn token(&self) -> i64 {
        crate::locks::fencing_token(self.epoch)
    }

    /// The message's key. Messages with equal keys arrive in order.
    #[getter]
    fn key<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyString>> {
        to_str(py, &self.key)
    }

    /// The payload, as text.
    #[getter]
    fn text<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyString>> {
        to_str(py, &self.data)
    }

    /// Parses the payload as JSON.
    fn json<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        static LOADS: PyOnceLock<Py<PyAny>> = PyOnceLock::new();
        LOADS.import(py, "json", "loads")?.call1((PyBytes::new(py, &self.data),))
    }

    /// The last saved state of the message's key, or `None` if there is none.
    #[getter]
    fn state(&self) -> Option<Bytes> {
        self.outcome.lock().saved.clone().unwrap_or_else(|| self.state.clone())
    }

    /// Saves the state of the message's key.
    fn save(&self, state: Data) {
        self.outcome.lock().saved = Some(Some(state.0));
    }

    /// Deletes the state of the message's key. Its timers are kept.
    fn forget(&self) {
        self.outcome.lock().saved = Some(None);
    }

    /// Sets or resets a timer of the message's key. Pass either `after`, as seconds or a
    /// `timedelta`, or `at`, as a `time.time()` value or a `datetime`.
    #[pyo3(signature = (name, after = None, *, at = None))]
    fn set_timer(
        &self,
        name: String,
        after: Option<Bound<'_, PyAny>>,
        at: Option<Bound<'_, PyAny>>,
    ) -> PyResult<()> {
        let (from, seconds) = match (after, at) {
            (Some(after), None) if after.hasattr("total_seconds")? => {
                (SystemTime::now(), after.call_method0("total_seconds")?.extract::<f64>()?)
            }
            (Some(after), None) => (SystemTime::now(), after.extract()?),
            (None, Some(at)) if at.hasattr("timestamp")? => {
                (UNIX_EPOCH, at.call_method0("timestamp")?.extract()?)
            }
            (None, Some(at)) => (UNIX_EPOCH, at.extract()?),
            _ => return Err(PyTypeError::new_err("set_timer needs either `after` or `at`")),
        };
        // A negative time is already due. `max` would hide a NaN.
        let time = Duration::try_from_secs_f64(if seconds < 0.0 { 0.0 } else { seconds });
        let at = time.ok().and_then(|time| from.checked_add(time)).ok_or_else(|| {
            PyValueError::new_err(format!("the time of timer {name:?} is out of range: {seconds}"))
        })?;
        self.outcome.lock().timers.insert(name, Some(at));
        Ok(())
    }

    /// Cancels a timer of the message's key, if it is set.
    fn cancel_timer(&self, name: String) {
        self.outcome.lock().timers.insert(name, None);
    }

    /// The timers that this call has set, each with its due time as a `time.time()` value, or
    /// `None` if cancelled. For tests of handlers.
    #[getter]
    fn timer_changes(&self) -> BTreeMap<String, Option<f64>> {
        let seconds =
            |at: SystemTime| at.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64();
        self.outcome
            .lock()
            .timers
            .iter()
            .map(|(name, at)| (name.clone(), at.map(seconds)))
            .collect()
    }

    /// Responds to the request that this message originated from. Only the first response counts.
    fn answer(&self, data: Data) {
        self.outcome.lock().answer.get_or_insert(data.0);
    }

    /// The response recorded so far. For tests of handlers.
    #[getter]
    fn answered(&self) -> Option<Bytes> {
        self.outcome.lock().answer.clone()
    }

    /// Sends a message downstream, as `yield` does.
    #[pyo3(signature = (data, key = None, port = None))]
    fn send(&self, data: Data, key: Option<Text>, port: Option<String>) {
        let key = key.map(|key| key.0).unwrap_or_default();
        let port = port.unwrap_or_else(|| "out".to_owned());
        self.outcome.lock().sent.push((port, key, data.0));
    }

    fn __repr__(&self) -> String {
        format!("Message(b'{}', key='{}')", self.data.escape_ascii(), self.key.escape_ascii())
    }
}
