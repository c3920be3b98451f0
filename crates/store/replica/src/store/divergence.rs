//! Keeps the state of a diverged member from clients.
//!
//! The leader raises an alert for a member whose state a majority contradicts. While its own state has that alert, the member
//! serves no reads or streams, is not ready, and does not keep the lead. It still votes and applies the log, so the cluster keeps
//! its fault tolerance, and the alert clears if the states agree again.

use std::time::Duration;

use quorate_core::{AlertId, Key, MemberId, Name};
use quorate_platform::log;
use quorate_storage::View;
use tokio::time::Instant;

use super::Store;
use crate::outcome::Unanswered;

/// The health check that compares the members' states. The subject of its alert is a member's id.
pub const STATE_DIFFERS: &str = "state_differs";

/// The readiness condition, as text that completes "waiting for".
const DIVERGED: &str = "an operator: its state differs from that of the other coordinators";
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const TRANSFER_MAX: Duration = Duration::from_secs(5);

/// Returns the key of the alert that names `member`.
pub(super) fn alert_key(member: MemberId) -> Key {
    let check = Name::new(STATE_DIFFERS).expect("the text is a valid name");
    Key::alert(&AlertId { check, subject: member.to_string() })
}

impl Store {
    /// Returns whether a majority of the members contradicts this member's state.
    #[must_use]
    pub fn has_diverged(&self) -> bool {
        self.is_diverged(&self.view())
    }

    fn is_diverged(&self, view: &View) -> bool {
        view.state.get(&self.divergence_alert).is_some()
    }

    /// Fails if `view` must not be shown to anybody.
    pub(super) fn check_not_diverged(&self, view: &View) -> Result<(), Unanswered> {
        if self.is_diverged(view) {
            return Err(self.no_leader(
                "this coordinator's state differs from that of the others, so it serves no reads",
            ));
        }
        Ok(())
    }

    /// Withdraws this member's readiness and leadership whenever it has diverged. Never returns.
    pub(crate) async fn withdraw_while_diverged(self) {
        let mut had_diverged = false;
        loop {
            let has_diverged = self.has_diverged();
            if has_diverged && !had_diverged {
                log::error!(
                    "this coordinator's state differs from that of the others, so it serves no reads; replace it"
                );
            }
            had_diverged = has_diverged;

            // The conditions of a start and a stop take precedence.
            let condition = has_diverged.then_some(DIVERGED);
            self.pending().send_if_modified(|pending| {
                matches!(*pending, None | Some(DIVERGED))
                    && std::mem::replace(pending, condition) != condition
            });

            // The outcomes of writes, and the controllers' plans, come from the leader's state.
            if has_diverged && self.parts.raft.is_leader() {
                let transfer = self.transfer_leader(None, Instant::now() + TRANSFER_MAX);
                if let Err(error) = transfer.await {
                    log::warn!(%error, "this diverged leader cannot transfer its leadership; retrying");
                }
            }
            self.tick(CHECK_INTERVAL).await;
        }
    }
}
