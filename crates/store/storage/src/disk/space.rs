//! The free space of a data directory: a reserve file, and backpressure on the log.
//!
//! | free space plus the reserve file is below | effect |
//! | --- | --- |
//! | two floors and the next checkpoint | space is short: the log slows down |
//! | the protected space and the margin | a follower accepts no large entries that are committed without it |
//! | the protected space | the log and checkpoints wait |
//!
//! The floor is the most that a start can need: a copy of a full log database. The protected space
//! is the floor, plus a margin for deleting data after that start. The reserve file holds twice as
//! much, and gives up its upper half to writes that would not fit otherwise.
//!
//! Must not know about other members.

use std::{
    fs, io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use parking_lot::Mutex;
use quorate_core::{State, internal::store_quota};
use quorate_platform::disk_space;
use tokio::time::{Instant, sleep};

use super::{CHECKPOINTS, LOG, STATE, locked::COPIES, log_first, reserve::Reserve, sled::JOURNAL};

const MIB: u64 = 1 << 20;
/// Above this much spare space, no reserve file is allocated.
const PLENTY_BYTES: u64 = 4 << 30;
/// Headroom kept free in addition to each write, since sled writes whole segments.
const MARGIN_BYTES: u64 = 10 * MIB;
/// The same for a copy of any database but the first, which alone has large segments.
const SMALL_MARGIN_BYTES: u64 = 4 * MIB;
/// Headroom for the metadata of a file that sled does not write.
const METADATA_BYTES: u64 = 64 << 10;
/// The size of the reserve file on a large disk.
const RESERVE_BYTES_MAX: u64 = 4 * (JOURNAL_BYTES_MAX + MARGIN_BYTES);
/// The journal grows to at most the budget divided by this.
const DISK_PER_JOURNAL_BYTE: u64 = 32;
const JOURNAL_BYTES_MAX: u64 = 32 * MIB;
/// A checkpoint is due after the budget divided by this, in bytes of log.
const DISK_PER_LOG_BYTE: u64 = 16;
/// An entry of up to this size may be a delete, or keep a session alive.
const SMALL_BYTES_MAX: u64 = 4 << 10;
/// While space is short, the log grows at a rate that would use up the unprotected space in this time.
const DRAIN_TIME: Duration = Duration::from_secs(60);
const PAUSE_MAX: Duration = Duration::from_secs(5);
const RECHECK_INTERVAL: Duration = Duration::from_millis(10);

/// Tracks the space of one data directory. The default never runs short.
#[derive(Debug)]
pub struct Space {
    dir: PathBuf,
    /// `None` while the directory is not locked.
    reserve: Mutex<Option<Reserve>>,
    /// The free space plus the reserve file, in bytes.
    available: AtomicU64,
    /// The most that a measurement has found available.
    peak: AtomicU64,
    budget: AtomicU64,
    floor: AtomicU64,
    protected: AtomicU64,
    /// An upper bound of the next checkpoint's size, and how much of it is written.
    state_bytes: AtomicU64,
    drafted: AtomicU64,
    /// Whether the last checkpoint did not fit.
    is_blocked: AtomicBool,
    is_dispensable: AtomicBool,
    /// While space is short, no entry is admitted before this time.
    paused_until: Mutex<Option<Instant>>,
}

/// The result of [`Space::maintain`].
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct Measurement {
    /// The size of storage's files plus the free space.
    pub budget_bytes: u64,
    /// Whether space would be short even without any log.
    pub is_exhausted: bool,
    /// Whether the disk is far from full.
    pub is_plenty: bool,
}

/// The error for a checkpoint file that does not fit. No partial file remains, so the checkpoint
/// can be retried.
#[derive(Debug, thiserror::Error)]
#[error("not enough disk space for a checkpoint: {} MiB are available", .0 / MIB)]
pub(crate) struct NoSpace(u64);

impl NoSpace {
    pub(crate) fn caused(error: &io::Error) -> bool {
        error.get_ref().is_some_and(|cause| cause.is::<Self>())
    }
}

impl Default for Space {
    fn default() -> Self {
        Self::new(PathBuf::new())
    }
}

impl Space {
    pub(super) fn new(dir: PathBuf) -> Self {
        Self {
            dir,
            reserve: Mutex::default(),
            available: u64::MAX.into(),
            peak: 0.into(),
            budget: u64::MAX.into(),
            floor: 0.into(),
            protected: 0.into(),
            state_bytes: 0.into(),
            drafted: 0.into(),
            is_blocked: false.into(),
            is_dispensable: false.into(),
            paused_until: Mutex::default(),
        }
    }

    /// Returns whether this tracks a real directory that has been opened.
    pub fn is_tracked(&self) -> bool {
        self.budget.load(Relaxed) != u64::MAX
    }

    /// Measures the directory, and refills the reserve file as far as space allows. Blocks.
    ///
    /// # Errors
    /// Fails on an I/O error, or if the directory is closed.
    pub fn maintain(&self) -> io::Result<Measurement> {
        let measurement = self.measure()?;
        let mut reserve = self.reserve.lock();
        let reserve = reserve.as_mut().ok_or_else(super::closed)?;

        // The floor falls when another program takes space. That must not hand it the reserve too.
        let earlier = reserve.wanted.min(RESERVE_BYTES_MAX);
        let wanted = earlier.max(2 * (self.floor.load(Relaxed) + MARGIN_BYTES));
        reserve.wanted = if measurement.is_plenty { 0 } else { wanted };
        reserve.protected = self.protected.load(Relaxed);

        reserve.shrink(u64::MAX, reserve.wanted)?;
        self.refill(reserve);
        reserve.promised = 0;
        Ok(measurement)
    }

    fn refill(&self, reserve: &mut Reserve) {
        self.grow(reserve, reserve.promised.max(margin(reserve)));
    }

    fn grow(&self, reserve: &mut Reserve, headroom: u64) {
        if let Err(error) = self.refresh(reserve).and_then(|free| reserve.grow(free, headroom)) {
            tracing::debug!(%error, "cannot allocate the reserve file");
        }
    }

    /// Returns whether the log must shrink, so that the next checkpoint and the next start fit.
    pub fn is_short(&self) -> bool {
        self.available.load(Relaxed) < self.needed()
    }

    /// Returns the bytes of log after which a checkpoint is due on this disk.
    pub fn log_bytes_max(&self) -> u64 {
        (self.budget.load(Relaxed) / DISK_PER_LOG_BYTE).max(MIB)
    }

    /// Records whether a majority of the members has much more disk space than this one.
    pub fn set_dispensable(&self, is_dispensable: bool) {
        self.is_dispensable.store(is_dispensable, Relaxed);
    }

    /// Waits until a follower's log may grow by `bytes`. Returns immediately unless space is short.
    /// `is_committed` means that the other members have committed these entries, so no write waits
    /// for this member.
    pub async fn admit(&self, bytes: u64, is_committed: bool) {
        while self.is_short() && !self.try_admit(bytes, is_committed, Instant::now()) {
            sleep(RECHECK_INTERVAL).await;
        }
    }

    /// Applies backpressure for `bytes` of entries that are already in the log. A leader waits
    /// after appending, since a large entry that waited beforehand would block the deletes behind
    /// it.
    pub async fn pace(&self, bytes: u64) {
        while self.is_short() && !self.try_pace(bytes, 0, Instant::now()) {
            sleep(RECHECK_INTERVAL).await;
        }
    }

    fn try_admit(&self, bytes: u64, is_committed: bool, now: Instant) -> bool {
        if bytes <= SMALL_BYTES_MAX || !is_committed {
            return self.try_pace(bytes, 2 * bytes, now);
        }
        let above = MARGIN_BYTES + 2 * bytes;
        // A member that the quorum does not need saves its space for the checkpoint that it will be
        // sent.
        !self.is_dispensable.load(Relaxed) && self.try_pace(bytes, above, now)
    }

    /// Admits an entry if the pause after the previous one is over and more than `above` bytes are
    /// spare.
    fn try_pace(&self, bytes: u64, above: u64, now: Instant) -> bool {
        let spare = self.spare();
        let mut paused_until = self.paused_until.lock();
        if spare <= above || paused_until.is_some_and(|until| now < until) {
            return false;
        }
        let nanos = DRAIN_TIME.as_nanos() * u128::from(bytes) / u128::from(spare);
        let pause = u64::try_from(nanos).map_or(PAUSE_MAX, Duration::from_nanos);
        *paused_until = Some(now + pause.min(PAUSE_MAX));
        true
    }

    /// Returns how many bytes of the journal may be used.
    pub(crate) fn journal_bytes_max(&self) -> u64 {
        let bytes = self.budget.load(Relaxed) / DISK_PER_JOURNAL_BYTE / MIB * MIB;
        bytes.clamp(MIB, JOURNAL_BYTES_MAX)
    }

    /// Records the size of the state, an upper bound for the next checkpoint.
    pub(crate) fn note_state(&self, state: &State) {
        self.state_bytes.store(store_quota(state).used_bytes + state.history().bytes(), Relaxed);
    }

    /// Records that a checkpoint was completed or abandoned. `is_blocked` means that it did not
    /// fit.
    pub(crate) fn note_checkpoint(&self, is_blocked: bool) {
        self.drafted.store(0, Relaxed);
        self.is_blocked.store(is_blocked, Relaxed);
    }

    /// Records that `bytes` more of the checkpoint in progress are being written.
    pub(crate) fn note_draft(&self, bytes: u64) {
        self.drafted.fetch_add(bytes, Relaxed);
    }

    /// Fails if `bytes` of checkpoint data would leave too little space for the log.
    pub(crate) fn check_fits(&self, bytes: u64) -> io::Result<()> {
        if self.spare() < bytes + MIB { Err(self.no_space()) } else { Ok(()) }
    }

    pub(super) fn no_space(&self) -> io::Error {
        io::Error::new(io::ErrorKind::StorageFull, NoSpace(self.spare()))
    }

    /// Frees unprotected space for a write of `bytes`, and for what sled has buffered. If that is
    /// not enough, the write itself reports the error. Blocks.
    pub(super) fn release_reserve(&self, bytes: u64) {
        if let Some(reserve) = &mut *self.reserve.lock() {
            self.make_free(reserve, bytes + margin(reserve), reserve.protected);
        }
    }

    /// Like [`Self::release_reserve`], for a write to sled, which may reach the disk at any later time.
    pub(crate) fn release_for_sled(&self, bytes: u64) {
        if let Some(reserve) = &mut *self.reserve.lock() {
            reserve.is_sled_idle = false;
        }
        self.release_reserve(bytes);
    }

    /// Like [`Self::release_reserve`], without the margin, which another program could take each time.
    pub(super) fn release_exactly(&self, bytes: u64) {
        if let Some(reserve) = &mut *self.reserve.lock() {
            self.make_free(reserve, bytes + METADATA_BYTES, reserve.protected);
        }
    }

    /// Runs `copy`, which copies a database of `bytes`. It may use protected space, because a start
    /// removes all copies. Blocks.
    pub(super) fn lend<T>(&self, bytes: u64, copy: impl FnOnce() -> T) -> T {
        if let Some(reserve) = &mut *self.reserve.lock() {
            reserve.loans += 1;
            self.make_free(reserve, bytes + MARGIN_BYTES, 0);
        }
        let copied = copy();
        if let Some(reserve) = &mut *self.reserve.lock() {
            reserve.loans -= 1;
            self.refill(reserve);
        }
        copied
    }

    fn make_free(&self, reserve: &mut Reserve, bytes: u64, reserve_bytes_min: u64) {
        reserve.promised = reserve.promised.max(bytes);
        let missing = self.refresh(reserve).map(|free| bytes.saturating_sub(free));
        if let Err(error) = missing.and_then(|missing| reserve.shrink(missing, reserve_bytes_min)) {
            tracing::warn!(%error, "cannot free the reserve file");
        }
    }

    /// Refills the reserve file with the space of removed files, before another program takes it. Blocks.
    pub(super) fn note_removal(&self) {
        if let Some(reserve) = &mut *self.reserve.lock() {
            self.refill(reserve);
        }
    }

    /// Starts tracking the directory, which must be locked. Blocks.
    pub(super) fn open(&self) -> io::Result<()> {
        *self.reserve.lock() = Some(Reserve::open(&self.dir)?);
        // For the small files that a start writes.
        self.release_exactly(MIB);
        if let Err(error) = self.measure() {
            tracing::warn!(%error, "cannot measure the free disk space, so a full disk will stop this coordinator");
        }
        Ok(())
    }

    /// Takes back what the start has borrowed, so that a crash does not leave it to another program.
    /// All databases must be sealed. Blocks.
    pub(crate) fn note_start(&self) {
        if let Some(reserve) = &mut *self.reserve.lock() {
            reserve.promised = 0;
            reserve.is_sled_idle = true;
            reserve.protected = self.protected.load(Relaxed);
            self.refill(reserve);
        }
    }

    /// Returns the margin, and what a failed start has borrowed, to the reserve file. Blocks.
    pub(super) fn close(&self) {
        if let Some(mut reserve) = self.reserve.lock().take() {
            self.grow(&mut reserve, METADATA_BYTES);
        }
    }

    /// Returns the bytes that the log and checkpoints may use.
    fn spare(&self) -> u64 {
        self.available.load(Relaxed).saturating_sub(self.protected.load(Relaxed))
    }

    fn needed(&self) -> u64 {
        let checkpoint = self.state_bytes.load(Relaxed).saturating_sub(self.drafted.load(Relaxed));
        2 * self.floor.load(Relaxed) + checkpoint
    }

    fn measure(&self) -> io::Result<Measurement> {
        let mut own = 0;
        let mut log = 0;
        let mut largest = 0;
        let mut next_start = SMALL_MARGIN_BYTES;
        let device = fs::metadata(&self.dir)?.dev();
        // The directory may be a mount point that holds unrelated files.
        for entry in fs::read_dir(&self.dir)? {
            let name = entry?.file_name().to_string_lossy().into_owned();
            let bytes = || allocated(&self.dir.join(&name), device);
            match name.as_str() {
                JOURNAL | CHECKPOINTS | STATE | COPIES => own += bytes(),
                name if log_first(name).is_some() => {
                    let bytes = bytes();
                    let margin = if name == LOG { MARGIN_BYTES } else { SMALL_MARGIN_BYTES };
                    log += bytes;
                    largest = largest.max(bytes);
                    next_start = next_start.max(bytes + margin);
                }
                _ => {}
            }
        }

        let free = self.refresh(self.reserve.lock().as_ref().ok_or_else(super::closed)?)?;
        let budget_bytes = free.saturating_add(own + log);
        self.budget.store(budget_bytes, Relaxed);
        let floor = largest.max(2 * self.journal_bytes_max()) + MARGIN_BYTES;
        self.floor.store(floor, Relaxed);

        // A member that has started on the protected space needs some of it to delete data.
        let available = self.available.load(Relaxed);
        let peak = self.peak.fetch_max(available, Relaxed).max(available);
        self.protected.store((peak / 2).clamp(next_start, floor + MARGIN_BYTES), Relaxed);

        Ok(Measurement {
            budget_bytes,
            is_exhausted: available.saturating_add(log) < self.needed()
                || self.is_blocked.load(Relaxed),
            is_plenty: available > PLENTY_BYTES.saturating_add(self.needed()),
        })
    }

    /// Updates `available`, and returns the free space without the reserve file.
    fn refresh(&self, reserve: &Reserve) -> io::Result<u64> {
        let space = disk_space(&self.dir)?;
        // Some network and FUSE file systems report no size.
        let free = if space.total_bytes == 0 { u64::MAX / 2 } else { space.writable_bytes };
        self.available.store(free.saturating_add(reserve.bytes()), Relaxed);
        Ok(free)
    }
}

/// Returns the space that stays free beside the reserve file. Another program may take it.
fn margin(reserve: &Reserve) -> u64 {
    if reserve.is_sled_idle { MIB } else { MARGIN_BYTES }
}

/// Returns the bytes allocated to a file or folder on `device`. Files removed concurrently count as
/// 0.
fn allocated(path: &Path, device: u64) -> u64 {
    let Some(metadata) = fs::metadata(path).ok().filter(|it| it.dev() == device) else { return 0 };
    let entries = metadata.is_dir().then(|| fs::read_dir(path).ok()).flatten();
    let within = entries.into_iter().flatten().flatten().map(|it| allocated(&it.path(), device));
    metadata.blocks() * 512 + within.sum::<u64>()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_available(mib: u64) -> Space {
        Space {
            available: (mib * MIB).into(),
            floor: (20 * MIB).into(),
            protected: (30 * MIB).into(),
            state_bytes: (50 * MIB).into(),
            ..Space::default()
        }
    }

    #[test]
    fn the_next_checkpoint_is_kept_free_until_it_is_written() {
        assert!(!with_available(90).is_short() && !Space::default().is_short());
        let space = with_available(80);
        assert!(space.is_short());
        space.note_draft(10 * MIB);
        assert!(!space.is_short());
        assert!(space.check_fits(49 * MIB).is_ok());
        assert!(NoSpace::caused(&space.check_fits(50 * MIB).unwrap_err()));
    }

    #[test]
    fn a_short_disk_slows_the_log_and_stops_large_entries_first() {
        let (space, now) = (with_available(70), Instant::now());
        assert!(space.try_admit(MIB, true, now) && !space.try_admit(1, true, now));
        assert!(space.try_admit(MIB, true, now + Duration::from_secs(2)));
        let admits = |mib, is_dispensable| {
            [(MIB, true), (MIB, false), (100, true)].map(|(bytes, is_committed)| {
                let space = with_available(mib);
                space.set_dispensable(is_dispensable);
                space.try_admit(bytes, is_committed, now)
            })
        };
        assert_eq!(admits(43, false), [true; 3]);
        assert_eq!([admits(40, false), admits(70, true)], [[false, true, true]; 2]);
        assert_eq!(admits(31, false), [false, false, true]);
        assert_eq!(admits(30, false), [false; 3]);
    }
}
