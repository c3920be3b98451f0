//! The links that one command changes, and the commands about links.
//!
//! Invariant: a link is written once per command, by [`Links::write`], which keeps no link that nothing needs.

use std::collections::BTreeMap;

use super::{connection, edge};
use crate::{
    base::{
        id::{Epoch, SessionId},
        key::{ConnectionId, Key, KeyRange, Kind},
        name::Name,
    },
    connections::{
        connection::{ConnectionObservation, ConnectionState, ConnectionStatus},
        edge::{PeerReport, observations},
        link::{LINKS_MAX, Link, LinkCommand, LinkEnd, LinkId, LinkReport, LinkState, Side},
    },
    registry::{apply::worker::worker, unsettled::owned_by},
    sessions::apply::session,
    store::{
        apply::draft::Draft,
        kind::RecordValue as _,
        record::Record,
        rejection::{Reason, Rejection},
        reply::Reply,
        state::State,
    },
};

/// The links that a command has touched.
#[derive(Default)]
pub(crate) struct Links {
    /// Boxed, since an insertion moves its neighbors.
    touched: BTreeMap<LinkId, Box<Link>>,
    ends: Ends,
}

/// The new link end of each worker that was looked up, if it is alive. No worker changes while links do.
#[derive(Default)]
struct Ends(BTreeMap<Name, Option<LinkEnd>>);

impl Links {
    /// Returns a link, which is new if the draft has none.
    pub(crate) fn get(&mut self, draft: &Draft<'_>, id: &LinkId) -> &mut Link {
        self.touched.entry(id.clone()).or_insert_with(|| {
            if let Some(link) = stored(draft, id) {
                return Box::new(link.clone());
            }
            match self.ends.of(draft, id) {
                Some(ends) => Box::new(fresh(draft, ends)),
                // A worker is down, so `write` will not store this link.
                None => Box::default(),
            }
        })
    }

    /// Counts one more connection on a link.
    pub(crate) fn connect(&mut self, draft: &Draft<'_>, id: &LinkId) -> &Link {
        let link = self.get(draft, id);
        if link.connections == 0 && link.state() == LinkState::Unknown {
            link.since_ms = draft.state().time_ms();
        }
        link.connections += 1;
        link
    }

    /// Stores the links. Resets those with a new address, and deletes those whose sessions or uses have ended.
    pub(crate) fn write(mut self, draft: &mut Draft<'_>) {
        let mut readdressed = BTreeMap::new();
        for (id, mut link) in self.touched {
            let key = Key::of::<Link>(&id);

            // A link is between two sessions, and ends with either of them.
            let Some([from, to]) = self.ends.of(draft, &id) else {
                draft.delete(&key);
                continue;
            };
            if from.session != link.from.session || to.session != link.to.session {
                draft.delete(&key);
                continue;
            }

            // What was observed at the old address says nothing about the new one.
            if from.address != link.from.address || to.address != link.to.address {
                debug_assert!(link.epoch <= draft.epoch(), "the epoch of a link only grows");
                *link = Link { connections: link.connections, ..fresh(draft, [from, to]) };
                readdressed.insert(id.clone(), Link::clone(&link));
            }
            settle(draft, &id, &mut link);

            let is_needed = link.is_used()
                || link.state() == LinkState::Broken
                || link.dead_ms.is_some()
                || link.abandonments > 0;
            if !is_needed {
                draft.delete(&key);
            } else if draft.get(&key).and_then(|record| Link::of(&record.value)) != Some(&*link) {
                draft.put(&key, Record::Link(link.into()));
            }
        }

        for (_, id, status) in carried(draft.state(), &readdressed) {
            connection::restart(draft, &id, status);
        }
    }
}

impl Ends {
    /// Returns the sending and the receiving end of a new link, if both workers are alive.
    fn of(&mut self, draft: &Draft<'_>, id: &LinkId) -> Option<[&LinkEnd; 2]> {
        let find = |name: &Name| {
            let worker = worker(draft, name)?;
            Some(LinkEnd {
                session: worker.session?,
                address: worker.address.clone(),
                ..LinkEnd::default()
            })
        };
        for name in [&id.from, &id.to] {
            self.0.entry(name.clone()).or_insert_with_key(find);
        }
        Some([self.0[&id.from].as_ref()?, self.0[&id.to].as_ref()?])
    }
}

