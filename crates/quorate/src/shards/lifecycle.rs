//! Runs the host's `load`, `save` and `preload`, and collects the shards whose state was lost.
//!
//! The callbacks run as tasks of the host's runtime, so one that blocks or panics cannot disturb
//! keep-alives. This module must not know the state's type.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::{StreamExt as _, future::BoxFuture, stream};
use parking_lot::Mutex;
use quorate_platform::task::inherit;
use tokio::{runtime::Handle, sync::Notify, time::sleep};
use tokio_util::task::AbortOnDropHandle;

use super::{Shard, WarmUp, WarmUps, shard::AnyState, table::Table};
use crate::{
    Error, JobError,
    background::{LogLimit, RETRY_AFTER},
};

/// The longest pause between two attempts to load or save.
const BACKOFF_MAX: Duration = Duration::from_secs(2);

pub(super) type Callback<A, T> =
    Arc<dyn Fn(A) -> BoxFuture<'static, Result<T, JobError>> + Send + Sync>;

/// The host's functions, with the state's type erased.
pub(super) struct Callbacks {
    pub(super) load: Callback<(Shard, Option<AnyState>), AnyState>,
    pub(super) save: Callback<(Shard, AnyState), ()>,
    pub(super) preload: Option<Callback<u32, AnyState>>,
}

/// The state handling of one copy of a set.
pub(super) struct Lifecycle {
    pub(super) set: String,
    callbacks: Callbacks,
    host: Handle,
    preloaded: Mutex<BTreeMap<u32, AnyState>>,
    /// The latest cause for each shard whose loss the host has yet to read.
    losses: Mutex<BTreeMap<u32, String>>,
    pub(super) has_losses: Notify,
    log: Mutex<LogLimit>,
}

impl Lifecycle {
    pub(super) fn new(set: String, callbacks: Callbacks, host: Handle) -> Self {
        let (preloaded, losses, has_losses, log) = Default::default();
        Self { set, callbacks, host, preloaded, losses, has_losses, log }
    }

    /// Loads a shard, retrying until it succeeds. Routers learn of failures through `table`.
    pub(super) async fn load(&self, shard: &Shard, table: &Table) -> AnyState {
        let loading = table.loading(shard.number());
        let mut pause = RETRY_AFTER;
        loop {
            let preloaded = self.preloaded.lock().remove(&shard.number());
            match self.call(&self.callbacks.load, (shard.clone(), preloaded)).await {
                Ok(state) => return state,
                Err(error) => {
                    let cause = format!("load failed: {error}");
                    loading.explain(&cause);
                    self.back_off(shard, &cause, &mut pause).await;
                }
            }
        }
    }

    /// Saves a shard, retrying until it succeeds. `cause` receives the latest failure.
    pub(super) async fn save(&self, shard: &Shard, state: AnyState, cause: &mut String) {
        let mut pause = RETRY_AFTER;
        while let Err(error) = self.call(&self.callbacks.save, (shard.clone(), state.clone())).await
        {
            *cause = format!("save failed: {error}");
            self.back_off(shard, cause, &mut pause).await;
        }
    }

    /// Preloads the shards that are about to move here, until this copy leaves.
    pub(super) async fn warm_up(self: Arc<Self>, warm_ups: WarmUps) {
        let warm_ups = stream::unfold(warm_ups, |all| async { Some((all.next().await?, all)) });
        warm_ups.for_each_concurrent(None, |warm_up| self.preload(warm_up)).await;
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

    async fn preload(&self, mut warm_up: WarmUp) {
        let (Some(preload), shard) = (&self.callbacks.preload, warm_up.number) else { return };
        let preloaded = tokio::select! {
            biased;
            _ = warm_up.granted.changed() => return,
            preloaded = self.call(preload, shard) => preloaded,
        };
        match preloaded {
            Ok(state) => drop(self.preloaded.lock().insert(shard, state)),
            Err(error) => tracing::warn!(set = self.set, shard, %error, "cannot preload a shard"),
        }
        if !warm_up.ready().await {
            self.preloaded.lock().remove(&shard);
        }
    }

    async fn call<A, T>(&self, callback: &Callback<A, T>, argument: A) -> Result<T, JobError>
    where
        A: Send + 'static,
        T: Send + 'static,
    {
        let callback = callback.clone();
        AbortOnDropHandle::new(self.host.spawn(inherit(async move { callback(argument).await })))
            .await?
    }

    async fn back_off(&self, shard: &Shard, cause: &str, pause: &mut Duration) {
        if self.log.lock().is_due() {
            tracing::warn!(
                set = self.set,
                shard = shard.number(),
                cause,
                "cannot load or save a shard; retrying"
            );
        }
        sleep(*pause).await;
        *pause = BACKOFF_MAX.min(*pause * 2);
    }
}
