//! The link side of a flow: builds outgoing frames and applies incoming ones.

use std::task::Waker;

use super::{
    Flow, LinkId, PeerId, ProcessName, Sender, Step,
    callers::CallerEdge,
    frame::{Accept, Batch, Frame, Handle, Open, Progress},
    inlet::{Inlet, ReturnRoute},
    link::Link,
    outlet::{Numbered, Outlet, Route, Target},
};

/// A protocol violation by a peer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// The sender exceeded the edge's window.
    #[error("{unfinished} unfinished messages on an edge that allows {max}")]
    WindowExceeded {
        /// The number of in-flight messages that the batch would result in.
        unfinished: u64,
        /// The edge's limit.
        max: u64,
    },
    /// An edge was opened at sequence number 0. Numbers start at 1.
    #[error("an edge is opened from number 0")]
    NumberZero,
    /// A sequence number overflowed, which no real sender reaches.
    #[error("a message has a number that is too large")]
    NumberTooLarge,
    /// More edges are waiting to be opened than a network can have.
    #[error("more than {EDGES_MAX} edges wait to be opened")]
    TooManyEdges,
}

/// Maximum number of opens in one frame.
const OPENS_MAX: usize = 4096;
/// Maximum number of pending opens on one link.
const EDGES_MAX: usize = 1 << 18;

impl Flow {
    /// Registers a new link. `peer` is the worker that we dialed, or `None` for an inbound link.
    pub fn link_up(&mut self, peer: Option<PeerId>) -> LinkId {
        self.generations += 1;
        let number = self.generations;
        let link = self.links.insert(Link::new(number, peer.clone()));
        if let Some(peer) = peer {
            let leads_there =
                |outlet: &Outlet| matches!(&outlet.target, Target::Peer(it, _) if *it == peer);
            let waiting = self.outlets.iter().filter(|(_, outlet)| leads_there(outlet));
            let waiting: Vec<usize> = waiting.map(|(index, _)| index).collect();
            self.peers.insert(peer, link);
            waiting.into_iter().for_each(|outlet| self.connect(outlet));
            self.run_steps();
        }
        LinkId { index: link, number }
    }

    /// Returns the slab index of a link, if it is still up.
    pub(super) fn index_of(&self, link: LinkId) -> Option<usize> {
        let found = self.links.get(link.index).filter(|it| it.number == link.number);
        found.map(|_| link.index)
    }

    /// Removes a broken link. Messages lost in transit are retransmitted over the next one.
    pub fn link_down(&mut self, link: LinkId) {
        let Some(at) = self.index_of(link) else { return };
        let link = self.links.remove(at);
        // Wake the link's writer task so that it exits.
        self.wakers.extend(link.waker);
        if let Some(peer) = link.peer
            && self.peers.get(&peer) == Some(&at)
        {
            self.peers.remove(&peer);
        }
        for inlet in link.inlets.into_values() {
            self.notify_of_caller(inlet);
            let inlet = &mut self.inlets[inlet];
            (inlet.route, inlet.is_queued) = (ReturnRoute::Closed, false);
        }
        for index in link.outlets.into_values() {
            let outlet = &mut self.outlets[index];
            (outlet.route, outlet.is_queued) = (Route::Closed, false);
            // There may be a newer link to the same peer.
            self.connect(index);
        }
        self.run_steps();
    }

    /// Builds the next frame for a link, of at most about `bytes_max` bytes. Returns `None` if
    /// there is nothing to send.
    pub fn take_frame(&mut self, link: LinkId, bytes_max: u64) -> Option<Frame> {
        let at = self.index_of(link)?;
        let link = &mut self.links[at];
        let mut frame = std::mem::take(&mut link.next);
        if frame.opens.len() > OPENS_MAX {
            link.next.opens = frame.opens.split_off(OPENS_MAX);
        }
        let mut bytes = 0;
        while bytes < bytes_max
            && let Some(index) = self.links[at].ready_inlets.pop_front()
        {
            let Some(inlet) = self.inlets.get_mut(index) else { continue };
            if let ReturnRoute::Link(link, handle) = inlet.route
                && link == at
            {
                inlet.is_queued = false;
                let progress = inlet.progress(handle, bytes_max - bytes);
                bytes += progress.notes.iter().map(|(_, note)| note.size()).sum::<u64>();
                let has_notes = inlet.has_notes();
                frame.progress.push(progress);
                if has_notes {
                    self.queue_inlet(index, at);
                }
            }
        }
        while bytes < bytes_max
            && let Some(index) = self.links[at].ready_outlets.pop_front()
        {
            let Some(outlet) = self.outlets.get_mut(index) else { continue };
            let Route::Open(link, handle) = outlet.route else { continue };
            if link != at {
                continue;
            }
            outlet.is_queued = false;
            take_batches(outlet, handle, &mut bytes, bytes_max, &mut frame.batches);
            if outlet.has_more() {
                self.queue_outlet(index, at);
            }
        }
        (!frame.is_empty()).then_some(frame)
    }