fn stored<'a>(draft: &'a Draft<'_>, id: &LinkId) -> Option<&'a Link> {
    Link::of(&draft.get(&Key::of::<Link>(id))?.value)
}

/// Returns a link without connections or observations.
fn fresh(draft: &Draft<'_>, [from, to]: [&LinkEnd; 2]) -> Link {
    let epoch = draft.epoch();
    let since_ms = draft.state().time_ms();
    Link { from: from.clone(), to: to.clone(), epoch, since_ms, ..Link::default() }
}

/// Drops the observations that nothing supports any more.
fn settle(draft: &Draft<'_>, id: &LinkId, link: &mut Link) {
    let now_ms = draft.state().time_ms();
    let is_unobserved = link.connections == 0 && !link.from.is_direct();
    for side in Side::BOTH {
        if is_unobserved {
            link.observe(side, None, now_ms);
            continue;
        }

        // An end that was broken only through its connections recovers with the last of them.
        let end = link.end(side);
        let has_recovered =
            end.is_by_connection && end.state == LinkState::Broken && end.broken_connections == 0;
        if has_recovered {
            let one = BTreeMap::from([(id.clone(), link.clone())]);
            let is_up = carried(draft.state(), &one).iter().any(|(_, id, _)| {
                connection::status(draft, id)
                    .is_some_and(|status| status.state == ConnectionState::Up)
            });
            let observation = if is_up { Some(&ConnectionObservation::Up) } else { None };
            link.observe(side, observation, now_ms);
        }
    }
}

/// Returns the statuses of the connections on some links, each with its link. Reads those of their senders.
pub(crate) fn carried<'a, 'b>(
    state: &'a State,
    links: &'b BTreeMap<LinkId, Link>,
) -> Vec<(&'b Link, ConnectionId, &'a ConnectionStatus)> {
    let mut by_sender = BTreeMap::<&Name, BTreeMap<SessionId, BTreeMap<&Name, &Link>>>::new();
    for (id, link) in links {
        by_sender
            .entry(&id.from)
            .or_default()
            .entry(link.to.session)
            .or_default()
            .insert(&id.to, link);
    }

    let mut found = Vec::new();
    for (sender, by_session) in by_sender {
        for (key, ..) in owned_by(state, sender) {
            let range =
                KeyRange::Prefix(Kind::ConnectionStatus, [&key.bytes, &b"->"[..]].concat().into());
            let records = state.records.iter_from(&range.first());
            for (key, record) in records.take_while(|(key, _)| range.contains(key)) {
                let Some(status) = ConnectionStatus::of(&record.value) else { continue };
                let Some(by_name) = by_session.get(&status.to.session) else { continue };
                let Some(id) = key.as_connection() else { continue };

                // Several workers may share a session.
                let [_, to] = id.ends();
                if let Some(partition) = state.partition(&to)
                    && let Some(receiver) = &partition.owner
                    && let Some(link) = by_name.get(&receiver.worker)
                {
                    found.push((*link, id, status));
                }
            }
        }
    }
    found
}

/// Returns the link that carries a connection, if both its partitions have owners.
pub(crate) fn carrier(state: &State, id: &ConnectionId) -> Option<LinkId> {
    let [from, to] =
        id.ends().map(|end| Some(state.partition(&end)?.owner.as_ref()?.worker.clone()));
    Some(LinkId::new(from?, to?))
}

/// Creates the links of the connections that exist when the feature level is raised.
pub(crate) fn adopt(draft: &mut Draft<'_>) {
    let state = draft.state();
    let mut links = Links::default();
    for (id, status) in state.all::<ConnectionStatus>() {
        let Some(id) = carrier(state, &id) else { continue };
        let link = links.get(draft, &id);
        link.connections += 1;
        // Its workers do not repeat a report that the status already shows.
        if status.state == ConnectionState::Up {
            link.from.is_by_connection = true;
            link.observe(Side::Sender, Some(&ConnectionObservation::Up), state.time_ms());
        }
    }
    links.write(draft);
}

pub(crate) fn run(draft: &mut Draft<'_>, command: &LinkCommand) -> Result<Reply, Rejection> {
    match command {
        LinkCommand::Report(session, reports) => report(draft, *session, reports),
        LinkCommand::Forget(ids) => Ok(forget(draft, ids)),
        LinkCommand::Connect(id) => edge::connect(draft, id),
        LinkCommand::Disconnect(id) => edge::disconnect(draft, id),
        LinkCommand::ReportPeers(session, reports) => report_peers(draft, *session, reports),
    }
}

