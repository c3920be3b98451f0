//! Keeps a restored or recovered cluster and its predecessor from both serving (split brain).
//!
//! ```text
//! every member: asks the peers that it misses for their reports --> one is of a rival --> `verdict`
//! a new cluster: also asks its configured addresses, and those of the former members
//! ```
//!
//! A member suspends itself; none is told to. It then neither votes nor serves, but keeps comparing, so a verdict
//! on outdated reports is corrected in the next round. It asks before it first votes, so former members that return
//! form no quorum within reach of a successor that serves. The cluster that serves grants nothing until
//! the other's leases have expired, and only with higher epochs (`leases`).
//!
//! Invariants: a member that reports that it has yielded is suspended. A request is recorded before it is
//! answered, under the lock that a new cluster starts under: either the new cluster asks that member again, or that
//! member learns of the start.

mod leases;
mod report;
mod round;
mod side;
mod survey;
mod verdict;
mod writes;

use std::{collections::BTreeMap, io, slice, sync::Arc, time::Duration};

use openraft::async_runtime::watch::WatchReceiver;
use parking_lot::Mutex;
use quorate_core::{
    ClusterId, MemberId, Revision,
    internal::restore::{holders_ttl_ms, unused_revision},
};
use quorate_proto::v1::{self, ClusterChoice, ClusterLeases, Lineage, Rivalry, WritePosition};
use quorate_storage::{Disk, LogId, Storage, internal::state_after_log};
use tokio::{
    sync::{Notify, watch},
    time::Instant,
};

use self::{
    report::rank_of,
    round::{Rival, Wait},
};
pub(crate) use self::{
    report::{Report, by_cluster, latest_choice},
    side::{Side, is_quorum},
    writes::inherited_write,
};
use super::Members;
use crate::{
    bootstrap::{lineage, rivalry},
    clock::Clock,
    transport::{PeerError, PeerErrorKind, Transport},
};
use quorate_platform::log;

const ASK_INTERVAL: Duration = Duration::from_secs(1);
/// How long a rival's request counts as a sign that its sender runs.
const REQUEST_AGE_MAX: Duration = Duration::from_secs(3);
/// How long a rival is reported after it was last seen. One that exits is seen only for a moment.
const SIGHTING_AGE_MAX: Duration = Duration::from_secs(15 * 60);
/// Maximum number of remembered requests, and of sightings.
const REMEMBERED_MAX: usize = 64;

/// Another cluster that was lately seen in this one's place.
#[derive(Debug, Clone)]
pub struct Sighting {
    /// That cluster.
    pub cluster: ClusterId,
    /// The peer address of one of its members.
    pub address: String,
    /// Which side has data of its own, and what to do.
    pub message: String,
    at: Instant,
}

/// The dependencies other than `Members`.
pub(crate) struct RivalsParts {
    pub(crate) storage: Storage,
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) clock: Arc<dyn Clock>,
    /// A transport that dials exactly the given address.
    pub(crate) direct: Arc<dyn Transport>,
    /// The peer addresses in the configuration.
    pub(crate) configured: Vec<String>,
    /// This member's configured peer address, if it has one.
    pub(crate) address: Option<String>,
}

/// This member's knowledge of its cluster's origin, and of other clusters in its place.
pub(crate) struct Rivals {
    members: Members,
    parts: RivalsParts,
    known: Mutex<Knowledge>,
    /// The last summary that was made of the log.
    summary: tokio::sync::Mutex<Option<LogSummary>>,
    /// Starts the next round early.
    news: Notify,
    /// Whether this member may participate.
    cleared: watch::Sender<bool>,
}

/// What a log contains, committed or not.
#[derive(Clone, Copy)]
struct LogSummary {
    last_entry: Option<LogId>,
    /// The revision at which the cluster began, as far as that was known.
    began: Revision,
    last_write: WritePosition,
    leases: ClusterLeases,
}

