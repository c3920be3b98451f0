//! Lookups of links that replace scans of all of them.
//!
//! Invariant: the index is derived from the records and updated with every change.

use super::{Link, LinkId, LinkState};
use crate::{
    base::{
        key::{Key, KeyRange, Kind},
        name::Name,
    },
    connections::edge::EdgeIndex,
    store::{kind::RecordValue as _, record::Record, state::State},
};

/// The links by receiver, and those that are not plainly up.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct LinkIndex {
    /// The senders to each worker that has any.
    incoming: imbl::OrdMap<Name, imbl::OrdSet<Name>>,
    troubled: imbl::OrdSet<Key>,
    /// With the time since when each is unknown.
    unknown: imbl::OrdMap<LinkId, u64>,
    /// What the links of sets are for.
    pub(crate) edges: EdgeIndex,
}

impl LinkIndex {
    /// Updates the index when a record is created, changed or deleted.
    pub(crate) fn note(&mut self, key: &Key, before: Option<&Record>, after: Option<&Record>) {
        self.edges.note(key, before, after);

        let Some(id) = key.id::<Link>() else { return };
        let links = [before, after].map(|it| it.and_then(Link::of));
        match links.map(|it| it.is_some_and(Link::is_troubled)) {
            [false, true] => _ = self.troubled.insert(key.clone()),
            [true, false] => _ = self.troubled.remove(key),
            _ => {}
        }

        if before.is_some() != after.is_some() {
            let senders = self.incoming.entry(id.to.clone()).or_default();
            match after {
                Some(_) => _ = senders.insert(id.from.clone()),
                None => _ = senders.remove(&id.from),
            }
            if senders.is_empty() {
                self.incoming.remove(&id.to);
            }
        }

        let is_unknown = |it: &&Link| it.state() == LinkState::Unknown && it.connections > 0;
        match links.map(|it| it.filter(is_unknown).map(|it| it.since_ms)) {
            [before, after] if before == after => {}
            [_, Some(since_ms)] => _ = self.unknown.insert(id, since_ms),
            [_, None] => _ = self.unknown.remove(&id),
        }
    }
}

fn find<'a>(state: &'a State, key: &Key) -> Option<(LinkId, &'a Link)> {
    Some((key.id::<Link>()?, state.value(key)?))
}

/// Returns the links that are broken or remember a failure.
pub fn troubled(state: &State) -> impl Iterator<Item = (LinkId, &Link)> {
    state.in_use.links.troubled.iter().filter_map(|key| find(state, key))
}

/// Returns the links that carry connections, and on which neither end has reported: sender, receiver, and since when.
pub fn unknown(state: &State) -> impl Iterator<Item = (&str, &str, u64)> {
    let unknown = state.in_use.links.unknown.iter();
    unknown.map(|(id, since_ms)| (id.from.as_str(), id.to.as_str(), *since_ms))
}

/// Returns the links from a worker.
pub fn outgoing<'a>(
    state: &'a State,
    worker: &Name,
) -> impl Iterator<Item = (LinkId, &'a Link)> + use<'a> {
    let range = KeyRange::Prefix(Kind::Link, format!("{worker}/").into());
    let records =
        state.records.iter_from(&range.first()).take_while(move |(key, _)| range.contains(key));
    records.filter_map(|(key, record)| Some((key.id::<Link>()?, Link::of(&record.value)?)))
}

/// Returns the links to a worker.
pub fn incoming<'a>(
    state: &'a State,
    worker: &Name,
) -> impl Iterator<Item = (LinkId, &'a Link)> + use<'a> {
    let senders = state.in_use.links.incoming.get(worker).into_iter().flatten();
    let worker = worker.clone();
    senders.filter_map(move |from| {
        let id = LinkId::new(from.clone(), worker.clone());
        state.value(&Key::of::<Link>(&id)).map(|link| (id, link))
    })
}
