//! The rows of the views as Python gets them: a dictionary with the fields of its class in `quorate.views`.
//!
//! A list can have a million rows, so each is converted once, straight to Python's objects.

use std::{collections::BTreeMap, sync::Arc};

use pyo3::{intern, prelude::*, types::PyDict};
use quorate::views::{Endpoint, Grant, Path, Route};
use quorate_core::{Epoch, Holder, Name};

/// A row of a view.
pub(crate) trait Row: Send + Sync + 'static {
    fn fields<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyDict>>;
}

/// A row that becomes its fields when it reaches Python.
pub(crate) struct Fields<R>(pub(crate) R);

impl<'py, R: Row> IntoPyObject<'py> for Fields<R> {
    type Target = PyDict;
    type Output = Bound<'py, PyDict>;
    type Error = PyErr;

    fn into_pyobject(self, py: Python<'py>) -> PyResult<Self::Output> {
        self.0.fields(py)
    }
}

/// Prepares rows for Python.
pub(crate) fn all<R: Row>(rows: Vec<R>) -> Vec<Fields<R>> {
    rows.into_iter().map(Fields).collect()
}

/// Builds a dictionary whose keys all rows share.
macro_rules! fields {
    ($py:ident, { $($name:literal: $value:expr),+ $(,)? }) => {{
        let fields = PyDict::new($py);
        $(fields.set_item(intern!($py, $name), $value)?;)+
        Ok(fields)
    }};
}

impl<R: Row> Row for Arc<R> {
    fn fields<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyDict>> {
        R::fields(self, py)
    }
}

impl Row for Route {
    fn fields<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyDict>> {
        let standbys = self.standbys.iter();
        let standbys = standbys.map(|it| (it.worker.as_str(), it.address.as_str(), it.is_ready));
        fields!(py, {
            "partition": self.partition.to_string(),
            "name": self.is_named.then(|| self.partition.name()),
            "shards": &self.shards,
            "shard_count": self.shard_count,
            "served_by": self.served_by.to_string(),
            "state": self.state.as_str(),
            "owner": self.owner.as_ref().map(endpoint),
            "epoch": self.epoch.map(epoch),
            "units": units(&self.units),
            "standbys": standbys.collect::<Vec<_>>(),
            "moving_to": self.moving_to.as_ref().map(Name::as_str),
            "error": &self.error,
        })
    }
}

impl Row for Grant {
    fn fields<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyDict>> {
        let holder = match &self.allocation.holder {
            Holder::Session(id) => id.to_string(),
            Holder::Partition(id) => id.to_string(),
        };
        let amount = self.allocation.amount.iter().map(|(name, amount)| (name.as_str(), amount));
        let job = self.status.job.clone().unwrap_or_default();
        fields!(py, {
            "id": self.id.to_string(),
            "tenant": self.allocation.tenant.as_str(),
            "state": self.allocation.state.as_str(),
            "amount": amount.collect::<BTreeMap<_, _>>(),
            "units": units(&self.status.units),
            "epoch": self.allocation.grant().map(|it| epoch(it.epoch)),
            "holder": holder,
            "holder_label": &self.holder_label,
            "holder_account": &self.holder_account,
            "holder_worker": self.holder_worker.as_ref().map(Name::as_str),
            "user": &job.user,
            "host": &job.host,
            "program": &job.program,
        })
    }
}

impl Row for Path {
    fn fields<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyDict>> {
        fields!(py, {
            "connection": self.connection.to_string(),
            "sender": self.sender.as_ref().map(endpoint),
            "receiver": self.receiver.as_ref().map(endpoint),
            "state": self.state.map_or("pending", |it| it.as_str()),
            "since_ms": self.state.map(|_| self.since_ms),
            "error": &self.error,
        })
    }
}

fn endpoint(endpoint: &Endpoint) -> (&str, &str) {
    (endpoint.worker.as_str(), &endpoint.address)
}

fn epoch(epoch: Epoch) -> (u64, u64) {
    (epoch.restore.get(), epoch.revision.get())
}

fn units(units: &BTreeMap<Name, Vec<String>>) -> BTreeMap<&str, &Vec<String>> {
    units.iter().map(|(resource, names)| (resource.as_str(), names)).collect()
}
