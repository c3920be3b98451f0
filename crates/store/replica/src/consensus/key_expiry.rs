//! The leader's task that deletes entries whose time to live has passed.
//!
//! It keeps no timer per key: it sleeps until the state's earliest deadline. Apply chooses the keys,
//! so a proposal is harmless whatever becomes of it.

use std::{sync::Arc, time::Duration};

use futures::future::join_all;
use quorate_core::{
    Command, Origin, Request,
    internal::expiry::{ExpiryCommand, next_expiry_ms},
};
use quorate_storage::{EncodedRequest, Published};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::proposer::{self, Proposer};
use crate::clock::{Clock as _, LeaderClock};
use quorate_platform::log;

/// The pause between rounds without a backlog, so that close deadlines share a log entry.
const EVERY: Duration = Duration::from_millis(50);
/// The longest sleep before a deadline. Timers may stop during a suspend, unlike the leader's clock.
const SLEEP_MS_MAX: u64 = 10_000;
/// Maximum batches per round. Their number doubles while a backlog lasts, to keep up with writers.
const BATCHES_MAX: usize = 16;

/// The background task that expires entries.
pub(crate) struct KeyExpiry {
    pub(crate) published: Arc<Published>,
    pub(crate) proposer: Proposer,
    pub(crate) clock: Arc<LeaderClock>,
}

impl KeyExpiry {
    /// Runs until `stop`.
    pub(crate) async fn run(self, stop: CancellationToken) {
        let (mut applied, mut started) = (self.published.subscribe(), self.clock.subscribe());
        let expiring = async {
            // The clock runs only on the leader.
            while started.wait_for(Option::is_some).await.is_ok() {
                self.expire_due().await;
                sleep(EVERY).await;
                applied.mark_unchanged();
                let wait_ms = self.next_ms().map(|it| it.saturating_sub(self.clock.unix_ms()));
                let wait = Duration::from_millis(wait_ms.unwrap_or(0).min(SLEEP_MS_MAX));
                tokio::select! {
                    biased;
                    () = sleep(wait), if wait_ms.is_some() => {}
                    _ = applied.changed() => {}
                    _ = started.changed() => {}
                }
            }
        };
        stop.run_until_cancelled(expiring).await;
    }

    /// Deletes the entries that are due now. After a failure, the next call continues.
    async fn expire_due(&self) {
        let (began_ms, mut batches) = (self.clock.unix_ms(), 1);
        // The clock may be set back meanwhile.
        while self.next_ms().is_some_and(|it| it <= began_ms.min(self.clock.unix_ms())) {
            if join_all((0..batches).map(|_| self.propose())).await.contains(&None) {
                return log::debug!("the expiry of keys was not committed; retrying");
            }
            batches = BATCHES_MAX.min(batches * 2);
        }
    }

    async fn propose(&self) -> Option<()> {
        let origin = Origin::new("leader", "the time to live has passed");
        let request = Request { origin, ..Command::Expiry(ExpiryCommand::Expire).into() };
        let request = EncodedRequest::new(&request);
        let waiting = self.proposer.submit(request, proposer::Origin::Forwarded).ok()?;
        waiting.await.ok()?.ok()?.outcome.result.ok().map(drop)
    }

    fn next_ms(&self) -> Option<u64> {
        next_expiry_ms(&self.published.load().state)
    }
}
