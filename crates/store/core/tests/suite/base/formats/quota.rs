//! Quotas: their commands and records, and what records count for.

use quorate_core::{
    Key, Kind, MemberId,
    fixtures::accept,
    internal::{
        Presence, exclude, limit_prefix, refuse_write, report_backup, report_disk, report_memory,
        report_presence, store_quota,
    },
};

use super::{Golden, level_9};

pub(super) fn add(golden: &mut Golden) {
    let mut state = level_9::state();
    let (member, bytes) = (MemberId(9), Some(1 << 30));
    let commands =
        [limit_prefix("", bytes), limit_prefix("a/", bytes), report_memory(member, bytes)];
    golden.add("quota.commands", &commands);
    commands.iter().for_each(|command| _ = accept(&mut state, command));
    let first = Key { kind: Kind::Quota, bytes: "".into() };
    let records = state.records_from(&first).filter(|(key, _)| key.kind == Kind::Quota);
    golden.add("quota.records", &records.collect::<Vec<_>>());
    golden.add_text("quota.used_bytes", &store_quota(&state).used_bytes.to_string());
    let reports =
        [report_disk(member, bytes), report_backup(1 << 30), refuse_write(member, 1 << 30)];
    golden.add("quota.disk_commands", &reports);
    let running = Presence::Running { seeds: 3, is_seed: true, is_new: false };
    let roster = [running, Presence::Stopped].map(|it| report_presence(MemberId(9), Some(it)));
    golden.add("quota.roster_commands", &(roster, exclude(MemberId(9), true)));
}
