//! Reports on peers: what a worker observes of the partitions that it sends to, and which links that is about.
//!
//! A worker knows routes, and no links. The token of a route names one ownership, and so one worker.
//!
//! Invariant: coordinators sort reports by the same rule before they propose them and when they apply them. The result does not
//! depend on the order of the reports, so a repeated request changes nothing.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{EdgeEnd, edges_from, host_of};
use crate::{
    base::{
        id::{Epoch, SessionId},
        key::{Key, Kind, PartitionId},
        name::Name,
    },
    connections::{
        connection::ConnectionObservation,
        link::{Link, LinkId},
    },
    registry::{standbys, unsettled::owned_by},
    store::{
        mutation::InternalMutation,
        record::{PartitionState, Worker},
        rejection::Rejection,
        state::State,
    },
};

/// The maximum number of reports on peers in one request.
pub const PEERS_MAX: usize = 10_000;

/// What a worker observes of the owner of a partition that it sends to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PeerReport {
    /// The partition that it sends to.
    pub partition: PartitionId,
    /// The fencing token of the route that it has used. The report is skipped if the partition has another.
    pub token: i64,
    /// The observation.
    pub seen: ConnectionObservation,
}

/// The reports of one request, by their effect.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SortedReports {
    /// The reports that would change a link, at most one for each.
    pub news: Vec<PeerReport>,
    /// Why reports were skipped, for people.
    pub skipped: Vec<String>,
}

/// The report that decides each link, and the reasons for those that are about no link.
pub(crate) struct Observations<'a> {
    pub(crate) by_link: BTreeMap<LinkId, &'a PeerReport>,
    skipped: Vec<String>,
}

/// A worker of the reporting session, and the ends to which its partitions send.
struct Sender<'a> {
    worker: Name,
    receivers: BTreeSet<&'a EdgeEnd>,
}

impl PeerReport {
    /// Takes the fields in their order.
    #[must_use]
    pub fn new(partition: PartitionId, token: i64, seen: ConnectionObservation) -> Self {
        Self { partition, token, seen }
    }

    fn error(&self) -> Option<&str> {
        match &self.seen {
            ConnectionObservation::Up => None,
            ConnectionObservation::Broken(error) => Some(error),
        }
    }
}

/// Finds the reports of a session that are worth a write, and says why others are skipped.
///
/// # Errors
/// Fails if there are more than [`PEERS_MAX`].
pub fn sort_peer_reports(
    state: &State,
    session: SessionId,
    reports: &[PeerReport],
) -> Result<SortedReports, Rejection> {
    let Observations { by_link, skipped } = observations(state, session, reports)?;
    let mut news = Vec::new();
    for (id, report) in by_link {
        let stored = state.value::<Link>(&Key::of::<Link>(&id));
        if !stored.is_some_and(|link| link.carries_sets && link.from.shows(&report.seen)) {
            news.push(report.clone());
        }
    }
    Ok(SortedReports { news, skipped })
}

/// Translates the reports of a session into observations of links. One broken partition makes the link to its owner broken.
pub(crate) fn observations<'a>(
    state: &State,
    session: SessionId,
    reports: &'a [PeerReport],
) -> Result<Observations<'a>, Rejection> {
    if reports.len() > PEERS_MAX {
        let rule = format!("at most {PEERS_MAX}, not {}", reports.len());
        return Err(Rejection::invalid("peers", rule));
    }
    let mut found = Observations { by_link: BTreeMap::new(), skipped: Vec::new() };
    if reports.is_empty() {
        return Ok(found);
    }

    let senders = senders(state, session);
    for report in reports {
        match links_of(state, &senders, report) {
            Err(reason) => found.skipped.push(format!("peer {}: {reason}", report.partition)),
            Ok(links) => {
                for id in links {
                    let decisive = found.by_link.entry(id).or_insert(report);
                    if report.error() > decisive.error() {
                        *decisive = report;
                    }
                }
            }
        }
    }
    Ok(found)
}

fn senders(state: &State, session: SessionId) -> Vec<Sender<'_>> {
    let first = Key { kind: Kind::Worker, bytes: bytes::Bytes::new() };
    let later = state.bound_to(session).into_iter().flat_map(|keys| keys.range(first.clone()..));

    let mut senders = Vec::new();
    for worker in later.map_while(Key::id::<Worker>) {
        let mut ends = BTreeSet::new();
        for (key, _, partition) in owned_by(state, &worker) {
            if partition.state != PartitionState::Deleted
                && let Some(id) = key.as_partition()
            {
                ends.extend(EdgeEnd::including(&id));
            }
        }
        let receivers = ends.iter().flat_map(|end| edges_from(state, end)).collect();
        senders.push(Sender { worker, receivers });
    }
    senders
}

/// Returns the links that a report is about, or why there is none. The edge is checked first, so that a session learns nothing
/// about sets that it does not send to.
fn links_of(
    state: &State,
    senders: &[Sender<'_>],
    report: &PeerReport,
) -> Result<Vec<LinkId>, String> {
    // During a resize, the route of a new shard has the owner and the token of the shard that still has its keys.
    let parent =
        standbys::of_partition(state, &report.partition).and_then(|replicas| replicas.parent);
    let id = parent.map_or_else(|| report.partition.clone(), |it| report.partition.sibling(it));

    let ends = EdgeEnd::including(&id);
    let is_connected = |sender: &&Sender<'_>| ends.iter().any(|end| sender.receivers.contains(end));
    let connected: Vec<_> = senders.iter().filter(is_connected).collect();
    if connected.is_empty() {
        return Err(
            "no shard of this worker is connected to it; see `quorate shards connect --help`"
                .into(),
        );
    }

    let record = state.get(&Key::partition(&id)).ok_or("there is no such shard")?;
    let owner = host_of(&record.value).ok_or("it has no owner")?;
    let epoch = state.partition(&id).and_then(|partition| partition.epoch);
    if epoch.map(Epoch::token) != Some(report.token)
        && !InternalMutation::AcceptsStalePeerToken.is_planted()
    {
        return Err(format!("token {} is not its current one; get its route again", report.token));
    }
    Ok(connected.iter().map(|sender| LinkId::new(sender.worker.clone(), owner.clone())).collect())
}
