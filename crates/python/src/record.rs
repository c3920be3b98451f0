//! Entries and their changes.

use std::sync::Arc;

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream, stream::BoxStream};
use pyo3::{prelude::*, types::PyString};
use quorate_client::{Call, Error, Page, ResumeToken, WatchedChange, keys::records::Range};
use quorate_core::{Key, KeyedRecord, Revision, Versioned};
use tokio::sync::Mutex;

use crate::{error::CallError, face::CallAdapter, runtime::InRuntime, text::to_str};

/// A key-value entry that was read from the store.
#[derive(Clone, PartialEq)]
#[pyclass(frozen, eq, module = "quorate")]
pub(crate) struct Record {
    key: Bytes,
    /// The value, as bytes.
    #[pyo3(get)]
    value: Bytes,
    /// The revision that created the entry.
    #[pyo3(get)]
    created: u64,
    /// The revision that last modified the entry.
    #[pyo3(get)]
    modified: u64,
    /// The number of writes since the entry was created.
    #[pyo3(get)]
    version: u64,
}

impl Record {
    /// Converts a record. Returns `None` if it is not an entry.
    pub(crate) fn new(key: &Key, record: &Versioned<quorate_core::Record>) -> Option<Self> {
        let value = value(&record.value)?;
        let (created, modified) = (record.created.get(), record.modified.get());
        Some(Self { key: key.bytes.clone(), value, created, modified, version: record.version })
    }

    /// Converts the records that are entries, and skips the others.
    pub(crate) fn all(records: &[KeyedRecord]) -> Vec<Self> {
        records.iter().filter_map(|(key, record)| Self::new(key, record)).collect()
    }
}

fn value(record: &quorate_core::Record) -> Option<Bytes> {
    match record {
        quorate_core::Record::Entry(entry) => Some(entry.value.clone()),
        _ => None,
    }
}

#[pymethods]
impl Record {
    /// The key. Bytes that are not UTF-8 are escaped as in file names (`surrogateescape`).
    #[getter]
    fn key<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyString>> {
        to_str(py, &self.key)
    }

    /// The value, as text.
    #[getter]
    fn text<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyString>> {
        to_str(py, &self.value)
    }

    fn __repr__(&self) -> String {
        let (key, value) = (self.key.escape_ascii(), self.value.escape_ascii());
        format!("Record('{key}', b'{value}', modified={})", self.modified)
    }
}

type Pages = BoxStream<'static, Result<Vec<KeyedRecord>, Error>>;

/// The entries of a range at one revision. They are read before the first page is returned, since no revision is
/// retained for as long as a caller may iterate.
#[pyclass(frozen, module = "quorate")]
pub(crate) struct Scan {
    face: CallAdapter,
    pages: InRuntime<Arc<Mutex<Pages>>>,
}

impl Scan {
    pub(crate) fn new(face: CallAdapter, call: Call<Range, Page>, page: u32) -> Self {
        let page = if page == 0 { usize::MAX } else { page as usize };
        let pages = stream::once(call.all()).map_ok(move |all| {
            let mut records = all.value.into_iter();
            let next = move || Some(Ok(records.by_ref().take(page).collect()));
            stream::iter(std::iter::from_fn(next))
        });
        Self { face, pages: InRuntime::new(Arc::new(Mutex::new(pages.try_flatten().boxed()))) }
    }
}

#[pymethods]
impl Scan {
    /// Returns the next page, or an empty list at the end.
    fn next(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let pages = self.pages.clone();
        self.face.run(py, async move {
            let page = pages.lock().await.try_next().await?;
            Ok(page.map(|page| Record::all(&page)).unwrap_or_default())
        })
    }
}

/// A change of an entry.
#[pyclass(frozen, module = "quorate")]
pub(crate) struct Change {
    key: Bytes,
    /// The new value, as bytes. `None` if the entry was deleted.
    #[pyo3(get)]
    value: Option<Bytes>,
    /// The previous value, if requested.
    #[pyo3(get)]
    previous: Option<Bytes>,
    /// Whether the change created the entry.
    #[pyo3(get)]
    created: bool,
    /// The revision of the change.
    #[pyo3(get)]
    revision: u64,
    /// The resume position: after this change, or before its revision if that has more changes.
    /// `None` in a snapshot.
    token: Option<ResumeToken>,
}

impl Change {
    pub(crate) fn new(revision: Revision, change: &WatchedChange, token: ResumeToken) -> Self {
        let value_of = |record: &Option<Arc<Versioned<quorate_core::Record>>>| {
            record.as_ref().and_then(|record| value(&record.value))
        };
        Self {
            key: change.key.bytes.clone(),
            value: value_of(&change.current),
            previous: value_of(&change.previous),
            created: change.created,
            revision: revision.get(),
            token: Some(token),
        }
    }

    /// Converts a record of a snapshot. Returns `None` if it is not an entry.
    pub(crate) fn found(revision: Revision, (key, record): &KeyedRecord) -> Option<Self> {
        Some(Self {
            key: key.bytes.clone(),
            value: Some(value(&record.value)?),
            previous: None,
            created: true,
            revision: revision.get(),
            token: None,
        })
    }
}

#[pymethods]
impl Change {
    /// The entry's key.
    #[getter]
    fn key<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyString>> {
        to_str(py, &self.key)
    }

    /// The new value, as text.
    #[getter]
    fn text<'py>(&self, py: Python<'py>) -> PyResult<Option<Bound<'py, PyString>>> {
        self.value.as_ref().map(|value| to_str(py, value)).transpose()
    }

    /// Whether the entry was deleted.
    #[getter]
    fn deleted(&self) -> bool {
        self.value.is_none()
    }

    /// The resume token. Pass it as `since` to continue in a later watch.
    #[getter]
    fn token(&self) -> Option<String> {
        self.token.map(|token| token.to_string())
    }

    fn __repr__(&self) -> String {
        let key = self.key.escape_ascii();
        let value = self.value.as_ref().map(|value| format!("b'{}'", value.escape_ascii()));
        format!(
            "Change('{key}', {}, revision={})",
            value.as_deref().unwrap_or("None"),
            self.revision
        )
    }
}

/// Parses a resume token.
pub(crate) fn read_token(text: &str) -> Result<ResumeToken, CallError> {
    ResumeToken::parse(text)
        .ok_or_else(|| CallError::new("Rejected", format!("{text:?} is not a valid change token")))
}
