//! Processes whose handlers are functions in Python.

use std::{sync::Arc, time::Duration};

use pyo3::{exceptions::PyValueError, intern, prelude::*, sync::PyOnceLock, types::PyList};
use quorate_worker::{
    BatchOptions, BatchProcess, Failure, Message, Output, Process, internal::start_failure,
};
use serde_json::Value;

use super::{BATCH_WAIT_MAX, HandlerFactory, instance::Instance};

/// A process with a Python handler. It handles either single messages, optionally with state, or
/// batches.
pub(super) struct PythonProcess<const KEEPS_STATE: bool> {
    instance: Arc<Instance>,
    is_async: bool,
}

impl<const KEEPS_STATE: bool> PythonProcess<KEEPS_STATE> {
    pub(super) fn new(make: &Arc<HandlerFactory>, config: &Value, is_async: bool) -> Self {
        Self { instance: Instance::current(make, config), is_async }
    }

    /// Calls the handler with a list of messages if `is_batch` is set, and otherwise with the
    /// single message.
    async fn call(
        &self,
        messages: &[&Message],
        is_batch: bool,
        output: &mut Output,
    ) -> Result<(), Failure> {
        let running = self.instance.enter(|py| {
            let new = |it: &&Message| Py::new(py, super::Message::new(it, output));
            let all: Vec<_> = messages.iter().map(new).collect::<PyResult<_>>()?;
            let given = match is_batch {
                true => PyList::new(py, &all)?.into_any(),
                false => all[0].bind(py).clone().into_any(),
            };
            if self.is_async {
                return Ok(Some((self.instance.start(&given)?, all)));
            }
            self.instance.handler(py)?.call1((given,))?;
            all.iter().for_each(|message| message.get().leave(output));
            Ok(None)
        })?;
        if let Some((coroutine, all)) = running {
            coroutine.await?;
            all.iter().for_each(|message| message.get().leave(output));
        }
        Ok(())
    }
}

impl<const SAVES: bool> Process for PythonProcess<SAVES> {
    const KEEPS_STATE: bool = SAVES;

    async fn handle(&mut self, message: &Message, output: &mut Output) -> Result<(), Failure> {
        self.call(&[message], false, output).await
    }
}

impl BatchProcess for PythonProcess<false> {
    async fn handle(&mut self, messages: &[&Message], output: &mut Output) -> Result<(), Failure> {
        self.call(messages, true, output).await
    }
}

/// Validates the batch size and wait time.
pub(super) fn batch_options(messages_max: usize, wait: Duration) -> PyResult<BatchOptions> {
    if messages_max == 0 || wait > BATCH_WAIT_MAX {
        let rule =
            format!("a batch has at least 1 message, and waits for at most {BATCH_WAIT_MAX:?}");
        return Err(PyValueError::new_err(rule));
    }
    Ok(BatchOptions { messages_max, wait })
}

/// Classifies a handler's exception as a message failure, using `quorate/failures.py`.
pub(super) fn failure(py: Python<'_>, error: &PyErr) -> Failure {
    static MEANING: PyOnceLock<Py<PyAny>> = PyOnceLock::new();
    let meaning = MEANING
        .get_or_try_init(py, || {
            let failures = py.import(intern!(py, "quorate.failures"))?;
            failures.getattr(intern!(py, "meaning")).map(Bound::unbind)
        })
        .and_then(|meaning| meaning.call1(py, (error.clone_ref(py).into_value(py),)))
        .and_then(|meaning| meaning.extract::<(String, String)>(py));
    match meaning {
        Ok((kind, why)) if kind == "refuse" => Failure::refuse(why),
        Ok((kind, why)) if kind == "retry" => Failure::retry(why),
        Ok((kind, why)) if kind == "start" => start_failure(&why),
        Ok((_, why)) => Failure::crash(why),
        Err(_) => Failure::crash(error),
    }
}
