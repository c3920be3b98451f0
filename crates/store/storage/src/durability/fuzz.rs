//! Fuzz tests for the journal and the slots.

use std::sync::Arc;

use bytes::Bytes;
use quorate_fuzz::Target;

use super::{DurabilityLog, Record};
use crate::{
    disk::{Disk, MemoryDisk, SLOT_BYTES, Slot},
    error::OpenError,
    format::{Position, VoteRecord},
    journal::SECTOR_BYTES,
};

const JOURNAL_BYTES: usize = 16 << 10;

/// Returns a disk with `frames` frames written since the last rotation.
fn written(frames: u64) -> Arc<MemoryDisk> {
    let disk = Arc::new(MemoryDisk::new());
    let mut durability = DurabilityLog::open(disk.clone()).unwrap();
    durability.create(JOURNAL_BYTES).unwrap();
    durability.rotate_journal().unwrap();
    for number in 1..=frames {
        durability.record.vote = Some(VoteRecord { term: number, committed: true, voted_for: 1 });
        durability.record.last = Some(Position { term: number, index: number });
        let block = Bytes::from(vec![7; usize::try_from(number).unwrap() * 900]);
        assert!(durability.write_frame(&[block.clone(), block]).unwrap());
    }
    disk
}

/// Returns a disk with the given journal and slots.
fn with(journal: &[u8], slots: [&[u8]; 2]) -> Arc<MemoryDisk> {
    let disk = MemoryDisk::new();
    disk.create_journal(journal).unwrap();
    for (slot, bytes) in [Slot::A, Slot::B].into_iter().zip(slots) {
        disk.write_slot(slot, bytes).unwrap();
    }
    Arc::new(disk)
}

fn opened(disk: Arc<MemoryDisk>) -> Result<DurabilityLog, String> {
    match DurabilityLog::open(disk) {
        Ok(durability) => Ok(durability),
        Err(OpenError::Io(error)) => panic!("memory does not fail: {error}"),
        Err(error) => Err(error.to_string()),
    }
}

fn slots(disk: &MemoryDisk) -> [Bytes; 2] {
    [Slot::A, Slot::B].map(|slot| disk.read_slot(slot).unwrap().unwrap())
}

/// Resizes the input to a whole journal, and recomputes each sector's checksum.
fn repair(bytes: &mut Vec<u8>) {
    bytes.resize(JOURNAL_BYTES, 0);
    for sector in bytes.as_chunks_mut::<SECTOR_BYTES>().0 {
        let sum = crc32fast::hash(&sector[4..]);
        sector[..4].copy_from_slice(&sum.to_le_bytes());
    }
}

#[test]
fn journals() {
    // All samples have the same journal id in their sectors, so the same slots match each of them.
    let disk = written(3);
    let (journal, slots) = (disk.read_journal().unwrap().unwrap(), slots(&disk));
    let slots = [&slots[0][..], &slots[1][..]];
    let samples = vec![journal.to_vec()];
    let tried = Target::new("journals", samples).repaired_by(repair).run(|bytes| {
        let durability = opened(with(bytes, slots))?;
        assert!(durability.found && durability.record.sequence >= durability.slot_record.sequence);
        let blocks: usize = durability.blocks.iter().map(Bytes::len).sum();
        assert!(blocks <= bytes.len(), "no more than there is");
        Ok(())
    });
    assert!(tried.refused_past("corrupt at byte") > 50 && tried.accepted() > 10, "{tried:?}");
}

#[test]
fn slots_of_the_record() {
    let disk = written(2);
    let journal = disk.read_journal().unwrap().unwrap();
    let [one, other] = slots(&disk);
    let record = |bytes: &[u8]| Record::decode(bytes).unwrap().0;
    // Corrupt the newer slot, and keep the older one as the fallback.
    let (older, newer) =
        if record(&one).sequence < record(&other).sequence { (one, other) } else { (other, one) };
    let sealed = record(&newer).encode();
    let repair = |bytes: &mut Vec<u8>| {
        bytes.truncate(SLOT_BYTES);
        crate::format::fuzz::repair(bytes);
    };
    let tried = Target::new("slots", vec![sealed]).repaired_by(repair).run(|bytes| {
        let bytes = &bytes[..bytes.len().min(SLOT_BYTES)];
        let durability = opened(with(&journal, [&older, bytes]))?;
        assert!(durability.found && durability.record.sequence >= durability.slot_record.sequence);
        Ok(())
    });
    assert!(tried.refused() > 50, "{tried:?}");
}
