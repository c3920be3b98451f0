//! The record of the last write.

use quorate_core::{Kind, Record, internal::restore::LastWrite};

use super::Golden;

pub(super) fn add(golden: &mut Golden) {
    let mut write = LastWrite::default();
    write.restore_epoch = 1;
    write.cluster_id = 2;
    write.term = 3;
    write.revision = 4;
    golden.add("last_write.record", &(Kind::LastWrite, Record::LastWrite(write.into())));
}
