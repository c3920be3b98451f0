//! An in-memory disk with simulated power loss, for tests and simulation.
//!
//! It provides only the guarantees of [`Disk`]: a crash keeps any subset of a database's unsynced
//! writes, and may tear the slot or journal range that was being written.

mod directory;

use std::{collections::BTreeMap, io, sync::Arc};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};

use self::directory::MemoryDirectory;
use super::{
    CHECKPOINTS, Database, Directory, Disk, KeyValue, LOG, SLOT_BYTES, STATE, Slot, log_first,
};
use crate::{error::OpenError, journal::SECTOR_BYTES};

type Map = BTreeMap<Vec<u8>, Bytes>;

/// An in-memory disk. A clone is a handle to the same disk, meant for a store: like everything
/// opened before a crash, it fails after the crash. The original handle keeps working.
#[derive(Default)]
pub struct MemoryDisk {
    disk_state: Arc<Mutex<DiskState>>,
    /// The crash count for which this handle is valid. `None`: always valid.
    crash_count: Option<u64>,
}

impl Clone for MemoryDisk {
    fn clone(&self) -> Self {
        Self {
            disk_state: self.disk_state.clone(),
            crash_count: Some(self.disk_state.lock().crash_count),
        }
    }
}

#[derive(Default)]
struct DiskState {
    /// Number of crashes so far. Handles from before the last crash fail.
    crash_count: u64,
    databases: BTreeMap<String, Contents>,
    slots: [Option<Bytes>; 2],
    journal: Option<Vec<u8>>,
    /// The journal write that was in flight at the power loss.
    torn: Option<(usize, Vec<u8>)>,
    files: BTreeMap<String, Bytes>,
    power: Power,
}

#[derive(Default, Clone, Copy)]
enum Power {
    #[default]
    On,
    /// The power fails after this many more writes.
    Failing(u64),
    Off,
}

#[derive(Default)]
struct Contents {
    durable: Map,
    current: Map,
    pending: Vec<(Vec<u8>, Bytes)>,
}

impl MemoryDisk {
    /// Creates an empty disk.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Simulates a power cycle. Each database keeps some of its unsynced writes, chosen by
    /// `seed`. Everything opened earlier fails from now on.
    pub fn crash(&self, seed: u64) {
        let mut disk_state = self.disk_state.lock();
        let disk_state = &mut *disk_state;
        disk_state.crash_count += 1;
        disk_state.power = Power::On;
        let mut draw = seed;
        if let (Some((offset, bytes)), Some(journal)) =
            (disk_state.torn.take(), &mut disk_state.journal)
        {
            journal.resize(journal.len().max(offset + bytes.len()), 0);
            for (number, sector) in bytes.chunks(SECTOR_BYTES).enumerate() {
                draw = mix(draw);
                if draw.is_multiple_of(2) {
                    let at = offset + number * SECTOR_BYTES;
                    journal[at..at + sector.len()].copy_from_slice(sector);
                }
            }
        }
        for contents in disk_state.databases.values_mut() {
            draw = mix(draw);
            let pending = std::mem::take(&mut contents.pending);
            let kept = usize::try_from(draw % (pending.len() as u64 + 1)).unwrap_or(0);
            for (key, value) in pending.into_iter().take(kept) {
                draw = mix(draw);
                if !draw.is_multiple_of(4) {
                    contents.durable.insert(key, value);
                }
            }
            contents.current = contents.durable.clone();
        }
    }

    /// Returns whether the power failed during a journal write, which the next crash will tear.
    #[must_use]
    pub fn tears_frame(&self) -> bool {
        self.disk_state.lock().torn.is_some()
    }

    /// Cuts the power after `writes` more writes (keys, syncs, slots, frames, files). The
    /// in-place write in flight is torn, and all operations fail until [`Self::crash`].
    pub fn fail_after(&self, writes: u64) {
        self.disk_state.lock().power = Power::Failing(writes);
    }

