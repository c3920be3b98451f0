//! Tracks whether this coordinator is in contact with a leader, and so may trust its local state.
//!
//! A follower is in contact if it heard the leader within the largest election timeout; a leader,
//! if a quorum responded within that time. Contact counts as lost only after a further half of that
//! timeout, so a successful election or leadership transfer does not interrupt it. Without contact,
//! pending writes fail with `UNKNOWN`, reads fail and streams end.
//!
//! While in contact, the task sleeps until the contact would lapse, and openraft's election
//! timer is off: no election timeout expires before the contact does.

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use openraft::async_runtime::watch::WatchReceiver;
use parking_lot::Mutex;
use quorate_core::MemberId;
use tokio::{
    sync::{Notify, watch},
    time::{Instant, sleep_until},
};
use tokio_util::sync::CancellationToken;

use super::{Raft, acknowledgements::Acknowledgements, leading_term, tally::Tally};
use crate::{
    tasks::Tasks,
    transport::{PeerError, PeerErrorKind},
};
use quorate_platform::log;

/// Whether this member can connect to its leader: see `reachability`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Reach {
    Reachable,
    /// The leader's messages do not count as contact. But this member knows no better leader, so for `lease` after each
    /// of them, it helps nobody to replace this one.
    Unreachable {
        lease: Duration,
    },
    /// The leader's appends and vote requests are rejected, in favor of the voters to which this member can connect.
    Rejected {
        leader: MemberId,
        reached: BTreeSet<u64>,
    },
}

/// When the leader was last heard, and any evidence that it has failed.
#[derive(Debug)]
pub(crate) struct LeaderLiveness {
    start: Instant,
    last_us: AtomicU64,
    /// False from when the leader's lease is dropped until a leader is heard again.
    is_leased: AtomicBool,
    /// The latest term that a leadership transfer is known to begin.
    transfer_term: AtomicU64,
    /// Whether a task is waiting for the leader's next message.
    is_awaited: AtomicBool,
    heard: Notify,
    stream_ended: Notify,
    doubted: Notify,
    reach: Mutex<Reach>,
    call_failed: Notify,
    forwarding_broke: Notify,
    /// The leader that the last large probe did not reach.
    black_hole: Mutex<Option<MemberId>>,
    /// When the lease of an unreachable leader ends.
    tolerated_until: Mutex<Option<Instant>>,
    is_abstaining: AtomicBool,
    /// Since a leader was last heard: the term in which another candidate may go first, and until when.
    yielded: Mutex<Option<(u64, Instant)>>,
    /// The votes in this member's latest attempt to replace a leader.
    pub(super) tally: watch::Sender<Tally>,
    /// Whether this member waits beside a rival cluster.
    is_suspended: AtomicBool,
    suspension_changed: Notify,
}

impl LeaderLiveness {
    /// Creates the state of a member that has never heard a leader.
    pub(crate) fn new() -> Self {
        Self {
            start: Instant::now(),
            last_us: AtomicU64::new(0),
            is_leased: AtomicBool::new(false),
            transfer_term: AtomicU64::new(0),
            is_awaited: AtomicBool::new(false),
            heard: Notify::new(),
            stream_ended: Notify::new(),
            doubted: Notify::new(),
            reach: Mutex::new(Reach::Reachable),
            call_failed: Notify::new(),
            forwarding_broke: Notify::new(),
            black_hole: Mutex::default(),
            tolerated_until: Mutex::default(),
            is_abstaining: AtomicBool::new(false),
            yielded: Mutex::default(),
            tally: watch::Sender::default(),
            is_suspended: AtomicBool::new(false),
            suspension_changed: Notify::new(),
        }
    }

    /// Records that a message from the leader was just accepted.
    pub(crate) fn now(&self) {
        match *self.reach.lock() {
            Reach::Reachable => {}
            Reach::Unreachable { lease } => {
                *self.tolerated_until.lock() = Some(Instant::now() + lease);
                return;
            }
            Reach::Rejected { .. } => return,
        }
        let us = u64::try_from(self.start.elapsed().as_micros()).unwrap_or(u64::MAX);
        self.last_us.store(us.max(1), Ordering::Relaxed);
        self.is_leased.store(true, Ordering::Relaxed);
        *self.yielded.lock() = None;
        if self.is_awaited.load(Ordering::Relaxed) && self.is_awaited.swap(false, Ordering::AcqRel)
        {
            self.heard.notify_one();
        }
    }

