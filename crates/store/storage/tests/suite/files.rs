//! The files of a data directory.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use xxhash_rust::xxh3::xxh3_64;

/// Every file that holds data, relative to the directory and in order.
pub(crate) fn files(dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for name in names(dir) {
        if dir.join(&name).is_dir() {
            found.extend(files(&dir.join(&name)).iter().map(|file| Path::new(&name).join(file)));
        } else if name != "lock" {
            found.push(name.into());
        }
    }
    found
}

pub(crate) fn names(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name());
    let mut names: Vec<String> = entries.map(|name| name.into_string().unwrap()).collect();
    names.sort();
    names
}

/// The databases of the log, oldest first.
pub(crate) fn logs(dir: &Path) -> Vec<String> {
    names(dir).into_iter().filter(|name| name.starts_with("log")).collect()
}

/// A hash of each file.
pub(crate) fn hashes(dir: &Path) -> BTreeMap<PathBuf, u64> {
    let hash = |file: &Path| xxh3_64(&fs::read(dir.join(file)).unwrap());
    files(dir).into_iter().map(|file| (file.clone(), hash(&file))).collect()
}

pub(crate) fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for name in names(from) {
        let (from, to) = (from.join(&name), to.join(&name));
        if from.is_dir() {
            copy(&from, &to);
        } else {
            fs::copy(from, to).unwrap();
        }
    }
}

pub(crate) fn remove(path: &Path) {
    if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) }.unwrap();
}

pub(crate) fn change(path: PathBuf, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(&path).unwrap();
    change(&mut bytes);
    fs::write(path, bytes).unwrap();
}

/// Where the file holds anything: sled's file may be mostly zeros.
pub(crate) fn used(file: &Path) -> Vec<u64> {
    let bytes = fs::read(file).unwrap();
    (0u64..).zip(bytes).filter(|(_, byte)| *byte != 0).map(|(at, _)| at).collect()
}
