//! The rounds in which a member asks for reports, and acts on the verdicts.

use std::{collections::BTreeMap, io, slice, time::Duration};

use futures::future::join_all;
use openraft::async_runtime::watch::WatchReceiver;
use quorate_core::MemberId;
use quorate_proto::v1;
use tokio::time::{Instant, sleep};

use super::{
    ASK_INTERVAL, Knowledge, Report, Rivals, Side, latest_choice,
    round::{self, Rival},
    side::is_quorum,
    verdict::Verdict,
};
use crate::{bootstrap::BootstrapError, consensus::responses::in_contact, transport::Lane};
use quorate_platform::log;

/// Interval between the rounds of a new cluster that does not serve yet, and of one that has yet to switch.
const START_INTERVAL: Duration = Duration::from_millis(200);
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
    /// All members and all known addresses, for full reports. Only such a round reaches a verdict.
    Rivals,
}

impl Rivals {
    /// Suspends and resumes this member as its rivals require. Returns only if it must stop for good.
    pub(crate) async fn run(&self) -> BootstrapError {
        let mut outside_at = Instant::now();
        loop {
            let reach = self.reach(Instant::now() >= outside_at);
            if reach >= Reach::Outside {
                outside_at = Instant::now() + OUTSIDE_INTERVAL;
            }
            match self.collect(reach).await.map(|reports| self.act(reach, reports)) {
                Ok(Ok(())) => {}
                Ok(Err(error)) => {
                    self.known.lock().is_exiting = true;
                    self.members.contact.suspend(true);
                    return error;
                }
                Err(error) => log::warn!(%error, "cannot compare this member's log with a rival's"),
            }

            self.switch().await;
            let is_held_up =
                !*self.cleared.borrow() || self.needs_switch(&self.members.published.load());
            let is_starting = is_held_up && !self.members.contact.is_suspended();
            tokio::select! {
                biased;
                () = self.news.notified() => {}
                () = sleep(START_INTERVAL), if is_starting => {}
                () = self.members.ticker.every(ASK_INTERVAL) => {}
            }
        }
    }

    fn reach(&self, is_outside_due: bool) -> Reach {
        let leader = self.members.contact.leader();
        let leads = leader == Some(self.members.me);
        let mut known = self.known.lock();
        known.is_informed |= leads;
        known.has_news = false;

        let has_rivals = !known.recent_requests().is_empty()
            || !known.rival_addresses.is_empty()
            || known.suspension.is_some()
            || Self::pending_switch(&known, &self.members.published.load()).is_some();
        let is_restored = known.restore_epoch > 0;
        match leader {
            _ if has_rivals => Reach::Rivals,
            _ if !known.is_informed => Reach::Outside,
            None if is_restored => Reach::Outside,
            Some(_) if leads && is_restored && is_outside_due => Reach::Outside,
            Some(_) if !leads => Reach::Nobody,
            _ => Reach::Missed,
        }
    }

    /// Returns the reports of running members, including this one.
    async fn collect(&self, reach: Reach) -> io::Result<Vec<Report>> {
        let own = if reach == Reach::Rivals { self.full_report().await? } else { self.report() };
        // A slow lookup or handshake must not hide a live cluster from a new one.
        let is_newcomer = Side::of(slice::from_ref(&own)).is_newcomer();
        let timeout = self.members.contact_max * if is_newcomer { 3 } else { 1 };

        let mut reports = self.survey(reach, &own, timeout).await;
        // This member may have accepted a write meanwhile.
        reports.push(if reach == Reach::Rivals { self.full_report().await? } else { own });

        // A link may work in one direction only.
        let mut requests = self.known.lock().recent_requests();
        requests.retain(|request| {
            request.is_full() && reports.iter().all(|it| it.member() != request.member())
        });
        reports.extend(requests);
        Ok(reports)
    }

    /// Returns the reports of those that respond within `timeout`.
    async fn survey(&self, reach: Reach, own: &Report, timeout: Duration) -> Vec<Report> {
        let targets = self.targets(reach);
        let asked = targets.iter().map(|(address, id)| async move {
            let transport = if id.is_some() { &self.members.transport } else { &self.parts.direct };
            let peer = transport.peer(id.unwrap_or(MemberId(0)), address, Lane::Control);
            let request =
                v1::CompareRequest { sender: Some(own.wire.clone()), ..Default::default() };
            Report::ask(peer.as_ref(), address, request, timeout).await
        });
        join_all(asked).await.into_iter().flatten().flatten().collect()
    }