    /// Waits until the next message from a leader is accepted.
    async fn next(&self) {
        self.is_awaited.store(true, Ordering::Release);
        self.heard.notified().await;
    }

    /// Returns when a leader was last heard. `None`: never.
    pub(crate) fn last(&self) -> Option<Instant> {
        let us = self.last_us.load(Ordering::Relaxed);
        (us > 0).then(|| self.start + Duration::from_micros(us))
    }

    /// Ends the leader's lease until it is heard again.
    pub(super) fn drop_lease(&self) {
        self.is_leased.store(false, Ordering::Relaxed);
    }

    /// Records that the target of a leadership transfer campaigns in `term`.
    pub(super) fn note_transfer(&self, term: u64) {
        self.transfer_term.fetch_max(term, Ordering::Relaxed);
    }

    /// Whether the leader of `term` is known to have a designated successor.
    pub(super) fn has_successor(&self, term: u64) -> bool {
        self.transfer_term.load(Ordering::Relaxed) > term
    }

    /// Whether a leader was heard within `lease`, and its lease was not dropped since.
    pub(super) fn holds_lease(&self, lease: Duration) -> bool {
        self.is_leased.load(Ordering::Relaxed) && self.within(lease)
    }

    /// Whether a leader was heard within `limit`.
    pub(super) fn within(&self, limit: Duration) -> bool {
        self.last().is_some_and(|at| at.elapsed() <= limit)
    }

    /// Waits until a leader's replication stream ends. An end since the previous call also counts.
    pub(crate) async fn stream_ended(&self) {
        self.stream_ended.notified().await;
    }

    pub(super) fn set_reach(&self, reach: Reach) {
        if matches!(reach, Reach::Rejected { .. }) {
            *self.tolerated_until.lock() = None;
        }
        *self.reach.lock() = reach;
    }

    /// Whether `candidate` would serve this member no better than the leader that it cannot reach.
    pub(super) fn opposes(&self, candidate: MemberId) -> bool {
        match &*self.reach.lock() {
            Reach::Rejected { reached, .. } => !reached.contains(&candidate.get()),
            Reach::Reachable | Reach::Unreachable { .. } => self.tolerates_leader(),
        }
    }

    /// Whether this member may start an election.
    pub(super) fn may_campaign(&self) -> bool {
        !self.is_abstaining.load(Ordering::Relaxed)
            && !self.tolerates_leader()
            && !self.is_yielding()
    }

    fn tolerates_leader(&self) -> bool {
        *self.tolerated_until.lock() > Some(Instant::now())
    }

    /// Keeps this member from campaigning. It still votes.
    pub(super) fn set_abstaining(&self, is_abstaining: bool) {
        self.is_abstaining.store(is_abstaining, Ordering::Relaxed);
    }

    /// Leaves the election of `term` to another candidate for `time`. Only once, since that one may never win.
    pub(super) fn yield_once(&self, term: u64, time: Duration) {
        let mut yielded = self.yielded.lock();
        if yielded.is_none_or(|(before, _)| before < term) {
            *yielded = Some((term, Instant::now() + time));
        }
    }

    pub(super) fn is_yielding(&self) -> bool {
        self.yielded.lock().is_some_and(|(_, until)| until > Instant::now())
    }

    fn is_suspended(&self) -> bool {
        self.is_suspended.load(Ordering::Acquire)
    }

    /// Fails if this member is suspended, or the sender is a leader that it rejects.
    pub(super) fn admit(&self, sender: MemberId) -> Result<(), PeerError> {
        if self.is_suspended() {
            return Err(PeerError::new(PeerErrorKind::NotReady, "it waits beside a rival cluster"));
        }
        if !matches!(*self.reach.lock(), Reach::Rejected { leader, .. } if leader == sender) {
            return Ok(());
        }
        let message =
            format!("this member cannot connect to member {sender}, so it does not follow it");
        Err(PeerError::new(PeerErrorKind::NotReady, message))
    }

