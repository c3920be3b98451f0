//! Rewrites a disk as an older release would have left it after the same work, even after a crash.
//!
//! No code of the product writes these layouts, so this module spells out their bytes.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use quorate_storage::{
    Disk, Executor,
    disk::{Directory, Slot},
};
use serde::{Deserialize, Serialize};

use crate::{
    checkpoint::blocks,
    support::{Store, small},
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OldLayout {
    /// The databases `log` and `state`, and records of version 2.
    InPlace,
    /// What releases 0.2 to 0.6 had halfway through their conversion: today's log, and `state`.
    LogConverted,
}

pub(crate) const OLD_LAYOUTS: [OldLayout; 2] = [OldLayout::InPlace, OldLayout::LogConverted];

const PIECE_BYTES: usize = 64 << 10;
const SECTOR_BYTES: usize = 512;
/// Where the record begins in a frame: after the sector's header, and its own length.
const RECORD_AT: usize = 27 + 4;
/// The number of the one checkpoint in `state`.
const GENERATION: u64 = 1;

/// The values of a database, as stored: each begins with its length, and may be incomplete.
type Values = BTreeMap<Vec<u8>, Vec<u8>>;
type Position = Option<(u64, u64)>;

/// A durability record of version 2. Version 3 adds the commit position.
#[derive(Serialize, Deserialize)]
struct Record {
    sequence: u64,
    vote: Option<(u64, bool, u64)>,
    last: Position,
    chain: u64,
    base: u64,
    base_chain: u64,
    purged: Position,
    checkpoint: Option<(Position, u64, u32)>,
    journal: (u64, u32, u64),
}

/// Rewrites a disk that was started at least once, and is not in use.
pub(crate) async fn rewrite(disk: Arc<dyn Disk>, executor: Executor, layout: OldLayout) {
    let mut slots = [Slot::A, Slot::B].map(|slot| disk.read_slot(slot).unwrap().unwrap().to_vec());
    let mut journal = disk.read_journal().unwrap().unwrap().to_vec();
    let mut databases = read_logs(&*disk.directory().unwrap());
    // This start changes what was read above.
    let state = read_checkpoint(disk.clone(), executor).await;

    let mut commits = BTreeMap::new();
    for slot in &mut slots {
        commits.extend(rewrite_record(slot, layout));
    }
    for sector in journal.as_chunks_mut::<SECTOR_BYTES>().0 {
        let is_first = sector[13..21] != [0; 8] && sector[21..23] == [0; 2];
        if is_first {
            commits.extend(rewrite_record(&mut sector[RECORD_AT..], layout));
            let sum = crc32fast::hash(&sector[4..]);
            sector[..4].copy_from_slice(&sum.to_le_bytes());
        }
    }
    let mut committed = None;
    if layout == OldLayout::InPlace {
        databases = BTreeMap::from([("log".to_owned(), merge(databases))]);
        committed = commits.pop_last().map(|(_, committed)| committed);
    }
    databases.insert("state".to_owned(), state);

    let directory = disk.directory().unwrap();
    let files = directory.list("checkpoints").unwrap().into_iter();
    let mut gone: Vec<_> = files.map(|name| format!("checkpoints/{name}")).collect();
    gone.extend(directory.list("").unwrap().into_iter().filter(|name| name.starts_with("log")));
    gone.push("checkpoints".to_owned());
    directory.remove(&gone).unwrap();
    for (name, values) in databases {
        let database = directory.create(&name).unwrap();
        for (key, value) in values {
            for (number, piece) in (0_u16..).zip(value.chunks(PIECE_BYTES)) {
                let key = [&key[..], &number.to_be_bytes()].concat();
                database.put(&key, Bytes::copy_from_slice(piece)).unwrap();
            }
        }
        if name == "log"
            && let Some(committed) = committed
        {
            database.put(b"C", checked(1, &committed).into()).unwrap();
        }
        database.sync().unwrap();
        database.close();
    }
    disk.write_journal(0, &journal).unwrap();
    disk.write_slot(Slot::A, &slots[0]).unwrap();
    disk.write_slot(Slot::B, &slots[1]).unwrap();
}

fn read_logs(directory: &dyn Directory) -> BTreeMap<String, Values> {
    let mut logs = BTreeMap::new();
    for name in directory.list("").unwrap().into_iter().filter(|name| name.starts_with("log")) {
        let mut values = Values::new();
        let copy = directory.open_copy(&name).unwrap();
        for (key, piece) in copy.scan(b"b", b"c", usize::MAX).unwrap() {
            values.entry(key[..9].to_vec()).or_default().extend(piece);
        }
        logs.insert(name, values);
    }
    logs
}

/// Returns the values of `state`.
async fn read_checkpoint(disk: Arc<dyn Disk>, executor: Executor) -> Values {
    let store = Store::open_with(disk, small(), executor).unwrap();
    let mut values = Values::new();
    if let Some(checkpoint) = store.checkpoints.current().unwrap() {
        let mut blocks = blocks(&checkpoint).await;
        let manifest = blocks.remove(0).to_vec();
        let numbers: Vec<u64> = (GENERATION + 1..).take(blocks.len()).collect();
        for (number, block) in numbers.iter().zip(blocks) {
            values.insert(key(b'b', *number), with_length(&block));
        }
        values.insert(key(b'm', GENERATION), with_length(&checked(1, &(numbers, manifest))));
    }
    store.storage.close().await;
    values
}

/// Rewrites the record with which `bytes` begin, unless it is torn. Returns its sequence number and
/// its commit position.
fn rewrite_record(bytes: &mut [u8], layout: OldLayout) -> Option<(u64, Position)> {
    let (mut record, committed): (Record, Position) =
        bincode::serde::decode_from_slice(&bytes[9..], bincode::config::standard()).ok()?.0;
    if !bytes.starts_with(&checked(3, &(&record, committed))) {
        return None;
    }
    if let Some((_, generation, _)) = &mut record.checkpoint {
        *generation = GENERATION;
    }
    let old = match layout {
        OldLayout::InPlace => checked(2, &record),
        OldLayout::LogConverted => checked(3, &(&record, committed)),
    };
    // It is not longer than before, and readers ignore what follows it.
    bytes[..old.len()].copy_from_slice(&old);
    Some((record.sequence, committed))
}

/// Joins the databases of a log. What was truncated from the last one stays, as after a crash.
fn merge(logs: BTreeMap<String, Values>) -> Values {
    let mut merged = Values::new();
    for (name, values) in logs {
        let first = name.strip_prefix("log.").map_or(0, |first| first.parse().unwrap());
        merged.split_off(&key(b'b', first));
        if let Some(mut last) = merged.last_entry() {
            shorten(last.get_mut(), first);
        }
        merged.extend(values);
    }
    merged
}

/// Removes the entries from index `end` on from a stored log block, if it is complete.
fn shorten(value: &mut Vec<u8>, end: u64) {
    let Some(block) = value.get(4..).filter(|block| *value == with_length(block)) else { return };
    let number = |at: usize| u32::from_le_bytes(block[at..at + 4].try_into().unwrap());
    let first = u64::from_le_bytes(block[5..13].try_into().unwrap());
    let count = number(21).min(u32::try_from(end - first).unwrap());
    let length = (0..count).fold(25, |at, _| at + 13 + number(at + 9) as usize);

    let mut block = block[..length].to_vec();
    block[21..25].copy_from_slice(&count.to_le_bytes());
    let sum = crc32fast::hash(&block[5..]);
    block[1..5].copy_from_slice(&sum.to_le_bytes());
    *value = with_length(&block);
}

fn key(prefix: u8, number: u64) -> Vec<u8> {
    [&[prefix][..], &number.to_be_bytes()].concat()
}

fn with_length(bytes: &[u8]) -> Vec<u8> {
    [&u32::try_from(bytes.len()).unwrap().to_le_bytes(), bytes].concat()
}

/// Encodes a value behind its version, checksum and length.
fn checked(version: u8, value: &impl Serialize) -> Vec<u8> {
    let rest =
        with_length(&bincode::serde::encode_to_vec(value, bincode::config::standard()).unwrap());
    let sum = crc32fast::hash(&[&[version][..], &rest].concat());
    [&[version][..], &sum.to_le_bytes(), &rest].concat()
}
