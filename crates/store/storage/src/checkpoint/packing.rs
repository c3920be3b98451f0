//! Chooses the files whose blocks a new checkpoint copies instead of sharing them. That bounds both the
//! unused bytes in files and the number of small files.

use std::collections::{BTreeMap, BTreeSet};

use super::store::Name;

/// Unused bytes are limited to the checkpoint's size divided by this, or to one file if that is
/// more.
const UNUSED_DIVISOR: u64 = 16;
/// Maximum number of shared files that are less than a quarter of the usual size.
const SMALL_FILES_MAX: usize = 16;

/// How many bytes of a file the new checkpoint uses.
#[derive(Debug, Clone, Copy)]
pub(super) struct Usage {
    pub(super) used: u64,
    pub(super) size: u64,
}

/// Returns the files to repack. Prefers the sparsest, which free the most space per copied byte.
pub(super) fn repacked(
    files: &BTreeMap<Name, Usage>,
    checkpoint_bytes: u64,
    file_bytes: u64,
) -> BTreeSet<Name> {
    let small = files.iter().filter(|(_, usage)| usage.size < file_bytes / 4);
    let mut chosen: BTreeSet<Name> = small.map(|(name, _)| *name).collect();
    if chosen.len() <= SMALL_FILES_MAX {
        chosen.clear();
    }
    let mut others: Vec<_> = files.iter().filter(|(name, _)| !chosen.contains(name)).collect();
    others.sort_by_key(|(_, usage)| usage.used * 1_024 / usage.size.max(1));
    let unused = |usage: &Usage| usage.size.saturating_sub(usage.used);
    let mut total: u64 = others.iter().map(|(_, usage)| unused(usage)).sum();
    for (name, usage) in others {
        if total <= file_bytes.max(checkpoint_bytes / UNUSED_DIVISOR) {
            break;
        }
        total -= unused(usage);
        chosen.insert(*name);
    }
    chosen
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chosen(files: &[(u64, u64)], checkpoint_bytes: u64) -> Vec<u64> {
        let named =
            (0..).zip(files).map(|(n, &(used, size))| (Name::Blocks(n), Usage { used, size }));
        repacked(&named.collect(), checkpoint_bytes, 100).into_iter().map(Name::number).collect()
    }

    #[test]
    fn the_sparsest_files_are_repacked_until_little_is_unused() {
        let files = [(100, 100), (10, 100), (60, 100), (30, 100)];
        assert_eq!(chosen(&files, 3_200), [0; 0]);
        assert_eq!(chosen(&files, 3_000), [1]);
        assert_eq!(chosen(&files, 200), [1, 3]);
    }

    #[test]
    fn small_files_are_merged_when_there_are_many() {
        assert_eq!(chosen(&[(5, 5); SMALL_FILES_MAX], 100), [0; 0]);
        assert_eq!(chosen(&[(5, 5); SMALL_FILES_MAX + 1], 100).len(), SMALL_FILES_MAX + 1);
    }
}
