//! Checkpoints in the `state` database, as the released versions read and write them.
//!
//! Used while the cluster can still roll back to such a version, and on a disk without a directory.
//!
//! ```text
//! b <number u64> -> one block
//! m <number u64> -> the numbers of a generation's blocks, and its manifest
//! ```

use std::{collections::BTreeSet, io, ops::Range, sync::Arc};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::store::{Index, Medium, Name};
use crate::{
    disk::{Batch, Database},
    format::{FormatError, decode_checked, encode_checked},
    fragment,
};

/// Number of blocks between two syncs, which bounds sled's unsynced data.
const SYNCED_TOGETHER: u64 = 32;

pub(super) struct StateDatabase(pub(super) Arc<dyn Database>);

#[derive(Serialize, Deserialize)]
struct Stored {
    ids: Vec<u64>,
    manifest: Bytes,
}

impl StateDatabase {
    /// Deletes the keys in a range for which `is_kept` returns false.
    fn delete(&self, keys: Range<Vec<u8>>, is_kept: impl Fn(&[u8]) -> bool) -> io::Result<()> {
        let Range { start: mut from, end } = keys;
        loop {
            let page = self.0.scan(&from, &end, 16)?;
            let Some((last, _)) = page.last() else { return Ok(()) };
            from = [last, &[0][..]].concat();
            for (key, _) in page.iter().filter(|(key, _)| !is_kept(key)) {
                self.0.apply(Batch { changes: vec![(key.to_vec(), None)] })?;
            }
        }
    }
}

impl Medium for StateDatabase {
    fn packs_blocks(&self) -> bool {
        false
    }

    fn write(&self, name: Name, parts: &[Bytes]) -> io::Result<()> {
        let mut batch = Batch::default();
        fragment::put(&mut batch, &key(name), &parts.concat())?;
        batch.apply_singly(&*self.0)?;
        match name {
            Name::Blocks(number) if !number.is_multiple_of(SYNCED_TOGETHER) => Ok(()),
            Name::Blocks(_) | Name::Manifest(_) => self.0.sync(),
        }
    }

    /// The range is always the whole value, which is one block.
    fn read(&self, name: Name, _: Option<Range<u64>>) -> io::Result<Option<Bytes>> {
        fragment::get(&*self.0, &key(name))
    }

    fn remove(&self, names: &[Name]) -> io::Result<()> {
        let pieces = |name| key(name)..[key(name), vec![u8::MAX; 3]].concat();
        names.iter().try_for_each(|name| self.delete(pieces(*name), |_| false))
    }

    fn retain(&self, names: &BTreeSet<Name>) -> io::Result<()> {
        let used: BTreeSet<Vec<u8>> = names.iter().copied().map(key).collect();
        let is_used = |piece: &[u8]| piece.get(..9).is_some_and(|key| used.contains(key));
        self.delete(vec![b'b']..vec![b'n'], is_used)
    }

    fn encode(&self, Index { blocks, manifest, .. }: Index) -> Vec<u8> {
        encode_checked(&Stored { ids: blocks.into_iter().map(|(id, _)| id).collect(), manifest })
    }

    fn decode(&self, bytes: &[u8]) -> Result<Index, FormatError> {
        let Stored { ids, manifest } = decode_checked(bytes)?;
        let blocks = ids.into_iter().map(|id| (id, 0)).collect();
        Ok(Index { blocks, sizes: Vec::new(), manifest })
    }
}

fn key(name: Name) -> Vec<u8> {
    let prefix = match name {
        Name::Blocks(_) => b"b",
        Name::Manifest(_) => b"m",
    };
    [&prefix[..], &name.number().to_be_bytes()].concat()
}