fn forget(draft: &mut Draft<'_>, ids: &[LinkId]) -> Reply {
    let now_ms = draft.state().time_ms();
    let mut links = Links::default();
    for id in ids {
        if stored(draft, id).is_some_and(|link| link.may_forget(now_ms)) {
            links.get(draft, id).forget(now_ms);
        }
    }
    finish(draft, links)
}

fn report(
    draft: &mut Draft<'_>,
    session: SessionId,
    reports: &[LinkReport],
) -> Result<Reply, Rejection> {
    if reports.len() > LINKS_MAX {
        let rule = format!("at most {LINKS_MAX}, not {}", reports.len());
        return Err(Rejection::invalid("reports", rule));
    }
    session::require(draft, session)?;

    let now_ms = draft.state().time_ms();
    let mut links = Links::default();
    for (at, LinkReport { id, epoch, seen }) in reports.iter().enumerate() {
        connection::validate(at, seen)?;

        if why_stale(draft.state(), id, *epoch).is_some() {
            continue;
        }

        let link = links.get(draft, id);
        let Some(side) = Side::BOTH.into_iter().find(|side| link.end(*side).session == session)
        else {
            let message = format!("session {session} holds no end of link {id}");
            let rejection = Rejection::new(Reason::PreconditionFailed, message);
            return Err(Rejection { field: format!("reports[{at}]"), ..rejection });
        };
        link.report(side, seen, now_ms);
    }
    Ok(finish_reports(draft, links))
}

/// The epoch fence: a report from before its link was created or reset is skipped, for the reason that this returns.
fn why_stale(state: &State, id: &LinkId, epoch: Epoch) -> Option<&'static str> {
    match state.value::<Link>(&Key::of::<Link>(id)) {
        Some(link) if link.epoch == epoch => None,
        Some(_) => Some("it has another epoch now"),
        None => Some(
            "there is no such link; workers of shard sets report on their peers instead, see `quorate shards connect --help`",
        ),
    }
}

/// Says for people which of these reports on links are skipped, and why.
#[must_use]
pub fn skipped_link_reports(state: &State, reports: &[LinkReport]) -> Vec<String> {
    let describe = |LinkReport { id, epoch, .. }: &LinkReport| {
        why_stale(state, id, *epoch).map(|reason| format!("link {id}: {reason}"))
    };
    reports.iter().filter_map(describe).collect()
}

fn report_peers(
    draft: &mut Draft<'_>,
    session: SessionId,
    reports: &[PeerReport],
) -> Result<Reply, Rejection> {
    let state = draft.state();
    let observations = observations(state, session, reports)?;
    session::require(draft, session)?;
    for (at, report) in reports.iter().enumerate() {
        connection::validate(at, &report.seen)?;
    }

    let mut links = Links::default();
    for (id, report) in observations.by_link {
        let link = links.get(draft, &id);
        link.carries_sets = true;
        link.report(Side::Sender, &report.seen, state.time_ms());
    }
    Ok(finish_reports(draft, links))
}

/// Lets the statuses of stored connections follow their links, and writes the links.
fn finish_reports(draft: &mut Draft<'_>, links: Links) -> Reply {
    // All that a status derives from.
    let verdict = |link: &Link| {
        let faults = (link.from.broken_connections, link.to.broken_connections);
        (link.direct().map(|end| end.state), link.from.is_direct(), faults)
    };
    let mut decided = BTreeMap::new();
    for (id, link) in &links.touched {
        if link.connections > 0 && stored(draft, id).map(verdict) != Some(verdict(link)) {
            decided.insert(id.clone(), Link::clone(link));
        }
    }

    for (link, id, status) in carried(draft.state(), &decided) {
        connection::follow_link(draft, &id, status, link);
    }
    finish(draft, links)
}

/// Writes the links, and counts those that have changed.
fn finish(draft: &mut Draft<'_>, links: Links) -> Reply {
    let before = draft.changes().len();
    links.write(draft);
    Reply::Changed { changed: u32::try_from(draft.changes().len() - before).unwrap_or(u32::MAX) }
}
