//! No session ends while its holder considers it valid, and none is left at the end of the story. The
//! story ends one TTL, and a bounded delay, after all programs were killed.

use std::collections::BTreeMap;

use crate::simulation::story::{Claim, Told};

pub(super) fn check(told: &Told) -> Vec<String> {
    let mut ends = BTreeMap::new();
    for applied in told.events.values() {
        for change in &applied.event.changes {
            let end = change.current.is_none().then_some(applied.at);
            ends.extend(change.key.as_session().map(|id| (id, end)));
        }
    }
    let open = ends.iter().filter(|(_, end)| end.is_none());
    let mut found: Vec<_> = open.map(|(id, _)| format!("session {id} never ended")).collect();
    for belief in &told.beliefs {
        if let Claim::Session(id) = &belief.claim
            && let Some(Some(end)) = ends.get(id)
            && *end < belief.until
        {
            found.push(format!("session {id} ended at {end:?}, but {belief}"));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::super::samples::{belief, ended, opened, session, told};
    use super::*;

    #[test]
    fn an_early_end_and_a_missing_end_are_found() {
        let id = session(1);
        let found =
            |happened| check(&told(&[belief(1, Claim::Session(id), 1, 10)], happened)).len();
        let (late, early) = ([opened(id), ended(5, id, 11)], [opened(id), ended(5, id, 9)]);
        assert_eq!([found(&late), found(&early), found(&late[..1])], [0, 1, 1]);
    }
}
