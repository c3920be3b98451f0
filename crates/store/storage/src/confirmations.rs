//! The log positions that members have acknowledged, as known to this member. Kept in a small file
//! that is written periodically.
//!
//! The file may be stale or missing, so it can prove that a member has lost entries, but never that
//! it has all of them.

use std::{collections::BTreeMap, io};

use quorate_core::MemberId;

use crate::{
    disk::Disk,
    format::{Position, decode_checked, encode_checked},
    raft_types::LogId,
};

const FILE: &str = "confirmations";

/// The last committed entry that each member has acknowledged.
pub type Confirmations = BTreeMap<MemberId, LogId>;

/// Reads the file. A file that cannot be decoded counts as missing.
pub(crate) fn read(disk: &dyn Disk) -> io::Result<Confirmations> {
    let Some(bytes) = disk.read_file(FILE)? else { return Ok(Confirmations::new()) };
    let rows = decode_checked::<Vec<(u64, Position)>>(&bytes).unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot read the recorded log positions of other members; rebuilding them");
        Vec::new()
    });
    Ok(rows.into_iter().map(|(id, last)| (MemberId(id), last.into())).collect())
}

pub(crate) fn write(disk: &dyn Disk, confirmations: &Confirmations) -> io::Result<()> {
    disk.write_file(FILE, &encode(confirmations))
}

fn encode(confirmations: &Confirmations) -> Vec<u8> {
    let rows = confirmations.iter().map(|(id, last)| (id.get(), Position::from(*last)));
    encode_checked(&rows.collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::MemoryDisk;

    #[test]
    fn they_come_back_and_damage_counts_as_nothing() {
        let known = [(1, 9), (2, 300)].map(|(id, at)| (MemberId(id), LogId::new_term_index(4, at)));
        let known = Confirmations::from(known);
        let disk = MemoryDisk::new();
        assert!(read(&disk).unwrap().is_empty());
        write(&disk, &known).unwrap();
        assert_eq!(read(&disk).unwrap(), known);
        assert_eq!(encode(&known)[9..], [2, 1, 4, 9, 2, 4, 251, 44, 1], "the layout stays");
        disk.write_file(FILE, b"nonsense").unwrap();
        assert!(read(&disk).unwrap().is_empty());
    }
}
