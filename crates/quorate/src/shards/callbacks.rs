//! Runs the host's `load`, `save`, `preload` and `follow`, and collects the shards whose state was lost.
//!
//! The callbacks run as tasks of the host's runtime, so one that blocks or panics cannot disturb
//! keep-alives. This module must not know the state's type.

use std::{collections::BTreeMap, pin::pin, sync::Arc, time::Duration};

use futures::future::BoxFuture;
use parking_lot::Mutex;
use quorate_client::internal::resumed;
use tokio::{sync::Notify, time::Instant};

use super::{
    Shard, ShardGuard, ShardId, ShardSet, Standby,
    admission::{Admission, Permit},
    keys::Keys,
    pace::Urgency,
    refusal::is_refusal,
    shard::Remark,
    state::AnyState,
};
use crate::{
    Error, JobError,
    background::{Background, LogLimit},
    host::Host,
    user_value::{UserValue, call, spawn_on},
};

pub(super) type Callback<A, T> =
    Arc<dyn Fn(A) -> BoxFuture<'static, Result<T, JobError>> + Send + Sync>;

/// The host's functions, with the state's type erased.
pub(super) struct Callbacks {
    pub(super) load: Callback<(Shard, Option<AnyState>), AnyState>,
    pub(super) save: Callback<(Shard, AnyState), ()>,
    pub(super) preload: Option<Callback<Keys, AnyState>>,
    pub(super) follow: Option<Callback<Standby, AnyState>>,
    pub(super) clone: Option<fn(&AnyState) -> AnyState>,
}

/// The result of a warm-up or a standby, which the attempts of one load share.
pub(super) type Preloaded = Arc<Mutex<Option<AnyState>>>;

/// The state handling of one copy of a set.
pub(super) struct StateKeeper {
    pub(super) set: String,
    callbacks: Arc<UserValue<Callbacks>>,
    background: Arc<Background>,
    /// Saves have their own queue, since they have a deadline.
    loads: Admission,
    saves: Admission,
    /// Periodic saves queue here first, so that at most one is ahead of a handoff's save.
    periodic_saves: tokio::sync::Mutex<()>,
    /// When a callback last returned.
    returned_at: Mutex<Instant>,
    /// The latest cause for each shard whose loss the host has yet to read.
    losses: Mutex<BTreeMap<ShardId<'static>, String>>,
    pub(super) has_losses: Notify,
    log: Mutex<LogLimit>,
}

impl StateKeeper {
    /// Must be called on the host's runtime.
    pub(super) fn new(set: &ShardSet, callbacks: Callbacks, host: Host) -> Self {
        let background = set.client.background.clone();
        let for_probe = background.clone();
        let saver = host.clone();
        let saver = Host(Arc::new(move || match for_probe.stand_in.get() {
            Some(runtime) => Host::of(runtime.clone()).0(),
            None => saver.0(),
        }));
        Self {
            set: set.name.clone(),
            background,
            callbacks: Arc::new(UserValue::new(callbacks)),
            loads: Admission::new(host, set.load_timeout),
            saves: Admission::new(saver, Some(set.handoff_timeout)),
            periodic_saves: tokio::sync::Mutex::default(),
            returned_at: Mutex::new(Instant::now()),
            losses: Mutex::default(),
            has_losses: Notify::new(),
            log: Mutex::default(),
        }
    }

    pub(super) async fn load(
        &self,
        shard: Shard,
        preloaded: Preloaded,
    ) -> Result<AnyState, String> {
        let permit = self.loads.admit().await;
        let keys = shard.keys().clone();
        let preloaded = match self.callbacks.clone {
            Some(_) => preloaded.lock().clone(),
            None => preloaded.lock().take(),
        };
        let consumes = preloaded.is_some() && self.callbacks.clone.is_none();
        let loaded = call(&self.callbacks, async move |it| {
            let preloaded = match it.clone {
                Some(clone) => preloaded.as_ref().map(clone),
                None => preloaded,
            };
            while_owned(&shard, async { (it.load)((shard.clone(), preloaded)).await }).await
        });
        let loaded = self.returned("load", keys.name(), loaded.await);
        permit.finish(loaded.is_ok());
        if loaded.is_err() && consumes {
            tracing::error!(
                set = self.set,
                shard = keys.name(),
                "a failed load has consumed the state of a standby or warm-up, so its retry gets none; see `clone_preloaded`"
            );
        }
        loaded
    }

    /// The guard is kept for as long as the host's function runs.
    pub(super) async fn save(&self, guard: ShardGuard, state: AnyState) -> Result<(), String> {
        let permit = self.saves.admit().await;
        self.run_save(permit, guard, state).await
    }

    /// Waits until a periodic save may start.
    pub(super) async fn admit_periodic_save(&self) -> Permit {
        let _first = self.periodic_saves.lock().await;
        self.saves.keep_pace(Urgency::Periodic).await;
        self.saves.admit().await
    }

