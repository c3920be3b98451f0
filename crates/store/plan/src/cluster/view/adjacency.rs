//! The traffic between partitions, as adjacency lists.
//!
//! Invariant: each list is sorted, and both ends of an edge have the same rate, the sum of both directions.

use std::ops::Range;

use quorate_core::PartitionId;

use super::{ClusterError, PartitionSpec, Traffic, number};

/// Each partition's neighbors.
#[derive(Debug, Clone)]
pub(crate) struct Adjacency {
    /// The lists of (neighbor, rate), concatenated.
    neighbors: Vec<(u32, i64)>,
    /// For each of those, whether the partition sends to the neighbor, and whether it receives from it.
    directions: Vec<[bool; 2]>,
    /// Each partition's offset in `neighbors`, plus the end.
    starts: Vec<usize>,
}

impl Default for Adjacency {
    fn default() -> Self {
        Self { neighbors: Vec::new(), directions: Vec::new(), starts: vec![0] }
    }
}

impl Adjacency {
    /// Indexes the traffic between sorted partitions.
    pub(crate) fn new(
        partitions: &[PartitionSpec],
        traffic: &[Traffic],
    ) -> Result<Self, ClusterError> {
        let mut pairs: Vec<(u32, u32, i64, [bool; 2])> = Vec::with_capacity(2 * traffic.len());
        for Traffic { from, to, rate } in traffic {
            let find = |id: &PartitionId| {
                let found = partitions.binary_search_by(|it| it.id.cmp(id)).map(number);
                found.map_err(|_| ClusterError::MissingPartition {
                    from: from.clone(),
                    to: to.clone(),
                    missing: id.clone(),
                })
            };
            let (a, b) = (find(from)?, find(to)?);
            let rate = bounded(*rate);
            if a != b {
                pairs.extend([(a, b, rate, [true, false]), (b, a, rate, [false, true])]);
            }
        }
        pairs.sort_unstable();
        let mut merged: Vec<(u32, u32, i64, [bool; 2])> = Vec::with_capacity(pairs.len());
        for (a, b, rate, [sends, receives]) in pairs {
            match merged.last_mut() {
                Some(last) if (last.0, last.1) == (a, b) => {
                    (last.2, last.3) =
                        (last.2.saturating_add(rate), [last.3[0] || sends, last.3[1] || receives]);
                }
                _ => merged.push((a, b, rate, [sends, receives])),
            }
        }
        let first = |at: usize| merged.partition_point(|(a, ..)| (*a as usize) < at);
        let starts = (0..=partitions.len()).map(first).collect();
        let (neighbors, directions) =
            merged.into_iter().map(|(_, b, rate, it)| ((b, rate), it)).unzip();
        Ok(Self { neighbors, directions, starts })
    }

    pub(crate) fn of(&self, partition: u32) -> &[(u32, i64)] {
        &self.neighbors[self.span(partition)]
    }

    fn directions_of(&self, partition: u32) -> &[[bool; 2]] {
        &self.directions[self.span(partition)]
    }

    /// The partitions of sets have no lists.
    fn span(&self, partition: u32) -> Range<usize> {
        let at = partition as usize;
        self.starts.get(at + 1).map_or(0..0, |end| self.starts[at]..*end)
    }

    /// Returns the other end of each of a partition's connections, and whether the partition is the sender.
    pub(crate) fn connections(&self, partition: u32) -> impl Iterator<Item = (u32, bool)> {
        let all = self.of(partition).iter().zip(self.directions_of(partition));
        all.flat_map(|((neighbor, _), [sends, receives])| {
            [sends.then_some((*neighbor, true)), receives.then_some((*neighbor, false))]
                .into_iter()
                .flatten()
        })
    }

    /// Appends the lists that `members` have in `other`, without the edges to non-members. `members` must be ascending.
    pub(crate) fn append(&mut self, other: &Self, members: &[u32]) {
        let first = self.starts.len() - 1;
        for member in members {
            for ((neighbor, rate), directions) in
                other.of(*member).iter().zip(other.directions_of(*member))
            {
                if let Ok(at) = members.binary_search(neighbor) {
                    self.neighbors.push((number(first + at), *rate));
                    self.directions.push(*directions);
                }
            }
            self.starts.push(self.neighbors.len());
        }
    }

    /// Sets the rate of an edge and returns the previous one, or `None` if there is no such edge.
    pub(crate) fn replace(&mut self, (a, b): (u32, u32), rate: i64) -> Option<i64> {
        let find = |one: u32, other: u32| {
            let found = self.of(one).binary_search_by_key(&other, |(neighbor, _)| *neighbor);
            found.ok().map(|at| self.starts[one as usize] + at)
        };
        let (there, back) = find(a, b).zip(find(b, a))?;
        self.neighbors[back].1 = rate;
        Some(std::mem::replace(&mut self.neighbors[there].1, rate))
    }
}

/// Clamps a rate so that sums of many rates do not overflow.
pub(crate) fn bounded(rate: u64) -> i64 {
    i64::try_from(rate.min(1 << 40)).unwrap_or(1 << 40)
}
