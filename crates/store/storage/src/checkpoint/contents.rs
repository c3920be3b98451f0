//! Decoded block contents, ready to be added to a state.

use std::sync::Arc;

use bytes::Bytes;
use quorate_core::{
    Event,
    store::checkpoint::{Builder, Mismatch},
};

use super::{
    block::{self, Item, damaged},
    manifest::{BlockRef, Span},
};
use crate::error::CheckpointError;

/// The items of consecutive blocks.
#[derive(Default)]
pub(super) struct Contents {
    records: Vec<Item>,
    events: Vec<Arc<Event>>,
}

impl Contents {
    pub(super) fn decode(
        described: &[BlockRef],
        blocks: &[Bytes],
    ) -> Result<Self, CheckpointError> {
        let mut contents = Self::default();
        for (described, block) in described.iter().zip(blocks) {
            match described.span {
                Span::Records { .. } => block::records(block, |record| {
                    contents.records.push(record);
                    Ok(())
                })?,
                Span::Events { .. } => block::events(block, |event| {
                    contents.events.push(event);
                    Ok(())
                })?,
            };
        }
        Ok(contents)
    }

    pub(super) fn add_to(self, builder: &mut Builder) -> Result<(), CheckpointError> {
        self.records
            .into_iter()
            .try_for_each(|(key, it)| builder.record(key, it))
            .map_err(mismatch)?;
        self.events.into_iter().try_for_each(|event| builder.event(event)).map_err(mismatch)
    }
}

/// Creates the error for blocks that do not produce the state that their manifest describes.
pub(super) fn mismatch(error: Mismatch) -> CheckpointError {
    damaged(error.to_string())
}
