//! The rounds in which a member asks for reports, and acts on the verdict.

use std::{collections::BTreeMap, time::Duration};

use futures::future::join_all;
use openraft::async_runtime::watch::WatchReceiver;
use quorate_core::{ClusterId, MemberId};
use quorate_proto::v1;
use tokio::time::{Instant, sleep};

use super::{ASK_INTERVAL, Report, Rivals, Side, by_cluster, verdict::ELECTION_GRACE};
use crate::{bootstrap::BootstrapError, consensus::responses::in_contact, log, transport::Lane};

/// Interval between the rounds of a new cluster that does not serve yet.
const START_INTERVAL: Duration = Duration::from_millis(200);
/// How long a lone new member waits before it first serves. After a power loss, the former majority may be starting too.
const START_GRACE: Duration = Duration::from_secs(3);
/// Interval at which the leader of a restored cluster asks the addresses outside its membership.
const OUTSIDE_INTERVAL: Duration = Duration::from_secs(5);

/// Whom a round asks.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Reach {
    Nobody,
    /// The members that are not in contact with this one. A follower is in contact with none.
    Missed,
    /// Those, the configured addresses and the former members.
    Outside,
}

impl Rivals {
    /// Waits until this member must stop, because another cluster continues in the place of its own.
    pub(crate) async fn yielded(&self) -> BootstrapError {
        let sampling = async {
            loop {
                self.members.ticker.every(ASK_INTERVAL).await;
                if self.members.contact.leader().is_some() {
                    self.note_leader();
                }
            }
        };
        tokio::select! {
            biased;
            error = self.run_rounds() => error,
            never = sampling => never,
        }
    }

    async fn run_rounds(&self) -> BootstrapError {
        let (began, mut outside_at) = (Instant::now(), Instant::now());
        loop {
            let reach = self.reach(Instant::now() >= outside_at);
            if reach == Reach::Outside {
                outside_at = Instant::now() + OUTSIDE_INTERVAL;
            }
            // A slow lookup or handshake must not hide a live cluster from a new one.
            let is_newcomer = Side::of(&[self.report()]).is_newcomer();
            let timeout = self.members.contact_max * if is_newcomer { 3 } else { 1 };
            if let Err(error) = self.judge(self.survey(reach, timeout).await, began).await {
                self.known.lock().has_yielded = true;
                return error;
            }
            let is_cleared = *self.cleared.borrow();
            tokio::select! {
                biased;
                () = self.contacted.notified() => {}
                () = sleep(START_INTERVAL), if !is_cleared => {}
                () = self.members.ticker.every(ASK_INTERVAL) => {}
            }
        }
    }

    fn reach(&self, is_outside_due: bool) -> Reach {
        let (leader, mut known) = (self.members.contact.leader(), self.known.lock());
        let leads = leader == Some(self.members.me);
        known.is_informed |= leads;
        let is_restored = known.restore_epoch > 0;
        match leader {
            _ if !known.is_informed || !known.recent_requests().is_empty() => Reach::Outside,
            None if is_restored => Reach::Outside,
            Some(_) if leads && is_restored && is_outside_due => Reach::Outside,
            Some(_) if !leads => Reach::Nobody,
            _ => Reach::Missed,
        }
    }

    /// Returns the reports of those that respond within `timeout`.
    async fn survey(&self, reach: Reach, timeout: Duration) -> Vec<Report> {
        let targets = self.targets(reach);
        if targets.is_empty() {
            return Vec::new();
        }
        let own = self.report().wire;
        let sender = (self.members.cluster, Some(&own));
        let asked = targets.iter().map(|(address, id)| async move {
            let transport = if id.is_some() { &self.members.transport } else { &self.parts.direct };
            let peer = transport.peer(id.unwrap_or(MemberId(0)), address, Lane::Control);
            Report::ask((peer.as_ref(), address), sender, timeout).await
        });
        join_all(asked).await.into_iter().flatten().flatten().collect()
    }

