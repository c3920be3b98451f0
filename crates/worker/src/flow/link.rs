//! The state of one stream to another worker, including its send queues.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    task::Waker,
};

use quorate_core::{Name, SessionId};

use super::frame::{Frame, Handle, Open};

/// Identifies one incarnation of a worker: with a new session, it is a different peer.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct PeerId {
    /// The worker's name.
    pub worker: Name,
    /// The worker's session.
    pub session: SessionId,
}

/// A stream to another worker that multiplexes edges.
#[derive(Debug, Default)]
pub(super) struct Link {
    /// Distinguishes this link from earlier ones with the same slab index.
    pub(super) number: u64,
    /// The worker that we dialed. `None` for an inbound link.
    pub(super) peer: Option<PeerId>,
    /// Where an inbound link comes from.
    pub(super) address: Arc<str>,
    last_handle: Handle,
    /// The local outlets that use the link.
    pub(super) outlets: BTreeMap<Handle, usize>,
    /// The local inlets that use the link.
    pub(super) inlets: BTreeMap<Handle, usize>,
    /// The control parts of the next frame: everything except messages and progress.
    pub(super) next: Frame,
    /// Outlets with messages to send, in the order in which they became ready.
    pub(super) ready_outlets: VecDeque<usize>,
    /// Inlets with progress to report.
    pub(super) ready_inlets: VecDeque<usize>,
    /// Opens that cannot be accepted yet.
    pub(super) pending: Vec<Open>,
    pub(super) waker: Option<Waker>,
}

impl Link {
    pub(super) fn new(number: u64, peer: Option<PeerId>) -> Self {
        Self { number, peer, ..Self::default() }
    }

    /// Assigns `outlet` a handle that was never used on this link.
    pub(super) fn new_handle(&mut self, outlet: usize) -> Handle {
        self.last_handle += 1;
        self.outlets.insert(self.last_handle, outlet);
        self.last_handle
    }

    /// Whether there is something to send.
    pub(super) fn has_more(&self) -> bool {
        !self.next.is_empty() || !self.ready_outlets.is_empty() || !self.ready_inlets.is_empty()
    }
}
