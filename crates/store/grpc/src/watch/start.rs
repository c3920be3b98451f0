//! Resolves where a stream starts.
//!
//! The start is checked against the cluster's revision with a read index, unless this coordinator
//! has already applied the requested revision.

use std::sync::Arc;

use quorate_core::{
    Identity as ClusterIdentity, RestoreEpoch, Revision,
    internal::{restore::founding_identity, watch::Selection},
};
use quorate_proto::{
    ErrorDetails, Reason,
    convert::{ResumeToken, Start, WatchSpec},
};
use quorate_replica::outcome::Freshness;
use quorate_replica::watch::{
    cursor::{Cursor, OnLoss},
    scan::StreamFilter,
};
use quorate_storage::View;
use tokio::time::Instant;
use tonic::Status;

use super::{
    hub::{Ended, Hub},
    subscription::compacted,
    watcher::Watcher,
};
use crate::{identity::Identity, rpc::status};

/// Where a stream starts.
#[derive(Debug)]
enum Place {
    /// At this revision.
    At(Revision),
    /// With the records of this view.
    Snapshot(Arc<View>),
}

impl Hub {
    /// Creates a cursor at the requested start.
    ///
    /// # Errors
    /// Fails if there is no contact with a quorum, the token is from another cluster or restore
    /// epoch, or the revision is compacted or does not exist yet.
    pub(super) async fn place(
        &self,
        spec: WatchSpec,
        watcher: &Watcher,
        deadline: Instant,
    ) -> Result<Cursor, Status> {
        if !*self.coordinator.in_contact().borrow() {
            return Err(self.ending(Ended::NoContact));
        }
        if *self.coordinator.store().starved().borrow() {
            return Err(self.ending(Ended::Starved));
        }
        if self.coordinator.store().has_diverged() {
            return Err(self.ending(Ended::Diverged));
        }
        let serving = self.coordinator.store().wait_until_serving(deadline).await;
        serving.map_err(|unanswered| status::read(&unanswered))?;

        let on_loss = if spec.resync { OnLoss::Resync } else { OnLoss::End };
        let mut place = match spec.start {
            Start::Now => Place::At(self.newest(deadline).await?.state.revision().next()),
            Start::Snapshot => Place::Snapshot(self.newest(deadline).await?),
            Start::From(from) => Place::At(self.from(from, deadline).await?),
            Start::Resume(token) => Place::At(self.resume(token, deadline).await?),
        };
        let roles_since = match spec.start {
            Start::Resume(token) => token.revision,
            Start::From(from) if spec.resync => Revision(from.get().saturating_sub(1)),
            // A replay of the history has no earlier records to keep consistent.
            Start::From(_) | Start::Now | Start::Snapshot => {
                self.coordinator.view().state.revision()
            }
        };

        let selection = watcher.selection.clone();
        if let Place::At(from) = &mut place
            && on_loss == OnLoss::End
        {
            let view = self.coordinator.view();
            // Before the oldest revision, the proof that nothing was missed reads the selected records.
            if *from < view.state.history().oldest() {
                let (selection, view, from) = (selection.clone(), Arc::clone(&view), *from);
                let check = move || match selection.can_start_at(from, &view.state) {
                    true => Ok(()),
                    false => Err(compacted(selection.oldest(&view.state))),
                };
                let checked = self.in_turn(&watcher.identity, check).await?;
                checked.inspect_err(|_| self.metrics.compacted.inc())?;
            }
            *from = selection.first(&view.state).max(*from);
        }

        let stream_filter = StreamFilter {
            partitions_of: spec.partitions_of.clone(),
            ..StreamFilter::new(selection, spec.with_previous, spec.message_bytes_max)
        };
        let group_handle = self.groups.join(stream_filter);
        let cursor = match place {
            Place::At(from) => Cursor::follow(group_handle, on_loss, from),
            Place::Snapshot(view) => Cursor::snapshot(group_handle, on_loss, view),
        };
        Ok(cursor.checking_roles(watcher.identity.possible_accounts(), roles_since))
    }

