//! The methods of [`Store`] that concern restores and recoveries.

use std::time::Duration;

use quorate_core::{Command, Term};
use tokio::time::Instant;

use super::{Store, Unanswered};
pub use crate::consensus::membership::rivals::Sighting;

/// How often a command that waits for the leases of another cluster checks whether they have ended.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

impl Store {
    /// Returns the clusters that were lately seen in this one's place.
    pub fn rivals(&self) -> Vec<Sighting> {
        self.parts.rivals.sightings()
    }

    /// Returns why this member serves nothing beside a rival cluster, as text that completes "waits for".
    pub fn suspension(&self) -> Option<String> {
        self.parts.rivals.suspension()
    }

    pub(super) fn check_not_suspended(&self) -> Result<(), Unanswered> {
        let Some(reason) = self.suspension() else { return Ok(()) };
        Err(self.no_leader(&format!("this coordinator waits for {reason}")))
    }

    /// Returns the term of the last log entry, committed or not.
    pub fn last_log_term(&self) -> Term {
        Term(self.parts.rivals.last_log().map_or(0, |it| it.committed_leader_id().term))
    }

    /// Fails if `command` would grant what a holder in another cluster may still have. Waits for
    /// up to half of the time until the deadline, so that the caller gets the reason.
    pub(super) async fn await_leases(
        &self,
        command: &Command,
        deadline: Instant,
    ) -> Result<(), Unanswered> {
        let Some(mut left) = self.parts.rivals.lease_wait(command) else { return Ok(()) };
        let give_up = Instant::now() + deadline.saturating_duration_since(Instant::now()) / 2;
        while Instant::now() < give_up {
            tokio::time::sleep_until(give_up.min(Instant::now() + left.min(CHECK_INTERVAL))).await;
            match self.parts.rivals.lease_wait(command) {
                Some(rest) => left = rest,
                None => return Ok(()),
            }
        }
        Err(self.no_leader(&format!(
            "after a restore, a recovery or a switch between clusters, no locks or leased keys are \
             granted until the former holders' leases have expired: that takes up to {} s",
            left.as_secs() + 1
        )))
    }
}
