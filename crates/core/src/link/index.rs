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
    /// With the time since when each is unknown.
    unknown: imbl::OrdMap<Key, u64>,
}

impl LinkIndex {
    /// Updates the index when a record is created, changed or deleted.
    pub(crate) fn note(&mut self, key: &Key, before: Option<&Record>, after: Option<&Record>) {
        let links = [before, after].map(|it| it.and_then(Link::of));
        set(&mut self.troubled, links.map(|it| it.is_some_and(Link::is_troubled)), || {
            Some(key.clone())
        });
        set(&mut self.incoming, links.map(|it| it.is_some()), || {
            Some((key.id::<Link>()?.to, key.clone()))
        });
        let is_unknown = |it: &&Link| it.state() == LinkState::Unknown && it.connections > 0;
        match links.map(|it| it.filter(is_unknown).map(|it| it.since_ms)) {
            [before, after] if before == after => {}
            [_, Some(since_ms)] => _ = self.unknown.insert(key.clone(), since_ms),
            [_, None] => _ = self.unknown.remove(key),
        }
    }
}

fn set<T: Ord + Clone>(
    all: &mut imbl::OrdSet<T>,
    [was_member, is_member]: [bool; 2],
    item: impl FnOnce() -> Option<T>,
) {
    if was_member != is_member
        && let Some(item) = item()
    {
        _ = if is_member { all.insert(item) } else { all.remove(&item) };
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
    state.in_use.links.unknown.iter().filter_map(|(key, since_ms)| {
        let (from, to) = str::from_utf8(&key.bytes).ok()?.split_once('/')?;
        Some((from, to, *since_ms))
    })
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