    /// Registers `waker` to be woken when the link has a frame to send.
    pub fn park_link(&mut self, link: LinkId, waker: &Waker) {
        let link = self.index_of(link).map(|at| &mut self.links[at]);
        match link {
            Some(link) if !link.has_more() => link.waker = Some(waker.clone()),
            _ => waker.wake_by_ref(),
        }
    }

    /// Returns whether a link is up.
    #[must_use]
    pub fn is_up(&self, link: LinkId) -> bool {
        self.index_of(link).is_some()
    }

    /// Applies a frame received over a link.
    ///
    /// # Errors
    /// Fails if the peer violates the protocol. The link must then be closed.
    pub fn take_in(&mut self, link: LinkId, frame: Frame) -> Result<(), FrameError> {
        let Some(link) = self.index_of(link) else { return Ok(()) };
        let Frame { accepts, progress, closes, closed, opens, batches } = frame;
        accepts.into_iter().for_each(|accept| self.take_accept(link, &accept));
        progress.into_iter().for_each(|progress| self.take_progress(link, progress));
        closes.into_iter().for_each(|handle| self.take_close(link, handle));
        for handle in closed {
            if let Some(inlet) = self.links[link].inlets.remove(&handle) {
                self.notify_of_caller(inlet);
                let inlet = &mut self.inlets[inlet];
                (inlet.route, inlet.is_closed) = (ReturnRoute::Closed, true);
                self.wakers.append(&mut self.move_wakers);
            }
            self.links[link].pending.retain(|open| open.handle != handle);
        }
        for open in opens {
            if open.first == 0 {
                return Err(FrameError::NumberZero);
            } else if self.links[link].pending.len() >= EDGES_MAX {
                return Err(FrameError::TooManyEdges);
            }
            self.take_open(link, open);
        }
        batches.into_iter().try_for_each(|batch| self.take_batch(link, batch))?;
        self.run_steps();
        Ok(())
    }

    fn take_accept(&mut self, link: usize, accept: &Accept) {
        let Accept { handle, received, unfinished_max } = *accept;
        let Some(index) = self.links[link].outlets.get(&handle).copied() else { return };
        let outlet = &mut self.outlets[index];
        outlet.route = Route::Open(link, handle);
        outlet.accepted(received, unfinished_max);
        if let Sender::Caller(_) = self.processes[outlet.from].sender {
            let first = outlet.first();
            let after = outlet.last_unfinished();
            let empty = Batch { handle, kept_from: first, after, first, messages: Vec::new() };
            self.links[link].next.batches.push(empty);
            self.wake_link(link);
        }
        self.steps.push_back(Step::Send(index));
    }

    fn take_progress(&mut self, link: usize, progress: Progress) {
        if let Some(outlet) = self.links[link].outlets.get(&progress.handle).copied() {
            self.apply_progress(outlet, progress);
            self.run_steps();
        }
    }

    fn take_close(&mut self, link: usize, handle: Handle) {
        if let Some(outlet) = self.links[link].outlets.remove(&handle) {
            let it = &mut self.outlets[outlet];
            (it.route, it.is_queued) = (Route::Closed, false);
            self.links[link].next.closed.push(handle);
            self.wake_link(link);
            // The new open stays pending until the receiver can accept it, or the partition's new
            // owner is known.
            self.connect(outlet);
        }
    }

    fn take_batch(&mut self, link: usize, batch: Batch) -> Result<(), FrameError> {
        let Batch { handle, kept_from, mut after, first, messages } = batch;
        let Some(index) = self.links[link].inlets.get(&handle).copied() else { return Ok(()) };
        let inlet = &mut self.inlets[index];
        inlet.forget_below(kept_from);
        if messages.is_empty() {
            if let Some(caller) = &mut inlet.caller {
                caller.retained_to = Some(after);
            }
            return Ok(());
        }
        let end = first.checked_add(messages.len() as u64).ok_or(FrameError::NumberTooLarge)?;
        let last = end.saturating_sub(1);
        let (unfinished, max) = (inlet.unfinished_with(first, last), inlet.unfinished_max);
        if unfinished > max {
            return Err(FrameError::WindowExceeded { unfinished, max });
        }
        for (number, message) in (first..).zip(messages) {
            self.receive(index, Numbered { after, number, message });
            after = number;
        }
        if self.inlets[index].lacks_record() {
            self.notify_of_caller(index);
        }
        Ok(())
    }

