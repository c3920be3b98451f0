//! Answers respect real time (linearizability, by the revisions that answers carry): an answer is
//! never from before one that had arrived when its call began, a write's is later than all those,
//! and no two writes share a revision.

use std::collections::BTreeSet;

use quorate_check::order::{Access, Floors, duplicate_revisions};
use quorate_core::Revision;

use crate::simulation::story::{Asked, CallStory, End, Told};

pub(super) fn check(told: &Told) -> Vec<String> {
    let is_owners = |call: &&CallStory| matches!(call.asked, Asked::OwnerRead { .. });
    let mut found = real_time(told.calls.iter().filter(|call| !is_owners(call)));
    // An owner's read is ordered only against the accesses to its own key.
    for key in told.calls.iter().filter(is_owners).map(|it| it.asked.key()).collect::<BTreeSet<_>>()
    {
        found.extend(real_time(told.calls.iter().filter(|call| call.asked.key() == key)));
    }
    let writes = told.calls.iter().filter_map(|call| Some((changed(call)?, call)));
    for (_, [other, call]) in duplicate_revisions(writes) {
        found.push(format!("one revision for two writes: {other:?} and {call:?}"));
    }
    found
}

/// The revision that a call made. None: it changed nothing.
fn changed(call: &CallStory) -> Option<Revision> {
    match (&call.asked, &call.end) {
        (Asked::Write { .. } | Asked::Guarded { .. }, End::Done { revision, .. })
        | (Asked::Swap { .. }, End::Done { revision, swapped: true, .. }) => Some(*revision),
        _ => None,
    }
}

fn real_time<'a>(calls: impl Iterator<Item = &'a CallStory> + Clone) -> Vec<String> {
    let answered = calls.filter_map(|call| match call.end {
        End::Done { revision, .. } => Some((call, revision)),
        End::Refused | End::Unknown => None,
    });
    let floors: Floors<_, _> =
        answered.clone().map(|(call, revision)| (call.ended, revision)).collect();
    let stale = answered.filter_map(|(call, revision)| {
        let floor = floors.before(call.began)?;
        let access = if changed(call).is_some() { Access::Write } else { Access::Read };
        access
            .is_stale(revision, floor)
            .then(|| format!("revision {floor} was answered before this began: {call:?}"))
    });
    stale.collect()
}

#[cfg(test)]
mod tests {
    use super::super::samples::{done, read, write};
    use super::*;

    fn told(calls: Vec<CallStory>) -> Told {
        Told { calls, ..Told::default() }
    }

    #[test]
    fn a_stale_read_is_found() {
        let fresh = told(vec![write(1, 2, "a", done(5)), read(3, 4, "a", done(5))]);
        assert_eq!(check(&fresh), [""; 0]);
        let stale = told(vec![write(1, 2, "a", done(5)), read(3, 4, "a", done(4))]);
        assert_eq!(check(&stale).len(), 1);
        // Began before the write was answered: either is right.
        let during = told(vec![write(1, 3, "a", done(5)), read(2, 4, "a", done(4))]);
        assert_eq!(check(&during), [""; 0]);
    }

    #[test]
    fn two_writes_at_one_revision_are_found() {
        let twice = told(vec![write(1, 4, "a", done(5)), write(2, 5, "b", done(5))]);
        assert_eq!(check(&twice).len(), 1);
    }

    #[test]
    fn a_write_that_is_not_later_is_found() {
        let late = told(vec![read(1, 2, "a", done(5)), write(3, 4, "b", done(5))]);
        assert_eq!(check(&late).len(), 1);
    }
}
