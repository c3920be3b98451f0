//! Finds the rotated versions of a log among the files next to it.

use std::{
    cmp::Reverse,
    collections::BTreeSet,
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

use super::stat::Stat;

const COMPRESSED: [&str; 6] = [".gz", ".bz2", ".xz", ".zst", ".lz4", ".zip"];

/// A regular file in a log's directory.
#[derive(Debug, Clone)]
pub(super) struct Sibling {
    pub(super) path: PathBuf,
    pub(super) stat: Stat,
    /// For the name of a rotated version: its number, or 0 if it has a date instead.
    pub(super) rotation: Option<u16>,
}

impl Sibling {
    pub(super) fn open(&self) -> io::Result<File> {
        self.stat.open(&self.path)
    }
}

/// Lists the non-empty files next to a log and, if it is a symbolic link, next to its target.
/// Oldest first.
pub(super) fn siblings(log: &Path) -> Vec<Sibling> {
    let name = |path: &Path| path.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let target = log.is_symlink().then(|| fs::canonicalize(log).ok()).flatten();
    let mut found = Vec::new();
    for log in std::path::absolute(log).into_iter().chain(target) {
        // A log can be readable in a directory that cannot be listed.
        let entries = log.parent().and_then(|it| fs::read_dir(it).ok()).into_iter().flatten();
        let paths: BTreeSet<PathBuf> = entries.flatten().map(|it| it.path()).collect();
        for path in paths.iter().filter(|it| **it != log) {
            let own = name(path);
            let plain = uncompressed(&own);
            let is_being_compressed = plain != own && paths.contains(&path.with_file_name(plain));
            let stat = Stat::at(path).ok().filter(|it| it.is_file && it.length > 0);
            if let Some(stat) = stat.filter(|_| !is_being_compressed) {
                let rotation = rotation(&name(&log), plain);
                found.push(Sibling { path: path.clone(), stat, rotation });
            }
        }
    }
    found.sort_by_key(|it| (it.stat.modified, Reverse(it.rotation)));
    found
}

/// Strips the extension of a compression format.
pub(super) fn uncompressed(name: &str) -> &str {
    COMPRESSED.iter().find_map(|it| name.strip_suffix(it)).unwrap_or(name)
}

/// Parses [`Sibling::rotation`] from `name`. `app-2.log` is not a version of `app.log`: it may be
/// another program's.
pub(super) fn rotation(log: &str, name: &str) -> Option<u16> {
    let infix = || {
        let (stem, extension) = log.split_at(log.rfind('.')?);
        name.strip_prefix(stem)?.strip_suffix(extension)
    };
    let tag = name.strip_prefix(log).or_else(infix)?;
    let is_date = tag.starts_with(['.', '-', '_'])
        && tag.chars().all(|it| it.is_ascii_digit() || ".-_:TZ".contains(it))
        && tag.chars().filter(char::is_ascii_digit).count() >= 8;
    if is_date || tag == ".old" { Some(0) } else { tag.strip_prefix('.')?.parse().ok() }
}
