//! Keeps a restored or recovered cluster and its predecessor from both serving (split brain).
//!
//! ```text
//! every member: asks the peers that it misses for their reports --> one is of a rival --> `verdict`
//! a new cluster: also asks its configured addresses, and those of the former members
//! ```
//!
//! A member stops itself; none is told to. It asks before it votes, so former members that return
//! never form a quorum within reach of their successor. A new cluster starts to serve once a quorum
//! of its own runs, and none of a rival. From then on it delays its grants, until the leases of the
//! former cluster have expired.
//!
//! Invariants: a cluster stops for an unforced successor only at an address in its own membership
//! or configuration, so a restore drill elsewhere stops no member. A request is recorded before it is
//! answered, under the lock that a new cluster starts under: either the new cluster counts a former
//! member as running, or that member learns of the start.

mod periods;
mod report;
mod survey;
mod verdict;

use std::{collections::BTreeMap, io, sync::Arc, time::Duration};

use openraft::async_runtime::watch::WatchReceiver;
use parking_lot::Mutex;
use quorate_core::{
    ClusterId, MemberId,
    internal::restore::{Lease, last_write},
};
use quorate_proto::v1::{self, Lineage};
use quorate_storage::{Disk, LogId, Storage};
use tokio::{
    sync::{Notify, watch},
    time::Instant,
};

use self::periods::{Periods, age_ms, ago};
pub(crate) use self::{
    report::{Report, by_cluster},
    verdict::Side,
};
use super::Members;
use crate::{
    bootstrap::lineage,
    clock::Clock,
    log,
    transport::{PeerError, PeerErrorKind, Transport},
};

const ASK_INTERVAL: Duration = Duration::from_secs(1);
/// How long a rival's request counts as a sign that its sender runs.
const REQUEST_AGE_MAX: Duration = Duration::from_secs(3);
/// How long a rival is reported after it was last seen. One that yields is seen only for a moment.
const SIGHTING_AGE_MAX: Duration = Duration::from_secs(15 * 60);
/// Maximum number of remembered requests, and of sightings.
const REMEMBERED_MAX: usize = 64;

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
    /// Notified when a rival's member first sends a request.
    contacted: Notify,
    /// Whether this member may participate.
    cleared: watch::Sender<bool>,
}

#[derive(Default)]
struct Knowledge {
    restore_epoch: u64,
    lineage: Option<Lineage>,
    /// When a restored or recovered cluster started to serve.
    started: Option<Instant>,
    /// False while a peer may know more of the lineage.
    is_informed: bool,
    served: Periods,
    /// Whether `served` includes a peer's periods from before this process. Each transfer shifts them
    /// by its latency, so there is only one.
    has_inherited: bool,
    /// The recent requests of rivals' members.
    requests: BTreeMap<(ClusterId, MemberId), Report>,
    /// The rivals to report, each with an address and the time at which it was last seen.
    sightings: BTreeMap<ClusterId, (String, Instant)>,
    has_yielded: bool,
}

impl Knowledge {
    fn sight(&mut self, rival: &Report) {
        self.sightings.retain(|_, (_, at)| at.elapsed() < SIGHTING_AGE_MAX);
        let (cluster, address) = (rival.cluster(), rival.address.clone());
        let is_new = !self.sightings.contains_key(&cluster);
        if is_new {
            log::error!(%cluster, address, "another cluster runs in this one's place, after a restore or recovery");
        }
        if !is_new || self.sightings.len() < REMEMBERED_MAX {
            self.sightings.insert(cluster, (address, rival.at));
        }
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
        let known = Knowledge {
            restore_epoch,
            is_informed: restore_epoch == 0
                || lineage.as_ref().is_some_and(|it| it.cluster_id != 0),
            started: started_ms
                .map(|ms| ago(Instant::now(), parts.clock.unix_ms().saturating_sub(ms))),
            lineage,
            ..Knowledge::default()
        };
        let (contacted, cleared) = (Notify::new(), watch::Sender::new(false));
        Self { members, parts, known: Mutex::new(known), contacted, cleared }
    }

    /// Waits until this member has asked for rivals, and may participate.
    pub(crate) async fn cleared(&self) {
        // The sender lives as long as `self`.
        drop(self.cleared.subscribe().wait_for(|it| *it).await);
    }

