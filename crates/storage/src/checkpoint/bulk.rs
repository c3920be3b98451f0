//! Writes and deletes many values under consecutive keys, so that sled writes each of them once.
//!
//! sled writes a node with all its values again when it splits (at 17 keys), when it merges, and at
//! every tenth change: four times the data for values that are put and deleted in order. So keys are
//! made and removed while their values are empty, and each value has an empty piece after its last one.
//! A node then holds at most five values, which are filled and emptied within ten changes.
//!
//! A crash may leave any part of a value, so nothing may refer to one that is written or deleted.

use std::io;

use bytes::Bytes;

use crate::{
    disk::{Batch, Database},
    fragment,
};

/// The key of a value, and the number of its pieces.
pub(super) type Extent = (Vec<u8>, u16);

/// Writes values whose keys ascend.
pub(super) fn write(db: &dyn Database, values: &[(Vec<u8>, &Bytes)]) -> io::Result<()> {
    for (key, value) in values {
        empty(db, key, fragment::pieces(value.len()).saturating_add(1))?;
    }
    for (key, value) in values {
        let mut batch = Batch::default();
        fragment::put(&mut batch, key, value)?;
        batch.apply_singly(db)?;
    }
    Ok(())
}

/// Deletes values.
pub(super) fn delete(db: &dyn Database, values: &[Extent]) -> io::Result<()> {
    let mut batch = Batch::default();
    for (key, pieces) in values {
        empty(db, key, *pieces)?;
        fragment::delete(&mut batch, key, pieces.saturating_add(1));
    }
    batch.apply_singly(db)
}

/// Puts a node's worth of empty pieces under a key. Values after it are then not written again whenever
/// keys are added before it.
pub(super) fn separate(db: &dyn Database, key: &[u8]) -> io::Result<()> {
    empty(db, key, 16)
}

fn empty(db: &dyn Database, key: &[u8], pieces: u16) -> io::Result<()> {
    let mut batch = Batch::default();
    (0..pieces).for_each(|number| batch.put(fragment::piece_key(key, number), Bytes::new()));
    batch.apply_singly(db)
}
