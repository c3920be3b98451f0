//! Lists and live tables of the views.

use futures::{FutureExt as _, future::BoxFuture};
use parking_lot::Mutex;
use pyo3::{IntoPyObjectExt as _, exceptions::PyValueError, prelude::*};
use quorate::views::{Grant, LiveTable, Path, Route};
use quorate_core::Revision;
use tokio_util::sync::CancellationToken;

use crate::{
    error::CallError,
    face::CallAdapter,
    rows::{self, Fields},
    runtime::InRuntime,
    text::{Text, name},
};

/// The calls of the views.
#[pyclass(frozen, module = "quorate")]
pub(crate) struct Views {
    pub(crate) client: InRuntime<quorate::Client>,
    pub(crate) face: CallAdapter,
}

/// A live table of any view.
#[pyclass(frozen, module = "quorate")]
pub(crate) struct Table {
    /// `None` once it is closed.
    rows: InRuntime<Mutex<Option<Rows>>>,
    closed: CancellationToken,
    face: CallAdapter,
}

#[derive(Clone)]
enum Rows {
    Routes(LiveTable<Route>),
    Grants(LiveTable<Grant>),
    Paths(LiveTable<Path>),
}

macro_rules! with_table {
    ($rows:expr, $table:pat => $result:expr) => {
        match $rows {
            Rows::Routes($table) => $result,
            Rows::Grants($table) => $result,
            Rows::Paths($table) => $result,
        }
    };
}

#[pymethods]
impl Views {
    fn routes(
        &self,
        py: Python<'_>,
        network: Option<&str>,
        key: Option<Text>,
        at: u64,
    ) -> PyResult<Py<PyAny>> {
        let mut call = self.client.checked()?.list_routes(network.map(name).transpose()?.as_ref());
        if let Some(key) = key {
            call = call.of_key(key.0);
        }
        self.face.run(py, async move { Ok(rows::all(call.at_revision(Revision(at)).await?.value)) })
    }

    fn grants(&self, py: Python<'_>, pool: Option<&str>, at: u64) -> PyResult<Py<PyAny>> {
        let call = self.client.checked()?.list_grants(pool.map(name).transpose()?.as_ref());
        self.face.run(py, async move { Ok(rows::all(call.at_revision(Revision(at)).await?.value)) })
    }

    fn paths(&self, py: Python<'_>, network: Option<&str>, at: u64) -> PyResult<Py<PyAny>> {
        let call = self.client.checked()?.list_paths(network.map(name).transpose()?.as_ref());
        self.face.run(py, async move { Ok(rows::all(call.at_revision(Revision(at)).await?.value)) })
    }

    fn follow_routes(&self, py: Python<'_>, network: Option<String>) -> PyResult<Py<PyAny>> {
        let client = self.client.checked()?.clone();
        self.open(
            py,
            async move { client.follow_routes(network.as_deref()).await.map(Rows::Routes) }.boxed(),
        )
    }

    fn follow_grants(&self, py: Python<'_>, pool: Option<String>) -> PyResult<Py<PyAny>> {
        let client = self.client.checked()?.clone();
        self.open(
            py,
            async move { client.follow_grants(pool.as_deref()).await.map(Rows::Grants) }.boxed(),
        )
    }

    fn follow_paths(&self, py: Python<'_>, network: Option<String>) -> PyResult<Py<PyAny>> {
        let client = self.client.checked()?.clone();
        self.open(
            py,
            async move { client.follow_paths(network.as_deref()).await.map(Rows::Paths) }.boxed(),
        )
    }
}

impl Views {
    fn open(
        &self,
        py: Python<'_>,
        rows: BoxFuture<'static, Result<Rows, quorate::Error>>,
    ) -> PyResult<Py<PyAny>> {
        let face = self.face;
        face.run(py, async move {
            let rows = InRuntime::new(Mutex::new(Some(rows.await?)));
            Ok(Table { rows, closed: CancellationToken::new(), face })
        })
    }
}

#[pymethods]
impl Table {
    fn get(&self, py: Python<'_>, id: &str) -> PyResult<Py<PyAny>> {
        with_table!(self.handle()?, table => table.get(id).map(Fields).into_py_any(py))
    }

    fn of_key(&self, py: Python<'_>, key: Text) -> PyResult<Py<PyAny>> {
        let Rows::Routes(table) = self.handle()? else { return Ok(py.None()) };
        table.of_key(key.0).map(Fields).into_py_any(py)
    }

    fn rows(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        with_table!(self.handle()?, table => rows::all(table.rows()).into_py_any(py))
    }

    fn __len__(&self) -> PyResult<usize> {
        Ok(with_table!(self.handle()?, table => table.len()))
    }

    #[getter]
    fn revision(&self) -> PyResult<u64> {
        Ok(with_table!(self.handle()?, table => table.revision().get()))
    }

    #[getter]
    fn problem(&self) -> PyResult<Option<String>> {
        Ok(with_table!(self.handle()?, table => table.problem()))
    }

    /// Waits for a change since `mark_seen`, or for `close`. It marks nothing, so a cancelled wait loses no change.
    fn wait(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let rows = self.rows.checked()?.lock().clone();
        let closed = self.closed.clone();
        self.face.run(py, async move {
            let Some(mut rows) = rows else { return Ok(()) };
            let changed = closed.run_until_cancelled(rows.changed()).await;
            changed.unwrap_or(Ok(())).map_err(CallError::from)
        })
    }

    /// Returns false if the table is closed.
    fn mark_seen(&self) -> PyResult<bool> {
        let mut rows = self.rows.checked()?.lock();
        Ok(rows.as_mut().map(|it| it.changed().now_or_never()).is_some())
    }

    fn close(&self) {
        if self.face.owner.is_current() {
            *self.rows.lock() = None;
            self.closed.cancel();
        }
    }
}

impl Table {
    fn handle(&self) -> PyResult<Rows> {
        self.rows
            .checked()?
            .lock()
            .clone()
            .ok_or_else(|| PyValueError::new_err("the table is closed"))
    }
}

impl Rows {
    async fn changed(&mut self) -> Result<(), quorate::Error> {
        with_table!(self, table => table.changed().await)
    }
}
