//! A grant that is held, and the task that listens for its revocation.

use std::time::Duration;

use quorate_core::{AllocationId, Epoch, LoadId, RevocationCause, internal::lease::Units};
use tokio::{sync::watch, time::Instant};

use super::{feed::Follower, view::Observed};
use crate::{
    error::Error,
    sessions::{
        locks::LockLoss,
        session::{Holding, Session, SessionLoss},
    },
};

/// Resources of a pool. Dropping it releases them in the background.
#[derive(Debug)]
pub struct PoolGrant {
    holding: Holding,
    id: AllocationId,
    epoch: Epoch,
    units: Units,
    notice: watch::Receiver<Option<RevocationNotice>>,
}

/// The request to release a grant. A holder that keeps it past the deadline loses its session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct RevocationNotice {
    /// Why it is revoked.
    pub cause: RevocationCause,
    /// The end of the grace period.
    pub deadline: Instant,
}

impl RevocationNotice {
    fn of(seen: &Observed) -> Option<Self> {
        Some(Self {
            cause: seen.status.cause.unwrap_or(RevocationCause::Preempted),
            deadline: seen.deadline?,
        })
    }

    /// Returns the rest of the grace period.
    #[must_use]
    pub fn remaining(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }
}

impl PoolGrant {
    pub(super) fn new(session: Session, epoch: Epoch, seen: &Observed, follower: Follower) -> Self {
        let (sender, notice) = watch::channel(RevocationNotice::of(seen));
        let id = follower.id.clone();
        let lease = session.lease().clone();
        let holding = Holding::new(session, async move {
            listen(follower, sender).await;
            // Only the end of its session deletes a lease.
            lease.end(SessionLoss::Ended);
        });
        Self { holding, id, epoch, units: seen.status.units.clone(), notice }
    }

    /// Returns the id of the allocation.
    #[must_use]
    pub fn id(&self) -> &AllocationId {
        &self.id
    }

    /// Returns the epoch, which is higher than that of every earlier holder of the same resources.
    /// Its [`token`](Epoch::token) is the fencing token.
    #[must_use]
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// Returns the granted units of a resource. Empty if the pool does not name them.
    #[must_use]
    pub fn units(&self, resource: &str) -> &[String] {
        self.units.iter().find(|(name, _)| name.as_str() == resource).map_or(&[], |(_, it)| it)
    }

    /// Returns the granted units of all resources whose units have names.
    #[must_use]
    pub fn all_units(&self) -> &std::collections::BTreeMap<quorate_core::Name, Vec<String>> {
        &self.units
    }

    /// Returns the session, which ends with the grant. A transaction that it guards is fenced.
    #[must_use]
    pub fn session(&self) -> &Session {
        self.holding.session()
    }

    /// Returns whether the resources may still be used. Once false, it stays false.
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.holding.is_held()
    }

    /// Waits until the resources may no longer be used. That is before anybody else is granted them.
    pub async fn lost(&self) -> SessionLoss {
        match self.holding.lost().await {
            LockLoss::Session(lost) => lost,
            LockLoss::Removed => SessionLoss::Ended,
        }
    }

    /// Returns the notice, while the grant is being revoked. A preemption is cancelled if it is no longer needed. A lost grant
    /// may have no notice, so a job that never awaits checks [`Self::is_held`] too.
    #[must_use]
    pub fn revocation(&self) -> Option<RevocationNotice> {
        *self.notice.borrow()
    }

    /// Waits until the grant is being revoked. Never returns if it is lost first.
    pub async fn revoked(&self) -> RevocationNotice {
        loop {
            if let Some(notice) = self.revocation_after(None).await {
                return notice;
            }
        }
    }

    /// Waits until [`Self::revocation`] differs from `known`, and returns it.
    pub async fn revocation_after(
        &self,
        known: Option<RevocationNotice>,
    ) -> Option<RevocationNotice> {
        let changed = self.notice.clone().wait_for(|it| *it != known).await.map(|it| *it);
        match changed {
            Ok(notice) => notice,
            Err(_) => std::future::pending().await,
        }
    }

    /// Reports whether the resources are in use. A pool with an idle timeout revokes a grant that is not, or has never said so.
    ///
    /// # Errors
    /// Fails if the cluster is unavailable.
    pub async fn report_use(&self, is_used: bool) -> Result<(), Error> {
        let load = (LoadId::Allocation(self.id.clone()), if is_used { 1_000_000 } else { 0 });
        self.session().client().report_loads(self.session(), vec![load]).await.map(drop)
    }

    /// Releases the resources. Stop using them first.
    ///
    /// # Errors
    /// Fails if the cluster is unavailable. They are then released when the session expires.
    pub async fn release(&self) -> Result<(), Error> {
        self.session().close().await
    }
}

impl Drop for PoolGrant {
    fn drop(&mut self) {
        // A clone of the session must not keep the grant.
        self.session().close_in_background();
    }
}

/// Publishes the notices of a grant until it is gone.
async fn listen(mut follower: Follower, notice: watch::Sender<Option<RevocationNotice>>) {
    loop {
        match follower.next().await {
            Ok(Some(seen)) => {
                let new = RevocationNotice::of(&seen);
                notice.send_if_modified(|it| std::mem::replace(it, new) != new);
            }
            Ok(None) => return,
            // The watch logs its failures, and retries.
            Err(_) => {}
        }
    }
}
