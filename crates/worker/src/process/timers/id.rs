//! The ids of a process's self-addressed messages.
//!
//! Bits 32 to 63 encode their kind, so that a dead letter is still a firing when it is retried.
//! Outputs and a source's messages can have those bits by chance, and are distinguished by their
//! hops and origin.

use xxhash_rust::xxh3::xxh3_128;

use super::table::Slot;
use crate::message::{Message, MessageId};

const KIND_MASK: u128 = 0xffff_ffff << 32;
const FIRING: u128 = 0x7469_6d65 << 32;
const EXPIRY: u128 = 0x6578_7069 << 32;

impl Message {
    /// Returns the timer's name if this message is the firing of a timer
    /// ([`Output::set_timer`](crate::Output::set_timer)), otherwise `None`. A firing has the
    /// timer's key, and its name as data.
    #[must_use]
    pub fn timer(&self) -> Option<&str> {
        str::from_utf8(self.is_own(FIRING).then_some(&self.data)?).ok()
    }

    /// Returns whether the message only deletes an expired value.
    pub(super) fn is_expiry(&self) -> bool {
        self.is_own(EXPIRY)
    }

    fn is_own(&self, kind: u128) -> bool {
        self.id.0 & KIND_MASK == kind && self.hops == u32::from(self.origin.is_retry())
    }
}

/// Creates a slot for a timer that `parent` sets. Its firing will have the same id scheme.
pub(super) fn new_slot(parent: MessageId) -> Slot {
    let slot = MessageId(rand::random());
    if parent.is_stable() { slot.into_stable() } else { slot }
}

pub(super) fn of_firing(slot: Slot, at_ms: u64) -> MessageId {
    let hash = xxh3_128([slot.0, at_ms.into()].map(u128::to_le_bytes).as_flattened());
    let id = MessageId(hash & !KIND_MASK | FIRING);
    if slot.is_stable() { id.into_stable() } else { id }
}

pub(super) fn of_expiry(key: &[u8]) -> MessageId {
    MessageId(xxh3_128(key) & !KIND_MASK | EXPIRY).into_stable()
}
