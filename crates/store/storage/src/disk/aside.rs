//! Archives and replaces the data in a directory, never while a coordinator uses it.
//!
//! Everything happens inside the directory, which may be a mount point, have a read-only parent, or hold other files.
//!
//! ```text
//! new.partial   is being written           a crash keeps the old data
//! new.ready     is committed               the old data moves to removed.partial, which becomes removed-N
//! new.moving    the old data is archived   the new data moves into the directory
//! ```
//!
//! Invariant: a process that takes the directory's lock first finishes any committed replacement,
//! so it finds either all of the old data or all of the new.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    time::Duration,
};

use quorate_platform::private;

use super::{
    CHECKPOINTS, STATE,
    locked::{COPIES, lock_all, remove},
    log_first,
    reserve::Reserve,
    sled::{if_found, sync_dir, sync_with_parent, with_path_context},
};
use crate::error::OpenError;

/// The file with the ids of the clusters that this member's cluster has replaced.
pub const FORMER_CLUSTERS: &str = "former-clusters";
/// The file that describes the origin of a restored or recovered cluster.
pub const LINEAGE: &str = "lineage";
/// The file with the rival clusters that this member has yielded to.
pub const RIVALRY: &str = "rivalry";
/// Everything that storage keeps in a data directory, besides the log databases and the lock.
const ENTRIES: [&str; 12] = [
    STATE,
    CHECKPOINTS,
    COPIES,
    "durability",
    "journal",
    "identity",
    "identity.copy",
    "confirmations",
    "removal",
    FORMER_CLUSTERS,
    LINEAGE,
    RIVALRY,
];
const LOCK: &str = "lock";
/// The archive that is being filled. While it exists, the data directory is incomplete.
const PARTIAL_ARCHIVE: &str = "removed.partial";
const ARCHIVE_PREFIX: &str = "removed-";
const NEW_PARTIAL: &str = "new.partial";
const NEW_READY: &str = "new.ready";
const NEW_MOVING: &str = "new.moving";
/// Size of the write that tests access: enough for the small files that a command adds.
const TRIAL_BYTES: usize = 16 << 10;

/// The locked data directory of a stopped coordinator. Dropping it discards uncommitted new data.
#[derive(Debug)]
pub struct DataDir {
    dir: PathBuf,
    _locks: Vec<File>,
}

impl DataDir {
    /// Locks a directory, which is created if it is missing, and checks that this user can write to it and move its data.
    ///
    /// # Errors
    /// [`OpenError::Locked`] if a coordinator is using the directory. Also fails on an I/O error.
    pub fn lock(dir: &Path) -> Result<Self, OpenError> {
        with_path_context(dir, || {
            private::create_dir_all(dir)?;
            private::options().open(dir.join(LOCK)).map(drop)
        })?;
        let locked = Self { dir: dir.to_owned(), _locks: lock(dir)?.unwrap_or_default() };
        finish_replacement(dir)?;
        Reserve::discard(dir)?;
        locked.check_access()?;
        Ok(locked)
    }