    /// Authorizes `identity` to watch `selection`.
    pub(super) async fn permit(
        &self,
        identity: Identity,
        selection: Selection,
        deadline: Instant,
    ) -> Result<Watcher, Status> {
        let here =
            Watcher::new(identity.clone(), selection.clone(), &self.coordinator.view().state);
        match here {
            Ok(watcher) => Ok(watcher),
            // The local state may be stale, so deny only after a linearizable read.
            Err(_) => Watcher::new(identity, selection, &self.newest(deadline).await?.state),
        }
    }

    async fn newest(&self, deadline: Instant) -> Result<Arc<View>, Status> {
        let view = self.coordinator.read(Freshness::Linearizable, deadline).await;
        view.map_err(|unanswered| status::read(&unanswered))
    }

    async fn from(&self, from: Revision, deadline: Instant) -> Result<Revision, Status> {
        if from > self.coordinator.view().state.revision() {
            let newest = self.newest(deadline).await?.state.revision();
            if from > newest.next() {
                return Err(future(from, newest));
            }
        }
        Ok(from)
    }

    async fn resume(&self, token: ResumeToken, deadline: Instant) -> Result<Revision, Status> {
        let mut view = self.coordinator.view();
        let own = view.state.identity();
        // This member may not have applied a switch from a rival cluster yet.
        if token.cluster_id == own.cluster_id && token.restore_epoch > own.restore_epoch {
            view = self.newest(deadline).await?;
        }
        check_identity(token, view.state.identity(), founding_identity(&view.state).restore_epoch)?;
        self.from(token.revision.next(), deadline).await
    }
}

/// Accepts the tokens of this cluster since its `founding`. A switch raises the restore epoch, but it is the same cluster.
fn check_identity(
    token: ResumeToken,
    own: ClusterIdentity,
    founding: RestoreEpoch,
) -> Result<(), Status> {
    if token.cluster_id == own.cluster_id
        && (founding..=own.restore_epoch).contains(&token.restore_epoch)
    {
        return Ok(());
    }
    let message = format!(
        "the token comes from cluster {} with restore epoch {}, but this is cluster {} with restore epoch {}",
        token.cluster_id, token.restore_epoch, own.cluster_id, own.restore_epoch
    );
    let rule = "must come from a watch of this cluster, after its last restore";
    Err(ErrorDetails::new(Reason::WrongCluster, message).with_field("resume", rule).into())
}

fn future(from: Revision, newest: Revision) -> Status {
    let message = format!("revision {from} does not exist yet: the newest revision is {newest}");
    let rule = format!("must be at most the cluster's revision + 1 = {}", newest.next());
    ErrorDetails::new(Reason::FutureRevision, message).with_field("from_revision", rule).into()
}

#[cfg(test)]
mod tests {
    use quorate_core::ClusterId;

    use super::*;

    fn details(status: &Status) -> ErrorDetails {
        ErrorDetails::from_status(status).expect("has details")
    }

    #[test]
    fn tokens_of_another_cluster_or_epoch_are_refused() {
        let own = ClusterIdentity { cluster_id: ClusterId(1), restore_epoch: RestoreEpoch(2) };
        let token = |cluster, epoch| ResumeToken {
            cluster_id: ClusterId(cluster),
            restore_epoch: RestoreEpoch(epoch),
            revision: Revision(3),
        };
        check_identity(token(1, 2), own, RestoreEpoch(2)).unwrap();
        check_identity(token(1, 1), own, RestoreEpoch(1)).unwrap();
        for wrong in [token(2, 2), token(1, 1), token(1, 3), token(0, 0)] {
            let refused = check_identity(wrong, own, RestoreEpoch(2)).unwrap_err();
            assert_eq!(refused.code(), tonic::Code::FailedPrecondition);
            assert_eq!(details(&refused).reason, Some(Reason::WrongCluster));
        }
    }

    #[test]
    fn a_future_start_names_field_and_bound() {
        let refused = future(Revision(9), Revision(5));
        assert_eq!(refused.code(), tonic::Code::OutOfRange);
        let details = details(&refused);
        assert_eq!(details.reason, Some(Reason::FutureRevision));
        assert_eq!(details.field, "from_revision");
        assert!(details.rule.contains("= 6"), "{}", details.rule);
    }
}
