//! The native client: key-value calls, and the entry point to all other features.

use std::{
    path::PathBuf,
    time::{Duration, UNIX_EPOCH},
};

use pyo3::{exceptions::PyValueError, prelude::*};
use quorate::internal::{from_raw, with_probe};
use quorate_client::{
    ClientConfig, SessionOptions, Start,
    access::security::{Files, Security},
    entries,
};

use crate::{
    deploy,
    error::CallError,
    face::CallAdapter,
    fork::reseed_after_fork,
    locks::{Held, HeldLock, Leader},
    network::{AppliedNetwork, Caller},
    policies::{Hold, partition_ids},
    pools::{self, Pool},
    record::{Record, Scan},
    runtime::{InRuntime, runtime},
    session::Session,
    shard_sets::{Labels, ShardSets},
    shards::{Router, ShardOptions, Shards, shard_set},
    singleton::Singleton,
    stateful::{Calls, StatefulShards},
    text::{Text, name},
    transaction::{Transaction, time_to_live},
    views::Views,
    watch::{self, Watch},
};

/// A client of a cluster. Its calls return awaitables, or block in blocking mode.
#[pyclass(frozen, subclass, module = "quorate")]
pub(crate) struct Client {
    pub(crate) client: InRuntime<quorate_client::Client>,
    face: CallAdapter,
}

#[pymethods]
impl Client {
    #[new]
    #[pyo3(signature = (endpoints, *, blocking, timeout, label, reason, ca, own, token_file))]
    #[expect(clippy::too_many_arguments, reason = "they have names in Python")]
    fn new(
        endpoints: Vec<String>,
        blocking: bool,
        timeout: f64,
        label: Option<String>,
        reason: Option<String>,
        ca: Option<PathBuf>,
        own: Option<(PathBuf, PathBuf)>,
        token_file: Option<PathBuf>,
        py: Python<'_>,
    ) -> PyResult<Self> {
        let mut config = ClientConfig::new(endpoints).with_timeout(seconds(timeout)?);
        if let Some(label) = label {
            config = config.with_label(label);
        }
        if let Some(reason) = reason {
            config = config.with_reason(reason);
        }
        reseed_after_fork()?;
        let _runtime = runtime()?.enter();
        let secured = || -> Result<Security, quorate_client::access::security::TlsError> {
            let security = match ca {
                Some(ca) => Security::read(Files { ca, own })?,
                None => Security::default(),
            };
            match token_file {
                Some(file) => security.with_token_file(file),
                None => Ok(security),
            }
        };
        let exception = |trouble: CallError| trouble.into_exception(py);
        let security = secured().map_err(|error| exception(CallError::new("Rejected", error)))?;
        let client = quorate_client::Client::secured(config, security);
        let client = client.map_err(|error| exception(error.into()))?;
        Ok(Self { client: InRuntime::new(client), face: CallAdapter::new(blocking) })
    }

    #[getter]
    fn endpoints(&self) -> Vec<String> {
        self.client.endpoints().iter().map(ToString::to_string).collect()
    }

    /// The highest revision that this client has read or written.
    #[getter]
    fn revision(&self) -> u64 {
        self.client.seen_revision().get()
    }

    fn close(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let client = self.client.clone();
        self.face.close(py, || async move {
            client.close().await;
            Ok(())
        })
    }

    fn views(&self) -> PyResult<Views> {
        Ok(Views { client: InRuntime::new(self.embedded()?), face: self.face })
    }

    fn shard_sets(&self) -> PyResult<ShardSets> {
        Ok(ShardSets { client: InRuntime::new(self.client.checked()?.clone()), face: self.face })
    }

    fn get(&self, py: Python<'_>, key: Text, local: bool) -> PyResult<Py<PyAny>> {
        let call = self.client.checked()?.get(key.0.clone());
        let call = if local { call.local() } else { call };
        self.face.run(py, async move {
            let found = call.await?.value;
            let key = quorate_core::Key::entry(key.0);
            Ok(found.and_then(|found| Record::new(&key, &found)))
        })
    }

