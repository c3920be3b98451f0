//! Which rows of a view a revision has changed, and whom they are about.
//!
//! The first reader on a member computes this, and it stays with the event. It has keys and no rows, which would take several
//! times the memory of the event. A subscriber builds the rows that it receives.

use super::{
    rows::AtRevision,
    set_paths::Causes,
    subject::{BySubject, Facet, Subject, hash_of, within},
};
use crate::{
    base::{
        id::Revision,
        key::{Key, KeyRange, Kind},
    },
    store::{record::Record, state::State},
    streams::{
        event::Event,
        filter::Filter,
        view::join::{View, row},
    },
};

/// The subject of a filter that selects from all rows of a view.
const EVERYBODY: &[u8] = b"";
/// The subject of all paths of sets. They may be too many to find for all subscribers, so each finds its own.
pub(super) const SET_PATHS: &[u8] = b"->";

/// The rows of one view that differ from those of the revision before.
#[derive(Debug)]
pub(super) struct ChangedRows {
    /// In order.
    keys: Box<[Key]>,
    by_subject: BySubject,
    /// Whether paths of sets may differ too, which are not among the keys.
    concerns_sets: bool,
}

impl ChangedRows {
    /// Returns `None` if the event changes no row, or if a later gap may hide inputs of rows that others can still read.
    pub(super) fn of<'a>(state: &'a State, event: &Event, view: View) -> Option<&'a Self> {
        let known = state.history.index_for_views(event)?.rows(view);
        if state.history.has_gap_after(event.revision) {
            return known.get();
        }
        Some(known.get_or_init(|| Self::compute(state, event, view)))
    }

    fn compute(state: &State, event: &Event, view: View) -> Self {
        let all = Filter::default();
        let before = AtRevision { state, at: Revision(event.revision.0 - 1) };
        let after = AtRevision { state, at: event.revision };

        let mut keys = Vec::new();
        let mut subjects = Vec::new();
        for key in view.affected(&after, &all, event.changes.iter()) {
            let versions = [row(&before, &all, &key), row(&after, &all, &key)];
            if versions[0] == versions[1] {
                continue;
            }
            for version in versions.iter().flatten() {
                let mut add = |subject: &[u8]| subjects.push((hash_of(subject), keys.len()));
                visit_subjects(&key, &version.value, &mut add);
            }
            keys.push(key);
        }

        let edges = KeyRange::all(Kind::Edge);
        let has_edges = || {
            state.range(&edges).next().is_some()
                || state.history.deleted_after(&edges, before.at).next().is_some()
        };
        let concerns_sets = view == View::Paths && has_edges() && !Causes::of(event).is_empty();
        Self { keys: keys.into(), by_subject: BySubject::new(subjects), concerns_sets }
    }

    /// Returns the narrowest subject that all rows of a filter have.
    pub(super) fn subject_of(view: View, filter: &Filter) -> Subject {
        let facet = Facet::Rows(view);
        let scope = view.scope(filter);
        match filter {
            Filter { partition: Some(id), .. } => Subject::new(facet, id.to_string()),
            Filter { worker: Some(name), .. } => Subject::new(facet, name.as_bytes()),
            Filter { network: Some(name), .. } => Subject::new(facet, within(name)),
            _ if scope.ends_with(b"/") => Subject::new(facet, scope),
            _ => Subject::new(facet, EVERYBODY),
        }
    }

    /// Returns the keys of a subject's rows, in order.
    pub(super) fn keys(&self, subject: Subject) -> Vec<Key> {
        if subject.hash == hash_of(EVERYBODY) {
            return self.keys.to_vec();
        }
        self.by_subject
            .positions(subject.hash)
            .map(|position| self.keys[position].clone())
            .collect()
    }

    /// Returns the number of changed rows, if it is known.
    pub(super) fn count(&self) -> Option<usize> {
        (!self.concerns_sets).then_some(self.keys.len())
    }

    /// Returns the hash of each subject.
    pub(super) fn hashes(&self) -> impl Iterator<Item = u64> {
        let everybody = (!self.keys.is_empty()).then(|| hash_of(EVERYBODY));
        self.by_subject
            .hashes()
            .chain(everybody)
            .chain(self.concerns_sets.then(|| hash_of(SET_PATHS)))
    }
}

fn visit_subjects(key: &Key, row: &Record, visit: &mut dyn FnMut(&[u8])) {
    // Its network or pool.
    key.bytes.split_inclusive(|byte| *byte == b'/').take(1).for_each(&mut *visit);

    match row {
        Record::Route(route) => {
            visit(&key.bytes);
            route.owner.iter().for_each(|owner| visit(owner.worker.as_bytes()));
        }
        Record::Path(path) => {
            path.connection.ends().iter().for_each(|end| visit(&Key::partition(end).bytes));
            path.sender.iter().chain(&path.receiver).for_each(|end| visit(end.worker.as_bytes()));
        }
        Record::Grant(grant) => {
            if let Some(id) = grant.partition() {
                visit(&Key::partition(id).bytes);
                visit(within(&id.network).as_bytes());
            }
            grant.holder_worker.iter().for_each(|worker| visit(worker.as_bytes()));
        }
        _ => {}
    }
}