    /// Waits until [`Contact::report_failed_call`] is called.
    pub(super) async fn call_failed(&self) {
        self.call_failed.notified().await;
    }

    /// Declares the leader failed, even if its messages still arrive.
    pub(crate) fn doubt(&self) {
        self.doubted.notify_one();
    }

    /// Waits until [`LeaderLiveness::doubt`] is called.
    pub(super) async fn doubted(&self) {
        self.doubted.notified().await;
    }
}

/// Drop guard that reports the end of a leader's replication stream.
pub(super) struct LeaderStream(pub(super) Arc<LeaderLiveness>);

impl Drop for LeaderStream {
    fn drop(&mut self) {
        self.0.stream_ended.notify_one();
    }
}

/// Returns the leader in contact, and when the contact lapses without further messages. That is
/// this member if a quorum follows it, or another that it heard recently. `None`: no leader is in
/// contact.
fn leader_in_contact(
    raft: &Raft,
    heard: &LeaderLiveness,
    acknowledgements: &Acknowledgements,
    limit: Duration,
) -> Option<(MemberId, Instant)> {
    if heard.is_suspended() {
        return None;
    }
    let me = *raft.node_id();
    let (leader, silence) = match leading_term(raft) {
        Some(term) => (me, acknowledgements.quorum(raft, term).ok()??.at.elapsed()),
        None => {
            let leader = raft.server_metrics().borrow_watched().current_leader;
            (leader.filter(|leader| *leader != me)?, heard.last()?.elapsed())
        }
    };
    (silence < limit).then(|| (MemberId(leader), Instant::now() + (limit - silence)))
}

/// Timeouts of the contact monitor.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Timing {
    /// Contact lapses after this long without a message.
    pub(crate) limit: Duration,
    /// How often to check while no leader is in contact.
    pub(crate) every: Duration,
}

/// A cloneable handle that reports whether there is contact, and with which leader.
#[derive(Debug, Clone)]
pub(crate) struct Contact {
    leader: watch::Receiver<Option<MemberId>>,
    there: watch::Receiver<bool>,
    heard: Arc<LeaderLiveness>,
}

impl Contact {
    /// Starts the monitor task, which runs until `stop`.
    pub(crate) fn start(
        raft: Raft,
        heard: Arc<LeaderLiveness>,
        acknowledgements: Arc<Acknowledgements>,
        timing: Timing,
        tasks: &Tasks,
        stop: CancellationToken,
    ) -> Self {
        let (leader_to, leader) = watch::channel(None);
        let (there_to, there) = watch::channel(false);
        let contact = Self { leader, there, heard: heard.clone() };
        tasks.spawn_critical("contact", async move {
            monitor(&raft, &heard, &acknowledgements, timing, &stop, |leader, has_contact| {
                there_to.send_if_modified(|before| {
                    std::mem::replace(before, has_contact) != has_contact
                });
                leader_to.send_if_modified(|before| std::mem::replace(before, leader) != leader);
            })
            .await;
        });
        contact
    }

    /// Reports that a call that needs the leader has failed, which triggers a check of the leader's
    /// reachability.
    pub(crate) fn report_failed_call(&self) {
        self.heard.call_failed.notify_one();
    }

    /// Reports that the connection to the leader broke under forwarded writes.
    pub(super) fn report_broken_forwarding(&self) {
        self.heard.forwarding_broke.notify_one();
    }

    /// Waits until [`Self::report_broken_forwarding`] is called.
    pub(super) async fn forwarding_broke(&self) {
        self.heard.forwarding_broke.notified().await;
    }

    /// Returns the current leader if large messages do not reach it.
    pub(crate) fn black_hole(&self) -> Option<MemberId> {
        self.leader().filter(|leader| *self.heard.black_hole.lock() == Some(*leader))
    }

