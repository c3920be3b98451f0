//! The start and the graceful stop of a member, as its cluster sees them.
//!
//! ```text
//! start: catches up --> reports that it runs --> waits for votes that are due --> ready
//! stop:  not ready --> reports that it stops --> waits for votes that are due --> transfers leadership
//! ```
//!
//! The reports are replicated state, from which any leader's autopilot derives who should vote. A
//! member evaluates the same policy to know whether a change is due. So a rolling restart keeps the
//! quorum if it stops one member at a time, and waits for readiness before it stops the next.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures::FutureExt as _;
use quorate_core::{
    MemberId, Origin, Request,
    internal::{Presence, presence, report_presence},
};
use quorate_storage::View;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::{
    consensus::membership::{
        policy::{self, Action, Liveness, Policy, SILENCE_MIN},
        spares,
    },
    members::{self, Standing},
    other_members::OtherMembers,
    outcome::{Freshness, Role},
    seeds::Context,
    store::{CATCHING_UP, RIVAL, Store},
};
use quorate_platform::log;

/// What a member waits for. Each text completes "waiting for".
const VOTE: &str = "the leader to reassign a vote";
const STOPPING: &str = "its shutdown";

const RETRY_INTERVAL: Duration = Duration::from_millis(50);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const LOG_INTERVAL: Duration = Duration::from_secs(10);
const CALL_MAX: Duration = Duration::from_secs(5);
/// How long a stopping member tries to transfer its vote. If a quorum remains, the leader can
/// finish that later.
const VOTE_HANDOFF_MAX: Duration = Duration::from_secs(4);
/// How long a stopping leader tries to transfer leadership.
const TRANSFER_MAX: Duration = Duration::from_millis(1_500);

/// A cloneable handle that manages this member's readiness, presence reports and graceful stop.
#[derive(Clone)]
pub(crate) struct Lifecycle {
    store: Store,
    /// `None`: this member has no seeds, and its id is configured.
    seeds: Option<Arc<Context>>,
    /// Ends [`Lifecycle::run`].
    leaving: CancellationToken,
}

impl Lifecycle {
    pub(crate) fn new(
        store: &Store,
        seeds: Option<Arc<Context>>,
        stop: &CancellationToken,
    ) -> Self {
        Self { store: store.clone(), seeds, leaving: stop.child_token() }
    }

    /// Makes this member ready, and keeps its report current until it stops.
    pub(crate) async fn run(self) {
        let running = async {
            let mut starting = std::pin::pin!(self.start());
            while timeout(LOG_INTERVAL, &mut starting).await.is_err() {
                let pending = self.store.pending().borrow().unwrap_or_default();
                match self.store.refused_peer() {
                    Some(reason) => log::warn!("not ready yet: {reason}"),
                    None => log::warn!("not ready yet; waiting for {pending}"),
                }
            }
            self.set_pending(None);
            loop {
                self.report(self.running(false)).await;
                self.store.tick(CHECK_INTERVAL).await;
            }
        };
        self.leaving.run_until_cancelled(running).await;
    }

    /// Transfers this member's vote and leadership, as far as that is possible in a few seconds. A
    /// failed member does not report a graceful stop.
    pub(crate) async fn leave(&self, has_failed: bool) {
        self.begin_to_leave(has_failed).await;
        let has_successor = {
            let view = self.store.view();
            let runs = |id| id != self.me() && presence(&view.state, id) != Some(Presence::Stopped);
            view.membership.voter_ids().map(MemberId).any(runs)
        };
        if has_successor
            && self.store.status().role == Role::Leader
            && let Err(error) =
                self.store.transfer_leader(None, Instant::now() + TRANSFER_MAX).await
        {
            log::debug!(%error, "leadership was not transferred");
        }
    }

    /// Whether this member votes, and the other voters that respond and are not stopping are no quorum.
    /// The log orders the reports of members that stop concurrently, so the decisive one sees the others.
    pub(crate) async fn ends_quorum(&self) -> bool {
        let me = self.me();
        if members::standing(&self.store.view(), me) == Some(Standing::Learner) {
            return false;
        }

        let responding = self.responding().await;
        let voters: Vec<_> = self.store.view().membership.voter_ids().map(MemberId).collect();
        let staying = voters.iter().filter(|id| **id != me && responding.contains(id));
        voters.contains(&me) && 2 * staying.count() <= voters.len()
    }

    /// Reports the stop and transfers the vote. Only the first call has an effect.
    pub(crate) async fn begin_to_leave(&self, has_failed: bool) {
        self.leaving.cancel();
        if self.store.pending().send_replace(Some(STOPPING)) == Some(STOPPING) {
            return;
        }
        let mut contact = self.store.in_contact();
        tokio::select! {
            biased;
            () = contact.wait_for(|has_contact| has_failed || !has_contact).map(drop) => {}
            () = self.announce_stop() => {}
            () = sleep(VOTE_HANDOFF_MAX) => log::warn!(
                "the leader did not complete this member's handoff in time; check `quorate health` \
                 before you stop another"
            ),
        }
    }

