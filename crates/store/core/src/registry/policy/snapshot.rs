//! Finds the policy records that have changed between two states. The history cannot tell, since they take no revision.

use std::collections::BTreeSet;

use super::{PolicyId, PolicyRecord, claimed_by};
use crate::{
    base::{key::Key, name::Name},
    store::{internal_records::InternalRecords, record::Worker, state::State},
};

/// The policy records of one state. It shares them with that state, so it is cheap to take and to compare.
#[derive(Debug, Clone)]
pub struct PolicySnapshot(InternalRecords);

/// What a changed policy record is about.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum PolicySubject {
    /// A set or network, or one of its partitions or connections.
    Network(Name),
    /// A worker, or its session.
    Worker(Name),
    /// It may affect any partition.
    Cluster,
}

impl PolicySnapshot {
    /// Takes the records of a state.
    #[must_use]
    pub fn of(state: &State) -> Self {
        Self(state.policies.clone())
    }

    /// Returns the subjects of the records that differ in `state`. A session without a worker has none.
    #[must_use]
    pub fn changes(&self, state: &State) -> BTreeSet<PolicySubject> {
        let mut subjects = BTreeSet::new();
        if state.policies.sum() == self.0.sum() {
            return subjects;
        }

        for key in state.policies.changed_since(&self.0) {
            let subject = match key.id::<PolicyRecord>() {
                Some(PolicyId::Partition(id)) => PolicySubject::Network(id.network),
                Some(PolicyId::Connection(id)) => PolicySubject::Network(id.network),
                Some(PolicyId::Network(name) | PolicyId::DeletedSet(name)) => {
                    PolicySubject::Network(name)
                }
                Some(PolicyId::Worker(name)) => PolicySubject::Worker(name),
                Some(PolicyId::Session(session)) => {
                    let bound = state.bound_to(session).into_iter().flatten();
                    subjects.extend(bound.filter_map(Key::id::<Worker>).map(PolicySubject::Worker));
                    continue;
                }
                // A cordoned name need not have a worker, and still ends the wait for its return.
                Some(PolicyId::Cordon(name)) => {
                    subjects.extend(claimed_by(state, &name).cloned().map(PolicySubject::Network));
                    PolicySubject::Worker(name)
                }
                Some(PolicyId::Upgraded) | None => PolicySubject::Cluster,
            };
            subjects.insert(subject);
        }
        subjects
    }
}
