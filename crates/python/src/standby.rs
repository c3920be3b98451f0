//! A shard that this copy follows.

use std::time::Duration;

use pyo3::prelude::*;
use tokio::time::timeout;

use crate::{
    client::seconds, face::CallAdapter, runtime::InRuntime, shards::NumberOrName, text::Text,
};

/// The argument of `follow`.
#[pyclass(frozen, module = "quorate")]
pub(crate) struct Standby {
    pub(crate) face: CallAdapter,
    pub(crate) standby: InRuntime<quorate::Standby>,
}

#[pymethods]
impl Standby {
    #[getter]
    fn number(&self) -> PyResult<u32> {
        let standby = &*self.standby;
        NumberOrName::of(standby.is_named(), standby.name(), || standby.number()).number()
    }

    #[getter]
    fn name(&self) -> &str {
        self.standby.name()
    }

    #[getter]
    fn lineage(&self) -> Vec<String> {
        self.standby.lineage()
    }

    #[getter]
    fn owner(&self) -> PyResult<Option<String>> {
        Ok(self.standby.checked()?.owner())
    }

    fn contains(&self, key: Text) -> bool {
        self.standby.contains(key.0)
    }

    fn set_ready(&self, is_ready: bool) -> PyResult<()> {
        self.standby.checked().map(|it| it.set_ready(is_ready))
    }

    /// Waits up to `within` seconds until the standby has ended. Returns whether it has.
    fn ended(&self, py: Python<'_>, within: Option<f64>) -> PyResult<Py<PyAny>> {
        let standby = self.standby.checked()?.clone();
        let within = within.map(seconds).transpose()?.unwrap_or(Duration::MAX);
        self.face.run(py, async move { Ok(timeout(within, standby.ended()).await.is_ok()) })
    }
}