    /// The addresses to ask, each with the id of the member that should be there.
    fn targets(&self, reach: Reach) -> BTreeMap<String, Option<MemberId>> {
        let mut targets = BTreeMap::new();
        if reach == Reach::Outside {
            let senders = self.known.lock().recent_requests().into_iter().map(|it| it.address);
            targets
                .extend(self.outside().into_iter().chain(senders).map(|address| (address, None)));
        }
        let metrics = self.members.raft.metrics();
        let metrics = metrics.borrow_watched();
        for (id, node) in metrics.membership_config.nodes().filter(|_| reach > Reach::Nobody) {
            match in_contact(&metrics, *id, self.members.contact_max) {
                true => targets.remove(&node.peer),
                false => targets.insert(node.peer.clone(), Some(MemberId(*id))),
            };
        }
        targets.retain(|address, _| {
            !address.is_empty() && Some(address) != self.parts.address.as_ref()
        });
        targets
    }

    /// The configured addresses, and those of the former members.
    fn outside(&self) -> Vec<String> {
        let known = self.known.lock();
        let former = known.lineage.iter().flat_map(|it| &it.former_addresses);
        self.parts.configured.iter().chain(former).cloned().collect()
    }

    /// Fails if this member must stop. Otherwise lets it participate, unless its cluster is new and cannot
    /// start yet. `began`: when this member first asked.
    async fn judge(&self, reports: Vec<Report>, began: Instant) -> Result<(), BootstrapError> {
        let mut others = by_cluster(reports);
        let mut ours = others.remove(&self.members.cluster).unwrap_or_default();
        ours.iter().try_for_each(|peer| self.learn(peer))?;
        let report = if others.is_empty() { self.report() } else { self.confirmed_report().await };
        let trusted: Vec<_> = report.addresses().cloned().chain(self.outside()).collect();
        let is_alone = ours.is_empty() && trusted.iter().any(|it| *it != trusted[0]);
        ours.push(report);
        let (me, own, now) = (self.members.me, Side::of(&ours), Instant::now());

        let mut known = self.known.lock();
        // A request proves that its sender runs, but says nothing of a quorum.
        for request in known.recent_requests().into_iter().filter(|_| own.is_newcomer()) {
            others.entry(request.cluster()).or_default().push(request);
        }
        let mut has_live_rival = false;
        for (id, reports) in &others {
            let (other, at) = (Side::of(reports), &reports[0]);
            if own.yields_to(&other, now) {
                if own.is_newer(&other) {
                    return Err(BootstrapError::contested(me, *id, &at.address));
                }
                let may_be_drill = other.replaces(self.members.cluster) && !other.is_forced();
                if own.is_newcomer()
                    || !may_be_drill
                    || reports.iter().any(|it| trusted.contains(&it.address))
                {
                    return Err(BootstrapError::replaced(me, *id, &at.address));
                }
            }
            has_live_rival |= own.is_rival(&other) && (other.has_quorum || other.may_elect(now));
            if own.is_rival(&other) && (other.has_quorum || other.is_newer(&own)) {
                known.sight(at);
            }
        }
        if let Some(lineage) = known.lineage.clone().filter(|_| known.started.is_none()) {
            // A rival gets time to regain its quorum or, if this cluster was forced, to stop renewing leases.
            let is_early = has_live_rival && now < began + ELECTION_GRACE
                || is_alone && !own.is_forced() && now < began + START_GRACE;
            if !own.has_running_quorum || is_early {
                return Ok(());
            }
            self.start(&mut known, lineage, now)?;
            log::info!("no other cluster serves in its place: the new cluster starts");
        }
        self.cleared.send_if_modified(|is_cleared| !std::mem::replace(is_cleared, true));
        Ok(())
    }

    /// Whether to tell the sender that its cluster was replaced. A release before 0.4.0 then stops, even as
    /// a leader with a quorum, so this member first checks that its cluster has none.
    pub(crate) async fn has_replaced(&self, request: &v1::IdentifyRequest) -> bool {
        let (own, former) = (Side::of(&[self.report()]), ClusterId(request.cluster_id));
        if !own.replaces(former) || self.known.lock().has_yielded {
            return false;
        }
        let mut reports = self.survey(Reach::Outside, self.members.contact_max / 2).await;
        reports.retain(|it| it.cluster() == former);
        let is_reached = reports.iter().any(|it| it.wire.member_id == request.from);
        own.is_forced() || is_reached && Side::of(&reports).yields_to(&own, Instant::now())
    }
}
