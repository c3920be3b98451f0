//! Checkpoints as immutable files.
//!
//! ```text
//! checkpoints/<number>.blocks    blocks, concatenated
//! checkpoints/<number>.manifest  a checksummed `Index`
//! ```

use std::{collections::BTreeSet, io, ops::Range, sync::Arc};

use bytes::Bytes;

use super::store::Name;
use crate::{
    disk::{CHECKPOINTS, Directory},
    durability::Pointer,
};

/// The first file number. The generations in the in-place layout's database have lower numbers.
pub(super) const FIRST_NUMBER: u64 = 1_000_000_000_000;

pub(super) struct Files(pub(super) Arc<dyn Directory>);

/// Returns whether a checkpoint is in files, and not in the database of the in-place layout.
pub(crate) fn is_in_files(pointer: &Pointer) -> bool {
    pointer.generation >= FIRST_NUMBER
}

impl Files {
    /// Writes an object. Durable when it returns.
    pub(super) fn write(&self, name: Name, parts: &[Bytes]) -> io::Result<()> {
        self.0.write(&path(name), parts)
    }

    /// Reads an object or a range of it. Returns `None` if the object is missing.
    pub(super) fn read(&self, name: Name, range: Option<Range<u64>>) -> io::Result<Option<Bytes>> {
        self.0.read(&path(name), range)
    }

    /// Removes objects, including those that were written partially or not at all.
    pub(super) fn remove(&self, names: &[Name]) -> io::Result<()> {
        let paths = names.iter().flat_map(|name| [path(*name), path(*name) + ".new"]);
        self.0.remove(&paths.collect::<Vec<_>>())
    }

    /// Removes all objects except `names`.
    pub(super) fn retain(&self, names: &BTreeSet<Name>) -> io::Result<()> {
        let used: BTreeSet<String> = names.iter().copied().map(path).collect();
        let found =
            self.0.list(CHECKPOINTS)?.into_iter().map(|name| format!("{CHECKPOINTS}/{name}"));
        // The directory may be a mount point that contains `lost+found`.
        let own = found
            .filter(|path| [".blocks", ".manifest", ".new"].iter().any(|end| path.ends_with(end)));
        let leftovers: Vec<String> = own.filter(|path| !used.contains(path)).collect();
        if leftovers.is_empty() { Ok(()) } else { self.0.remove(&leftovers) }
    }
}

fn path(name: Name) -> String {
    format!("{CHECKPOINTS}/{name}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{checkpoint::store::Index, format::encode_checked};

    #[test]
    fn golden_bytes() {
        let manifest = Bytes::from_static(b"m");
        let index = Index { blocks: vec![(7, 0), (7, 20)], sizes: vec![(7, 50)], manifest };
        let sealed = encode_checked(&index);
        assert_eq!((sealed[0], &sealed[9..]), (1, &b"\x02\x07\0\x07\x14\x01\x07\x32\x01m"[..]));
        assert_eq!(path(Name::Blocks(FIRST_NUMBER)), "checkpoints/1000000000000.blocks");
        assert_eq!(path(Name::Manifest(FIRST_NUMBER + 1)), "checkpoints/1000000000001.manifest");
    }
}
