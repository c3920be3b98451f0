//! Finds the version that a record had at a past revision.
//!
//! A record's versions form a list: its `modified` names an event, whose change holds the previous version. A long list is
//! crossed by shortcuts. Version 48 has one to version 32, for example: each clears the lowest bit of its number. They are
//! computed on first use and kept with the event, so a put maintains no index, and a search takes logarithmic time.

use std::sync::{Arc, OnceLock};

use super::History;
use crate::{
    base::{id::Revision, key::Key},
    store::record::{Record, Versioned},
    streams::event::Change,
};

/// Only the multiples of this version have shortcuts, and a search takes as many single steps before it uses any.
const STRIDE: u64 = 16;

type Version = Arc<Versioned<Record>>;

/// For each change of an event, the revision that its shortcut leads to. `None` if that has left the history.
pub(crate) type Shortcuts = OnceLock<Box<[OnceLock<Option<Revision>>]>>;

impl History {
    /// Returns the change of a key at a revision, if it has one.
    pub(crate) fn change(&self, key: &Key, revision: Revision) -> Option<&Change> {
        let retained = self.retained(revision)?;
        Some(&retained.event.changes[retained.position(key)?])
    }

    /// Returns the version of `record` that was current at `revision`. The history must have all its later changes.
    pub(crate) fn rewind<'a>(
        &'a self,
        key: &Key,
        mut record: &'a Version,
        revision: Revision,
    ) -> Option<&'a Version> {
        if record.created > revision {
            return None;
        }

        let mut steps = 0;
        while record.modified > revision {
            let shortcut = if steps < STRIDE { None } else { self.shortcut(key, record) };
            record = match shortcut.filter(|at| *at > revision) {
                Some(at) => self.change(key, at)?.current.as_ref()?,
                None => self.previous(key, record)?,
            };
            steps += 1;
        }
        Some(record)
    }

    fn previous(&self, key: &Key, record: &Version) -> Option<&Version> {
        self.change(key, record.modified)?.previous.as_ref()
    }

    /// Returns the revision of the older version that the shortcut of `record` leads to.
    fn shortcut(&self, key: &Key, record: &Version) -> Option<Revision> {
        let target = record.version & record.version.checked_sub(1)?;
        if target == 0 || !record.version.is_multiple_of(STRIDE) {
            return None;
        }

        let retained = self.retained(record.modified)?;
        let unknown = || retained.event.changes.iter().map(|_| OnceLock::new()).collect();
        let shortcuts = retained.index().shortcuts.get_or_init(unknown);
        *shortcuts[retained.position(key)?].get_or_init(|| {
            // No shortcut between the two versions leads past the target.
            let mut older = self.previous(key, record)?;
            while older.version > target {
                older = match self.shortcut(key, older) {
                    Some(at) => self.change(key, at)?.current.as_ref()?,
                    None => self.previous(key, older)?,
                };
            }
            Some(older.modified)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        fixtures::{accept, empty_state, put},
        store::work::visited,
    };

    #[test]
    fn every_version_is_found_in_few_steps_also_after_the_oldest_have_left() {
        let (mut state, key) = (empty_state(), Key::entry("hot"));
        let limit = Key::setting(&"history_bytes_max".parse().unwrap());
        accept(&mut state, &put(limit, Record::Setting("1000000".into())));
        for _ in 0..9_000 {
            accept(&mut state, &put(key.clone(), Record::Entry("v".into())));
        }
        let (history, newest) = (&state.history, state.get(&key).unwrap());
        assert!((1_000..8_000).contains(&history.len()), "{}", history.len());

        let before = visited();
        for revision in (history.oldest().0 - 1..=state.revision.0).map(Revision) {
            assert_eq!(history.rewind(&key, newest, revision).unwrap().modified, revision);
        }
        assert!(visited() - before < 150 * history.len() as u64);
    }
}