#[derive(Default)]
struct Knowledge {
    restore_epoch: u64,
    lineage: Option<Lineage>,
    /// When a restored or recovered cluster started to serve.
    started: Option<Instant>,
    /// False while a peer may know more of the lineage.
    is_informed: bool,
    rivalry: Rivalry,
    /// `rivalry`, as it is on disk.
    stored: Rivalry,
    /// Why this member waits, if it does.
    suspension: Option<Wait>,
    /// The recent requests of rivals' members, and of peers that have yielded.
    requests: BTreeMap<(ClusterId, MemberId), Report>,
    /// Whether such a member has appeared or yielded, or a switch has become necessary, since this round began.
    has_news: bool,
    /// The rivals' addresses, as of the last round.
    rival_addresses: Vec<String>,
    /// Whether the last round found a rival, and a quorum of this cluster.
    has_running_quorum: bool,
    /// When the leases end that rivals have reported.
    rival_leases_end: Option<Instant>,
    /// The leases of a rival that served while this member had no leader, until a round has judged them.
    served_instead: Option<ClusterLeases>,
    sightings: BTreeMap<ClusterId, Sighting>,
    is_exiting: bool,
}

impl Knowledge {
    fn sight(&mut self, own: &Side, rival: &Rival) {
        let Some(address) = rival.running_at.clone() else { return };
        self.sightings.retain(|_, it| it.at.elapsed() < SIGHTING_AGE_MAX);

        let cluster = rival.side.cluster();
        let is_new = !self.sightings.contains_key(&cluster);
        if is_new {
            log::error!(%cluster, address, "another cluster runs in this one's place, after a restore or recovery");
        }
        if !is_new || self.sightings.len() < REMEMBERED_MAX {
            let message = rival.alert(own, &address);
            let sighting = Sighting { cluster, address, message, at: Instant::now() };
            self.sightings.insert(cluster, sighting);
        }
    }

    /// Why this member waits, if an operator has rejected its cluster.
    fn rejection(&self) -> Option<String> {
        let choice = self.rivalry.choice.as_ref()?;
        choice.rejected_cluster_ids.contains(&self.rivalry.cluster_id).then(|| {
            let chosen = ClusterId(choice.chosen_cluster_id);
            format!("its cluster was replaced by cluster {chosen}, which was chosen")
        })
    }

    fn recent_requests(&mut self) -> Vec<Report> {
        self.requests.retain(|_, it| it.at.elapsed() < REQUEST_AGE_MAX);
        self.requests.values().cloned().collect()
    }
}

impl Rivals {
    pub(crate) fn new(members: Members, parts: RivalsParts) -> Self {
        let identity = parts.storage.identity();
        let lineage = identity.as_ref().and_then(|it| lineage::read(&*parts.disk, it));
        let restore_epoch = identity.map_or(0, |it| it.restore_epoch.get());
        let started_ms = lineage.as_ref().map(|it| it.started_ms).filter(|ms| *ms > 0);
        let stored = rivalry::read(&*parts.disk, members.cluster);
        let known = Knowledge {
            rivalry: stored.clone(),
            stored,
            restore_epoch,
            is_informed: restore_epoch == 0
                || lineage.as_ref().is_some_and(|it| it.cluster_id != 0),
            started: started_ms
                .map(|ms| ago(Instant::now(), parts.clock.unix_ms().saturating_sub(ms))),
            lineage,
            ..Knowledge::default()
        };
        let rivals = Self {
            members,
            parts,
            known: Mutex::new(known),
            summary: tokio::sync::Mutex::default(),
            news: Notify::new(),
            cleared: watch::Sender::new(false),
        };

        let wait = rivals.report().remembered().next().map(|rival| Wait {
            cause: format!("its cluster was replaced by cluster {}", rival.cluster()),
            writes: None,
        });
        rivals.suspend(&mut rivals.known.lock(), wait);
        rivals
    }

    /// Returns why this member serves nothing, as text that completes "waits for". `None`: it may serve.
    pub(crate) fn suspension(&self) -> Option<String> {
        if !self.members.contact.is_suspended() {
            return None;
        }
        Some(self.known.lock().suspension.as_ref()?.explain(self.members.cluster))
    }

    /// Waits until this member has asked for rivals, and may participate.
    pub(crate) async fn cleared(&self) {
        // The sender lives as long as `self`.
        drop(self.cleared.subscribe().wait_for(|it| *it).await);
    }