    /// Handles a sender's open. One that cannot be accepted yet stays pending: this worker may
    /// learn what it owns later than the sender.
    fn take_open(&mut self, link: usize, open: Open) {
        let same =
            |it: &Open| (&it.network, &it.from, &it.to) == (&open.network, &open.from, &open.to);
        self.links[link].pending.retain(|it| !same(it));
        if !self.accept(link, &open) {
            self.links[link].pending.push(open);
        }
    }

    /// Retries the pending opens of a process after its edges or its epoch have changed.
    pub(super) fn open_pending(&mut self, process: usize) {
        let name = self.processes[process].name.clone();
        let links: Vec<usize> = self.links.iter().map(|(link, _)| link).collect();
        for link in links {
            let pending = std::mem::take(&mut self.links[link].pending);
            for open in pending {
                let is_of_it = open.network == name.network && open.to == name.process;
                if !is_of_it || !self.accept(link, &open) {
                    self.links[link].pending.push(open);
                }
            }
        }
    }

    fn accept(&mut self, link: usize, open: &Open) -> bool {
        let name = ProcessName { network: open.network.clone(), process: open.to.clone() };
        let Some(to) = self.names.get(&name).copied() else { return false };
        let process = &self.processes[to];
        let is_closed = |inlet: &usize| self.inlets[*inlet].is_closed;
        let is_leaving = process.is_moving && process.inlets.get(&open.from).is_none_or(is_closed);
        if process.epoch != open.to_epoch || is_leaving {
            return false;
        }
        let Some(inlet) = self.inlet_for(to, &open.from) else { return false };
        if !self.admit_sender(inlet, open.from_epoch, open.run, open.first) {
            return false;
        }
        let handle = open.handle;
        self.set_return_route(inlet, ReturnRoute::Link(link, handle));
        let (received, unfinished_max) =
            (self.inlets[inlet].received(), self.inlets[inlet].unfinished_max);
        if let Some(caller) = &mut self.inlets[inlet].caller {
            caller.address = self.links[link].address.clone();
        }
        self.links[link].inlets.insert(handle, inlet);
        self.links[link].next.accepts.push(Accept { handle, received, unfinished_max });
        // Resend the acknowledgements: they may have been lost.
        self.queue_inlet(inlet, link);
        true
    }

    /// Returns the inlet for a sender. Creates one for a new caller, unless the memory limit is
    /// reached or callers are held.
    fn inlet_for(&mut self, to: usize, from: &Sender) -> Option<usize> {
        if let Some(known) = self.processes[to].inlets.get(from) {
            return Some(*known);
        }
        let Sender::Caller(_) = from else { return None };
        if self.kept_bytes >= self.limits.memory_bytes_max || self.processes[to].holds_callers {
            return None;
        }
        let mut inlet = Inlet::new(to, from.clone(), quorate_core::Epoch::default());
        inlet.unfinished_max = self.limits.caller.messages_max;
        // A caller's messages are independent, so they are acknowledged individually.
        inlet.is_cyclic = true;
        inlet.caller = self.processes[to].recording.is_on.then(CallerEdge::default);
        let index = self.inlets.insert(inlet);
        self.processes[to].inlets.insert(from.clone(), index);
        Some(index)
    }

    pub(super) fn queue_outlet(&mut self, index: usize, link: usize) {
        let outlet = &mut self.outlets[index];
        if outlet.has_more() && !std::mem::replace(&mut outlet.is_queued, true) {
            self.links[link].ready_outlets.push_back(index);
            self.wake_link(link);
        }
    }

    pub(super) fn queue_inlet(&mut self, index: usize, link: usize) {
        if !std::mem::replace(&mut self.inlets[index].is_queued, true) {
            self.links[link].ready_inlets.push_back(index);
        }
        self.wake_link(link);
    }

    pub(super) fn wake_link(&mut self, link: usize) {
        self.wakers.extend(self.links[link].waker.take());
    }
}

/// Moves messages from an outlet into `batches` until `bytes` reaches `bytes_max`.
fn take_batches(
    outlet: &mut Outlet,
    handle: Handle,
    bytes: &mut u64,
    bytes_max: u64,
    batches: &mut Vec<Batch>,
) {
    let kept_from = outlet.first();
    let mut last = 0;
    while *bytes < bytes_max
        && let Some(Numbered { after, number, message }) = outlet.next_to_send()
    {
        *bytes += message.size();
        match batches.last_mut().filter(|_| last > 0 && last + 1 == number) {
            Some(batch) => batch.messages.push(message),
            None => {
                batches.push(Batch {
                    handle,
                    kept_from,
                    after,
                    first: number,
                    messages: vec![message],
                });
            }
        }
        last = number;
    }
}
