//! The record, its slots and the frames after them.

use super::*;
use crate::{disk::MemoryDisk, journal::JOURNAL_BYTES};

fn record() -> Record {
    Record {
        sequence: 3,
        vote: Some(VoteRecord { term: 4, committed: true, voted_for: 2 }),
        last: Some(Position { term: 4, index: 1000 }),
        chain: 0x0102_0304_0506_0708,
        base: 900,
        base_chain: 5,
        purged: Some(Position { term: 3, index: 899 }),
        checkpoint: Some(Pointer {
            last: Some(Position { term: 3, index: 950 }),
            generation: 6,
            checksum: 0xdead_beef,
        }),
        journal: JournalRef { id: 0x1112_1314_1516_1718, bytes: 4096, frame: 2 },
        committed: None,
    }
}

/// The durability log of a new disk.
fn new(disk: &MemoryDisk) -> DurabilityLog {
    let mut durability = DurabilityLog::open(Arc::new(disk.clone())).unwrap();
    assert!(!durability.found);
    durability.create(JOURNAL_BYTES).unwrap();
    durability
}

fn write(durability: &mut DurabilityLog, index: u64) {
    durability.record.last = Some(Position { term: 1, index });
    durability.rotate_journal().unwrap();
}

#[test]
fn golden_bytes() {
    assert_eq!(Record::decode(GOLDEN), Ok((record(), Layout::InPlace)));
    let record = Record { committed: Some(Position { term: 4, index: 9 }), ..record() };
    let bytes = record.encode();
    assert_eq!((bytes[0], &bytes[9..]), (3, &[&GOLDEN[9..], &[1, 4, 9]].concat()[..]));
    assert_eq!(Record::decode(&bytes), Ok((record, Layout::AppendOnly)));
}

#[test]
fn the_newest_slot_counts() {
    let disk = MemoryDisk::new();
    new(&disk);
    let disk: Arc<dyn Disk> = Arc::new(disk);
    for index in 1..6 {
        let mut durability = DurabilityLog::open(disk.clone()).unwrap();
        assert_eq!(durability.record.last.map_or(0, |last| last.index), index - 1);
        write(&mut durability, index);
    }
}

#[test]
fn a_torn_slot_leaves_the_one_before() {
    let disk = MemoryDisk::new();
    let mut durability = new(&disk);
    write(&mut durability, 1);
    write(&mut durability, 2);
    disk.fail_after(0);
    durability.record.last = Some(Position { term: 1, index: 3 });
    assert!(durability.rotate_journal().is_err());
    disk.crash(0);
    let mut durability = DurabilityLog::open(Arc::new(disk.clone())).unwrap();
    assert_eq!(durability.record.last, Some(Position { term: 1, index: 2 }));
    // The damaged slot is the one that is written next.
    write(&mut durability, 4);
    let durability = DurabilityLog::open(Arc::new(disk)).unwrap();
    assert_eq!(durability.record.last, Some(Position { term: 1, index: 4 }));
}

#[test]
fn an_older_version_is_named() {
    let disk = MemoryDisk::new();
    new(&disk);
    disk.write_slot(Slot::B, &encode_checked_as(1, &(7u64, None::<VoteRecord>))).unwrap();
    let Err(OpenError::Format(why)) = DurabilityLog::open(Arc::new(disk)) else { panic!("opened") };
    assert!(why.contains("version 1, this build reads versions 2 and 3"), "{why}");
}

/// The first frame of all is written before anything is acknowledged.
#[test]
fn from_the_first_open_on_a_frame_must_be_there() {
    let disk = MemoryDisk::new();
    let mut durability = new(&disk);
    let blank = durability.record.journal.blank(0);
    disk.write_journal(0, &blank).unwrap();
    assert!(DurabilityLog::open(Arc::new(disk.clone())).is_ok());
    durability.begin().unwrap();
    assert!(DurabilityLog::open(Arc::new(disk.clone())).is_ok());
    disk.write_journal(0, &blank).unwrap();
    let Err(OpenError::Damaged(why)) = DurabilityLog::open(Arc::new(disk)) else {
        panic!("opened")
    };
    assert!(why.contains("older than the durability record"), "{why}");
}

#[test]
fn two_damaged_slots_are_refused() {
    let disk = MemoryDisk::new();
    disk.write_slot(Slot::A, b"nonsense, twice over").unwrap();
    disk.write_slot(Slot::B, b"nonsense, twice over").unwrap();
    assert!(matches!(DurabilityLog::open(Arc::new(disk)), Err(OpenError::Damaged(_))));
}