    /// Like [`StateKeeper::save`], for a save that was admitted.
    pub(super) async fn run_save(
        &self,
        permit: Permit,
        guard: ShardGuard,
        state: AnyState,
    ) -> Result<(), String> {
        let handle = Shard::clone(&guard);
        let runtime = self.background.stand_in.get().unwrap_or(self.callbacks.runtime());
        let saved = spawn_on(runtime, &self.callbacks, async move |it| {
            let _turn = guard.save_lock().lock().await;
            let shard = guard.new_handle();
            let saved =
                while_owned(&shard, async { (it.save)((shard.clone(), state)).await }).await;
            if saved.as_ref().is_err_and(|error| is_refusal(&**error)) {
                shard.say(Remark::SaveRefused);
            }
            saved?;
            // It may have skipped its write when it saw that.
            match shard.has_reported_end() {
                true => Err("the shard was suspended meanwhile".into()),
                false => Ok(()),
            }
        });
        let saved = saved.await.unwrap_or_else(|error| {
            // Only the end of its runtime cancels a task that is still awaited.
            if error.is_cancelled() {
                handle.say(Remark::SaveRefused);
            }
            Err(error.to_string())
        });
        permit.finish(saved.is_ok());
        self.returned("save", handle.name(), saved)
    }

    /// Returns `None` if the host has no such function.
    pub(super) async fn preload(&self, keys: Keys) -> Result<Option<AnyState>, String> {
        let name = keys.name().to_owned();
        let permit = self.loads.admit().await;
        let preloaded = call(&self.callbacks, async move |it| match &it.preload {
            Some(preload) => preload(keys).await.map(Some),
            None => Ok(None),
        });
        let preloaded = preloaded.await;
        permit.finish(preloaded.is_ok());
        self.returned("preload", &name, preloaded)
    }

    pub(super) fn can_follow(&self) -> bool {
        self.callbacks.follow.is_some()
    }

    /// It counts as a load until it is ready.
    pub(super) async fn follow(&self, standby: Standby) -> Result<AnyState, String> {
        let permit = self.loads.admit().await;
        let name = standby.name().to_owned();
        let mut is_ready = standby.is_ready.subscribe();
        let catching_up = async move {
            drop(is_ready.wait_for(|it| *it).await);
            permit.finish(true);
            std::future::pending().await
        };
        let followed = call(&self.callbacks, async move |it| {
            let follow = it.follow.as_ref().ok_or("it keeps no standbys")?;
            follow(standby).await
        });
        tokio::select! {
            biased;
            never = catching_up => never,
            followed = followed => self.returned("follow", &name, followed),
        }
    }

    /// Returns how long ago a callback last returned.
    pub(super) fn idle_time(&self) -> Duration {
        self.returned_at.lock().elapsed()
    }

    pub(super) fn report_loss(&self, shard: &Shard, cause: String) {
        tracing::error!(
            set = self.set,
            shard = shard.name(),
            cause,
            "a shard's unsaved state is lost"
        );
        self.losses.lock().insert(shard.keys().id().to_static(), cause);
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

    fn error(&self, losses: &BTreeMap<ShardId<'static>, String>) -> Option<Error> {
        let cause = losses.values().next()?.clone();
        let mut shards = Vec::new();
        let mut names = Vec::new();
        for id in losses.keys() {
            match id {
                ShardId::Number(number) => shards.push(*number),
                ShardId::Name(name) => names.push(name.to_string()),
            }
        }
        Some(Error::StateLost { set: self.set.clone(), shards, names, cause })
    }

    pub(super) fn warn_of_late_saves(&self, shard: &str, late: Duration) {
        if self.log.lock().is_due() {
            tracing::warn!(
                set = self.set,
                shard,
                ?late,
                "periodic saves take longer than their interval, so a crash would lose more"
            );
        }
    }

    /// Logs a failure, and returns its cause.
    pub(super) fn warn(&self, shard: &str, cause: String) -> String {
        if self.log.lock().is_due() {
            tracing::warn!(set = self.set, shard, cause, "cannot load or save a shard");
        }
        cause
    }

    fn returned<T>(
        &self,
        function: &str,
        shard: &str,
        result: Result<T, String>,
    ) -> Result<T, String> {
        *self.returned_at.lock() = Instant::now();
        result.map_err(|error| self.warn(shard, format!("{function} failed: {error}")))
    }
}

/// Pauses `work` during a suspension. Cancelling it would waste a long load, and let a save's write overtake the next.
async fn while_owned<T>(shard: &Shard, work: impl Future<Output = T>) -> T {
    let mut work = pin!(work);
    loop {
        tokio::select! {
            biased;
            () = shard.partition().ended() => resumed(shard.partition()).await,
            result = &mut work => return result,
        }
    }
}
