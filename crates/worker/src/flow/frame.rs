//! The frames that two workers exchange about the edges between them.
//!
//! ```text
//!  sender                                    receiver
//!    Open (edge, both epochs, first sequence number) -->
//!    <-- Accept (edge, highest number received)
//!    Batch (messages) -->
//!    <-- Progress (acknowledgements, failures, responses)
//!    <-- Close (the receiver restarts or moves)
//!    Closed (all progress was received), Open -->
//! ```
//!
//! An open that cannot be accepted yet stays pending at the receiver, which may learn of its own
//! partition later than the sender. A repeated accept tells the sender where to resume.
//!
//! A caller responds to each accept with an empty batch, whose `after` is the highest number that it
//! retains. So the receiver knows when a redelivery is complete.

use bytes::Bytes;
use quorate_core::{Epoch, Name};

use crate::message::{Cause, Message};

/// Identifies one run of a process or caller. A restart gets a new id.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RunId(pub u64);

/// The sending end of an edge.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Sender {
    /// A process of the same network.
    Process(Name),
    /// A caller outside the network.
    Caller(RunId),
}

/// Identifies an edge on a link. Chosen by the sender, and never reused on that link.
pub type Handle = u32;

/// The unit of transmission on a link. Its parts are applied in the order of the fields.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Frame {
    /// From the receiver: edges that it has accepted.
    pub accepts: Vec<Accept>,
    /// From the receiver: acknowledgements, failures and responses.
    pub progress: Vec<Progress>,
    /// From the receiver: edges that the sender must close and reopen.
    pub closes: Vec<Handle>,
    /// From the sender: edges that it has closed, after applying all their progress.
    pub closed: Vec<Handle>,
    /// From the sender: requests to open edges.
    pub opens: Vec<Open>,
    /// From the sender: messages.
    pub batches: Vec<Batch>,
}

impl Frame {
    /// Returns whether the frame carries nothing.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// A request to open an edge.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Open {
    /// The handle of the edge on this link.
    pub handle: Handle,
    /// The network that the edge belongs to.
    pub network: Name,
    /// The sending process or caller.
    pub from: Sender,
    /// The receiving process.
    pub to: Name,
    /// The epoch of the sender's partition; the lowest for a caller.
    pub from_epoch: Epoch,
    /// The epoch of the receiver's partition, as the sender knows it.
    pub to_epoch: Epoch,
    /// The sender's run.
    pub run: RunId,
    /// The lowest sequence number that the sender still retains. Sending starts there.
    pub first: u64,
}

/// The receiver's confirmation that an edge is open.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Accept {
    /// The handle of the edge.
    pub handle: Handle,
    /// The highest sequence number that the receiver has from this run of the sender.
    pub received: u64,
    /// Maximum number of in-flight messages on the edge.
    pub unfinished_max: u64,
}

/// Consecutively numbered messages of one edge.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Batch {
    /// The handle of the edge.
    pub handle: Handle,
    /// The lowest sequence number that the sender still retains. Confirms all progress below it.
    pub kept_from: u64,
    /// The sequence number sent before the first message. Numbers in between are already finished.
    pub after: u64,
    /// The sequence number of the first message. The others follow consecutively.
    pub first: u64,
    /// The messages, in sequence order.
    pub messages: Vec<Message>,
}

/// Acknowledgements, failures and responses for the messages of one edge.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Progress {
    /// The handle of the edge.
    pub handle: Handle,
    /// Failures and responses by sequence number, sent no later than the acknowledgement.
    pub notes: Vec<(u64, Note)>,
    /// Cumulative acknowledgement: all messages up to this sequence number are finished.
    pub finished: u64,
    /// Selective acknowledgements above `finished`. Used on edges of cycles and from callers, and
    /// before the receiver moves.
    pub also: Vec<u64>,
}

/// An outcome of a message, or of one of its downstream messages.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Note {
    /// The message failed, for this reason.
    Failed(Cause),
    /// A process responded with this data.
    Answered(Bytes),
}

impl Note {
    /// Returns the approximate size in bytes.
    pub(crate) fn size(&self) -> u64 {
        let bytes = match self {
            Self::Failed(why) => why.len(),
            Self::Answered(data) => data.len(),
        };
        bytes as u64 + 16
    }
}
