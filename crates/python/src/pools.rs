//! Pools and their grants. Settings and listings cross to Python as JSON.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use pyo3::{exceptions::PyValueError, prelude::*};
use quorate_client::{Client, PoolGrant, PoolHandle, SessionOptions, internal::when_some};
use quorate_core::{Name, PoolChange, base::amount, internal::lease::Units};
use serde_json::json;
use tokio::time::sleep_until;

use crate::{client::seconds, error::CallError, face::CallAdapter, runtime::InRuntime, text::name};

/// The names of units, by resource.
pub(crate) type UnitNames = BTreeMap<String, Vec<String>>;

/// The calls of one pool.
#[pyclass(frozen, module = "quorate")]
pub(crate) struct Pool {
    client: InRuntime<Client>,
    name: Name,
    face: CallAdapter,
}

/// A grant, held until it is released.
#[pyclass(frozen, module = "quorate")]
pub(crate) struct HeldGrant {
    grant: Arc<InRuntime<PoolGrant>>,
    face: CallAdapter,
}

/// Reads an amount as the command line does: `cpu` in cores, `memory` with a unit.
#[pyfunction]
pub(crate) fn read_amount(resource: &str, text: &str) -> PyResult<(String, u64)> {
    let read = amount::read(resource, text).map(|(name, amount)| (name.to_string(), amount));
    read.map_err(|error| PyValueError::new_err(format!("{resource}: {error}")))
}

pub(crate) fn unit_names(units: &Units) -> UnitNames {
    units.iter().map(|(resource, names)| (resource.to_string(), names.clone())).collect()
}

fn read_change(json: &str) -> PyResult<PoolChange> {
    serde_json::from_str(json).map_err(|error| PyValueError::new_err(error.to_string()))
}

impl Pool {
    pub(crate) fn new(client: &Client, pool: &str, face: CallAdapter) -> PyResult<Self> {
        Ok(Self { client: InRuntime::new(client.clone()), name: name(pool)?, face })
    }

    fn handle(&self) -> PyResult<PoolHandle> {
        Ok(self.client.checked()?.pool(self.name.as_str()))
    }
}

#[pymethods]
impl Pool {
    fn change(&self, py: Python<'_>, change: &str, creates: bool) -> PyResult<Py<PyAny>> {
        let change = read_change(change)?;
        let pool = self.handle()?;
        self.face.run(py, async move {
            if creates {
                pool.create(&change).await?
            } else {
                pool.set(&change).await?
            };
            Ok(())
        })
    }

    fn create_if_absent(&self, py: Python<'_>, settings: &str) -> PyResult<Py<PyAny>> {
        let call = self.handle()?.create_if_absent(&read_change(settings)?);
        self.face.run(py, async move { Ok(call.await.map(drop)?) })
    }

    fn delete(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let call = self.client.checked()?.delete_pool(&self.name);
        self.face.run(py, async move { Ok(call.await.map(drop)?) })
    }

    fn allocations(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let (pool, call) = (self.handle()?, self.client.list_allocations(Some(&self.name), None));
        self.face.run(py, async move {
            let mut found = call.all().await?.value;
            found.sort_by(|a, b| a.id.cmp(&b.id));
            let waits: BTreeMap<_, _> =
                pool.waits().await?.into_iter().map(|it| (it.id.clone(), it)).collect();
            let rows = found.iter().map(|it| {
                let allocation = &it.allocation.value;
                let wait = waits.get(&it.id).filter(|_| allocation.grant().is_none());
                json!({
                    "id": it.id.to_string(),
                    "tenant": allocation.tenant,
                    "amount": allocation.amount,
                    "state": allocation.state.as_str(),
                    "position": wait.map(|it| it.position),
                    "reason": wait.map(|it| &it.message),
                })
            });
            Ok(json!(rows.collect::<Vec<_>>()).to_string())
        })
    }

    fn acquire(
        &self,
        py: Python<'_>,
        amount: BTreeMap<String, u64>,
        who: (String, u32),
        times: (Option<f64>, f64),
    ) -> PyResult<Py<PyAny>> {
        let ((tenant, priority), (wait, ttl)) = (who, times);
        let acquire = self.handle()?.acquire(amount).tenant(tenant).priority(priority);
        let acquire = acquire
            .session(SessionOptions::new(seconds(ttl)?))
            .timeout(wait.map_or(Ok(Duration::MAX), seconds)?);
        let acquire = acquire
            .on_wait(|it| tracing::info!(request = %it.id, it.position, "waiting: {}", it.message));
        let face = self.face;
        face.run(py, async move {
            Ok(HeldGrant { grant: Arc::new(InRuntime::new(acquire.await?)), face })
        })
    }
}

/// Lists all pools as JSON.
pub(crate) async fn list(client: Client) -> Result<String, CallError> {
    let pools = client.list_pools().await?.value;
    let rows = pools.iter().map(|it| {
        let pool = &it.pool.value;
        json!({ "name": it.name, "capacity": pool.capacity, "granted": it.granted, "waiting": it.waiting, "tenants": pool.tenants })
    });
    Ok(json!(rows.collect::<Vec<_>>()).to_string())
}

#[pymethods]
impl HeldGrant {
    #[getter]
    fn id(&self) -> String {
        self.grant.id().to_string()
    }

    #[getter]
    fn epoch(&self) -> (u64, u64) {
        (self.grant.epoch().restore.get(), self.grant.epoch().revision.get())
    }

    #[getter]
    fn units(&self) -> UnitNames {
        unit_names(self.grant.all_units())
    }

    #[getter]
    fn is_held(&self) -> bool {
        self.grant.checked().is_ok_and(|it| it.is_held())
    }

    /// The cause of the revocation, and the seconds that are left.
    #[getter]
    fn revocation(&self) -> Option<(&'static str, f64)> {
        self.grant
            .checked()
            .ok()?
            .revocation()
            .map(|it| (it.cause.as_str(), it.remaining().as_secs_f64()))
    }

    /// Waits until the grant is being revoked, or has ended.
    fn revoked(&self, py: Python<'_>, within: Option<f64>) -> PyResult<Py<PyAny>> {
        let (grant, within) = (self.grant.clone(), within.map(seconds).transpose()?);
        self.face.run(py, async move {
            tokio::select! {
                biased;
                _ = grant.revoked() => Ok(true),
                _ = grant.lost() => Ok(true),
                () = when_some(within.map(tokio::time::sleep)) => Ok(false),
            }
        })
    }

    /// Waits until the grant has ended, or its grace period is over.
    fn lost(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let grant = self.grant.clone();
        self.face.run(py, async move {
            loop {
                let notice = grant.revocation();
                tokio::select! {
                    _ = grant.lost() => return Ok(()),
                    () = when_some(notice.map(|it| sleep_until(it.deadline))) => return Ok(()),
                    _ = grant.revocation_after(notice) => {}
                }
            }
        })
    }

    fn report_use(&self, py: Python<'_>, is_used: bool) -> PyResult<Py<PyAny>> {
        let grant = self.grant.clone();
        self.face.run(py, async move { Ok(grant.report_use(is_used).await?) })
    }

    fn release(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let grant = self.grant.clone();
        self.face.release(py, || async move { Ok(grant.release().await?) })
    }
}