#[test]
fn the_very_first_slot_may_be_torn() {
    let disk = MemoryDisk::new();
    let mut durability = DurabilityLog::open(Arc::new(disk.clone())).unwrap();
    disk.fail_after(1);
    assert!(durability.create(JOURNAL_BYTES).is_err());
    disk.crash(0);
    assert!(!DurabilityLog::open(Arc::new(disk)).unwrap().found);
}

/// Writes a frame with one block of this content.
fn write_frame(durability: &mut DurabilityLog, index: u64, block: &'static [u8]) -> bool {
    durability.record.last = Some(Position { term: 1, index });
    durability.write_frame(&[Bytes::from_static(block)]).unwrap()
}

#[test]
fn frames_count_after_the_newest_slot() {
    let disk = MemoryDisk::new();
    let open = || DurabilityLog::open(Arc::new(disk.clone())).unwrap();
    let mut durability = new(&disk);
    write(&mut durability, 1);
    assert!(write_frame(&mut durability, 2, b"two") && write_frame(&mut durability, 3, b"three"));
    let found = open();
    assert_eq!(found.slot_record.last, Some(Position { term: 1, index: 1 }));
    assert_eq!(found.record, durability.record);
    assert_eq!(found.blocks, [&b"two"[..], b"three"]);
    write(&mut durability, 4);
    let found = open();
    assert_eq!((&found.slot_record, &found.record), (&durability.record, &durability.record));
    assert!(found.blocks.is_empty());
}

#[test]
fn a_full_journal_says_so() {
    let mut durability = new(&MemoryDisk::new());
    write(&mut durability, 1);
    let mut frames = 0;
    while write_frame(&mut durability, 2 + frames, &[7; 100]) {
        frames += 1;
    }
    assert_eq!(frames, 256);
    write(&mut durability, 300);
    assert!(write_frame(&mut durability, 301, b"again"));
    assert!(!durability.write_frame(&[vec![0; JOURNAL_BYTES].into()]).unwrap());
}

#[test]
fn a_growing_journal_keeps_its_frames_through_a_power_cut_or_a_damaged_slot() {
    for writes in 0.. {
        let disk = MemoryDisk::new();
        let open = || DurabilityLog::open(Arc::new(disk.clone())).unwrap();
        let mut durability = open();
        durability.create(4096).unwrap();
        durability.allow_growth(4096);
        disk.fail_after(writes);
        let frames = std::iter::repeat_with(|| durability.write_frame(&["block".into()]));
        let acknowledged = frames.take_while(|written| matches!(written, Ok(true))).count();
        disk.crash(writes);
        assert!(open().blocks.len() >= acknowledged, "after {writes} writes");
        if acknowledged == GROWTH_FACTOR {
            for slot in [Slot::A, Slot::B] {
                disk.flip_slot(slot);
                assert_eq!(open().blocks.len(), acknowledged);
                disk.flip_slot(slot);
            }
            break;
        }
    }
}

#[test]
fn a_damaged_newest_slot_is_noticed_by_the_frames_after_it() {
    let disk = MemoryDisk::new();
    let mut durability = new(&disk);
    write(&mut durability, 1);
    write(&mut durability, 2);
    assert!(write_frame(&mut durability, 3, b"three"));
    disk.write_slot(Slot::A, b"nonsense").unwrap();
    let Err(OpenError::Damaged(why)) = DurabilityLog::open(Arc::new(disk)) else {
        panic!("opened")
    };
    assert!(why.contains("frame 3 is missing"), "{why}");
}

#[test]
fn a_record_fits_into_a_slot() {
    let position = Some(Position { term: u64::MAX, index: u64::MAX });
    let largest = Record {
        sequence: u64::MAX,
        vote: Some(VoteRecord { term: u64::MAX, committed: true, voted_for: u64::MAX }),
        last: position,
        chain: u64::MAX,
        base: u64::MAX,
        base_chain: u64::MAX,
        purged: position,
        checkpoint: Some(Pointer { last: position, generation: u64::MAX, checksum: u32::MAX }),
        journal: JournalRef { id: u64::MAX, bytes: u32::MAX, frame: u64::MAX },
        committed: position,
    };
    assert!(largest.encode().len() + LENGTH_BYTES <= RECORD_BYTES_MAX);
    const { assert!(RECORD_BYTES_MAX <= SLOT_BYTES) };
}

const GOLDEN: &[u8] = &[
    2, 94, 186, 20, 127, 53, 0, 0, 0, 3, 1, 4, 1, 2, 1, 4, 251, 232, 3, 253, 8, 7, 6, 5, 4, 3, 2,
    1, 251, 132, 3, 5, 1, 3, 251, 131, 3, 1, 1, 3, 251, 182, 3, 6, 252, 239, 190, 173, 222, 253,
    24, 23, 22, 21, 20, 19, 18, 17, 251, 0, 16, 2,
];