    #[pyo3(signature = (key, value, session, ttl = None))]
    fn put(
        &self,
        py: Python<'_>,
        key: Text,
        value: Text,
        session: Option<Py<Session>>,
        ttl: Option<f64>,
    ) -> PyResult<Py<PyAny>> {
        let mut call = self.client.checked()?.put(key.0, value.0);
        if let Some(session) = session {
            call = call.bound_to(session.get().session.checked()?);
        }
        let call = match ttl.map(time_to_live).transpose()? {
            Some(ttl) => call.ttl(ttl).into_future(),
            None => call.into_future(),
        };
        self.face.run(py, async move { Ok(call.await?.revision().get()) })
    }

    fn get_blob(&self, py: Python<'_>, key: String) -> PyResult<Py<PyAny>> {
        let client = self.embedded()?;
        self.face.run(py, async move { Ok(client.get_blob(&key).await?) })
    }

    /// Returns when an entry expires, in seconds since 1970.
    fn expires_at(&self, py: Python<'_>, key: Text) -> PyResult<Py<PyAny>> {
        let call = self.client.checked()?.expires_at(key.0);
        self.face.run(py, async move {
            let at = call.await?.value.and_then(|at| at.duration_since(UNIX_EPOCH).ok());
            Ok(at.map(|at| at.as_secs_f64()))
        })
    }

    /// Deletes an entry, or all entries with the prefix `key`. Returns the number deleted.
    fn delete(&self, py: Python<'_>, key: Text, is_prefix: bool) -> PyResult<Py<PyAny>> {
        let call = match is_prefix {
            true => self.client.checked()?.delete(entries(key.0)),
            false => self.client.checked()?.delete(key.0),
        };
        self.face.run(py, async move { Ok(call.await?.value.deleted) })
    }

    fn count(&self, py: Python<'_>, prefix: Text) -> PyResult<Py<PyAny>> {
        let call = self.client.checked()?.count(entries(prefix.0));
        self.face.run(py, async move { Ok(call.await?.value) })
    }

    fn scan(&self, prefix: Text, page: u32) -> PyResult<Scan> {
        let call = self.client.checked()?.range(entries(prefix.0));
        Ok(Scan::new(self.face, call, page))
    }

    #[pyo3(signature = (transaction, fence = None))]
    fn transaction(
        &self,
        py: Python<'_>,
        transaction: Transaction<'_>,
        fence: Option<(String, i64)>,
    ) -> PyResult<Py<PyAny>> {
        let mut builder = self.client.checked()?.transaction();
        if let Some((partition, token)) = fence {
            builder = builder.guard_token(partition_ids(&[partition])?.remove(0), token);
        }
        transaction.commit(py, builder, self.face)
    }

    /// Like `transaction`, but its puts keep the deadlines and sessions of their entries.
    fn update(&self, py: Python<'_>, transaction: Transaction<'_>) -> PyResult<Py<PyAny>> {
        transaction.commit(py, self.client.checked()?.transaction().keep_lifetimes(), self.face)
    }

    /// Watches entries for changes, optionally starting with a snapshot.
    fn watch(
        &self,
        prefix: Text,
        since: Option<Bound<'_, PyAny>>,
        with_previous: bool,
        with_snapshot: bool,
    ) -> PyResult<Watch> {
        let start = match with_snapshot {
            true => Some(Start::Snapshot),
            false => since.as_ref().map(watch::start).transpose()?,
        };
        let _runtime = runtime()?.enter();
        Ok(Watch::new(self.client.checked()?, self.face, prefix.0, start, with_previous))
    }

    fn open_session(&self, py: Python<'_>, ttl: f64) -> PyResult<Py<PyAny>> {
        let (client, face, ttl) = (self.client.clone(), self.face, seconds(ttl)?);
        self.face.run(py, async move {
            let session = client.open_session(SessionOptions::new(ttl)).await?;
            Ok(Session { session: InRuntime::new(session), face })
        })
    }

