//! Opens a worker's session and registers its name.

use std::{sync::Arc, time::Duration};

use futures::{FutureExt as _, future::BoxFuture};
use quorate_core::{
    Name,
    internal::{
        lease::Units, policy::WARM_UP_LABEL, shard_set::RESIZABLE_LABEL, status::Abilities,
    },
};
use quorate_platform::log;
use quorate_proto::Reason;
use tokio::time::{Instant, sleep, sleep_until};

use super::{calls::declare, incarnation::Incarnation, is_in_doubt, run_lock::RunLock};
use crate::{
    client::Client,
    cluster::level,
    error::Error,
    registry::workers::WorkerProfile,
    sessions::session::{Session, SessionOptions},
};

/// The delay before a retry.
pub(super) const RETRY_AFTER: Duration = Duration::from_millis(200);

/// The parameters for registering a worker.
#[derive(Debug, Clone)]
pub(super) struct Registration {
    pub(super) client: Client,
    pub(super) worker: Name,
    pub(super) profile: WorkerProfile,
    pub(super) units: Units,
    pub(super) options: SessionOptions,
    pub(super) lock: Option<Arc<RunLock>>,
    pub(super) abilities: Abilities,
    /// A lost session whose partitions have stopped. After an outage, it would hold them and the name for a TTL.
    pub(super) predecessor: Option<Session>,
}

impl Registration {
    /// Opens a session, after a pause.
    pub(super) fn open(&self, pause: Duration) -> BoxFuture<'static, Result<Session, Error>> {
        let Self { client, options, .. } = self.clone();
        let open = async move {
            sleep(pause).await;
            client.open_session(options).await
        };
        open.boxed()
    }

    /// Registers the worker under `session`, after `pause`. Waits up to `name_wait_timeout` for another
    /// session to free the name. Returns whether the worker must watch its replicas.
    pub(super) fn register(
        &self,
        session: &Session,
        pause: Duration,
        name_wait_timeout: Duration,
    ) -> BoxFuture<'static, Result<bool, Error>> {
        let Self { client, worker, profile, units, lock, mut abilities, predecessor, .. } =
            self.clone();
        let session = session.clone();
        let register = async move {
            sleep(pause).await;
            let (give_up, mut logged) = (Instant::now() + name_wait_timeout, false);
            if let Some(lock) = &lock {
                lock.record(&client, session.id());
                abilities.run_lock.clone_from(&lock.id);
            }
            let has_replicas =
                abilities.keeps_standbys || profile.labels.contains_key(RESIZABLE_LABEL.0);
            let mut is_declared = !abilities.reports_loads
                && !abilities.keeps_state
                && !has_replicas
                && lock.is_none();
            loop {
                let retry_at = Instant::now() + RETRY_AFTER;
                if let Some(lock) = &lock {
                    // Each time, since the commands of a dead run take a moment to end.
                    lock.end_dead_sessions(&client).await;
                }
                let registered = async {
                    level::check(level::any_status(&client)).await?;
                    if !is_declared {
                        declare(&client, session.id(), &abilities).await?;
                        is_declared = true;
                    }
                    // Only now, so that the leader expects this worker back and keeps its partitions for it.
                    if let Some(lost) = &predecessor
                        && let Err(error) = lost.close().await
                        && is_in_doubt(&error)
                    {
                        return Err(error);
                    }
                    // Idempotent for the same session.
                    client
                        .register_worker(&worker, &session, profile.clone())
                        .units(units.clone())
                        .await
                };
                let registered = registered.await;
                let Err(error) = registered else { return Ok(has_replicas) };
                let is_taken = error.reason() == Some(Reason::AlreadyExists);
                if !session.is_valid() {
                    return Err(error);
                } else if is_taken && Instant::now() < give_up {
                    if !std::mem::replace(&mut logged, true) {
                        log::info!(%worker, %error, "the name or a unit is taken; waiting for its session to expire");
                    }
                    sleep(RETRY_AFTER).await;
                } else if is_in_doubt(&error) {
                    sleep_until(retry_at).await;
                } else {
                    return Err(error);
                }
            }
        };
        register.boxed()
    }

    /// Creates the ownership state for a worker that is now registered under `session`.
    pub(super) fn incarnation(&self, session: Session, has_replicas: bool) -> Incarnation {
        let mut incarnation = Incarnation::new(
            self.client.clone(),
            self.worker.clone(),
            session,
            self.profile.labels.contains_key(WARM_UP_LABEL.0),
            has_replicas,
        );
        if let Some(lock) = self.lock.clone() {
            let client = self.client.clone();
            incarnation.witness = Some(async move { lock.witness(&client).await }.boxed());
        }
        incarnation
    }
}