    /// Records the result of a large probe, and returns the previous one.
    pub(super) fn replace_black_hole(&self, leader: Option<MemberId>) -> Option<MemberId> {
        std::mem::replace(&mut self.heard.black_hole.lock(), leader)
    }

    /// While suspended, this member has no contact, follows no leader and grants no vote.
    pub(crate) fn suspend(&self, is_suspended: bool) {
        self.heard.is_suspended.store(is_suspended, Ordering::Release);
        self.heard.suspension_changed.notify_one();
    }

    pub(crate) fn is_suspended(&self) -> bool {
        self.heard.is_suspended()
    }

    /// Whether a term began with a transfer of leadership, and not with an election after a failure.
    pub(crate) fn began_with_transfer(&self, term: u64) -> bool {
        self.heard.has_successor(term.saturating_sub(1))
    }

    /// Returns the leader that is currently in contact.
    pub(crate) fn leader(&self) -> Option<MemberId> {
        *self.leader.borrow()
    }

    /// Whether there is contact. Stays true during a short election.
    pub(crate) fn has_contact(&self) -> bool {
        *self.there.borrow()
    }

    /// Returns a receiver that tracks whether there is contact.
    pub(crate) fn subscribe(&self) -> watch::Receiver<bool> {
        self.there.clone()
    }

    /// Waits until contact is lost, or this coordinator stops.
    pub(crate) async fn lost(&self) {
        // An error means that the monitor task has ended: the coordinator is stopping.
        drop(self.there.clone().wait_for(|there| !there).await);
    }

    /// Waits until a leader is in contact. Returns false if this coordinator stops first.
    pub(crate) async fn regained(&self) -> bool {
        self.leader.clone().wait_for(Option::is_some).await.is_ok()
    }
}

async fn monitor(
    raft: &Raft,
    heard: &LeaderLiveness,
    acknowledgements: &Acknowledgements,
    timing: Timing,
    stop: &CancellationToken,
    notify: impl Fn(Option<MemberId>, bool),
) {
    let mut roles = raft.roles();
    let mut answers = acknowledgements.subscribe();
    let (mut last_good, mut lapses_at) = (None, None::<Instant>);
    let mut had_contact = false;
    let mut logged = None;
    loop {
        let (now, before) = (Instant::now(), lapses_at);
        let leader;
        (leader, lapses_at) =
            leader_in_contact(raft, heard, acknowledgements, timing.limit).unzip();
        last_good = lapses_at.or(before).map(|until| until.min(now)).or(last_good);
        if leader.is_some() != before.is_some() {
            raft.runtime_config().elect(leader.is_none());
        }
        // An election counts as loss of contact only if it takes too long.
        let there = last_good.is_some_and(|at| at.elapsed() <= timing.limit / 2);
        notify(leader, there);
        let term = raft.server_metrics().borrow_watched().vote.leader_id.term;
        let leadership = leader.map(|leader| (leader, term));
        match (std::mem::replace(&mut logged, leadership), leadership) {
            (before, Some((leader, term))) if before != leadership => {
                log::info!(%leader, term, "member {leader} is the leader in term {term}");
            }
            // A leader that hands over is not lost.
            (Some((leader, term)), None) if !heard.has_successor(term) => {
                if leader.get() == *raft.node_id() {
                    log::info!(term, "this member no longer leads a quorum");
                } else {
                    log::warn!(%leader, term, "lost contact with the leader, member {leader}");
                }
            }
            _ => {}
        }
        if had_contact && !there && !heard.is_suspended() {
            log::warn!(
                "no leader with a quorum: this coordinator serves no writes or linearizable reads \
                 until enough coordinators are back; `quorate status` shows which are reachable"
            );
        }
        had_contact = there;
        tokio::select! {
            biased;
            () = stop.cancelled() => break,
            () = sleep_until(lapses_at.unwrap_or(now + timing.every)) => {}
            is_running = roles.next() => if !is_running { break },
            () = heard.suspension_changed.notified() => {}
            () = heard.next(), if leader.is_none() => {}
            changed = answers.changed(), if leader.is_none() && raft.is_leader() => {
                if changed.is_err() { break }
            }
        }
    }
    notify(None, false);
}
