//! Sets a data directory aside: whole, under another name, never while somebody uses it.
//!
//! An archive does the same within the directory, which may be a mount point or hold other files.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use quorate_platform::private;

use super::{
    CHECKPOINTS, STATE,
    locked::{COPIES, lock_all},
    log_first,
    sled::{sync_dir, sync_with_parent},
};
use crate::error::OpenError;

/// Everything that storage keeps in a data directory, besides the log databases and the lock.
const ENTRIES: [&str; 9] = [
    STATE,
    CHECKPOINTS,
    COPIES,
    "durability",
    "journal",
    "identity",
    "identity.copy",
    "confirmations",
    "removal",
];
/// The archive that is being filled. While it exists, the data directory is incomplete.
const PARTIAL_ARCHIVE: &str = "removed.partial";

/// Durably marks the data in a directory for [`finish_archive`].
///
/// # Errors
/// Of the disk.
pub fn begin_archive(dir: &Path) -> io::Result<()> {
    private::create_dir_all(&dir.join(PARTIAL_ARCHIVE))?;
    sync_dir(dir)
}

/// Moves marked data, and the `other` files, into a new subdirectory `removed-N`, and returns its
/// path. None: nothing is marked. Call it before opening the storage: it resumes after a crash.
///
/// # Errors
/// [`OpenError::Locked`] when a coordinator uses the data; of the disk.
pub fn finish_archive(dir: &Path, other: &[&str]) -> Result<Option<PathBuf>, OpenError> {
    let partial = dir.join(PARTIAL_ARCHIVE);
    if !partial.try_exists()? {
        return Ok(None);
    }
    let _locks = lock(dir)?;
    for entry in fs::read_dir(dir)?.collect::<io::Result<Vec<_>>>()? {
        let name = entry.file_name();
        let Some(name) = name.to_str() else { continue };
        if ENTRIES.contains(&name) || other.contains(&name) || log_first(name).is_some() {
            fs::rename(dir.join(name), partial.join(name))?;
        }
    }
    sync_with_parent(&partial)?;
    let numbered = |number: u64| dir.join(format!("removed-{number}"));
    let mut number = 1;
    while numbered(number).try_exists()? {
        number += 1;
    }
    fs::rename(&partial, numbered(number))?;
    sync_dir(dir)?;
    Ok(Some(numbered(number)))
}

/// Renames a data directory and gives its new name, or None when there is none or nothing is in
/// it. Nothing in it is changed.
///
/// # Errors
/// [`OpenError::Locked`] when a coordinator uses it; of the disk.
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

/// Fails when a coordinator uses a data directory.
///
/// # Errors
/// [`OpenError::Locked`]; of the disk.
pub fn check_unused(dir: &Path) -> Result<(), OpenError> {
    lock(dir).map(drop)
}

/// Takes the locks that a coordinator would hold. None: nothing is there.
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
    use super::*;
    use crate::disk::{Disk, SledDisk, SledOptions};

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
        let database = disk.open("log").unwrap();
        disk.write_file("identity", b"who").unwrap();
        let refused = set_aside(&dir, ".lost").unwrap_err();
        assert!(matches!(refused, OpenError::Locked { .. }), "{refused}");
        assert!(dir.join("identity").exists());
        database.close();
        drop(database);

        let aside = set_aside(&dir, ".lost").unwrap().unwrap();
        assert_eq!(fs::read(aside.join("identity")).unwrap(), b"who");
        assert!(aside.join("log/db").exists());
        assert_eq!(fs::read_dir(&dir).unwrap().count(), 0, "an empty one is in its place");
        fs::write(dir.join("identity"), b"again").unwrap();
        set_aside(&dir, ".lost").expect_err("what was set aside before is never replaced");
        assert!(dir.join("identity").exists());
    }
}
