//! The options that the code of a set's workers has last asked for.
//!
//! A worker declares its options at every start, and only those that differ from the last declaration change the set. For
//! example, the code asks for a restart grace of 30 s, and an operator turns it off during an incident. It stays off when workers
//! restart, until an operator changes it again or code that asks for 60 s is deployed.
//!
//! Invariant: a declaration keeps the options that a later one does not mention, so programs that set different options of one
//! set do not undo each other's.

use std::collections::BTreeMap;

use super::{SetCommand, ShardSet, ShardSetOptions, has_options};
use crate::{
    base::{key::Key, name::Name},
    registry::policy::{PolicyCommand, PolicyId, PolicyRecord, Subject},
    store::{apply::draft::Draft, command::Command, state::State},
};

/// The last declaration for the set with this name.
struct DeclaredOptions<'a>(&'a Name);

impl Subject for DeclaredOptions<'_> {
    type Facts = Option<Box<ShardSetOptions>>;

    fn id(&self) -> PolicyId {
        PolicyId::Network(self.0.clone())
    }

    fn facts(record: &PolicyRecord) -> &Self::Facts {
        &record.declared
    }

    fn facts_mut(record: &mut PolicyRecord) -> &mut Self::Facts {
        &mut record.declared
    }
}

impl ShardSet {
    /// Returns the command for the options of a starting worker, unless it would have no effect.
    #[must_use]
    pub fn declaration(&self, state: &State, options: ShardSetOptions) -> Option<Command> {
        let name = self.name.clone();

        // A set that is still stored as a network cannot record a declaration.
        if state.get(&Key::set(&name)).is_none() {
            let differs = !has_options(state, &name, &options);
            return differs.then_some(Command::Policy(PolicyCommand::Configure(name, options)));
        }

        let is_new = newly_declared(state, &name, &options) != ShardSetOptions::default();
        is_new.then_some(Command::Set(SetCommand::Declare { name, options }))
    }
}

/// Returns the change that a declaration makes to a set: those of its options that differ from the last declaration.
pub(crate) fn newly_declared(
    state: &State,
    set: &Name,
    wanted: &ShardSetOptions,
) -> ShardSetOptions {
    let Some(Some(last)) = state.policy(&DeclaredOptions(set)) else { return wanted.clone() };

    let mut change = ShardSetOptions {
        restart_grace_ms: if_new(wanted.restart_grace_ms, last.restart_grace_ms),
        warm_up_ms: if_new(wanted.warm_up_ms, last.warm_up_ms),
        release_deadline_ms: if_new(wanted.release_deadline_ms, last.release_deadline_ms),
        standbys: if_new(wanted.standbys, last.standbys),
        needs: new_entries(&wanted.needs, &last.needs),
        requires: new_entries(&wanted.requires, &last.requires),
        ..ShardSetOptions::default()
    };
    if source(wanted) != source(last) {
        copy_source(wanted, &mut change);
    }
    change
}

/// Records a declaration, without changing the set.
pub(crate) fn remember(draft: &mut Draft<'_>, set: &Name, wanted: &ShardSetOptions) {
    if *wanted == ShardSetOptions::default() {
        return;
    }

    draft.remember(&DeclaredOptions(set), |declared| {
        let last = declared.get_or_insert_default();
        last.restart_grace_ms = wanted.restart_grace_ms.or(last.restart_grace_ms);
        last.warm_up_ms = wanted.warm_up_ms.or(last.warm_up_ms);
        last.release_deadline_ms = wanted.release_deadline_ms.or(last.release_deadline_ms);
        last.standbys = wanted.standbys.or(last.standbys);
        // The maps are replaced as a whole, which bounds their size.
        if !wanted.needs.is_empty() {
            last.needs.clone_from(&wanted.needs);
        }
        if !wanted.requires.is_empty() {
            last.requires.clone_from(&wanted.requires);
        }
        if source(wanted) != (None, None, false) {
            copy_source(wanted, last);
        }
    });
}

/// Forgets the declaration for a set that is deleted.
pub(crate) fn forget(draft: &mut Draft<'_>, set: &Name) {
    draft.forget(&DeclaredOptions(set));
}

fn if_new<T: Copy + PartialEq>(wanted: Option<T>, last: Option<T>) -> Option<T> {
    wanted.filter(|_| wanted != last)
}

fn new_entries<K: Clone + Ord, V: Clone + PartialEq>(
    wanted: &BTreeMap<K, V>,
    last: &BTreeMap<K, V>,
) -> BTreeMap<K, V> {
    let mut entries = wanted.clone();
    entries.retain(|key, value| last.get(key) != Some(value));
    entries
}

/// Returns what a change says about the pool. A tenant belongs to its pool, so they count as one option.
fn source(options: &ShardSetOptions) -> (Option<&Name>, Option<&Name>, bool) {
    (options.pool.as_ref(), options.tenant.as_ref(), options.drops_pool)
}

fn copy_source(from: &ShardSetOptions, to: &mut ShardSetOptions) {
    to.pool.clone_from(&from.pool);
    to.tenant.clone_from(&from.tenant);
    to.drops_pool = from.drops_pool;
}
