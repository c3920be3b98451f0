//! The transformations of a state for a backup, and for the cluster that is restored from it.
//!
//! Invariants: records keep their revisions, so created and modified revisions stay accurate; no grant
//! from before a restore survives it: every session has ended and released what it held, and the former
//! cluster's members are forgotten. Epochs are unchanged: the next grant's is larger because it has the
//! restore epoch and the revision that `numbers` chooses.
//!
//! The former holders may not know yet that their sessions have ended. So `leases` keeps their keys
//! until they expire, and says how long the new cluster must delay its grants. `switch` gives a
//! cluster the same protection when it continues after a rival has served in its place.

pub(crate) mod leases;
pub(crate) mod numbers;
pub(crate) mod switch;
pub(crate) mod writes;

use std::{mem, sync::Arc};

use crate::{
    base::key::Kind,
    store::{
        apply::end_all_sessions,
        hash,
        history::History,
        record::Versioned,
        state::{Identity, State},
    },
    streams::event::Change,
};

impl State {
    /// Drops the history. Change streams can then start only after the state's revision.
    #[must_use]
    pub fn without_history(mut self) -> Self {
        self.drop_history();
        self
    }

    fn drop_history(&mut self) {
        self.history = History::starting_at(self.revision.next());
        // The summary lacks the deletions in the dropped events.
        self.deletions = Default::default();
    }

    /// Returns the initial state of a cluster with this identity that is restored from this state.
    /// It has the same revision and records, except for sessions, what they held and the former
    /// members, and has no history. The identity's restore epoch must be larger than this state's.
    #[must_use]
    pub fn restored(mut self, identity: Identity) -> Self {
        let mut draft = end_all_sessions(&self);
        let policies = mem::take(&mut draft.policies);
        let mut changes = draft.into_changes();
        let members = self.records().filter(|(key, _)| key.kind == Kind::Member);
        changes.extend(
            members.map(|(key, record)| Change::new(key.clone(), None, Some(Arc::clone(record)))),
        );
        for change in changes {
            self.replace(in_place(change));
        }
        // A shard that loses its owner during a resize splits, and its children inherit its pin. The draft's
        // other policy facts would blame the workers for the end of their sessions.
        for (id, record) in policies {
            let mut kept = self.policy_record(&id).cloned().unwrap_or_default();
            if kept.partition.must_release {
                kept.partition.end_removal();
                self.set_policy(&id, kept);
            } else if kept.partition.pinned.is_none() && record.partition.pinned.is_some() {
                kept.partition.pinned = record.partition.pinned;
                self.set_policy(&id, kept);
            }
        }
        self.forget_reports();
        self.forget_session_policies();
        self.identity = identity;
        self.last_switch = None;
        self.without_history()
    }

    /// Applies a change without creating a revision or an event.
    pub(crate) fn replace(&mut self, change: Change) {
        let before = hash::optional(&change.key, change.previous.as_deref());
        let after = hash::optional(&change.key, change.current.as_deref());
        self.sum = self.sum.wrapping_sub(before).wrapping_add(after);
        self.write(&change);
    }
}

/// Rewrites a change so that the record keeps its previous revisions and version.
fn in_place(mut change: Change) -> Change {
    if let (Some(previous), Some(current)) = (&change.previous, &change.current) {
        let value = current.value.clone();
        change.current = Some(Arc::new(Versioned { value, ..previous.as_ref().clone() }));
    }
    change
}
