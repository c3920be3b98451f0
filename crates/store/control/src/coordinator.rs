//! The released handle of a coordinator: its store, its planner and its counters.

use std::sync::Arc;

use quorate_core::{ClusterId, Level, LogIndex, MemberId, Rejection, Request, SessionId};
use quorate_replica::{
    clock::Clock,
    members::{MemberChange, MemberInfo},
    outcome::{Committed, Freshness, Status, Unanswered},
    store::Store,
};
use quorate_storage::{Mark, View};
use tokio::{sync::watch, time::Instant};

use crate::{
    activity::{Activity, HealthActivity, Panics},
    planner::Planner,
};

/// A cloneable handle for reading and writing the replicated state through one coordinator.
#[derive(Clone)]
pub struct Coordinator {
    store: Store,
    parts: Arc<Parts>,
}

struct Parts {
    planner: Planner,
    clock: Arc<dyn Clock>,
    activity: Activity,
    health_activity: HealthActivity,
}

impl Coordinator {
    pub(crate) fn new(store: Store, planner: Planner, clock: Arc<dyn Clock>) -> Self {
        let (activity, health_activity) = Default::default();
        Self { store, parts: Arc::new(Parts { planner, clock, activity, health_activity }) }
    }

    /// Returns the planner, which runs this coordinator's planning jobs.
    #[must_use]
    pub fn planner(&self) -> &Planner {
        &self.parts.planner
    }

    /// Returns the counters of this coordinator's controllers.
    #[must_use]
    pub fn activity(&self) -> &Activity {
        &self.parts.activity
    }

    /// Returns the results of this coordinator's health checks, and the events that it logged.
    #[must_use]
    pub fn health_activity(&self) -> &HealthActivity {
        &self.parts.health_activity
    }

    /// Returns the record of the panics that this coordinator caught and survived.
    #[must_use]
    pub fn panics(&self) -> &Panics {
        self.parts.planner.panics()
    }

    /// Returns this coordinator's member id.
    #[must_use]
    pub fn member_id(&self) -> MemberId {
        self.store.member_id()
    }

    /// Returns the highest feature level that this coordinator supports. The cluster's current
    /// level is in the state.
    #[must_use]
    pub fn level_known(&self) -> Level {
        self.store.level_known()
    }

    /// Returns the id of this coordinator's cluster.
    #[must_use]
    pub fn cluster_id(&self) -> ClusterId {
        self.store.cluster_id()
    }

    /// Commits a request, forwarding it to the leader if necessary, and waits until the leader has
    /// applied it.
    ///
    /// # Errors
    /// Fails with [`Unanswered`], whose `fate` says whether the command may have been applied. It
    /// fails by the deadline at the latest, and without a quorum within twice the maximum election
    /// timeout.
    pub async fn propose(
        &self,
        request: impl Into<Request>,
        deadline: Instant,
    ) -> Result<Committed, Unanswered> {
        self.store.propose(request, deadline).await
    }

    /// Waits until the local state satisfies `freshness`, and returns its newest view.
    ///
    /// # Errors
    /// Fails with [`Unanswered`] if that freshness is not reached by the deadline.
    pub async fn read(
        &self,
        freshness: Freshness,
        deadline: Instant,
    ) -> Result<Arc<View>, Unanswered> {
        self.store.read(freshness, deadline).await
    }

    /// Returns a read index: a log index that covers every write acknowledged, by any coordinator,
    /// before this call.
    ///
    /// # Errors
    /// Fails with [`Unanswered`] if no quorum confirms the index by the deadline, or within twice
    /// the maximum election timeout.
    pub async fn read_index(&self, deadline: Instant) -> Result<LogIndex, Unanswered> {
        self.store.read_index(deadline).await
    }

    /// Renews these sessions (leases) on the leader, and returns those that have ended. All others
    /// were alive after this call began, and live for at least their time to live from then, minus
    /// 1% for clock rate error.
    ///
    /// # Errors
    /// Fails with [`Unanswered`] if no leader with a quorum is reached within about the maximum
    /// election timeout. The state of the sessions is then unknown.
    pub async fn keep_alive(&self, sessions: Vec<SessionId>) -> Result<Vec<SessionId>, Unanswered> {
        self.store.keep_alive(sessions).await
    }

    /// How many sessions this coordinator has expired, as the leader.
    #[must_use]
    pub fn sessions_expired(&self) -> u64 {
        self.store.sessions_expired()
    }

    /// How many batches of keep-alives this coordinator has served, as the leader.
    #[must_use]
    pub fn keep_alive_batches(&self) -> u64 {
        self.store.keep_alive_batches()
    }

    /// Returns the newest local view, which may be stale.
    #[must_use]
    pub fn view(&self) -> Arc<View> {
        self.store.view()
    }

    /// Returns a receiver that is notified with the log index of each newer view.
    #[must_use]
    pub fn applied(&self) -> watch::Receiver<LogIndex> {
        self.store.applied()
    }

    /// Returns hashes of the local state, now and at some earlier log entries, for comparison
    /// between members.
    #[must_use]
    pub fn marks(&self) -> Vec<Mark> {
        self.store.marks()
    }

    /// Returns this coordinator's current Raft status. Without contact with a quorum, it reports
    /// neither itself nor another member as the leader.
    #[must_use]
    pub fn status(&self) -> Status {
        self.store.status()
    }

    /// Waits until the locally known leader differs from `known`, and returns it. Inner `None`:
    /// there is no leader. Outer `None`: this coordinator has stopped.
    pub async fn next_leader(&self, known: Option<MemberId>) -> Option<Option<MemberId>> {
        self.store.next_leader(known).await
    }

    /// Returns a receiver that is true while this coordinator is in contact with a leader. It turns
    /// false after 1.5 times the maximum election timeout without a message from the leader (on the
    /// leader: from a quorum), or at shutdown. Streams end then; an election that succeeds in time
    /// ends none.
    #[must_use]
    pub fn in_contact(&self) -> watch::Receiver<bool> {
        self.store.in_contact()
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
        self.store.transfer_leader(target, deadline).await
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
        self.store.change_members(change, origin, deadline).await
    }

    /// Returns the store.
    #[doc(hidden)]
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// Returns the cluster clock's time on the leader, and the wall clock's elsewhere.
    #[doc(hidden)]
    pub fn now_ms(&self) -> u64 {
        self.parts.clock.unix_ms()
    }
}
