//! The records of the last write and the last switch.

use quorate_core::{
    Command, Kind, Record, RestoreEpoch, Revision, SessionId,
    internal::restore::{LastSwitch, LastWrite},
};

use super::Golden;

pub(super) fn add(golden: &mut Golden) {
    let mut write = LastWrite::default();
    write.restore_epoch = 1;
    write.cluster_id = 2;
    write.term = 3;
    write.revision = 4;
    golden.add("last_write.record", &(Kind::LastWrite, Record::LastWrite(write.clone().into())));
    write.count = 5;
    golden.add("last_write.counted", &(Kind::LastWrite, Record::LastWrite(write.into())));

    let mut switch = LastSwitch::default();
    switch.restore_epoch = 1;
    switch.session = Some(SessionId { restore: RestoreEpoch(2), revision: Revision(3) });
    golden.add("last_switch.record", &(Kind::LastSwitch, Record::LastSwitch(switch.into())));
    let command = Command::Switch { above: RestoreEpoch(1), ttl_ms: 2, revision: Revision(3) };
    golden.add("last_switch.command", &command);
}