    /// Returns the rivals that were seen lately.
    pub(crate) fn sightings(&self) -> Vec<Sighting> {
        let known = self.known.lock();
        known.sightings.values().filter(|it| it.at.elapsed() < SIGHTING_AGE_MAX).cloned().collect()
    }

    /// Returns this member's last log entry, committed or not.
    pub(crate) fn last_log(&self) -> Option<LogId> {
        self.parts.storage.last_entry()
    }

    /// Serves a peer's or a command's request for this member's report.
    pub(crate) async fn compare(
        &self,
        request: v1::CompareRequest,
    ) -> Result<v1::CompareResponse, PeerError> {
        let failed = |error: io::Error| {
            log::warn!(%error, "cannot respond to a comparison of clusters");
            PeerError::new(PeerErrorKind::NotReady, error.to_string())
        };
        if request.choice.is_some() {
            let mut known = self.known.lock();
            self.adopt(&mut known, request.choice.as_ref());
            self.store(&mut known).map_err(failed)?;
        }

        let sender = request.sender.map(Report::new);
        sender.iter().for_each(|it| self.note_request(it));
        if let Some(peer) = sender.as_ref().filter(|it| it.cluster() == self.members.cluster) {
            let mut known = self.known.lock();
            self.require_switch(&mut known, peer.rival_leases());
        }
        let report = match sender {
            Some(peer) if peer.cluster() == self.members.cluster && !peer.is_full() => {
                self.report()
            }
            _ => self.full_report().await.map_err(failed)?,
        };

        if self.known.lock().is_exiting {
            return Err(PeerError::new(PeerErrorKind::NotReady, "it is stopping"));
        }
        Ok(v1::CompareResponse { receiver: Some(report.wire) })
    }

    fn note_request(&self, sender: &Report) {
        let is_relevant = match sender.cluster() == self.members.cluster {
            true => sender.has_yielded() && sender.wire.member_id != self.members.me.get(),
            false => Side::of(&[self.report()]).is_rival(&Side::of(slice::from_ref(sender))),
        };
        let mut known = self.known.lock();
        let before = known.requests.remove(&sender.member());
        if !is_relevant || known.recent_requests().len() >= REMEMBERED_MAX {
            return;
        }

        known.requests.insert(sender.member(), sender.clone());
        if sender.cluster() != self.members.cluster {
            self.note_service(&mut known, sender);
        }
        if before.is_none_or(|it| it.has_yielded() != sender.has_yielded()) {
            known.has_news = true;
            self.news.notify_one();
        }
    }

    /// Suspends this member for `wait`, or resumes it unless an operator has rejected its cluster.
    fn suspend(&self, known: &mut Knowledge, mut wait: Option<Wait>) {
        if let Some(cause) = known.rejection() {
            wait = Some(Wait { cause, writes: wait.and_then(|wait| wait.writes) });
        }

        // The number of writes changes for as long as the rival serves, which is no news.
        let cause_of = |wait: &Option<Wait>| wait.as_ref().map(|wait| wait.cause.clone());
        if cause_of(&wait) != cause_of(&known.suspension) {
            match wait.as_ref().map(|wait| wait.explain(self.members.cluster)) {
                Some(reason) => log::error!("this member serves nothing, and waits for {reason}"),
                None => log::info!("no other cluster serves in its place: this member resumes"),
            }
            self.members.contact.suspend(wait.is_some());
        }
        known.suspension = wait;
    }

    /// Takes over an operator's choice, unless a later one is known.
    fn adopt(&self, known: &mut Knowledge, choice: Option<&ClusterChoice>) {
        if choice.map(rank_of) > known.rivalry.choice.as_ref().map(rank_of) {
            known.rivalry.choice = choice.cloned();
            let wait = known.suspension.clone();
            self.suspend(known, wait);
            self.news.notify_one();
        }
    }

    fn store(&self, known: &mut Knowledge) -> io::Result<()> {
        if known.stored != known.rivalry {
            rivalry::write(&*self.parts.disk, &known.rivalry)?;
            known.stored = known.rivalry.clone();
        }
        Ok(())
    }

