//! Checkpoints as immutable files.
//!
//! ```text
//! checkpoints/<number>.blocks    blocks, concatenated
//! checkpoints/<number>.manifest  a checksummed `Index`
//! ```

use std::{collections::BTreeSet, io, ops::Range, sync::Arc};

use bytes::Bytes;

use super::store::{Index, Medium, Name};
use crate::{
    disk::{CHECKPOINTS, Directory},
    format::{FormatError, decode_checked, encode_checked},
};

/// The first file number. Database values use lower numbers, so a generation's number identifies
/// its medium.
pub(super) const FIRST_NUMBER: u64 = 1_000_000_000_000;

pub(super) struct Files(pub(super) Arc<dyn Directory>);

impl Medium for Files {
    fn packs_blocks(&self) -> bool {
        true
    }

    fn write(&self, name: Name, parts: &[Bytes]) -> io::Result<()> {
        self.0.write(&path(name), parts)
    }

    fn read(&self, name: Name, range: Option<Range<u64>>) -> io::Result<Option<Bytes>> {
        self.0.read(&path(name), range)
    }

    fn remove(&self, names: &[Name]) -> io::Result<()> {
        let paths = names.iter().flat_map(|name| [path(*name), path(*name) + ".new"]);
        self.0.remove(&paths.collect::<Vec<_>>())
    }

    fn retain(&self, names: &BTreeSet<Name>) -> io::Result<()> {
        let used: BTreeSet<String> = names.iter().copied().map(path).collect();
        let found =
            self.0.list(CHECKPOINTS)?.into_iter().map(|name| format!("{CHECKPOINTS}/{name}"));
        // The directory may be a mount point that contains `lost+found`.
        let own = found
            .filter(|path| [".blocks", ".manifest", ".new"].iter().any(|end| path.ends_with(end)));
        let leftovers: Vec<String> = own.filter(|path| !used.contains(path)).collect();
        if leftovers.is_empty() { Ok(()) } else { self.0.remove(&leftovers) }
    }

    fn encode(&self, index: Index) -> Vec<u8> {
        encode_checked(&index)
    }

    fn decode(&self, bytes: &[u8]) -> Result<Index, FormatError> {
        decode_checked(bytes)
    }
}

fn path(name: Name) -> String {
    format!("{CHECKPOINTS}/{name}")
}

#[cfg(test)]
mod tests {
    use super::*;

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
