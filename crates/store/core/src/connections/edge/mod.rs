//! Edges: which sets and partitions of sets send to which.
//!
//! An edge is one record, whatever the sizes of its ends. It stands for a connection from each partition of one end to each of the
//! other. Those connections are not stored: each is a [`Path`](crate::streams::view::Path), made of the two owners and their link.
//!
//! ```text
//! edge ingest->totals      ingest/acme on w1 --.                .--> totals/3 on w7
//!                                               link w1->w7 ---+
//!                          ingest/bolt on w1 --'                '--> totals/9 on w7
//! ```
//!
//! A link of sets is created by the first report of its sender, so workers that report nothing cost nothing. It counts no
//! connections, since every assignment would then rewrite all links of its worker.
//!
//! # Invariants
//!
//! - Both ends of an edge exist. It is deleted in the same revision as either.
//! - A link has [`carries_sets`](crate::Link::carries_sets) only while an edge leads from a partition of its sender to one of its
//!   receiver. Nobody would correct a report after that, so the report ends too.

mod index;
mod peers;

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

pub(crate) use self::{
    index::{EdgeIndex, edges_of_set, edges_to, host_of, live_shard},
    peers::observations,
};
pub use self::{
    index::{edges_from, hosts, neighbor_sets},
    peers::{PEERS_MAX, PeerReport, SortedReports, sort_peer_reports},
};
use crate::{
    base::{extensible::extensible, key::PartitionId, level::WITH_SETS, name::Name},
    store::kind::RecordId,
};

/// The maximum number of edges that begin at one set and its partitions.
pub const EDGES_MAX: usize = 10_000;

extensible! {
    /// The record which says that a set or partition sends to another.
    pub struct Edge {
        /// When they were connected, in milliseconds since the Unix epoch.
        1 => since_ms: u64, since WITH_SETS;
    }
}

/// One end of an edge.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum EdgeEnd {
    /// All partitions of a set, including later ones.
    Set(Name),
    /// One partition of a set.
    Partition(PartitionId),
}

/// The ends of an edge, shown as `ingest->totals/3`. In its key a set ends with a slash, as in `ingest/->totals/3`, so that the
/// permissions and filters for the sending set cover it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct EdgeId {
    /// The end that sends.
    pub from: EdgeEnd,
    /// The end that receives.
    pub to: EdgeEnd,
}

impl EdgeEnd {
    /// Parses `SET` or `SET/NAME`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        if text.contains('/') {
            return PartitionId::parse(text).map(Self::Partition);
        }
        Name::new(text).ok().map(Self::Set)
    }

    /// Returns the set itself, or that of the partition.
    #[must_use]
    pub fn set(&self) -> &Name {
        match self {
            Self::Set(name) => name,
            Self::Partition(id) => &id.network,
        }
    }

    /// Returns the two ends that include a partition: its set, and itself.
    #[doc(hidden)]
    #[must_use]
    pub fn including(id: &PartitionId) -> [Self; 2] {
        [Self::Set(id.network.clone()), Self::Partition(id.clone())]
    }

    fn key_text(&self) -> String {
        match self {
            Self::Set(name) => format!("{name}/"),
            Self::Partition(id) => id.to_string(),
        }
    }

    fn from_key_text(text: &str) -> Option<Self> {
        match text.split_once('/')? {
            (set, "") => Name::new(set).ok().map(Self::Set),
            _ => PartitionId::parse(text).map(Self::Partition),
        }
    }
}

impl fmt::Display for EdgeEnd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Set(name) => name.fmt(f),
            Self::Partition(id) => id.fmt(f),
        }
    }
}

impl EdgeId {
    /// Returns the id of the edge from one end to another.
    #[must_use]
    pub fn new(from: EdgeEnd, to: EdgeEnd) -> Self {
        Self { from, to }
    }

    /// Returns the sending and the receiving end.
    #[must_use]
    pub fn ends(&self) -> [&EdgeEnd; 2] {
        [&self.from, &self.to]
    }
}

impl fmt::Display for EdgeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&join_by_arrow(&self.from.to_string(), &self.to.to_string()))
    }
}

impl RecordId for EdgeId {
    fn from_key(bytes: &Bytes) -> Option<Self> {
        let (from, to) = split_at_arrow(str::from_utf8(bytes).ok()?)?;
        Some(Self { from: EdgeEnd::from_key_text(&from)?, to: EdgeEnd::from_key_text(to)? })
    }

    fn to_key(&self) -> Bytes {
        join_by_arrow(&self.from.key_text(), &self.to.key_text()).into()
    }
}

/// Returns `from->to`. A partition's name may contain an arrow too, which is written `->>` in `from`. No set's name begins with `>`.
pub(crate) fn join_by_arrow(from: &str, to: &str) -> String {
    format!("{}->{to}", from.replace("->", "->>"))
}

/// Reverses [`join_by_arrow`].
pub(crate) fn split_at_arrow(text: &str) -> Option<(String, &str)> {
    let (at, _) = text.match_indices("->").find(|(at, _)| !text[at + 2..].starts_with('>'))?;
    Some((text[..at].replace("->>", "->"), &text[at + 2..]))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn edges_between_names_with_arrows_and_slashes_have_distinct_keys() {
        let ends =
            ["a", "a-", "a/1", "a/-", "a/>", "a/->", "a/->>", "a/x->a/1", "a/x", "a/x/", "a//"]
                .map(|text| EdgeEnd::parse(text).unwrap());
        let mut keys = BTreeSet::new();
        for from in &ends {
            for to in &ends {
                let id = EdgeId::new(from.clone(), to.clone());
                assert_eq!(EdgeId::from_key(&id.to_key()).as_ref(), Some(&id));
                assert!(keys.insert(id.to_key()), "{id}");
            }
        }
    }
}