    /// Campaigns in an election if `value` is given, and otherwise acquires a lock.
    fn take(
        &self,
        py: Python<'_>,
        session: Py<Session>,
        queue: String,
        value: Option<Text>,
        within: Option<f64>,
        is_own_session: bool,
    ) -> PyResult<Py<PyAny>> {
        let (client, face) = (self.client.clone(), self.face);
        let session = session.get().session.checked()?.clone();
        let within = within.map(seconds).transpose()?;
        self.face.run(py, async move {
            let turn =
                Held::take(&client, &session, &queue, value.map(|it| it.0), within, is_own_session)
                    .await?;
            Ok(HeldLock::new(turn, face))
        })
    }

    fn leader(&self, py: Python<'_>, election: String) -> PyResult<Py<PyAny>> {
        let client = self.client.clone();
        self.face.run(py, async move { Ok(client.leader_at(&election).await?.map(Leader::new)) })
    }

    fn singleton(&self, py: Python<'_>, name: &str, ttl: f64) -> PyResult<Singleton> {
        let client = self.hosted(py, ttl)?;
        // Its lock file has a random name.
        reseed_after_fork()?;
        let _runtime = runtime()?.enter();
        Ok(Singleton::start(&client, name, self.face))
    }

    fn serve_shards(
        &self,
        py: Python<'_>,
        name: &str,
        count: Option<u32>,
        address: String,
        options: ShardOptions,
    ) -> PyResult<Py<PyAny>> {
        let (set, face) = (shard_set(&self.hosted(py, options.ttl)?, name, count), self.face);
        let (has_task, (calls, queue)) = (options.has_task, Calls::new(face));
        let mut set = options.apply(set)?;
        if has_task {
            set = set.with_task(move |shard| calls.clone().task(shard, None));
        }
        face.run(py, async move {
            let shards = set.serve_at(address).await?;
            Ok((Shards::new(shards, queue.end_guard(), face), queue))
        })
    }

    fn serve_stateful_shards(
        &self,
        py: Python<'_>,
        name: &str,
        count: Option<u32>,
        address: String,
        options: ShardOptions,
    ) -> PyResult<Py<PyAny>> {
        let set = shard_set(&self.hosted(py, options.ttl)?, name, count);
        self.face.run(py, StatefulShards::serve(set, count.is_none(), address, options, self.face)?)
    }

    fn cordon(
        &self,
        py: Python<'_>,
        worker: &str,
        cordon: bool,
        force: bool,
    ) -> PyResult<Py<PyAny>> {
        let (client, worker) = (self.client.checked()?, name(worker)?);
        let call =
            if cordon { client.cordon_worker(&worker) } else { client.uncordon_worker(&worker) };
        let call = if force { call.force() } else { call };
        self.face.run(py, async move { Ok(call.await?.value) })
    }

    fn pin(
        &self,
        py: Python<'_>,
        partitions: Vec<String>,
        worker: Option<&str>,
        alone: bool,
    ) -> PyResult<Py<PyAny>> {
        let ids = partition_ids(&partitions)?;
        let worker = worker.map(name).transpose()?;
        let mut call = self.client.checked()?.pin_partitions(&ids, worker.as_ref());
        if alone {
            call = call.alone();
        }
        self.face.run(py, async move { Ok(call.await?.value) })
    }

    fn unpin(&self, py: Python<'_>, partitions: Vec<String>) -> PyResult<Py<PyAny>> {
        let call = self.client.checked()?.unpin_partitions(&partition_ids(&partitions)?);
        self.face.run(py, async move { Ok(call.await?.value) })
    }

    fn drain_workers(&self, py: Python<'_>, labels: Labels, force: bool) -> PyResult<Py<PyAny>> {
        let mut call = self.client.checked()?.drain_workers(labels);
        if force {
            call = call.force();
        }
        self.face.run(py, async move {
            Ok(call.await?.value.workers.into_iter().map(String::from).collect::<Vec<_>>())
        })
    }

    fn undrain_workers(&self, py: Python<'_>, labels: Labels) -> PyResult<Py<PyAny>> {
        let call = self.client.checked()?.undrain_workers(labels);
        self.face.run(py, async move {
            Ok(call.await?.value.workers.into_iter().map(String::from).collect::<Vec<_>>())
        })
    }

