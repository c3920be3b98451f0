//! The calls that manage shard sets. Sets cross to Python as JSON, with the fields of the class `quorate.ShardSet`.

use std::{collections::BTreeMap, time::Duration};

use pyo3::prelude::*;
use quorate_client::registry::shard_sets::{ChangedShards, ShardSetOptions, ShardSetSummary};
use serde_json::{Value, json};

use crate::{client::seconds, face::CallAdapter, runtime::InRuntime, text::name};

/// Amounts under the stored names of their resources.
pub(crate) type Amounts = BTreeMap<String, u64>;
pub(crate) type Labels = BTreeMap<String, String>;

/// The calls of shard sets.
#[pyclass(frozen, module = "quorate")]
pub(crate) struct ShardSets {
    pub(crate) client: InRuntime<quorate_client::Client>,
    pub(crate) face: CallAdapter,
}

/// Options of a set, with durations in seconds. `None` keeps an option, and 0 turns it off.
#[derive(FromPyObject)]
#[pyo3(from_item_all)]
struct Options {
    restart_grace: Option<f64>,
    warm_up: Option<f64>,
    release_deadline: Option<f64>,
    standbys: Option<u32>,
    needs: Amounts,
    requires: Labels,
    /// An empty name drops the pool.
    pool: Option<String>,
    tenant: Option<String>,
}

#[pymethods]
impl ShardSets {
    /// Without a count, it creates a named set.
    fn create(
        &self,
        py: Python<'_>,
        set: &str,
        count: Option<u32>,
        options: Options,
    ) -> PyResult<Py<PyAny>> {
        let client = self.client.checked()?;
        let call = match count {
            Some(count) => client.create_shard_set(&name(set)?, count, options.read()?),
            None => client.create_named_shard_set(&name(set)?, options.read()?),
        };
        self.face.run(py, async move { Ok(fields(&call.await?.value.set).to_string()) })
    }

    /// `own` replaces the needs and labels with which these shards override their set's.
    fn add(
        &self,
        py: Python<'_>,
        set: &str,
        names: Vec<String>,
        own: Option<(Amounts, Labels)>,
    ) -> PyResult<Py<PyAny>> {
        let mut call = self.client.checked()?.add_shards(&name(set)?, names);
        if let Some((needs, requires)) = own {
            call = if needs.is_empty() && requires.is_empty() {
                call.reset_needs()
            } else {
                call.needs(needs).requires(requires)
            };
        }
        self.face.run(py, async move { Ok(changes(call.await?.value)) })
    }

    fn remove(&self, py: Python<'_>, set: &str, names: Vec<String>) -> PyResult<Py<PyAny>> {
        let call = self.client.checked()?.remove_shards(&name(set)?, names);
        self.face.run(py, async move { Ok(changes(call.await?.value)) })
    }

    fn sync(
        &self,
        py: Python<'_>,
        set: &str,
        names: Vec<String>,
        dry_run: bool,
        force: bool,
    ) -> PyResult<Py<PyAny>> {
        let mut call = self.client.checked()?.sync_shards(&name(set)?, names);
        if dry_run {
            call = call.dry_run();
        }
        if force {
            call = call.force();
        }
        self.face.run(py, async move { Ok(changes(call.await?.value)) })
    }

    fn get(&self, py: Python<'_>, set: &str) -> PyResult<Py<PyAny>> {
        let call = self.client.checked()?.get_shard_set(&name(set)?);
        self.face.run(py, async move { Ok(fields(&call.await?.value).to_string()) })
    }

    fn list(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let call = self.client.checked()?.list_shard_sets();
        self.face.run(py, async move {
            let sets: Value = call.await?.value.iter().map(fields).collect();
            Ok(sets.to_string())
        })
    }

    fn update(&self, py: Python<'_>, set: &str, options: Options) -> PyResult<Py<PyAny>> {
        let call = self.client.checked()?.update_shard_set(&name(set)?, options.read()?);
        self.face.run(py, async move { Ok(fields(&call.await?.value.set).to_string()) })
    }

    fn connect(&self, py: Python<'_>, sender: &str, receiver: &str) -> PyResult<Py<PyAny>> {
        let call = self.client.checked()?.connect_shards(sender, receiver);
        self.face.run(py, async move { Ok(call.await?.value) })
    }

    fn disconnect(&self, py: Python<'_>, sender: &str, receiver: &str) -> PyResult<Py<PyAny>> {
        let call = self.client.checked()?.disconnect_shards(sender, receiver);
        self.face.run(py, async move { Ok(call.await?.value) })
    }

    fn check_resize(&self, py: Python<'_>, set: &str, count: u32) -> PyResult<Py<PyAny>> {
        let call = self.client.checked()?.resize_shard_set(&name(set)?, count).dry_run();
        self.face.run(py, async move { Ok(call.await?.value.changed) })
    }

    fn delete(&self, py: Python<'_>, set: &str, force: bool) -> PyResult<Py<PyAny>> {
        let mut call = self.client.checked()?.delete_shard_set(&name(set)?);
        if force {
            call = call.force();
        }
        self.face.run(py, async move { Ok(call.await?.value.changed) })
    }
}

impl Options {
    fn read(self) -> PyResult<ShardSetOptions> {
        let mut options = ShardSetOptions::default();
        options.restart_grace_ms = self.restart_grace.map(millis).transpose()?;
        options.warm_up_ms = self.warm_up.map(millis).transpose()?;
        options.release_deadline_ms = self.release_deadline.map(millis).transpose()?;
        options.standbys = self.standbys;

        for (resource, amount) in self.needs {
            options.needs.insert(name(&resource)?, amount);
        }
        options.requires = self.requires;
        match self.pool.as_deref() {
            Some("") => options.drops_pool = true,
            pool => options.pool = pool.map(name).transpose()?,
        }
        options.tenant = self.tenant.as_deref().map(name).transpose()?;
        Ok(options)
    }
}

/// Rounds up, so that a very short duration does not turn its option off.
fn millis(time: f64) -> PyResult<u64> {
    Ok(u64::try_from(seconds(time)?.as_micros().div_ceil(1_000)).unwrap_or(u64::MAX))
}

/// Returns the fields of `quorate.ChangedShards`.
fn changes(changed: ChangedShards) -> (Vec<String>, Vec<String>, u32, Vec<String>) {
    (changed.added, changed.removed, changed.count, changed.updated)
}

fn fields(set: &ShardSetSummary) -> Value {
    let in_seconds = |ms: Option<u64>| ms.map(|ms| Duration::from_millis(ms).as_secs_f64());
    json!({
        "name": set.name,
        "named": set.is_named,
        "count": set.count,
        "initial_count": set.initial_count,
        "restart_grace": in_seconds(set.options.restart_grace_ms),
        "warm_up": in_seconds(set.options.warm_up_ms),
        "release_deadline": in_seconds(set.options.release_deadline_ms),
        "standbys": set.options.standbys.unwrap_or(0),
        "needs": set.options.needs,
        "requires": set.options.requires,
        "pool": set.options.pool,
        "tenant": set.options.tenant,
        "sends_to": set.sends_to,
        "workers": set.workers,
        "serving": set.serving,
        "loading": set.loading,
        "releasing": set.releasing,
        "unowned": set.unowned,
        "failed": set.failed,
        "splitting": set.splitting,
    })
}
