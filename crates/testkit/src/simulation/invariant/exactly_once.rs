//! A write is applied at most once, however often the client library sends it. Programs write each
//! value only once, so a value that a key gets twice is a duplicate.

use std::collections::BTreeSet;

use crate::simulation::story::{Told, entry};

pub(super) fn check(told: &Told) -> Vec<String> {
    let asked = told.calls.iter().filter_map(|call| Some((call.asked.key(), call.asked.value()?)));
    let (asked, mut applied) = (BTreeSet::from_iter(asked), BTreeSet::new());
    let mut found = Vec::new();
    for (revision, event) in &told.events {
        for change in &event.event.changes {
            if let Some(value) = change.current.as_ref().and_then(|it| entry(&it.value))
                && asked.contains(&(&change.key, &value))
                && !applied.insert((&change.key, value.clone()))
            {
                found.push(format!("{} got {value:?} again at revision {revision}", change.key));
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::super::samples::{done, event, write};
    use super::*;

    fn duplicates(revisions: &[u64]) -> usize {
        let events = revisions.iter().map(|revision| event(*revision, "a", "a1")).collect();
        check(&Told { calls: vec![write(1, 2, "a1", done(3))], events, ..Told::default() }).len()
    }

    #[test]
    fn a_write_that_is_applied_twice_is_found() {
        assert_eq!([duplicates(&[3]), duplicates(&[3, 4])], [0, 1]);
    }
}