    async fn start(&self) {
        let read = || self.store.read(Freshness::Linearizable, Instant::now() + CALL_MAX);
        while read().await.is_err() {
            self.set_pending(Some(self.store.suspension().map_or(CATCHING_UP, |_| RIVAL)));
            sleep(RETRY_INTERVAL).await;
        }
        if self.seeds.is_none() {
            return;
        }
        self.set_pending(Some(VOTE));
        let before = presence(&self.store.view().state, self.me());
        let is_new = matches!(before, None | Some(Presence::Running { is_new: true, .. }));
        self.report(self.running(is_new)).await;
        while self.is_change_due(Standing::Learner).await {
            sleep(RETRY_INTERVAL).await;
        }
    }

    async fn announce_stop(&self) {
        let view = self.store.view();
        let is_stopped = |id| presence(&view.state, MemberId(id)) == Some(Presence::Stopped);
        let voters: Vec<u64> = view.membership.voter_ids().collect();
        let has_quorum = 2 * voters.iter().filter(|id| !is_stopped(**id)).count() > voters.len();
        let is_fixed_voter = self.seeds.is_none() && voters.contains(&self.me().get());
        if !has_quorum || is_fixed_voter || !self.store.is_serving() {
            return;
        }
        self.report(Some(Presence::Stopped)).await;
        while self.is_change_due(Standing::Voter).await {
            sleep(RETRY_INTERVAL).await;
        }
    }

    fn running(&self, is_new: bool) -> Option<Presence> {
        let context = self.seeds.as_ref()?;
        let seeds = u8::try_from(context.seeds().len()).unwrap_or(u8::MAX);
        Some(Presence::Running { seeds, is_seed: context.is_seed(), is_new })
    }

    /// Proposes a presence report, and waits until the local state shows it or the cluster does not
    /// accept it.
    async fn report(&self, wanted: Option<Presence>) {
        loop {
            let view = self.store.view();
            if presence(&view.state, self.me()) == wanted {
                return;
            }
            drop(view);
            let (origin, deadline) =
                (Origin::new("member", "its presence"), Instant::now() + CALL_MAX);
            let request = Request { origin, ..report_presence(self.me(), wanted).into() };
            match self.store.propose(request, deadline).await.map(|it| it.outcome.result) {
                Ok(Ok(_)) => drop(self.store.read(Freshness::Linearizable, deadline).await),
                Ok(Err(rejection)) => return log::debug!(%rejection, "the report was rejected"),
                Err(_) => sleep(RETRY_INTERVAL).await,
            }
        }
    }

    /// Whether this member has the given standing, and the leader is going to change the voters.
    async fn is_change_due(&self, standing: Standing) -> bool {
        let (view, me) = (self.store.view(), self.me());
        let is_joint = view.membership.membership().get_joint_config().len() > 1;
        if is_joint || members::standing(&view, me) != Some(standing) {
            return is_joint;
        }
        // Without learners only a spare vote can move, so no member needs to be probed.
        let has_learners = view.membership.membership().non_write_voter_ids().next().is_some();
        let responding = if has_learners { Some(self.responding().await) } else { None };
        let Some(leader) = self.store.status().leader else { return true };
        let responds = |id| responding.as_ref().is_none_or(|all| all.contains(&id));
        let (asked, view) = (view, self.store.view());
        let Some(seeds) = &self.seeds else { return false };
        view.membership.log_id() != asked.membership.log_id()
            || changes_voters(&view, seeds, (me, leader), responds).await
    }

    /// The members that respond.
    async fn responding(&self) -> BTreeSet<MemberId> {
        let members = {
            let (view, me) = (self.store.view(), self.me());
            let mut members = members::list(&view);
            members.retain(|it| {
                it.id != me && presence(&view.state, it.id) != Some(Presence::Stopped)
            });
            members
        };
        // Handles that were kept would leave every pair of members connected.
        let others = OtherMembers::new(&self.store);
        let responses = others.ask(&members, false, self.store.contact_max()).await;
        responses.into_keys().chain([self.me()]).collect()
    }

    fn set_pending(&self, pending: Option<&'static str>) {
        // `leave` may run on another thread, and takes precedence.
        self.store.pending().send_if_modified(|now| {
            *now != Some(STOPPING) && std::mem::replace(now, pending) != pending
        });
    }

    fn me(&self) -> MemberId {
        self.store.member_id()
    }
}

/// Whether the leader's policy changes the voters, once it sees what `me` sees.
async fn changes_voters(
    view: &View,
    seeds: &Context,
    (me, leader): (MemberId, MemberId),
    responds: impl Fn(MemberId) -> bool,
) -> bool {
    let liveness = |id| Liveness {
        // A member reports only after it has caught up.
        is_caught_up: responds(id) && (id == me || presence(&view.state, id).is_some()),
        silence: (!responds(id)).then_some(SILENCE_MIN),
    };
    let voters_min = match presence(&view.state, leader) {
        Some(Presence::Running { seeds, .. }) => seeds.into(),
        _ => 0,
    };
    let policy = Policy { voters_min, replace_voters_after: None };
    let (observed, name) =
        (policy::observe(&view.state, &view.membership, liveness), seeds.cluster_name());
    let next = spares::next_action(policy, observed, view, (&seeds.client, &name)).await;
    !matches!(next, None | Some(Action::RemoveLearner(_)))
}
