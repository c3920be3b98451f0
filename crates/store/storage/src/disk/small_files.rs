//! Repairs sled's regenerable files: `conf`, which holds three constants, and `snap.*`, which
//! speeds up opening.
//!
//! sled treats corruption in them as a corrupt database, although all data is in its file `db`:
//! without a `snap.*` it scans that file, and it recreates a missing `conf`. So corrupt files are
//! renamed before opening. The data is checked for completeness afterwards, against the durability
//! record.
//!
//! Invariants: nothing is touched while a process has the database open; corrupt files are never
//! deleted.

use std::{
    fs::{self, File},
    io,
    path::Path,
};

use quorate_platform::try_lock;

use super::sled::sync_dir;

/// Suffix of files that sled has not finished writing.
const UNFINISHED: &str = ".generating";
/// Prefix of sled's snapshot files.
const SNAPSHOT: &str = "snap.";
const CONF: &str = "conf";
/// Prefix for renamed corrupt files. A suffix would not do: sled uses any name that begins with
/// `snap.`.
const DAMAGED: &str = "damaged.";
/// Size of a snapshot's trailer: length and checksum.
const SNAPSHOT_END: usize = 12;
/// Size of the checksum at the end of `conf`.
const CONF_END: usize = 4;

/// Renames corrupt files, and removes partial files left by a full disk or a crash.
pub(super) fn tidy(path: &Path) -> io::Result<()> {
    let file = match File::open(path.join("db")) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error),
    };
    // A process that has the database open may be writing one of these files.
    if !try_lock(&file)? {
        return Ok(());
    }
    let mut snapshots = Vec::new();
    for entry in fs::read_dir(path)? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        if name.starts_with(SNAPSHOT) {
            if name.ends_with(UNFINISHED) {
                fs::remove_file(path.join(name))?;
            } else {
                snapshots.push(name);
            }
        }
    }
    if is_damaged(&path.join(CONF), CONF_END)? {
        quarantine(path, CONF)?;
    }
    // sled reads the newest snapshot. Older ones may refer to data that was overwritten since.
    if let Some(newest) = snapshots.iter().max()
        && is_damaged(&path.join(newest), SNAPSHOT_END)?
    {
        for name in &snapshots {
            quarantine(path, name)?;
        }
    }
    Ok(())
}

/// Returns whether a file fails its trailing checksum, which does not cover the last `end` bytes.
fn is_damaged(file: &Path, end: usize) -> io::Result<bool> {
    let bytes = match fs::read(file) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        Err(error) => return Err(error),
    };
    let Some((covered, rest)) = bytes.len().checked_sub(end).map(|at| bytes.split_at(at)) else {
        return Ok(true);
    };
    Ok(covered.is_empty() || !rest.ends_with(&crc32fast::hash(covered).to_le_bytes()))
}

fn quarantine(path: &Path, name: &str) -> io::Result<()> {
    let aside = path.join(format!("{DAMAGED}{name}"));
    fs::rename(path.join(name), &aside)?;
    tracing::warn!(
        file = %path.join(name).display(), kept_as = %aside.display(),
        "a database file is corrupt; rebuilding it from the others"
    );
    sync_dir(path)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::{
        Database, SledOptions,
        engine::{Engine, Role, SledDatabase},
    };

    fn open(dir: &Path) -> SledDatabase {
        Engine::new(SledOptions::default()).open(&dir.join("log"), Role::AppendOnly).unwrap()
    }

    /// Overwrites enough for sled to use its segments again.
    fn fill(dir: &Path, round: u8) {
        let database = open(dir);
        for pass in 0..60_u8 {
            for key in 0..20_u8 {
                database.put(&[b'b', pass % 3, key], vec![round ^ key; 30_000].into()).unwrap();
            }
        }
        database.put(b"Small", vec![round; 10].into()).unwrap();
        database.sync().unwrap();
        database.close();
    }

    #[test]
    fn a_flipped_bit_in_a_small_file_loses_nothing() {
        let dir = tempfile::tempdir().unwrap();
        (1..4).for_each(|round| fill(dir.path(), round));
        let log = dir.path().join("log");
        let named = |beginning: &str| {
            let entries = fs::read_dir(&log).unwrap().map(|entry| entry.unwrap().file_name());
            let mut names = entries.map(|name| name.to_string_lossy().into_owned());
            names.find(|name| name.starts_with(beginning)).expect("sled wrote it")
        };
        let contents = || {
            let database = open(dir.path());
            let rows = database.scan(b"b", b"c", 1_000).unwrap();
            let small = database.get(b"Small").unwrap();
            database.close();
            (rows, small)
        };
        let before = contents();
        assert_eq!((before.0.len(), before.1.clone()), (60, Some(vec![3; 10].into())));
        for beginning in [CONF, SNAPSHOT] {
            for at in [0, 9, 30] {
                let name = named(beginning);
                let mut bytes = fs::read(log.join(&name)).unwrap();
                bytes[at] ^= 4;
                fs::write(log.join(&name), bytes).unwrap();
                assert!(contents() == before, "{name}, byte {at}");
                assert!(log.join(format!("{DAMAGED}{name}")).exists(), "{name}, byte {at}");
            }
        }
    }
}
