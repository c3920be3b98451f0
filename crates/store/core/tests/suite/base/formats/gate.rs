//! The gate: its commands, and the facts that it counts.

use quorate_core::{
    Command,
    fixtures::{name, partition},
    internal::policy::{Handoff, PolicyCommand, PolicyRecord, Purpose},
};

use super::Golden;

pub(super) fn add(golden: &mut Golden) {
    let commands = [
        PolicyCommand::Admit(vec![(partition("n/3"), Some(name("a")))]),
        PolicyCommand::Cancel(vec![partition("n/3")]),
    ];
    golden.add("gate.commands", &commands.map(Command::Policy));
    golden.add("gate.purposes", &[Purpose::Drain, Purpose::Split, Purpose::Move]);

    let mut handoff = Handoff::default();
    handoff.purpose = Purpose::Split;
    handoff.from = Some(name("a"));
    handoff.began_ms = 1;
    handoff.has_failed = true;
    handoff.ended_ms = Some(2);

    let mut record = PolicyRecord::default();
    record.partition.is_gated = true;
    record.partition.handoff = Some(handoff);
    record.partition.standby_crashes.count = 3;
    record.partition.standby_crashes.crashed_ms = 4;
    record.partition.standby_crashes.added_ms = Some(5);
    golden.add("gate.record", &record);
}