    fn resume(&self, py: Python<'_>, partitions: Vec<String>) -> PyResult<Py<PyAny>> {
        let call = self.client.checked()?.resume_partitions(&partition_ids(&partitions)?);
        self.face.run(py, async move { Ok(call.await?.value) })
    }

    fn holds(&self, py: Python<'_>, network: Option<&str>) -> PyResult<Py<PyAny>> {
        let call = self.client.checked()?.list_holds(network.map(name).transpose()?.as_ref());
        self.face.run(py, async move {
            Ok(call.await?.value.into_iter().map(Hold::from).collect::<Vec<_>>())
        })
    }

    fn pool(&self, name: &str) -> PyResult<Pool> {
        Pool::new(self.client.checked()?, name, self.face)
    }

    fn pools(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        self.face.run(py, pools::list(self.client.checked()?.clone()))
    }

    fn router(&self, py: Python<'_>, name: &str, count: Option<u32>) -> PyResult<Py<PyAny>> {
        let (set, face) = (shard_set(&self.embedded()?, name, count), self.face);
        face.run(py, async move { Ok(Router::new(set.router().await?, face)) })
    }

    fn resize(&self, py: Python<'_>, name: &str, count: u32) -> PyResult<Py<PyAny>> {
        let set = self.embedded()?.shards(name, count);
        self.face.run(py, async move { Ok(set.resize().await?) })
    }

    /// Applies a network. `text` is a network file's content, or its path if `is_path` is set.
    fn apply_network(
        &self,
        py: Python<'_>,
        of: &str,
        text: &str,
        is_path: bool,
        force: bool,
    ) -> PyResult<Py<PyAny>> {
        let read = AppliedNetwork::read(text, is_path);
        let read = read.map_err(|trouble| trouble.into_exception(py))?;
        self.face.run(py, deploy::apply(self.client.clone(), name(of)?, read, force))
    }

    /// Fails if the file at `path` describes a network that is unrelated to the existing one.
    fn check_namesake(&self, py: Python<'_>, of: &str, path: &str) -> PyResult<Py<PyAny>> {
        let read = AppliedNetwork::read(path, true);
        let read = read.map_err(|trouble| trouble.into_exception(py))?;
        self.face.run(py, deploy::check_namesake(self.client.clone(), name(of)?, read))
    }

    /// Applies a network unless this version was applied before. Used by `quorate.run`.
    fn apply_once(
        &self,
        py: Python<'_>,
        of: &str,
        text: &str,
        rollback: bool,
    ) -> PyResult<Py<PyAny>> {
        let read = AppliedNetwork::read(text, false);
        let read = read.map_err(|trouble| trouble.into_exception(py))?;
        self.face.run(py, deploy::apply_once(self.client.clone(), name(of)?, read, rollback))
    }

    fn delete_network(&self, py: Python<'_>, of: &str) -> PyResult<Py<PyAny>> {
        let call = self.client.checked()?.delete_network(&name(of)?);
        self.face.run(py, async move { Ok(call.await?.revision().get()) })
    }

    fn caller(&self, py: Python<'_>, network: &str, process: &str) -> PyResult<Py<PyAny>> {
        let (client, face) = (self.client.clone(), self.face);
        let (network, process) = (name(network)?, name(process)?);
        self.face.run(py, async move { Caller::new(&client, &network, &process, face).await })
    }
}

impl Client {
    fn embedded(&self) -> PyResult<quorate::Client> {
        Ok(from_raw(self.client.checked()?.clone(), runtime()?.handle().clone()))
    }

    /// Returns a client that gives up what it owns if the caller's event loop stays blocked for
    /// `ttl` seconds.
    fn hosted(&self, py: Python<'_>, ttl: f64) -> PyResult<quorate::Client> {
        let client = self.embedded()?.with_session_ttl(seconds(ttl)?);
        Ok(with_probe(&client, self.face.probe(py)?))
    }
}

/// Converts seconds from Python into a duration. Raises `ValueError` if they are negative or out of
/// range.
pub(crate) fn seconds(time: f64) -> PyResult<Duration> {
    Duration::try_from_secs_f64(time).map_err(|_| {
        PyValueError::new_err(format!("{time} is not a non-negative number of seconds"))
    })
}
