//! A change stream is ordered and complete: it never goes back, and skips no matching change.
//!
//! Must not know filters or records. The caller supplies the changes that really happened.

use quorate_core::Revision;

/// A message that advances a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Advance {
    /// The changes of this revision. Everything before it must have been delivered.
    Changes(Revision),
    /// A progress notification or resume token. Everything up to and including this revision must
    /// have been delivered.
    Progress(Revision),
}

/// Why a message must not follow the stream's position.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Violation<C> {
    /// It repeats a revision or goes back.
    OutOfOrder,
    /// It skips this change.
    Gap(C),
}

impl Advance {
    /// Checks this message for a stream that has delivered everything up to `position`.
    ///
    /// `first_change(after, until)` returns the first change that matches the stream's filter, at a
    /// revision above `after` and at most `until`.
    pub fn violation<C>(
        self,
        position: Revision,
        first_change: impl FnOnce(Revision, Revision) -> Option<C>,
    ) -> Option<Violation<C>> {
        let until = match self {
            Self::Changes(revision) if revision > position => Revision(revision.get() - 1),
            Self::Progress(revision) if revision >= position => revision,
            Self::Changes(_) | Self::Progress(_) => return Some(Violation::OutOfOrder),
        };
        first_change(position, until).map(Violation::Gap)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeats_and_gaps_are_found() {
        // The stream is at 3, and the next matching change is at 5.
        let next = |after: Revision, until: Revision| (after.0 < 5 && 5 <= until.0).then_some(5);
        let check = |advance: Advance| advance.violation(Revision(3), next);
        let (back, gap) = (Some(Violation::OutOfOrder), Some(Violation::Gap(5)));
        let changes = [0, 3, 5, 6].map(|at| check(Advance::Changes(Revision(at))));
        assert_eq!(changes, [back, back, None, gap]);
        let progress = [2, 3, 4, 5].map(|at| check(Advance::Progress(Revision(at))));
        assert_eq!(progress, [back, None, None, gap]);
    }
}
