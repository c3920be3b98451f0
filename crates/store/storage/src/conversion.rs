//! Converts a data directory from the *in-place layout* during a start.
//!
//! Release 0.1 wrote that layout, and releases up to 0.6 kept it below feature level 8. It has two
//! sled databases, which were updated in place: `log` and `state`, the checkpoint. Its journal and
//! its log blocks are today's, and its durability record lacks only the commit position.
//!
//! So recovery reads `log` like any sealed database: from a copy, and only up to the last entry
//! that the slot records. Everything that was acknowledged after that entry is in the journal.
//! Once the whole directory is verified, a start does this:
//!
//! ```text
//! step                                        a crash leaves
//! 1. copy the checkpoint to files             the old layout, and files that nothing points to
//! 2. fsync `log`                              the same
//! 3. rewrite both slots in today's format     the same record in either format
//! 4. recover as usual, pointing to the files  what a crash during any recovery leaves
//! 5. remove `state`                           a part of `state`, which nothing points to
//! ```
//!
//! Each start repeats the steps that are still due. Releases 0.2 to 0.6 converted the log before
//! the checkpoint, so steps 1 and 5 can also be due for a record in today's format.
//!
//! Invariants: sled never opens the original of either database; neither is changed while a slot
//! has the old format; release 0.1 refuses a directory as soon as one slot has today's.
//! Must not know the feature level: the layout does not depend on it.

use std::io;

use crate::{
    disk::{Directory, LOG, STATE},
    durability::{DurabilityLog, Layout},
    error::OpenError,
    format::decode_checked,
};

/// The key of the commit position in the `log` database of the in-place layout.
const COMMITTED_KEY: &[u8] = b"C";

/// Adds the commit position to a record of the in-place layout. Modifies nothing on disk.
pub(crate) fn read_committed(
    directory: &dyn Directory,
    durability: &mut DurabilityLog,
) -> Result<(), OpenError> {
    if durability.layout == Layout::InPlace
        && let Some(bytes) = directory.open_copy(LOG)?.get(COMMITTED_KEY)?
    {
        let committed = decode_checked(&bytes)
            .map_err(|error| OpenError::Damaged(format!("the committed position: {error}")))?;
        durability.slot_record.committed = committed;
        durability.record.committed = committed;
    }
    Ok(())
}

/// Makes the `log` database of the in-place layout the first sealed one: steps 2 and 3.
pub(crate) fn seal_log(
    directory: &dyn Directory,
    durability: &mut DurabilityLog,
) -> io::Result<()> {
    if durability.layout == Layout::InPlace {
        // A killed process leaves unsynced pages, which recovery has just relied on.
        directory.sync(LOG)?;
        durability.rewrite_slots()?;
        tracing::info!("converted the log to the append-only layout");
    }
    Ok(())
}

/// Removes the `state` database, if there is one: step 5. Recovery must have written its slot.
pub(crate) fn remove_state(
    directory: &dyn Directory,
    durability: &mut DurabilityLog,
) -> io::Result<()> {
    if directory.list("")?.iter().any(|name| name == STATE) {
        // The other slot may still point into the database.
        durability.rotate_journal()?;
        directory.remove(&[STATE.to_owned()])?;
        tracing::info!("converted the checkpoint to files, and removed the state database");
    }
    Ok(())
}