    /// Returns the directory's path.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.dir
    }

    /// Returns the identity of the member whose data this is. `None`: there is none, or it cannot be read.
    #[must_use]
    pub fn identity(&self) -> Option<crate::NodeIdentity> {
        let disk = super::SledDisk::new(&self.dir, super::SledOptions::default()).ok()?;
        crate::identity::read(&disk).ok().flatten()
    }

    /// Returns whether opening the directory would convert it, after which its release may no longer read it.
    #[must_use]
    pub fn needs_conversion(&self) -> bool {
        self.dir.join(super::STATE).is_dir()
    }

    /// Copies the directory's contents to `to`.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub fn copy_to(&self, to: &Path) -> io::Result<()> {
        with_path_context(to, || super::locked::copy(&self.dir, to))
    }

    /// Moves the data, and the `other` files, into a new subdirectory `removed-N`, and returns its
    /// path. Returns `None` if there is nothing to move.
    ///
    /// # Errors
    /// Fails on an I/O error. Calling it again resumes the move.
    pub fn archive(&self, other: &[&str]) -> io::Result<Option<PathBuf>> {
        archive(&self.dir, other)
    }

    /// Returns the subdirectory in which to stage the data for [`DataDir::commit`].
    #[must_use]
    pub fn staging(&self) -> PathBuf {
        self.dir.join(NEW_PARTIAL)
    }

    /// Replaces the data with the staged data, which must be durable. Returns the archive of the old data, if there was any.
    ///
    /// # Errors
    /// Fails on an I/O error. If the replacement was already committed, the next start finishes it.
    pub fn commit(self) -> io::Result<Option<PathBuf>> {
        rename(&self.staging(), &self.dir.join(NEW_READY))?;
        finish_replacement(&self.dir)
    }

    fn check_access(&self) -> io::Result<()> {
        let trial = self.staging();
        let user = with_path_context(&self.dir, || {
            let mut file = private::create_file(&trial)?;
            file.write_all(&[0; TRIAL_BYTES])?;
            file.sync_all()?;
            Ok(file.metadata()?.uid())
        })?;
        remove(&trial)?;
        for name in data_in(&self.dir, &[])? {
            // Moving a directory changes its `..`, which needs write permission.
            let path = self.dir.join(name);
            let found = path.symlink_metadata()?;
            let write_bits = if found.uid() == user { 0o200 } else { 0o022 };
            if found.is_dir() && user != 0 && found.mode() & write_bits == 0 {
                let message = format!("{} is not writable by user {user}", path.display());
                return Err(io::Error::new(io::ErrorKind::PermissionDenied, message));
            }
        }
        Ok(())
    }
}

impl Drop for DataDir {
    fn drop(&mut self) {
        // On failure, the next holder of the lock retries and reports the error.
        let _ = remove(&self.staging());
    }
}

/// Returns whether a directory holds a member's data. Modifies nothing.
///
/// # Errors
/// Fails on an I/O error.
pub fn holds_member(dir: &Path) -> io::Result<bool> {
    let marks = ["identity", "identity.copy", NEW_READY, NEW_MOVING];
    Ok(names_in(dir)?.iter().any(|name| marks.contains(&name.as_str())))
}

/// Returns whether a directory is missing, or holds only `lost+found`, archives, the `other` files,
/// and what a coordinator writes before it becomes a member. Modifies nothing.
///
/// # Errors
/// Fails on an I/O error.
pub fn is_vacant(dir: &Path, other: &[&str]) -> io::Result<bool> {
    let is_known = |name: &String| {
        is_data(name, other)
            || name.starts_with(ARCHIVE_PREFIX)
            || ["lost+found", LOCK, NEW_PARTIAL, PARTIAL_ARCHIVE].contains(&name.as_str())
    };
    Ok(!holds_member(dir)? && names_in(dir)?.iter().all(is_known))
}

/// Durably marks the data in a directory for [`finish_archive`].
///
/// # Errors
/// Fails on an I/O error.
pub fn begin_archive(dir: &Path) -> io::Result<()> {
    private::create_dir_all(&dir.join(PARTIAL_ARCHIVE))?;
    sync_dir(dir)
}

/// Moves marked data, and the `other` files, into a new subdirectory `removed-N`, and returns its
/// path, or `None` if nothing is marked. Call it before opening the storage, to resume after a
/// crash.
///
/// # Errors
/// [`OpenError::Locked`] if a coordinator is using the data. Also fails on an I/O error.
pub fn finish_archive(dir: &Path, other: &[&str]) -> Result<Option<PathBuf>, OpenError> {
    if !dir.join(PARTIAL_ARCHIVE).try_exists()? {
        return Ok(None);
    }
    let _locks = lock(dir)?;
    Ok(archive(dir, other)?)
}

/// Finishes a committed replacement, and discards an uncommitted one. The caller holds the lock.
pub(super) fn finish_replacement(dir: &Path) -> io::Result<Option<PathBuf>> {
    let (ready, moving) = (dir.join(NEW_READY), dir.join(NEW_MOVING));
    remove(&dir.join(NEW_PARTIAL))?;
    let mut archived = None;
    if ready.try_exists()? {
        sync_dir(dir)?;
        archived = archive(dir, &[])?;
        rename(&ready, &moving)?;
    }
    if moving.try_exists()? {
        sync_dir(dir)?;
        for name in names_in(&moving)?.iter().filter(|name| *name != LOCK) {
            rename(&moving.join(name), &dir.join(name))?;
        }
        sync_with_parent(&moving)?;
        remove(&moving)?;
        sync_dir(dir)?;
    }
    Ok(archived)
}

