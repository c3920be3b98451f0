//! Runs the host's `load`, `save`, `preload` and `follow`, and collects the shards whose state was lost.
//!
//! The callbacks run as tasks of the host's runtime, so one that blocks or panics cannot disturb
//! keep-alives. This module must not know the state's type.

use std::{collections::BTreeMap, sync::Arc};

use futures::future::BoxFuture;
use parking_lot::Mutex;
use quorate_platform::task::inherit;
use tokio::{runtime::Handle, sync::Notify};
use tokio_util::task::AbortOnDropHandle;

use super::{Shard, Standby, shard::AnyState};
use crate::{Error, JobError, background::LogLimit};

pub(super) type Callback<A, T> =
    Arc<dyn Fn(A) -> BoxFuture<'static, Result<T, JobError>> + Send + Sync>;

/// The host's functions, with the state's type erased.
pub(super) struct Callbacks {
    pub(super) load: Callback<(Shard, Option<AnyState>), AnyState>,
    pub(super) save: Callback<(Shard, AnyState), ()>,
    pub(super) preload: Option<Callback<u32, AnyState>>,
    pub(super) follow: Option<Callback<Standby, AnyState>>,
}

/// The state handling of one copy of a set.
pub(super) struct StateKeeper {
    pub(super) set: String,
    callbacks: Callbacks,
    host: Handle,
    /// The latest cause for each shard whose loss the host has yet to read.
    losses: Mutex<BTreeMap<u32, String>>,
    pub(super) has_losses: Notify,
    log: Mutex<LogLimit>,
}

impl StateKeeper {
    pub(super) fn new(set: String, callbacks: Callbacks, host: Handle) -> Self {
        let (losses, has_losses, log) = Default::default();
        Self { set, callbacks, host, losses, has_losses, log }
    }

    pub(super) async fn load(
        &self,
        shard: Shard,
        preloaded: Option<AnyState>,
    ) -> Result<AnyState, String> {
        let number = shard.number();
        let loaded = call(&self.host, &self.callbacks.load, (shard, preloaded)).await;
        loaded.map_err(|error| self.describe("load", number, &error))
    }

    pub(super) async fn save(&self, shard: Shard, state: AnyState) -> Result<(), String> {
        let number = shard.number();
        let saved = call(&self.host, &self.callbacks.save, (shard, state)).await;
        saved.map_err(|error| self.describe("save", number, &error))
    }

    /// Returns `None` if the host has no such function.
    pub(super) async fn preload(&self, number: u32) -> Result<Option<AnyState>, String> {
        let Some(preload) = &self.callbacks.preload else { return Ok(None) };
        let preloaded = call(&self.host, preload, number).await;
        preloaded.map(Some).map_err(|error| self.describe("preload", number, &error))
    }

    pub(super) fn can_follow(&self) -> bool {
        self.callbacks.follow.is_some()
    }

    pub(super) async fn follow(&self, standby: Standby) -> Result<AnyState, String> {
        let (follow, number) =
            (self.callbacks.follow.as_ref().ok_or("it keeps no standbys")?, standby.number());
        call(&self.host, follow, standby)
            .await
            .map_err(|error| self.describe("follow", number, &error))
    }

    pub(super) fn report_loss(&self, shard: u32, cause: String) {
        tracing::error!(set = self.set, shard, cause, "a shard's unsaved state is lost");
        self.losses.lock().insert(shard, cause);
        self.has_losses.notify_waiters();
    }

    /// Returns the losses since the last call, if any.
    pub(super) fn take_losses(&self) -> Option<Error> {
        self.error(&std::mem::take(&mut *self.losses.lock()))
    }

    /// Returns the losses that have not been taken, if any.
    pub(super) fn losses(&self) -> Option<Error> {
        self.error(&self.losses.lock())
    }

    fn error(&self, losses: &BTreeMap<u32, String>) -> Option<Error> {
        let (cause, shards) = (losses.values().next()?.clone(), losses.keys().copied().collect());
        Some(Error::StateLost { set: self.set.clone(), shards, cause })
    }

    fn describe(&self, function: &str, shard: u32, error: &JobError) -> String {
        let cause = format!("{function} failed: {error}");
        if self.log.lock().is_due() {
            tracing::warn!(set = self.set, shard, cause, "cannot load or save a shard");
        }
        cause
    }
}

/// Runs a function as a task of the host. Dropping the future cancels it.
pub(super) async fn call<A, T>(
    host: &Handle,
    callback: &Callback<A, T>,
    argument: A,
) -> Result<T, JobError>
where
    A: Send + 'static,
    T: Send + 'static,
{
    let callback = callback.clone();
    AbortOnDropHandle::new(host.spawn(inherit(async move { callback(argument).await }))).await?
}