    /// This member's report, without the parts that take time.
    fn report(&self) -> Report {
        let Members(members) = &self.members;
        let logged = members.raft.metrics().borrow_watched().membership_config.clone();
        let mut report =
            Report::of_log((members.cluster, members.me), logged.membership(), self.last_log());
        let recorded = || Some(logged.get_node(&members.me.get())?.peer.clone());
        report.address = self.parts.address.clone().or_else(recorded).unwrap_or_default();
        let (wire, known) = (&mut report.wire, self.known.lock());
        wire.peer_address.clone_from(&report.address);
        wire.cluster_name.clone_from(&members.cluster_name);
        wire.applied_index = members.published.load().index.get();
        wire.restore_epoch = known.restore_epoch;
        wire.lineage.clone_from(&known.lineage);
        wire.age_ms = known.started.map(|at| age_ms(at, report.at));
        wire.rivalry = Some(known.rivalry.clone());
        wire.configured_addresses.clone_from(&self.parts.configured);
        wire.has_running_quorum = known.has_running_quorum;
        report
    }

    /// This member's whole report. A follower believes in a dead leader for a while, so it asks a quorum.
    async fn full_report(&self) -> io::Result<Report> {
        let index = tokio::time::timeout(self.members.contact_max / 3, self.members.reads.index());
        let has_quorum =
            self.members.contact.leader().is_some() && matches!(index.await, Ok(Ok(_)));

        // In this order, a report that says "yielded" includes the writes and sessions before that.
        let mut report = self.report();
        let began = report.wire.lineage.as_ref().map_or(0, |lineage| lineage.first_revision);
        let LogSummary { last_write: write, leases, .. } = self.summary(Revision(began)).await?;

        let identity = report.identity();
        let wire = &mut report.wire;
        wire.has_quorum = has_quorum;
        wire.leases = Some(leases);
        wire.last_write_revision = write.revision;
        wire.last_write = Some(writes::attributed(write, identity, wire.lineage.as_ref()));
        Ok(report)
    }

    /// Sums up the whole log. After a restart, acknowledged entries stay unapplied until there is a leader.
    async fn summary(&self, began: Revision) -> io::Result<LogSummary> {
        let mut cached = self.summary.lock().await;
        let last_entry = self.last_log();
        if let Some(summary) = cached.filter(|it| it.last_entry == last_entry && it.began == began)
        {
            return Ok(summary);
        }

        let view = self.members.published.load();
        let state = state_after_log(&self.parts.storage, &view).await?;
        let leases = ClusterLeases {
            restore_epoch: state.identity().restore_epoch.get(),
            ttl_ms: holders_ttl_ms(&state, began),
            revision: unused_revision(&state).get(),
        };
        let summary =
            LogSummary { last_entry, began, last_write: writes::of_state(&state), leases };
        *cached = Some(summary);
        Ok(summary)
    }

    /// Takes over what a member of this cluster knows of its past.
    fn learn(&self, peer: &Report) -> io::Result<()> {
        let (mut known, wire) = (self.known.lock(), &peer.wire);
        self.require_switch(&mut known, peer.rival_leases());
        let lineage = wire.lineage.as_ref().filter(|it| it.cluster_id == wire.cluster_id);
        if let (Some(lineage), Some(age_ms)) = (lineage, wire.age_ms)
            && (!known.is_informed || known.started.is_none())
        {
            self.start(&mut known, lineage.clone(), ago(peer.at, age_ms))?;
        }
        known.is_informed |= self.members.contact.leader() == Some(MemberId(wire.member_id));
        Ok(())
    }

    /// Records durably that the cluster has served since `at`.
    fn start(&self, known: &mut Knowledge, mut lineage: Lineage, at: Instant) -> io::Result<()> {
        let now_ms = self.parts.clock.unix_ms();
        lineage.started_ms = now_ms.saturating_sub(age_ms(at, Instant::now())).max(1);
        lineage::write(&*self.parts.disk, &lineage)?;
        (known.lineage, known.started, known.is_informed) = (Some(lineage), Some(at), true);
        Ok(())
    }
}

/// The instant `ms` milliseconds before `at`.
fn ago(at: Instant, ms: u64) -> Instant {
    at.checked_sub(Duration::from_millis(ms)).unwrap_or(at)
}

fn age_ms(then: Instant, now: Instant) -> u64 {
    u64::try_from(now.saturating_duration_since(then).as_millis()).unwrap_or(u64::MAX)
}