    /// Locks the disk. Fails if this handle predates the last crash.
    fn live(&self) -> io::Result<MutexGuard<'_, DiskState>> {
        let disk_state = self.disk_state.lock();
        if self.crash_count.is_some_and(|crash_count| crash_count != disk_state.crash_count) {
            return Err(ended());
        }
        Ok(disk_state)
    }

    /// Opens a database, and creates it if it is missing.
    ///
    /// # Errors
    /// Fails if the disk has no power.
    pub fn open(&self, name: &str) -> Result<Arc<dyn Database>, OpenError> {
        let mut disk_state = self.live()?;
        disk_state.powered()?;
        disk_state.databases.entry(name.to_owned()).or_default();
        let (name, crash_count) = (name.to_owned(), disk_state.crash_count);
        Ok(Arc::new(MemoryDatabase { disk_state: self.disk_state.clone(), name, crash_count }))
    }

    /// Removes a key from a database, for corruption tests.
    pub fn lose_key(&self, name: &str, key: &[u8]) {
        if let Some(contents) = self.disk_state.lock().databases.get_mut(name) {
            contents.current.remove(key);
            contents.durable.remove(key);
        }
    }

    /// Flips a bit in a slot, for corruption tests.
    pub fn flip_slot(&self, slot: Slot) {
        if let Some(bytes) = &mut self.disk_state.lock().slots[slot as usize] {
            let mut damaged = bytes.to_vec();
            damaged[12] ^= 1;
            *bytes = damaged.into();
        }
    }

    /// Flips a bit in the journal, for corruption tests. Returns false, and changes nothing, if the
    /// byte is zero or does not exist.
    pub fn flip_journal(&self, byte: usize, bit: u8) -> bool {
        let mut disk_state = self.disk_state.lock();
        let byte = disk_state.journal.as_mut().and_then(|journal| journal.get_mut(byte));
        match byte.filter(|byte| **byte != 0) {
            Some(byte) => *byte ^= 1 << (bit % 8),
            None => return false,
        }
        true
    }

    /// Flips a bit in the log (`"log"`), the checkpoints (`"state"`) or another database, for
    /// corruption tests. Returns false if there is no such byte.
    pub fn flip(&self, name: &str, byte: usize, bit: u8) -> bool {
        let disk_state = &mut *self.disk_state.lock();
        let mut skip = byte;
        let mut flip = |value: &mut Bytes| {
            let Some(rest) = skip.checked_sub(value.len()) else {
                let mut bytes = value.to_vec();
                bytes[skip] ^= 1 << (bit % 8);
                *value = bytes.into();
                return true;
            };
            skip = rest;
            false
        };
        for (found, contents) in &mut disk_state.databases {
            let is_meant = found == name || (name == LOG && log_first(found).is_some());
            if is_meant && contents.current.values_mut().any(&mut flip) {
                contents.durable = contents.current.clone();
                return true;
            }
        }
        let mut files =
            disk_state.files.iter_mut().filter(|(path, _)| path.starts_with(CHECKPOINTS));
        name == STATE && files.any(|(_, bytes)| flip(bytes))
    }
}

impl DiskState {
    /// Counts one write. Fails if the power is off or the write budget is used up.
    fn spend(&mut self) -> io::Result<()> {
        match self.power {
            Power::On => Ok(()),
            Power::Failing(left) if left > 0 => {
                self.power = Power::Failing(left - 1);
                Ok(())
            }
            Power::Failing(_) | Power::Off => {
                self.power = Power::Off;
                Err(off())
            }
        }
    }

    fn powered(&self) -> io::Result<()> {
        if matches!(self.power, Power::Off) { Err(off()) } else { Ok(()) }
    }
}

fn ended() -> io::Error {
    io::Error::other("opened before the power was lost")
}

fn off() -> io::Error {
    io::Error::other("the disk has no power")
}