    /// Returns how long a holder from before a restore may still have such a lease. `None`: none can.
    pub(crate) fn lease_wait(&self, lease: Lease) -> Option<Duration> {
        let known = self.known.lock();
        if !known.is_informed && !self.members.raft.is_leader() {
            return Some(ASK_INTERVAL);
        }
        let lineage = known.lineage.as_ref()?;
        let wait_ms = match lease {
            Lease::Key => lineage.lock_wait_ms,
            Lease::Partition => lineage.partition_wait_ms,
        };
        // Clock rates may differ by 1%.
        let wait = Duration::from_millis(wait_ms.saturating_add(wait_ms / 100));
        let passed = known.started.map_or(Duration::ZERO, |at| at.elapsed());
        wait.checked_sub(passed).filter(|left| !left.is_zero())
    }

    /// Returns the rivals that were seen lately, each with the address of a member.
    pub(crate) fn sightings(&self) -> Vec<(ClusterId, String)> {
        let known = self.known.lock();
        let recent = known.sightings.iter().filter(|(_, (_, at))| at.elapsed() < SIGHTING_AGE_MAX);
        recent.map(|(id, (address, _))| (*id, address.clone())).collect()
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
        let sender = request.sender.map(Report::new);
        let report = match sender {
            Some(sender) if sender.cluster() == self.members.cluster => self.report(),
            _ => {
                sender.into_iter().for_each(|sender| self.note_request(sender));
                self.confirmed_report().await
            }
        };
        if self.known.lock().has_yielded {
            return Err(PeerError::new(PeerErrorKind::NotReady, "it is stopping"));
        }
        let mut response = v1::CompareResponse::default();
        response.receiver = Some(report.wire);
        Ok(response)
    }

    fn note_request(&self, sender: Report) {
        let (own, other) = (Side::of(&[self.report()]), Side::of(std::slice::from_ref(&sender)));
        if !own.is_rival(&other) {
            return;
        }
        let mut known = self.known.lock();
        // A former member that stops may have writes that this cluster lacks.
        if other.is_newer(&own) || known.started.is_some() {
            known.sight(&sender);
        }
        let key = (sender.cluster(), MemberId(sender.wire.member_id));
        if known.recent_requests().len() < REMEMBERED_MAX
            && known.requests.insert(key, sender).is_none()
        {
            self.contacted.notify_one();
        }
    }

    /// This member's report, without the parts that take time.
    fn report(&self) -> Report {
        let Members(members) = &self.members;
        let logged = members.raft.metrics().borrow_watched().membership_config.clone();
        let mut report =
            Report::of_log((members.cluster, members.me), logged.membership(), self.last_log());
        let recorded = || Some(logged.get_node(&members.me.get())?.peer.clone());
        let (wire, known) = (&mut report.wire, self.known.lock());
        wire.peer_address = self.parts.address.clone().or_else(recorded).unwrap_or_default();
        wire.cluster_name.clone_from(&members.cluster_name);
        wire.applied_index = members.published.load().index.get();
        wire.restore_epoch = known.restore_epoch;
        wire.lineage.clone_from(&known.lineage);
        wire.age_ms = known.started.map(|at| age_ms(at, report.at));
        wire.served = known.served.to_wire(report.at);
        report
    }

    /// This member's whole report. A follower believes in a dead leader for a while, so it asks a quorum.
    async fn confirmed_report(&self) -> Report {
        let index = tokio::time::timeout(self.members.contact_max / 3, self.members.reads.index());
        let has_quorum =
            self.members.contact.leader().is_some() && matches!(index.await, Ok(Ok(_)));
        if has_quorum {
            self.note_leader();
        }
        let mut report = self.report();
        report.wire.has_quorum = has_quorum;
        report.wire.last_write_revision = last_write(&self.members.published.load().state).revision;
        report
    }

    fn note_leader(&self) {
        let gap_max = ASK_INTERVAL + 2 * self.members.contact_max;
        self.known.lock().served.note(Instant::now(), gap_max);
    }

    /// Takes over what a member of this cluster knows of its past.
    fn learn(&self, peer: &Report) -> io::Result<()> {
        let (mut known, wire) = (self.known.lock(), &peer.wire);
        if !known.has_inherited && !wire.served.is_empty() {
            known.served.merge(&wire.served, peer.at);
            known.has_inherited = true;
        }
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
