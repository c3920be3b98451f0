//! The commands of heartbeats, tokens and shard sets.

use quorate_core::{
    Command, Guard, Revision, SessionId, ShardSetOptions,
    fixtures::{name, partition},
    internal::{policy::PolicyCommand, shard_set::ShardSet, status::Report},
};

use super::{Golden, epoch};

pub(super) fn add(golden: &mut Golden) {
    let mut options = ShardSetOptions::default();
    options.restart_grace_ms = Some(1);
    options.warm_up_ms = Some(0);
    options.release_deadline_ms = Some(3);
    options.standbys = Some(4);
    let released = vec![(partition("n/3"), Report::Released(epoch(), Revision(9)))];
    let commands = [
        PolicyCommand::Report(SessionId::default(), released),
        PolicyCommand::Configure(name("n"), options),
    ];
    golden.add("heartbeats.commands", &commands.map(Command::Policy));
    golden.add("heartbeats.guard", &Guard::Token { id: partition("n/3"), token: 7 });
    golden.add(
        "heartbeats.set",
        &quorate_core::internal::shard_set::former::spec(&ShardSet::new("n", 2).unwrap()),
    );
}
