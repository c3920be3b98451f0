//! The values of the ownership policies.

use pyo3::{exceptions::PyValueError, prelude::*};
use quorate_core::PartitionId;

/// One policy's effect on one partition.
#[pyclass(frozen, get_all, module = "quorate")]
#[derive(Debug)]
pub(crate) struct Hold {
    /// The partition, such as `carts/7`.
    partition: String,
    /// `affinity`, `restart_grace`, `warm_up`, `crash_loop`, `mass_loss`, `pin`, `release_deadline`, `pool`, `worker`,
    /// `revoked` or `needs`.
    policy: String,
    /// The worker that the partition waits for or belongs to.
    worker: Option<String>,
    /// Seconds until it ends at the latest, if it has a deadline.
    left: Option<f64>,
    /// What happens, for people.
    text: String,
}

#[pymethods]
impl Hold {
    fn __repr__(&self) -> String {
        format!("Hold({} {}: {})", self.partition, self.policy, self.text)
    }
}

impl From<quorate_client::registry::policies::Hold> for Hold {
    fn from(hold: quorate_client::registry::policies::Hold) -> Self {
        Self {
            partition: hold.partition.to_string(),
            policy: hold.policy,
            worker: hold.worker.map(String::from),
            left: hold.left.map(|left| left.as_secs_f64()),
            text: hold.text,
        }
    }
}

pub(crate) fn partition_ids(texts: &[String]) -> PyResult<Vec<PartitionId>> {
    let invalid =
        |text| PyValueError::new_err(format!("{text:?} is no partition, such as carts/7"));
    texts.iter().map(|text| PartitionId::parse(text).ok_or_else(|| invalid(text))).collect()
}
