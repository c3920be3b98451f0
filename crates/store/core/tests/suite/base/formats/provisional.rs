//! The command and the record of a provisional session id.

use quorate_core::{
    Command, Kind, Record, RestoreEpoch, Revision, SessionId,
    internal::provisional::{ProvisionalId, provisional_id},
};

use super::Golden;

pub(super) fn add(golden: &mut Golden) {
    let provisional = provisional_id(Revision(1), 2);
    let command = Command::OpenSessionOnce { provisional, ttl_ms: 3, label: "client".into() };
    golden.add("provisional_id.command", &command);

    let mut record = ProvisionalId::default();
    record.session = Some(SessionId { restore: RestoreEpoch(4), revision: Revision(5) });
    golden
        .add("provisional_id.record", &(Kind::ProvisionalId, Record::ProvisionalId(record.into())));
}
