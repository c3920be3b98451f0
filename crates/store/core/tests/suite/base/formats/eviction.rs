//! Evictions: their commands, their reply, and the mark on the session.

use quorate_core::{
    Command, Key,
    fixtures::{accept, register_worker},
    internal::Eviction,
};

use super::{Golden, level_9};

pub(super) fn add(golden: &mut Golden) {
    let mut state = level_9::state();
    let owner = register_worker(&mut state, "evicted");
    let commands =
        [Eviction::Session(owner.session), Eviction::Worker(owner.worker)].map(Command::Evict);
    golden.add("eviction.commands", &commands);
    golden.add("eviction.reply", &accept(&mut state, &commands[0]));
    golden.add("eviction.session", state.get(&Key::session(owner.session)).unwrap().as_ref());
}
