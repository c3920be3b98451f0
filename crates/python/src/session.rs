//! Sessions.

use pyo3::prelude::*;

use crate::{face::CallAdapter, runtime::InRuntime};

/// A session (a lease) that is renewed automatically.
#[pyclass(frozen, module = "quorate")]
pub(crate) struct Session {
    pub(crate) session: InRuntime<quorate_client::Session>,
    pub(crate) face: CallAdapter,
}

#[pymethods]
impl Session {
    #[getter]
    fn id(&self) -> String {
        self.session.id().to_string()
    }

    #[getter]
    fn is_valid(&self) -> bool {
        self.session.checked().is_ok_and(|session| session.is_valid())
    }

    #[getter]
    fn remaining(&self) -> f64 {
        self.session.checked().map_or(0.0, |session| session.remaining().as_secs_f64())
    }

    /// Waits until the session is lost.
    fn lost(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let session = self.session.clone();
        self.face.run(py, async move {
            session.lost().await;
            Ok(())
        })
    }

    fn close(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let session = self.session.clone();
        self.face.release(py, || async move { Ok(session.close().await?) })
    }
}
