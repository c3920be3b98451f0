//! Links between workers: reporting on them, and keeping a worker's reports true.
//!
//! ```text
//! observations --+
//!                +--> those that the records do not show --> report
//! the worker's link records <-------------------------------------'
//! ```
//!
//! Invariant: whether to report is decided by the stored record, not by what was sent. So a lost or reordered report is
//! made good.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use quorate_core::{
    ConnectionObservation, Epoch, Filter, Key, Kind, Link, LinkEnd, LinkId, LinkReport, LinkState,
    Name, Record, SessionId, internal::link::LINKS_MAX,
};
use quorate_platform::{log, task::inherit};
use quorate_proto::{Reason, rpc::holder, v1};
use tokio::{
    sync::{Notify, watch},
    task::JoinHandle,
    time::{Instant, sleep},
};

use crate::{
    call::{Call, log_limit::LogLimit},
    client::Client,
    streams::{live_mirror::LiveMirror, live_watch::LiveWatch},
};

/// The minimum interval between two reports, and between attempts after an error.
const PAUSE: Duration = Duration::from_millis(200);
/// How long a report may take to appear in the record before it is repeated.
const REPEAT_AFTER: Duration = Duration::from_secs(1);
/// How long a broken link must work before it is reported up, so that one that breaks on every use costs no writes.
const STEADY_AFTER: Duration = Duration::from_secs(1);
/// The minimum interval between reports that change only the error.
/// Also how long a success waits for its link's record.
const RARELY: Duration = Duration::from_secs(10);

impl Client {
    /// Reports what the worker of `session` observes of its links, at most 1,000 at a time. A report covers all connections
    /// on its link. Follow the links with a watch by worker for [`Kind::Link`], and repeat a report until its record shows it.
    /// Returns why reports were skipped.
    pub fn report_links(
        &self,
        session: impl Into<SessionId>,
        reports: Vec<LinkReport>,
    ) -> Call<holder::ReportLinks, Vec<String>> {
        let request = v1::ReportLinksRequest {
            session: Some(session.into().into()),
            reports: reports.iter().map(Into::into).collect(),
            context: None,
        };
        Call::repeatable(self, holder::ReportLinks(request)).decode(|response| Ok(response.skipped))
    }
}

/// The links of one worker under one session. A background task follows them and reports on them until this is dropped.
#[derive(Debug)]
pub struct LinkKeeper {
    view: watch::Receiver<Records>,
    observed: Arc<Observed>,
    task: JoinHandle<()>,
}

type Records = BTreeMap<LinkId, Arc<Link>>;

#[derive(Debug, Default)]
struct Observed {
    all: Mutex<BTreeMap<LinkId, Observation>>,
    changed: Notify,
}

#[derive(Debug)]
struct Observation {
    /// `None` until it is that of the first record seen.
    epoch: Option<Epoch>,
    seen: ConnectionObservation,
    /// Since when the link is up, or broken.
    since: Instant,
    sent: Option<Instant>,
}

impl LinkKeeper {
    /// Starts to follow the links of a registered worker.
    #[must_use]
    pub fn start(client: &Client, worker: &Name, session: SessionId) -> Self {
        let ((sender, view), observed) = (watch::channel(Records::new()), Arc::default());
        let (client, worker) = (client.clone(), worker.clone());
        let task = Task { client, worker, session, view: sender, observed: Arc::clone(&observed) };
        Self { view, observed, task: tokio::spawn(inherit(task.run())) }
    }

    /// Waits until the links have changed. Cancel safe.
    pub async fn changed(&mut self) {
        if self.view.changed().await.is_err() {
            std::future::pending().await
        }
    }

    /// Returns the links from and to the worker.
    #[must_use]
    pub fn links(&self) -> BTreeMap<LinkId, Arc<Link>> {
        self.view.borrow().clone()
    }

    /// Sets what the worker observes of a link in an epoch, by default the current one.
    pub fn observe(&self, id: &LinkId, epoch: Option<Epoch>, seen: ConnectionObservation) {
        let current = self.view.borrow().get(id).map(|it| it.epoch);
        if epoch.is_some() && epoch < current {
            return;
        }
        let (epoch, mut all) = (epoch.or(current), self.observed.all.lock());
        match all
            .get_mut(id)
            .filter(|it| it.epoch == epoch && state_of(&it.seen) == state_of(&seen))
        {
            Some(known) if known.seen == seen => return,
            Some(known) => known.seen = seen,
            None => drop(all.insert(
                id.clone(),
                Observation { epoch, seen, since: Instant::now(), sent: None },
            )),
        }
        self.observed.changed.notify_one();
    }
}

