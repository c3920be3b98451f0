//! Decides which messages of a batch a process gets ahead of their turn. Pure.
//!
//! Invariant: the messages in the pipeline have distinct keys. So each sees the state that its predecessor saved, and one that is
//! retried holds back the later ones of its key. A crash cannot be attributed to one of several messages, so the rest of the
//! batch then goes one at a time.

use crate::{flow::Work, message::Message};

/// Maximum size of the messages sent ahead in one refill; a pipe holds no more.
const BYTES_MAX: u64 = 64 << 10;

/// The pipelining state of one process object.
#[derive(Debug)]
pub(super) struct Pipeline {
    depth: usize,
    /// Whether messages without a key are ordered too, because they share a state.
    orders_keyless: bool,
    /// How many messages the process has been given, beginning with the current one.
    sent: usize,
    has_crashed: bool,
}

impl Pipeline {
    pub(super) fn new(depth: usize, orders_keyless: bool) -> Self {
        Self { depth, orders_keyless, sent: 0, has_crashed: false }
    }

    /// Advances to the first message of `rest`, the remainder of a batch, and refills the pipeline.
    /// `send` gives a message to the process, or declines.
    pub(super) fn advance(&mut self, rest: &[Work], mut send: impl FnMut(&Message) -> bool) {
        self.sent = self.sent.saturating_sub(1);
        self.has_crashed &= !rest.is_empty();
        // Refilled when half empty, so that one write carries several messages.
        if self.depth == 1 || self.has_crashed || self.sent > self.depth / 2 {
            return;
        }
        let mut bytes = 0;
        for Work { message, .. } in rest.iter().take(self.depth).skip(self.sent) {
            let is_ordered = self.orders_keyless || !message.key.is_empty();
            let must_wait =
                is_ordered && rest[..self.sent].iter().any(|it| it.message.key == message.key);
            bytes += message.size();
            if must_wait || bytes > BYTES_MAX || !send(message) {
                return;
            }
            self.sent += 1;
        }
    }

    /// Records a crash or timeout. Returns whether it can be attributed to the current message.
    pub(super) fn crashed(&mut self) -> bool {
        self.has_crashed = true;
        std::mem::take(&mut self.sent) <= 1
    }
}
