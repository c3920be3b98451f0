//! Transactions: conditions, steps and results.

use std::time::Duration;

use pyo3::{exceptions::PyValueError, prelude::*};
use quorate_client::{Response, TransactionBuilder, entries};
use quorate_core::{Key, KeyRange, OperationReply, Revision, Test, TransactionReply};

use crate::{face::CallAdapter, record::Record, session::Session, text::Text};

/// The conditions, the steps if they hold, and the steps if not.
#[derive(FromPyObject)]
pub(crate) struct Transaction<'py>(
    Vec<Bound<'py, Condition>>,
    Vec<Bound<'py, Step>>,
    Vec<Bound<'py, Step>>,
);

impl Transaction<'_> {
    /// Commits the transaction, keeping any fence that `builder` has.
    pub(crate) fn commit(
        self,
        py: Python<'_>,
        builder: TransactionBuilder,
        face: CallAdapter,
    ) -> PyResult<Py<PyAny>> {
        let Self(when, then, otherwise) = self;
        let add = |builder, step: &Bound<'_, Step>| step.get().add_to(builder);
        let builder = when.iter().fold(builder, |builder, it| it.get().add_to(builder));
        let builder = then.iter().try_fold(builder, add)?.or_else();
        let call = otherwise.iter().try_fold(builder, add)?.commit();
        face.run(py, async move { Ok(TransactionResult::new(&call.await?)) })
    }
}

/// A precondition of a transaction.
#[pyclass(frozen, module = "quorate")]
pub(crate) struct Condition {
    target: KeyRange,
    test: Test,
}

impl Condition {
    fn add_to(&self, builder: TransactionBuilder) -> TransactionBuilder {
        builder.when(self.target.clone(), self.test.clone())
    }

    fn of_key(key: Text, test: Test) -> Self {
        Self { target: KeyRange::Single(Key::entry(key.0)), test }
    }
}

#[pymethods]
impl Condition {
    /// Requires that the entry exists.
    #[staticmethod]
    fn exists(key: Text) -> Self {
        Self::of_key(key, Test::Exists)
    }

    /// Requires that the entry does not exist.
    #[staticmethod]
    fn absent(key: Text) -> Self {
        Self::of_key(key, Test::Absent)
    }

    /// Requires that the entry has this value.
    #[staticmethod]
    fn value(key: Text, value: Text) -> Self {
        Self::of_key(key, Test::Value(value.0))
    }

    /// Requires that the entry was last modified at this revision.
    #[staticmethod]
    fn modified(key: Text, revision: u64) -> Self {
        Self::of_key(key, Test::ModifiedAt(Revision(revision)))
    }
}

/// An operation in a transaction.
#[pyclass(frozen, module = "quorate")]
pub(crate) struct Step(StepKind);

enum StepKind {
    Get(Text),
    Put(Text, Text, Option<Py<Session>>, Option<Duration>),
    Delete(KeyRange),
}

impl Step {
    fn add_to(&self, builder: TransactionBuilder) -> PyResult<TransactionBuilder> {
        Ok(match &self.0 {
            StepKind::Get(key) => builder.get(key.0.clone()),
            StepKind::Put(key, value, session, ttl) => {
                let (key, value) = (key.0.clone(), value.0.clone());
                let builder = match session {
                    Some(it) => builder.put_bound(key, value, it.get().session.checked()?),
                    None => builder.put(key, value),
                };
                match ttl {
                    Some(ttl) => builder.ttl(*ttl),
                    None => builder,
                }
            }
            StepKind::Delete(range) => builder.delete(range.clone()),
        })
    }
}

#[pymethods]
impl Step {
    /// Reads an entry into `TransactionResult.records`.
    #[staticmethod]
    fn get(key: Text) -> Self {
        Self(StepKind::Get(key))
    }

    /// Writes an entry, which may be bound to a session, or expire after `ttl` seconds.
    #[staticmethod]
    #[pyo3(signature = (key, value, session = None, *, ttl = None))]
    fn put(
        key: Text,
        value: Text,
        session: Option<Py<Session>>,
        ttl: Option<f64>,
    ) -> PyResult<Self> {
        Ok(Self(StepKind::Put(key, value, session, ttl.map(time_to_live).transpose()?)))
    }

    /// Deletes an entry.
    #[staticmethod]
    fn delete(key: Text) -> Self {
        Self(StepKind::Delete(KeyRange::Single(Key::entry(key.0))))
    }

    /// Deletes all entries whose keys start with `prefix`.
    #[staticmethod]
    fn delete_prefix(prefix: Text) -> Self {
        Self(StepKind::Delete(entries(prefix.0)))
    }
}

/// Rejects 0, by which other stores mean that a key never expires.
pub(crate) fn time_to_live(seconds: f64) -> PyResult<Duration> {
    let ttl = Duration::try_from_secs_f64(seconds).ok().filter(|it| !it.is_zero());
    ttl.ok_or_else(|| {
        PyValueError::new_err(format!("ttl must be a positive number of seconds, not {seconds}"))
    })
}

/// The result of a transaction.
#[pyclass(frozen, get_all, module = "quorate")]
pub(crate) struct TransactionResult {
    /// Whether all conditions held.
    succeeded: bool,
    /// The revision that the transaction created, or read at if it wrote nothing.
    revision: u64,
    /// The results of the `get` steps, in order. `None` for a missing entry.
    records: Vec<Option<Record>>,
}

impl TransactionResult {
    fn new(done: &Response<TransactionReply>) -> Self {
        let read = |result: &OperationReply| match result {
            OperationReply::Get { records, .. } => {
                Some(records.first().and_then(|(key, record)| Record::new(key, record)))
            }
            _ => None,
        };
        let TransactionReply { succeeded, results } = &done.value;
        let records = results.iter().filter_map(read).collect();
        Self { succeeded: *succeeded, revision: done.revision().get(), records }
    }
}