    /// The addresses to ask, each with the id of the member that should be there.
    fn targets(&self, reach: Reach) -> BTreeMap<String, Option<MemberId>> {
        let mut targets = BTreeMap::new();
        if reach >= Reach::Outside {
            targets.extend(self.outside().into_iter().map(|address| (address, None)));
        }
        let metrics = self.members.raft.metrics();
        let metrics = metrics.borrow_watched();
        for (id, node) in metrics.membership_config.nodes().filter(|_| reach > Reach::Nobody) {
            match reach < Reach::Rivals && in_contact(&metrics, *id, self.members.contact_max) {
                true => targets.remove(&node.peer),
                false => targets.insert(node.peer.clone(), Some(MemberId(*id))),
            };
        }
        targets.retain(|address, id| {
            !address.is_empty()
                && Some(address) != self.parts.address.as_ref()
                && *id != Some(self.members.me)
        });
        targets
    }

    /// The configured addresses, and those of former members and of rivals.
    fn outside(&self) -> Vec<String> {
        let mut known = self.known.lock();
        let mut addresses = self.parts.configured.clone();
        addresses.extend(known.recent_requests().into_iter().map(|it| it.address));
        addresses.extend(known.lineage.iter().flat_map(|it| it.former_addresses.clone()));
        addresses.extend(known.rival_addresses.iter().cloned());
        addresses
    }

    /// Fails if this member must stop. Otherwise suspends it, or lets it participate.
    fn act(&self, reach: Reach, mut reports: Vec<Report>) -> Result<(), BootstrapError> {
        let cluster = self.members.cluster;
        let ours: Vec<_> = reports.iter().filter(|it| it.cluster() == cluster).cloned().collect();
        ours.iter().try_for_each(|peer| self.learn(peer))?;
        Side::of(&ours).retain_related(&mut reports);

        let mut known = self.known.lock();
        for rival in reports.iter().filter(|it| it.cluster() != cluster) {
            self.note_service(&mut known, rival);
        }
        self.adopt(&mut known, latest_choice(&reports));
        let (own, rivals) = round::judge(cluster, reports);
        known.has_running_quorum = !rivals.is_empty() && is_quorum(&ours);
        known.rival_addresses = rivals.iter().flat_map(|it| it.side.places()).cloned().collect();
        if reach < Reach::Rivals && !rivals.is_empty() {
            self.news.notify_one();
            return Ok(());
        }

        let member = ours.iter().rfind(|it| it.member() == (cluster, self.members.me));
        if let Some(member) = member.filter(|it| it.is_full()) {
            self.judge_leases(&mut known, member, &own, &rivals);
        }
        self.follow_verdicts(&mut known, &own, &rivals)?;
        if let Err(error) = self.store(&mut known) {
            log::error!(%error, "cannot store the known rivals; retrying");
        }
        if known.suspension.is_some() || known.has_news {
            return Ok(());
        }

        if let Some(mut lineage) = known.lineage.clone().filter(|_| known.started.is_none()) {
            if !own.has_running_quorum {
                return Ok(());
            }
            lineage.first_address = self.parts.address.clone().unwrap_or_default();
            self.start(&mut known, lineage, Instant::now())?;
            log::info!("no other cluster serves in its place: the new cluster starts");
        }
        self.cleared.send_if_modified(|is_cleared| !std::mem::replace(is_cleared, true));
        Ok(())
    }

    fn follow_verdicts(
        &self,
        known: &mut Knowledge,
        own: &Side,
        rivals: &[Rival],
    ) -> Result<(), BootstrapError> {
        let with = |verdict| rivals.iter().filter(move |it| it.verdict == verdict);
        if let Some(Rival { side, report, .. }) = with(Verdict::Exit).next() {
            let error = match own.is_newer(side) {
                true => BootstrapError::contested,
                false => BootstrapError::replaced,
            };
            return Err(error(self.members.me, side.cluster(), &report.address));
        }

        rivals.iter().for_each(|rival| known.sight(own, rival));
        // A member without a log knows nothing of its cluster's data, and must not yield on its behalf.
        if self.last_log().is_some() {
            known.rivalry.yields_to =
                with(Verdict::Yield).map(|it| it.report.to_stored()).collect();
        }
        let awaited = with(Verdict::Yield).chain(with(Verdict::Hold)).next();
        // The next round first tells the peers of any switch that has become necessary.
        if awaited.is_some() || !known.has_news {
            self.suspend(known, awaited.map(|rival| rival.wait(own)));
        }
        Ok(())
    }
}
