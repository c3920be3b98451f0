//! Lookups of links that replace scans of all of them.
//!
//! Invariant: the index is derived from the records and updated with every change.

use super::{Link, LinkId, LinkState};
use crate::{
    key::{Key, KeyRange, Kind},
    kind::RecordValue as _,
    name::Name,
    record::Record,
    state::State,
};

/// The links by receiver, and those that are not plainly up.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct LinkIndex {
    incoming: imbl::OrdSet<(Name, Key)>,
    troubled: imbl::OrdSet<Key>,
    unknown: imbl::OrdSet<Key>,
}

impl LinkIndex {
    /// Updates the index when a record is created, changed or deleted.
    pub(crate) fn note(&mut self, key: &Key, after: Option<&Record>) {
        let Some(id) = key.id::<Link>() else { return };
        let link = after.and_then(Link::of);
        set(&mut self.troubled, key.clone(), link.is_some_and(Link::is_troubled));
        let is_unknown = |it: &Link| it.state() == LinkState::Unknown && it.connections > 0;
        set(&mut self.unknown, key.clone(), link.is_some_and(is_unknown));
        set(&mut self.incoming, (id.to, key.clone()), link.is_some());
    }
}

fn set<T: Ord + Clone>(all: &mut imbl::OrdSet<T>, item: T, is_member: bool) {
    match (all.contains(&item), is_member) {
        (false, true) => _ = all.insert(item),
        (true, false) => _ = all.remove(&item),
        _ => {}
    }
}

fn find<'a>(state: &'a State, key: &Key) -> Option<(LinkId, &'a Link)> {
    Some((key.id::<Link>()?, state.value(key)?))
}

/// Returns the links that are broken or remember a failure.
pub fn troubled(state: &State) -> impl Iterator<Item = (LinkId, &Link)> {
    state.in_use.links.troubled.iter().filter_map(|key| find(state, key))
}

/// Returns the links that carry connections, and on which neither end has reported.
pub fn unknown(state: &State) -> impl Iterator<Item = (LinkId, &Link)> {
    state.in_use.links.unknown.iter().filter_map(|key| find(state, key))
}

/// Returns the links from a worker.
pub fn outgoing<'a>(
    state: &'a State,
    worker: &Name,
) -> impl Iterator<Item = (LinkId, &'a Link)> + use<'a> {
    let range = KeyRange::Prefix(Kind::Link, format!("{worker}/").into());
    let records =
        state.records.range(range.first()..).take_while(move |(key, _)| range.contains(key));
    records.filter_map(|(key, record)| Some((key.id::<Link>()?, Link::of(&record.value)?)))
}

/// Returns the links to a worker.
pub fn incoming<'a>(
    state: &'a State,
    worker: &Name,
) -> impl Iterator<Item = (LinkId, &'a Link)> + use<'a> {
    let worker = worker.clone();
    let later = state.in_use.links.incoming.range((worker.clone(), Key::entry(""))..);
    later.take_while(move |(to, _)| *to == worker).filter_map(|(_, key)| find(state, key))
}
