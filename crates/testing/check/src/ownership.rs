//! The epochs of a partition increase, and a fenced write is accepted only during its grant.
//!
//! Must not know wall-clock time: everything here is ordered by revision.

use quorate_core::{Epoch, Revision};

/// The grants of one partition, oldest first. `O` identifies an owner.
#[derive(Debug)]
pub struct Grants<O> {
    /// Invariant: all but the last have ended.
    grants: Vec<Grant<O>>,
}

/// A period during which one owner holds a partition in one epoch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Grant<O> {
    /// The owner.
    pub owner: O,
    /// The fencing token.
    pub epoch: Epoch,
    /// The revision that began the grant.
    pub from: Revision,
    /// The revision that ended it, if any.
    pub end: Option<Revision>,
}

/// How a new grant relates to the earlier ones.
#[derive(Debug, PartialEq, Eq)]
pub struct NewGrant<O> {
    /// Its epoch.
    pub epoch: Epoch,
    /// The grant that it replaced without an unowned period in between. This is legal only when the
    /// network changes.
    pub replaced: Option<Grant<O>>,
    /// The highest earlier epoch, if the new one does not exceed it. This is always a violation.
    pub not_above: Option<Epoch>,
}

impl<O> Default for Grants<O> {
    fn default() -> Self {
        Self { grants: Vec::new() }
    }
}

impl<O: Clone + PartialEq> Grants<O> {
    /// Records the owner as of `revision`, and returns the grant that this begins, if any. Must be
    /// called in revision order.
    pub fn record(&mut self, revision: Revision, owner: Option<(O, Epoch)>) -> Option<NewGrant<O>> {
        let mut replaced = None;
        if let Some(open) = self.grants.last_mut().filter(|last| last.end.is_none()) {
            if owner.as_ref().is_some_and(|it| it.0 == open.owner && it.1 == open.epoch) {
                return None;
            }
            replaced = Some(open.clone());
            open.end = Some(revision);
        }
        let (owner, epoch) = owner?;
        let highest = self.grants.iter().map(|grant| grant.epoch).max();
        self.grants.push(Grant { owner, epoch, from: revision, end: None });
        Some(NewGrant { epoch, replaced, not_above: highest.filter(|highest| epoch <= *highest) })
    }

    /// All recorded grants, oldest first.
    pub fn all(&self) -> &[Grant<O>] {
        &self.grants
    }

    /// The only epoch under which a fenced write may be accepted at `revision`. There is none at a
    /// revision that begins or ends a grant, because a write has a revision of its own.
    pub fn writable_epoch(&self, revision: Revision) -> Option<Epoch> {
        let grant = self.grants.iter().rfind(|grant| grant.from < revision)?;
        grant.end.is_none_or(|end| revision < end).then_some(grant.epoch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn epoch(revision: u64) -> Epoch {
        Epoch { revision: Revision(revision), ..Epoch::default() }
    }

    #[test]
    fn a_grant_is_writable_strictly_between_its_start_and_end() {
        let mut grants = Grants::default();
        assert!(grants.record(Revision(3), Some(('a', epoch(3)))).is_some());
        assert_eq!(grants.record(Revision(5), Some(('a', epoch(3)))), None);
        assert_eq!(grants.record(Revision(7), None), None);
        assert!(grants.record(Revision(9), Some(('b', epoch(9)))).is_some());
        let writable = [3, 4, 6, 7, 8, 9, 10].map(|at| grants.writable_epoch(Revision(at)));
        let (first, second) = (Some(epoch(3)), Some(epoch(9)));
        assert_eq!(writable, [None, first, first, None, None, None, second]);
    }

    #[test]
    fn a_replaced_grant_and_a_reused_epoch_are_reported() {
        let mut grants = Grants::default();
        grants.record(Revision(3), Some(('a', epoch(3))));
        let second = grants.record(Revision(4), Some(('b', epoch(4)))).unwrap();
        assert_eq!((second.replaced.map(|it| it.owner), second.not_above), (Some('a'), None));
        grants.record(Revision(5), None);
        let third = grants.record(Revision(6), Some(('b', epoch(4)))).unwrap();
        assert_eq!((third.replaced, third.not_above), (None, Some(epoch(4))));
    }
}
