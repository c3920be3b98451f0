//! Sources that are iterables in Python.
//!
//! A dedicated thread iterates and reads ahead, so an iterator that blocks for a long time blocks
//! nothing else. When the source is closed, the thread ends after the current item.

use std::{sync::Arc, thread};

use futures::executor::block_on;
use pyo3::{exceptions::PyTypeError, prelude::*};
use quorate_worker::{Failure, Record, Source};
use serde_json::Value;
use tokio::sync::mpsc;

use super::{HandlerFactory, process::failure};
use crate::{
    gate::gate,
    text::{Data, Text},
};

/// The maximum number of records read ahead.
const AHEAD_MAX: usize = 256;

/// A source that receives its records from the thread that runs a Python iterator.
pub(super) struct PythonSource(mpsc::Receiver<Result<Record, Failure>>);

impl PythonSource {
    /// Starts a thread that iterates over what `open` returns for the offset `position`.
    pub(super) fn open(
        open: &Arc<HandlerFactory>,
        config: &Value,
        position: Option<&[u8]>,
    ) -> Result<Self, Failure> {
        let (records, received) = mpsc::channel(AHEAD_MAX);
        let (config, position) = (config.to_string(), position.map(<[u8]>::to_vec));
        let open = open.clone();
        let iterate = move || {
            gate().enter(|py| {
                let iterated = iterate(py, &open, &config, position.as_deref(), &records);
                if let Err(error) = iterated {
                    // The source is then reopened at its current offset.
                    let failure = Failure::refuse(failure(py, &error));
                    py.detach(|| records.blocking_send(Err(failure)).ok());
                }
            });
        };
        thread::Builder::new().name("quorate-source".into()).spawn(iterate)?;
        Ok(Self(received))
    }
}

impl Source for PythonSource {
    async fn next(&mut self) -> Result<Option<Record>, Failure> {
        self.0.recv().await.transpose()
    }
}

/// Forwards items until the iterator is exhausted or the receiver is dropped.
fn iterate(
    py: Python<'_>,
    open: &HandlerFactory,
    config: &str,
    position: Option<&[u8]>,
    records: &mpsc::Sender<Result<Record, Failure>>,
) -> PyResult<()> {
    let items = open.bind(py).call1((config, position))?;
    for item in items.try_iter()? {
        let record = Ok(record(&item?)?);
        let sent = match records.try_send(record) {
            Err(mpsc::error::TrySendError::Full(record)) => {
                // Waking for every free slot would take the GIL from the processes once per record.
                let refill = || block_on(records.reserve_many(AHEAD_MAX / 2)).map(drop);
                py.detach(refill).is_ok() && records.try_send(record).is_ok()
            }
            sent => sent.is_ok(),
        };
        if !sent {
            break;
        }
    }
    Ok(())
}

/// Converts a tuple of data, key, port and offset into a record.
fn record(item: &Bound<'_, PyAny>) -> PyResult<Record> {
    let (data, key, port, position) = item
        .extract::<(Data, Text, String, Option<Text>)>()
        .map_err(|error| PyTypeError::new_err(format!("a source gives data: {error}")))?;
    let record = Record::new(data.0).key(key.0).port(&port);
    Ok(match position {
        Some(position) => record.position(position.0),
        None => record,
    })
}