impl Drop for LinkKeeper {
    fn drop(&mut self) {
        self.task.abort();
    }
}

struct Task {
    client: Client,
    worker: Name,
    session: SessionId,
    view: watch::Sender<Records>,
    observed: Arc<Observed>,
}

impl Task {
    async fn run(self) {
        tokio::select! {
            biased;
            never = self.follow() => match never {},
            () = self.report() => {}
        }
    }

    async fn follow(&self) -> ! {
        let filter = Filter {
            kinds: vec![Kind::Link],
            worker: Some(self.worker.clone()),
            ..Filter::default()
        };
        let mut mirror = LiveMirror::new(LiveWatch::new(&self.client, filter));
        loop {
            let changed = mirror.next().await;
            if changed.is_empty() {
                continue;
            }
            self.view.send_modify(|links| {
                for (key, _) in &changed {
                    self.take(links, key, mirror.get(key));
                }
            });
            self.observed.changed.notify_one();
        }
    }

    /// Applies a change. A link of another session of the worker counts as absent.
    fn take(&self, links: &mut Records, key: &Key, record: Option<&Record>) {
        let Some(id) = key.id::<Link>() else { return };
        match record {
            Some(Record::Link(link)) if self.own_end(&id, link).session == self.session => {
                links.insert(id, link.clone())
            }
            _ => links.remove(&id),
        };
    }

    fn own_end<'a>(&self, id: &LinkId, link: &'a Link) -> &'a LinkEnd {
        if id.from == self.worker { &link.from } else { &link.to }
    }

    /// Ends with the session.
    async fn report(&self) {
        let mut log = LogLimit::default();
        loop {
            let (reports, is_settled) = self.due(Instant::now());
            if is_settled {
                self.observed.changed.notified().await;
                continue;
            }
            if !reports.is_empty() {
                match self.client.report_links(self.session, reports).await {
                    Err(error) if error.reason() == Some(Reason::SessionExpired) => return,
                    Err(error) if log.is_due() => {
                        log::warn!(%error, "cannot report on links; retrying")
                    }
                    _ => {}
                }
            }
            sleep(PAUSE).await;
        }
    }

    /// Returns the reports to send now, and whether the records show all that is observed.
    fn due(&self, now: Instant) -> (Vec<LinkReport>, bool) {
        let (view, mut reports, mut is_settled) = (self.view.borrow(), Vec::new(), true);
        self.observed.all.lock().retain(|id, own| {
            let Some(link) = view.get(id) else {
                // An error is likelier to be about a link that has gone, and must not break its successor.
                let wait =
                    if own.seen == ConnectionObservation::Up { RARELY } else { REPEAT_AFTER };
                let may_come = own.epoch.is_none() && now - own.since < wait;
                is_settled &= !may_come;
                return may_come;
            };
            if *own.epoch.get_or_insert(link.epoch) != link.epoch {
                return false;
            }
            let due = own.due(self.own_end(id, link));
            is_settled &= due.is_none();
            if due.is_some_and(|at| at <= now) && reports.len() < LINKS_MAX {
                own.sent = Some(now);
                reports.push(LinkReport::new(id.clone(), link.epoch, own.seen.clone()));
            }
            true
        });
        (reports, is_settled)
    }
}

impl Observation {
    /// Returns when to report this, or `None` if the record shows it.
    fn due(&self, stored: &LinkEnd) -> Option<Instant> {
        let after_last = |pause| self.sent.map_or(self.since, |at| at + pause);
        match &self.seen {
            ConnectionObservation::Up if stored.state == LinkState::Broken => {
                Some(after_last(REPEAT_AFTER).max(self.since + STEADY_AFTER))
            }
            seen if stored.state != state_of(seen) || !stored.is_direct() => {
                Some(after_last(REPEAT_AFTER))
            }
            ConnectionObservation::Broken(error) if *error != stored.error => {
                Some(after_last(RARELY))
            }
            _ => None,
        }
    }
}

fn state_of(seen: &ConnectionObservation) -> LinkState {
    match seen {
        ConnectionObservation::Up => LinkState::Up,
        ConnectionObservation::Broken(_) => LinkState::Broken,
    }
}
