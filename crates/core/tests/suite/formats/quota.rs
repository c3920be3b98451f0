//! Quotas: their commands and records, and what records count for.

use quorate_core::{
    Key, Kind, MemberId,
    fixtures::accept,
    internal::{Presence, QuotaId, exclude, report_presence, set_quota, store_quota},
};

use super::{Golden, level_9};

pub(super) fn add(golden: &mut Golden) {
    let mut state = level_9::state();
    let ids = [QuotaId::Store, QuotaId::Prefix("a/".into()), QuotaId::Memory(MemberId(9))];
    let commands = ids.map(|id| set_quota(id, Some(1 << 30)));
    golden.add("quota.commands", &commands);
    commands.iter().for_each(|command| _ = accept(&mut state, command));
    let first = Key { kind: Kind::Quota, bytes: "".into() };
    let records = state.records_from(&first).filter(|(key, _)| key.kind == Kind::Quota);
    golden.add("quota.records", &records.collect::<Vec<_>>());
    golden.add_text("quota.used_bytes", &store_quota(&state).used_bytes.to_string());
    let reports = [QuotaId::Disk(MemberId(9)), QuotaId::Backup, QuotaId::Refusal(MemberId(9))];
    golden.add("quota.disk_commands", &reports.map(|id| set_quota(id, Some(1 << 30))));
    let running = Presence::Running { seeds: 3, is_seed: true, is_new: false };
    let roster = [running, Presence::Stopped].map(|it| report_presence(MemberId(9), Some(it)));
    golden.add("quota.roster_commands", &(roster, exclude(MemberId(9), true)));
}