fn archive(dir: &Path, other: &[&str]) -> io::Result<Option<PathBuf>> {
    let (partial, names) = (dir.join(PARTIAL_ARCHIVE), data_in(dir, other)?);
    if names.is_empty() && !partial.try_exists()? {
        return Ok(None);
    }
    begin_archive(dir)?;
    for name in names {
        rename(&dir.join(&name), &partial.join(&name))?;
    }
    sync_with_parent(&partial)?;
    let numbered = |number: u64| dir.join(format!("{ARCHIVE_PREFIX}{number}"));
    let mut number = 1;
    while numbered(number).try_exists()? {
        number += 1;
    }
    rename(&partial, &numbered(number))?;
    sync_dir(dir)?;
    Ok(Some(numbered(number)))
}

fn is_data(name: &str, other: &[&str]) -> bool {
    ENTRIES.contains(&name) || other.contains(&name) || log_first(name).is_some()
}

fn data_in(dir: &Path, other: &[&str]) -> io::Result<Vec<String>> {
    Ok(names_in(dir)?.into_iter().filter(|name| is_data(name, other)).collect())
}

/// Lists a directory. A missing directory counts as empty.
fn names_in(dir: &Path) -> io::Result<Vec<String>> {
    let entries = if_found(fs::read_dir(dir))?.into_iter().flatten();
    entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
}

fn rename(from: &Path, to: &Path) -> io::Result<()> {
    #[cfg(test)]
    tests::crash_point()?;
    with_path_context(from, || fs::rename(from, to))
}

/// Renames a data directory without modifying its contents, and returns the new path. Returns
/// `None` if the directory is missing or empty.
///
/// # Errors
/// [`OpenError::Locked`] if a coordinator is using the directory. Also fails on an I/O error.
pub fn set_aside(dir: &Path, suffix: &str) -> Result<Option<PathBuf>, OpenError> {
    let Some(_locks) = lock(dir)? else { return Ok(None) };
    let dir = dir.canonicalize()?;
    let mut name = dir.file_name().unwrap_or_default().to_owned();
    name.push(suffix);
    let aside = dir.with_file_name(name);
    if aside.try_exists()? {
        let message = format!("{} already exists", aside.display());
        return Err(io::Error::new(io::ErrorKind::AlreadyExists, message).into());
    }
    fs::rename(&dir, &aside)?;
    sync_with_parent(&aside)?;
    private::create_dir(&dir)?;
    sync_with_parent(&dir)?;
    Ok(Some(aside))
}

/// Checks that no coordinator is using a data directory.
///
/// # Errors
/// [`OpenError::Locked`] if the directory is in use. Also fails on an I/O error.
pub fn check_unused(dir: &Path) -> Result<(), OpenError> {
    lock(dir).map(drop)
}

