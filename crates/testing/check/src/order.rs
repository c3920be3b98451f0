//! Revisions respect real time, and each write has its own.
//!
//! Every response carries its revision, so checking linearizability needs no search: an operation
//! is compared with its *floor*, the highest revision that was acknowledged before it began.

use std::collections::BTreeMap;

use quorate_core::Revision;

/// The highest value acknowledged before any given time. Collected from (time, value) pairs in any
/// order.
#[derive(Debug)]
pub struct Floors<T, V> {
    /// Invariant: sorted by time, and each value is the maximum so far.
    maxima: Vec<(T, V)>,
}

/// How an operation relates to the revision in its response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// It observed the revision.
    Read,
    /// It created the revision.
    Write,
}

impl<T: Ord, V: Ord + Copy> FromIterator<(T, V)> for Floors<T, V> {
    fn from_iter<I: IntoIterator<Item = (T, V)>>(responses: I) -> Self {
        let mut maxima: Vec<(T, V)> = responses.into_iter().collect();
        maxima.sort_unstable();
        for at in 1..maxima.len() {
            maxima[at].1 = maxima[at].1.max(maxima[at - 1].1);
        }
        Self { maxima }
    }
}

impl<T: Ord, V: Copy> Floors<T, V> {
    /// The highest value acknowledged strictly before `time`. Operations that only touch in time
    /// count as concurrent.
    pub fn before(&self, time: T) -> Option<V> {
        let count = self.maxima.partition_point(|(at, _)| *at < time);
        self.maxima[..count].last().map(|(_, value)| *value)
    }
}

impl Access {
    /// Whether `revision` is too old for an operation that began after `floor` was acknowledged.
    pub fn is_stale(self, revision: Revision, floor: Revision) -> bool {
        match self {
            Self::Read => revision < floor,
            Self::Write => revision <= floor,
        }
    }
}

/// Pairs each write with the previous one that has the same revision, in input order.
pub fn duplicate_revisions<W: Copy>(
    writes: impl IntoIterator<Item = (Revision, W)>,
) -> impl Iterator<Item = (Revision, [W; 2])> {
    let mut by_revision = BTreeMap::new();
    writes.into_iter().filter_map(move |(revision, write)| {
        by_revision.insert(revision, write).map(|previous| (revision, [previous, write]))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_floor_is_the_maximum_strictly_before_a_time() {
        let floors: Floors<u8, u8> = [(5, 3), (2, 7), (8, 9)].into_iter().collect();
        let expected = [None, Some(7), Some(7), Some(7), Some(9)];
        assert_eq!([2, 3, 6, 8, 9].map(|time| floors.before(time)), expected);
    }

    #[test]
    fn only_a_read_may_be_at_its_floor() {
        let stale = |access: Access| [4, 5, 6].map(|it| access.is_stale(Revision(it), Revision(5)));
        assert_eq!(stale(Access::Read), [true, false, false]);
        assert_eq!(stale(Access::Write), [true, true, false]);
    }

    #[test]
    fn writes_at_one_revision_are_paired() {
        let writes = [(1, 'a'), (2, 'b'), (1, 'c')].map(|(at, write)| (Revision(at), write));
        assert_eq!(duplicate_revisions(writes).collect::<Vec<_>>(), [(Revision(1), ['a', 'c'])]);
    }
}
