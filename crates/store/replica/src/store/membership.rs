//! The methods of [`Store`] that transfer leadership and change the membership.

use std::time::Duration;

use quorate_core::{MemberId, Rejection};
use quorate_platform::backoff::Backoff;
use tokio::time::Instant;

use super::{Fate, Store, Unanswered};
use crate::{
    consensus::membership::transfer_leadership,
    members::{MemberChange, MemberInfo},
};

/// How many times a leadership transfer is retried after its target has lost the election.
const TRANSFER_RETRIES: usize = 2;

impl Store {
    /// Returns whether a term began with a transfer of leadership, as far as this member has taken part in it.
    pub fn began_with_transfer(&self, term: quorate_core::Term) -> bool {
        self.parts.contact.began_with_transfer(term.get())
    }

    /// Transfers leadership to `target` (`None`: the most up-to-date voter), and waits until it
    /// leads.
    ///
    /// # Errors
    /// Fails with [`Unanswered`] if the target does not lead by the deadline.
    pub async fn transfer_leader(
        &self,
        target: Option<MemberId>,
        deadline: Instant,
    ) -> Result<MemberId, Unanswered> {
        let mut result = self.try_transfer(target, deadline).await;
        // Another voter can win the election. Once a term has ended, no error may say that nothing was changed.
        for _ in 0..TRANSFER_RETRIES {
            let is_lost = matches!(
                result,
                Err(Unanswered::Unavailable { fate: Fate::Unknown, leader: Some(_), .. })
            );
            if !is_lost || target.is_none() || Instant::now() >= deadline {
                break;
            }
            result = self.try_transfer(target, deadline).await.or(result);
        }
        result
    }

    async fn try_transfer(
        &self,
        target: Option<MemberId>,
        deadline: Instant,
    ) -> Result<MemberId, Unanswered> {
        let wait_until = deadline.min(Instant::now() + self.parts.leader_wait_max);
        loop {
            self.wait_for_leader(wait_until).await?;
            let refused = match transfer_leadership(&self.parts.members, target, deadline).await {
                Err(error) if error.is_retryable() => error,
                answer => return answer,
            };
            // Leadership was changing, perhaps to the requested target.
            if target.is_some_and(|target| !self.is_voter(target)) || Instant::now() >= wait_until {
                return Err(refused);
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Changes the membership, and waits until the change is complete. Idempotent. `origin` is
    /// stored with the resulting revisions.
    ///
    /// # Errors
    /// Fails with [`Unanswered`] if the change is not complete by the deadline, or there is no
    /// leader. A change that is not allowed returns a [`Rejection`] and changes nothing.
    pub async fn change_members(
        &self,
        change: &MemberChange,
        origin: &quorate_core::Origin,
        deadline: Instant,
    ) -> Result<Result<MemberInfo, Rejection>, Unanswered> {
        let mut begun = false;
        let mut backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(200));
        loop {
            let wait_until = deadline.min(Instant::now() + self.parts.leader_wait_max);
            let waited = self.wait_for_leader(wait_until).await;
            let given_up = waited.is_err() || Instant::now() + backoff.peek() >= deadline;
            let answer = match waited {
                Ok(()) => self.parts.members.change(change, origin, deadline).await,
                Err(error) => Err(error),
            };
            let (fate, leader, message) = match answer {
                Err(Unanswered::Unavailable { fate, leader, message }) => (fate, leader, message),
                answer => return answer,
            };
            begun |= fate == Fate::Unknown;
            // Leadership was changing, perhaps so that the former leader can be removed.
            if given_up {
                let fate = if begun { Fate::Unknown } else { Fate::NotApplied };
                return Err(Unanswered::Unavailable { fate, leader, message });
            }
            backoff.wait().await;
        }
    }

    fn is_voter(&self, member: MemberId) -> bool {
        self.parts.raft.voter_ids().any(|voter| voter == member.get())
    }
}