/// One step of splitmix64 (Steele, Lea, Flood: Fast Splittable Pseudorandom Number Generators).
fn mix(seed: u64) -> u64 {
    let mut z = seed.wrapping_add(0x9e37_79b9_7f4a_7c15);
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

impl Disk for MemoryDisk {
    fn directory(&self) -> Result<Arc<dyn Directory>, OpenError> {
        let crash_count = Some(self.live()?.crash_count);
        Ok(Arc::new(MemoryDirectory::new(Self {
            disk_state: self.disk_state.clone(),
            crash_count,
        })))
    }

    fn exists(&self, name: &str) -> io::Result<bool> {
        Ok(self.live()?.databases.contains_key(name))
    }

    fn read_slot(&self, slot: Slot) -> io::Result<Option<Bytes>> {
        let disk_state = self.live()?;
        disk_state.powered()?;
        Ok(disk_state.slots[slot as usize].clone())
    }

    fn write_slot(&self, slot: Slot, bytes: &[u8]) -> io::Result<()> {
        let mut disk_state = self.live()?;
        let mut whole = vec![0; SLOT_BYTES];
        whole[..bytes.len()].copy_from_slice(bytes);
        let was_on = disk_state.powered().is_ok();
        let spent = disk_state.spend();
        if spent.is_err() {
            if was_on {
                whole[bytes.len() / 2..].fill(0xa5);
                disk_state.slots[slot as usize] = Some(whole.into());
            }
            return spent;
        }
        disk_state.slots[slot as usize] = Some(whole.into());
        Ok(())
    }

    fn read_journal(&self) -> io::Result<Option<Bytes>> {
        let disk_state = self.live()?;
        disk_state.powered()?;
        Ok(disk_state.journal.as_deref().map(Bytes::copy_from_slice))
    }

    fn create_journal(&self, content: &[u8]) -> io::Result<()> {
        let mut disk_state = self.live()?;
        let was_on = disk_state.powered().is_ok();
        let spent = disk_state.spend();
        let written = if spent.is_ok() { content.len() } else { content.len() * 2 / 3 };
        if was_on {
            disk_state.journal = Some(content[..written].to_vec());
        }
        spent
    }

    fn write_journal(&self, offset: usize, bytes: &[u8]) -> io::Result<()> {
        let mut disk_state = self.live()?;
        let was_on = disk_state.powered().is_ok();
        let spent = disk_state.spend();
        if spent.is_err() {
            if was_on {
                disk_state.torn = Some((offset, bytes.to_vec()));
            }
            return spent;
        }
        let journal = disk_state.journal.as_mut().filter(|journal| offset <= journal.len());
        let journal = journal.ok_or_else(|| io::Error::other("outside of the journal"))?;
        journal.resize(journal.len().max(offset + bytes.len()), 0);
        journal[offset..][..bytes.len()].copy_from_slice(bytes);
        Ok(())
    }

    fn read_file(&self, name: &str) -> io::Result<Option<Bytes>> {
        let disk_state = self.live()?;
        disk_state.powered()?;
        Ok(disk_state.files.get(name).cloned())
    }

    fn write_file(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        let mut disk_state = self.live()?;
        disk_state.spend()?;
        disk_state.files.insert(name.to_owned(), Bytes::copy_from_slice(bytes));
        Ok(())
    }
}

struct MemoryDatabase {
    disk_state: Arc<Mutex<DiskState>>,
    name: String,
    crash_count: u64,
}

impl MemoryDatabase {
    /// Counts one write. A handle from before the last crash fails without using up the budget.
    fn spend(&self) -> io::Result<()> {
        self.with(|_| ())?;
        self.disk_state.lock().spend()
    }

    fn with<T>(&self, use_it: impl FnOnce(&mut Contents) -> T) -> io::Result<T> {
        let mut disk_state = self.disk_state.lock();
        disk_state.powered()?;
        if disk_state.crash_count != self.crash_count {
            return Err(ended());
        }
        match disk_state.databases.get_mut(&self.name) {
            Some(contents) => Ok(use_it(contents)),
            None => Err(io::Error::other("no such database")),
        }
    }
}

impl Database for MemoryDatabase {
    fn put(&self, key: &[u8], value: Bytes) -> io::Result<()> {
        self.spend()?;
        self.with(|contents| {
            contents.current.insert(key.to_vec(), value.clone());
            contents.pending.push((key.to_vec(), value));
        })
    }

    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        self.with(|contents| contents.current.get(key).cloned())
    }

    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> io::Result<Vec<KeyValue>> {
        self.with(|contents| {
            let range = contents.current.range(from.to_vec()..to.to_vec());
            range.take(limit).map(|(k, v)| (Bytes::copy_from_slice(k), v.clone())).collect()
        })
    }

    fn sync(&self) -> io::Result<()> {
        self.spend()?;
        self.with(|contents| contents.durable.extend(contents.pending.drain(..)))
    }

    fn close(&self) {}
}
