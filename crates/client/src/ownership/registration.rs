//! Opens a worker's session and registers its name.

use std::time::Duration;

use futures::{FutureExt as _, future::BoxFuture};
use quorate_core::{Name, internal::policy::WARM_UP_LABEL};
use quorate_proto::Reason;
use tokio::time::{Instant, sleep, sleep_until};

use super::{incarnation::Incarnation, is_in_doubt};
use crate::{
    client::Client,
    error::Error,
    session::{Session, SessionOptions},
    workers::WorkerProfile,
};

/// The delay before a retry.
pub(super) const RETRY_AFTER: Duration = Duration::from_millis(200);

/// The parameters for registering a worker.
#[derive(Debug, Clone)]
pub(super) struct Registration {
    pub(super) client: Client,
    pub(super) worker: Name,
    pub(super) profile: WorkerProfile,
    pub(super) options: SessionOptions,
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
    /// session to free the name.
    pub(super) fn register(
        &self,
        session: &Session,
        pause: Duration,
        name_wait_timeout: Duration,
    ) -> BoxFuture<'static, Result<(), Error>> {
        let Self { client, worker, profile, .. } = self.clone();
        let session = session.clone();
        let register = async move {
            sleep(pause).await;
            let (give_up, mut logged) = (Instant::now() + name_wait_timeout, false);
            loop {
                let retry_at = Instant::now() + RETRY_AFTER;
                // Idempotent for the same session.
                let registered = client.register_worker(&worker, &session, profile.clone()).await;
                let Err(error) = registered else { return Ok(()) };
                let is_taken = error.reason() == Some(Reason::AlreadyExists);
                if !session.is_valid() {
                    return Err(error);
                } else if is_taken && Instant::now() < give_up {
                    if !std::mem::replace(&mut logged, true) {
                        tracing::info!(%worker, "waiting for the lost session to expire");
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
    pub(super) fn incarnation(&self, session: Session) -> Incarnation {
        Incarnation::new(
            self.client.clone(),
            self.worker.clone(),
            session,
            self.profile.labels.contains_key(WARM_UP_LABEL.0),
        )
    }
}
