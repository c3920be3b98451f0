//! Filters that select the changes a subscriber receives.
//!
//! Keys in a state are canonical. Results for other keys are unspecified.

use bytes::Bytes;

use crate::{
    base::{
        key::{Key, KeyRange, PartitionId},
        level::Level,
        name::Name,
    },
    store::{kind::Kind, record::Record},
    streams::event::Change,
};

/// A filter on changes and records. Every condition that is set must hold; the default matches
/// everything.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Filter {
    /// Only these kinds. Empty: all but the [views](crate::streams::view).
    pub kinds: Vec<Kind>,
    /// Only keys that begin with these bytes. Empty: all.
    pub key_prefix: Bytes,
    /// Only this network, its partitions and their connections. A change stream adds their allocations if `kinds` names them.
    pub network: Option<Name>,
    /// Only this partition and the connections that touch it. A change stream adds its allocations if `kinds` names them.
    pub partition: Option<PartitionId>,
    /// Only this worker's own record, its links and replicas, and the partitions that it owns or warms up for, before or after
    /// the change. A change stream adds the statuses of those partitions. If `kinds` names them, it also adds their
    /// allocations and connections, and the statuses, loads and throughput of all these. It adds the links if `kinds`
    /// names workers and connections.
    pub worker: Option<Name>,
}

impl Filter {
    /// Narrows an empty `kinds` to the kinds that a subscriber at feature level `known` can decode.
    #[must_use]
    pub fn at_level(mut self, known: Level) -> Self {
        if self.kinds.is_empty() {
            self.kinds = known_kinds(Kind::ALL.map(|kind| (kind, kind.since())), known);
        }
        self
    }

    /// Returns whether the filter names views and no other kinds.
    pub(crate) fn has_only_views(&self) -> bool {
        !self.kinds.is_empty() && self.kinds.iter().all(|kind| kind.is_view())
    }

    /// Returns whether a change passes the filter.
    #[must_use]
    pub fn matches(&self, change: &Change) -> bool {
        let Change { key, current, previous, .. } = change;
        let of = |worker: &Name| {
            let records = [current, previous].into_iter().flatten();
            records.into_iter().any(|record| record.value.is_of_worker(key, worker))
        };
        self.matches_key(key) && self.worker.as_ref().is_none_or(of)
    }

    /// Returns whether a record passes the filter.
    #[must_use]
    pub fn matches_record(&self, key: &Key, record: &Record) -> bool {
        let of = |worker: &Name| record.is_of_worker(key, worker);
        self.matches_key(key) && self.worker.as_ref().is_none_or(of)
    }

    /// Checks the conditions that depend only on the key. If it returns false, no record with this
    /// key matches.
    #[must_use]
    pub fn matches_key(&self, key: &Key) -> bool {
        let place = key.kind.place();
        let is_in = |network: &Name| place.is_some_and(|place| place.is_in(&key.bytes, network));
        let touches =
            |partition: &PartitionId| place.is_some_and(|it| it.touches(&key.bytes, partition));
        !key.kind.is_internal()
            && (self.kinds.is_empty() || self.kinds.contains(&key.kind))
            && key.bytes.starts_with(&self.key_prefix)
            && self.network.as_ref().is_none_or(is_in)
            && self.partition.as_ref().is_none_or(touches)
    }

    /// Returns the ranges that contain every record that can match, in key order.
    pub fn ranges(&self) -> impl Iterator<Item = KeyRange> {
        let partition = self.partition.as_ref().map(|partition| &partition.network);
        let network = self.network.as_ref().or(partition);
        let wanted = |kind: &Kind| self.kinds.is_empty() || self.kinds.contains(kind);
        Kind::ALL.into_iter().filter(wanted).filter_map(move |kind| match network {
            Some(network) => Some(kind.place()?.range(kind, network)),
            None => Some(KeyRange::Prefix(kind, self.key_prefix.clone())),
        })
    }
}

/// Returns the kinds that feature level `known` supports, or an empty list if it supports all.
fn known_kinds(all: impl IntoIterator<Item = (Kind, Level)>, known: Level) -> Vec<Kind> {
    let (old, new): (Vec<_>, Vec<_>) = all.into_iter().partition(|(_, since)| *since <= known);
    if new.is_empty() { Vec::new() } else { old.into_iter().map(|(kind, _)| kind).collect() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_knows_less_is_sent_less() {
        let (old, new) = (Level::OLDEST, Level::new(Level::OLDEST.get() + 1));
        let all = [(Kind::Entry, old), (Kind::Alert, new), (Kind::Worker, old)];
        assert_eq!(known_kinds(all, old), [Kind::Entry, Kind::Worker]);
        assert_eq!(known_kinds(all, new), []);
        let named = Filter { kinds: vec![Kind::Alert], ..Filter::default() };
        assert_eq!(named.clone().at_level(old), named, "what is asked for is known");
        assert_eq!(Filter::default().at_level(Level::NEWEST), Filter::default());
    }
}