/// Takes the locks that a coordinator would hold. Returns `None` if the directory is missing or
/// empty.
fn lock(dir: &Path) -> Result<Option<Vec<File>>, OpenError> {
    let mut entries = match fs::read_dir(dir) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error.into()),
    };
    if entries.next().is_none() {
        return Ok(None);
    }
    sync_dir(dir)?;
    let locked = || OpenError::Locked { path: dir.to_owned(), waited: Duration::ZERO };
    lock_all(dir)?.ok_or_else(locked).map(Some)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;
    use crate::disk::{Disk, SledDisk, SledOptions};

    thread_local! {
        static RENAMES_LEFT: Cell<usize> = const { Cell::new(usize::MAX) };
    }

    pub(super) fn crash_point() -> io::Result<()> {
        let left = RENAMES_LEFT.get().checked_sub(1).ok_or_else(|| io::Error::other("crash"))?;
        RENAMES_LEFT.set(left);
        Ok(())
    }

    #[test]
    fn after_a_crash_at_any_step_a_start_finds_the_old_data_or_the_new() {
        let files = ["identity", "durability", "journal", "checkpoints/1"];
        let fill = |dir: &Path, content: &str| {
            fs::create_dir_all(dir.join("checkpoints")).unwrap();
            files.iter().for_each(|name| fs::write(dir.join(name), content).unwrap());
        };
        let holds = |dir: &Path, content: &str| {
            files.iter().all(|name| fs::read_to_string(dir.join(name)).unwrap() == content)
        };
        for renames in 0.. {
            let dir = tempfile::tempdir().unwrap();
            let dir = dir.path();
            fill(dir, "old");
            fs::write(dir.join("removal"), "old").unwrap();
            fs::create_dir(dir.join("lost+found")).unwrap();
            let locked = DataDir::lock(dir).unwrap();
            fill(&locked.staging(), "new");
            RENAMES_LEFT.set(renames);
            let is_done = locked.commit().is_ok();
            assert!(holds_member(dir).unwrap() && !is_vacant(dir, &[]).unwrap());
            // The first start crashes too.
            let start = || SledDisk::new(dir, SledOptions::default()).unwrap().directory();
            RENAMES_LEFT.set(1);
            drop(start());
            RENAMES_LEFT.set(usize::MAX);
            drop(start().unwrap());

            let mut names = names_in(dir).unwrap();
            names.retain(|name| !files.contains(&name.as_str()));
            names.sort();
            if renames == 0 {
                assert!(holds(dir, "old"));
                assert_eq!(names, ["checkpoints", "lock", "lost+found", "removal"]);
            } else {
                assert!(holds(dir, "new") && holds(&dir.join("removed-1"), "old"), "{renames}");
                assert_eq!(names, ["checkpoints", "lock", "lost+found", "removed-1"]);
            }
            if is_done {
                break;
            }
        }
    }

    #[test]
    fn an_archive_resumes_after_a_crash_and_leaves_foreign_files() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        for number in 1..=2 {
            let log = crate::disk::log_name(7);
            for name in ["identity", "journal", "founding", "host.db", "log.1", &log] {
                fs::write(dir.join(name), name).unwrap();
            }
            assert_eq!(finish_archive(dir, &["founding"]).unwrap(), None, "nothing is marked");
            begin_archive(dir).unwrap();
            fs::rename(dir.join("journal"), dir.join(PARTIAL_ARCHIVE).join("journal")).unwrap();
            let archive = finish_archive(dir, &["founding"]).unwrap().unwrap();
            assert_eq!(archive, dir.join(format!("removed-{number}")));
            assert_eq!(fs::read_dir(archive).unwrap().count(), 4);
            assert!(dir.join("log.1").exists());
            assert!(dir.join("host.db").exists() && !dir.join("identity").exists());
        }
    }

    #[test]
    fn a_directory_is_set_aside_whole_unless_it_is_in_use() {
        let parent = tempfile::tempdir().unwrap();
        let dir = parent.path().join("node3");
        assert_eq!(set_aside(&dir, ".lost").unwrap(), None, "nothing is there");
        let disk = SledDisk::new(&dir, SledOptions::default()).unwrap();
        assert_eq!(set_aside(&dir, ".lost").unwrap(), None, "nothing is in it");
        let directory = disk.directory().unwrap();
        directory.create("log").unwrap().close();
        disk.write_file("identity", b"who").unwrap();
        let refused = set_aside(&dir, ".lost").unwrap_err();
        assert!(matches!(refused, OpenError::Locked { .. }), "{refused}");
        assert!(dir.join("identity").exists());
        directory.close();

        let aside = set_aside(&dir, ".lost").unwrap().unwrap();
        assert_eq!(fs::read(aside.join("identity")).unwrap(), b"who");
        assert!(aside.join("log/db").exists());
        assert_eq!(fs::read_dir(&dir).unwrap().count(), 0, "an empty one is in its place");
        fs::write(dir.join("identity"), b"again").unwrap();
        set_aside(&dir, ".lost").expect_err("what was set aside before is never replaced");
        assert!(dir.join("identity").exists());
    }
}
