//! Starts, stops, connects and drains the processes of a flow.
//!
//! The host repeatedly declares the desired edges of a process ([`Flow::wire`]), and only the
//! differences are applied.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    sync::Arc,
    task::Waker,
};

use quorate_core::{
    Epoch, Name,
    internal::logical_id,
    store::mutation::{Mutation, planted},
};

use super::{
    Flow, PeerId, ProcessId, ProcessName, RunId, Sender, Share, Step, WindowLimits, WindowName,
    frame::{Accept, Open},
    inlet::{Inlet, Orphans, ReturnRoute},
    outlet::{Outlet, Route, Target},
    process::{OutEdge, Process},
    window::Window,
};

/// The desired epoch, instances and edges of a process.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Wiring {
    /// The epoch of the process's partition.
    pub epoch: Epoch,
    /// The number of instances.
    pub instances: usize,
    /// The outgoing edges.
    pub outlets: Vec<OutletWiring>,
    /// The incoming edges.
    pub inlets: Vec<InletWiring>,
}

/// An outgoing edge of a process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OutletWiring {
    /// The receiving process.
    pub to: Name,
    /// The output port.
    pub port: Arc<str>,
    /// How the port's outputs are distributed among its edges.
    pub share: Share,
    /// The window that limits the edge. `None` on an edge of a cycle.
    pub window: Option<(WindowName, WindowLimits)>,
    /// The owner and epoch of the receiving partition. `None` if it has no owner.
    pub owner: Option<(PeerId, Epoch)>,
}

/// An incoming edge of a process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InletWiring {
    /// The sending process.
    pub from: Name,
    /// Whether the edge is part of a cycle.
    pub is_cyclic: bool,
    /// The latest known epoch of the sender's partition. Lower epochs are fenced out.
    pub epoch: Epoch,
    /// Maximum number of in-flight messages from the sender.
    pub unfinished_max: u64,
}

impl Flow {
    /// Sets this worker's identity, by which local receivers are recognized. Call it before the
    /// first [`Flow::wire`].
    pub fn set_own_id(&mut self, own: PeerId) {
        self.own = Some(own);
    }

    /// Starts a process without edges, replacing any of the same name. `run` must be unique.
    pub fn start(&mut self, name: ProcessName, run: RunId) -> ProcessId {
        let sender = Sender::Process(name.process.clone());
        let index = self.processes.insert(Process::new(name.clone(), sender, run));
        if let Some(before) = self.names.insert(name, index) {
            self.remove_process(before);
            self.run_steps();
        }
        ProcessId { index, run }
    }

    /// Starts a caller, which submits messages from outside the network and is identified by `run`.
    pub fn start_caller(&mut self, name: ProcessName, run: RunId) -> ProcessId {
        let index = self.processes.insert(Process::new(name, Sender::Caller(run), run));
        ProcessId { index, run }
    }

    /// Stops a process, and discards its queued, begun and retained messages.
    pub fn stop(&mut self, process: ProcessId) {
        let found = self.processes.get(process.index).filter(|it| it.run == process.run);
        if let Some(it) = found {
            if self.names.get(&it.name) == Some(&process.index) {
                self.names.remove(&it.name.clone());
            }
            self.remove_process(process.index);
            self.run_steps();
        }
    }

    /// Reconciles the edges, epoch and instance count of a process with `wiring`.
    pub fn wire(&mut self, process: ProcessId, wiring: &Wiring) {
        let Some(it) = super::process_mut(&mut self.processes, process) else { return };
        let is_quiet = it.is_quiet();
        it.queue.set_instances(wiring.instances, is_quiet);
        let epoch_before = std::mem::replace(&mut it.epoch, wiring.epoch);
        let index = process.index;
        self.wire_inlets(index, &wiring.inlets);
        self.wire_outlets(index, &wiring.outlets, epoch_before != wiring.epoch);
        self.open_pending(index);
        self.run_steps();
    }

    fn wire_inlets(&mut self, index: usize, wanted: &[InletWiring]) {
        let names: BTreeSet<&Name> = wanted.iter().map(|it| &it.from).collect();
        let goes = |sender: &Sender| matches!(sender, Sender::Process(it) if !names.contains(it));
        let known = &self.processes[index].inlets;
        let gone: Vec<Sender> = known.keys().filter(|sender| goes(sender)).cloned().collect();
        let mut orphans: BTreeMap<&str, Orphans> = BTreeMap::new();
        for sender in &gone {
            if let Some(inlet) = self.processes[index].inlets.remove(sender)
                && let Sender::Process(from) = sender
            {
                self.processes[index].queue.take_all(|waiting| waiting.inlet == inlet);
                let left = self.remove_inlet(inlet).into_orphans();
                orphans.entry(logical_id(from)).or_default().extend(left);
            }
        }
        for InletWiring { from, is_cyclic, epoch, unfinished_max } in wanted {
            let sender = Sender::Process(from.clone());
            let at = match self.processes[index].inlets.entry(sender) {
                Entry::Occupied(known) => *known.get(),
                Entry::Vacant(new) => {
                    let mut inlet = Inlet::new(index, new.key().clone(), *epoch);
                    inlet.orphans = orphans.get(logical_id(from)).cloned().unwrap_or_default();
                    *new.insert(self.inlets.insert(inlet))
                }
            };
            let inlet = &mut self.inlets[at];
            (inlet.is_cyclic, inlet.unfinished_max) = (*is_cyclic, *unfinished_max);
            inlet.raise_epoch(*epoch);
            if inlet.route == ReturnRoute::Closed {
                self.connect_sender(index, from);
            }
        }
    }

    /// Opens the edge from `from`, if that process runs on this worker.
    fn connect_sender(&mut self, to: usize, from: &Name) {
        let ProcessName { network, process } = self.processes[to].name.clone();
        let sender = ProcessName { network, process: from.clone() };
        let sender = self.names.get(&sender).map(|index| &self.processes[*index]);
        let exit = sender.and_then(|sender| sender.outlets.get(&process));
        if let Some(outlet) = exit.map(|exit| exit.outlet) {
            self.connect(outlet);
        }
    }

    fn wire_outlets(&mut self, index: usize, wanted: &[OutletWiring], is_new_epoch: bool) {
        let names: BTreeSet<&Name> = wanted.iter().map(|it| &it.to).collect();
        let known = &self.processes[index].outlets;
        let gone: Vec<Name> = known.keys().filter(|to| !names.contains(to)).cloned().collect();
        self.hold_if_keys_move(index, wanted);
        let gone: Vec<OutEdge> =
            gone.iter().filter_map(|to| self.processes[index].outlets.remove(to)).collect();
        for OutletWiring { to, port, share, window, owner } in wanted {
            let (port, share) = (port.clone(), *share);
            let at = match self.processes[index].outlets.get_mut(to) {
                Some(exit) => {
                    (exit.port, exit.share) = (port, share);
                    exit.outlet
                }
                None => {
                    let outlet = self.outlets.insert(Outlet::new(index, to.clone()));
                    let exit = OutEdge { outlet, port, share };
                    self.processes[index].outlets.insert(to.clone(), exit);
                    outlet
                }
            };
            self.set_window(at, window.as_ref());
            let target = match owner {
                Some((owner, _)) if self.own.as_ref() == Some(owner) => Target::Here,
                Some((owner, epoch)) => Target::Peer(owner.clone(), *epoch),
                None => Target::Unknown,
            };
            let outlet = &mut self.outlets[at];
            let moved = outlet.target != target;
            outlet.target = target;
            if moved || is_new_epoch || outlet.route == Route::Closed {
                self.disconnect(at);
                self.connect(at);
            }
        }
        self.processes[index].group_outlets();
        for exit in gone {
            self.remove_edge(index, &exit);
        }
        self.release_held_outputs(index);
    }

    fn set_window(&mut self, outlet: usize, wanted: Option<&(WindowName, WindowLimits)>) {
        let window = wanted.map(|(name, limits)| {
            let windows = &mut self.windows;
            let new = || windows.insert(Window::new(*limits));
            *self.window_names.entry(name.clone()).or_insert_with(new)
        });
        if let Some((window, (_, limits))) = window.zip(wanted) {
            self.windows[window].set_limits(*limits);
        }
        if self.outlets[outlet].window != window {
            self.leave_window(outlet);
            if let Some(window) = window {
                self.windows[window].join(outlet, self.outlets[outlet].admitted_sizes());
            }
            self.outlets[outlet].window = window;
            self.steps.push_back(Step::Send(outlet));
        }
    }

    fn leave_window(&mut self, outlet: usize) {
        let Some(window) = self.outlets[outlet].window.take() else { return };
        self.outlets[outlet].is_waiting_for_window = false;
        if let Some(line) = self.window_waiters.get_mut(&window) {
            line.retain(|it| *it != outlet);
        }
        if self.windows[window].leave(outlet) {
            self.windows.remove(window);
            self.window_waiters.remove(&window);
            self.window_names.retain(|_, it| *it != window);
        }
    }

    /// Closes an outlet's route to its receiver.
    fn disconnect(&mut self, index: usize) {
        let outlet = &mut self.outlets[index];
        outlet.is_queued = false;
        match std::mem::replace(&mut outlet.route, Route::Closed) {
            Route::Here(inlet) => {
                if let Some(inlet) = self.inlets.get_mut(inlet) {
                    inlet.route = ReturnRoute::Closed;
                }
            }
            Route::Opening(link, handle) | Route::Open(link, handle) => {
                if let Some(link) = self.links.get_mut(link) {
                    link.outlets.remove(&handle);
                }
            }
            Route::Closed => {}
        }
    }

    /// Opens an edge to its receiver, if that is possible now.
    pub(super) fn connect(&mut self, index: usize) {
        let outlet = &self.outlets[index];
        if outlet.route != Route::Closed {
            return;
        }
        let from = &self.processes[outlet.from];
        let network = from.name.network.clone();
        match &outlet.target {
            Target::Unknown => {}
            Target::Here => {
                let to = ProcessName { network, process: outlet.to.clone() };
                let (epoch, run, first) = (from.epoch, from.run, outlet.first());
                let sender = from.sender.clone();
                let Some(to) = self.names.get(&to).copied() else { return };
                let Some(inlet) = self.processes[to].inlets.get(&sender).copied() else { return };
                if !self.admit_sender(inlet, epoch, run, first) {
                    return;
                }
                self.set_return_route(inlet, ReturnRoute::Here(index));
                let inner = &self.inlets[inlet];
                let (received, unfinished_max) = (inner.received(), inner.unfinished_max);
                let outlet = &mut self.outlets[index];
                outlet.route = Route::Here(inlet);
                outlet.accepted(received, unfinished_max);
                self.steps.extend([Step::SendProgress(inlet), Step::Send(index)]);
            }
            Target::Peer(peer, to_epoch) => {
                let Some(link) = self.peers.get(peer).copied() else { return };
                let handle = self.links[link].new_handle(index);
                let open = Open {
                    handle,
                    network,
                    from: from.sender.clone(),
                    to: outlet.to.clone(),
                    from_epoch: from.epoch,
                    to_epoch: *to_epoch,
                    run: from.run,
                    first: outlet.first(),
                };
                self.outlets[index].route = Route::Opening(link, handle);
                self.links[link].next.opens.push(open);
                self.wake_link(link);
            }
        }
    }

    /// Admits a sender that opens an edge to a local inlet. Returns false if its epoch is stale.
    pub(super) fn admit_sender(
        &mut self,
        index: usize,
        epoch: Epoch,
        run: RunId,
        first: u64,
    ) -> bool {
        let inlet = &mut self.inlets[index];
        if epoch < inlet.epoch() && !planted(Mutation::StaleSender) {
            return false;
        }
        inlet.raise_epoch(epoch);
        self.generations += 1;
        if inlet.open(run, first, self.generations) {
            let to = inlet.to;
            self.processes[to].queue.take_all(|waiting| waiting.inlet == index);
        }
        // A move that waits for this sender's confirmation must request it again.
        self.wakers.append(&mut self.move_wakers);
        true
    }

    /// Replaces an inlet's return route. The sender on the old route can no longer send.
    pub(super) fn set_return_route(&mut self, index: usize, route: ReturnRoute) {
        let inlet = &mut self.inlets[index];
        inlet.is_queued = false;
        match std::mem::replace(&mut inlet.route, route) {
            ReturnRoute::Here(before) if route != ReturnRoute::Here(before) => {
                if let Some(outlet) = self.outlets.get_mut(before) {
                    outlet.route = Route::Closed;
                }
            }
            ReturnRoute::Link(before, handle) => {
                if let Some(link) = self.links.get_mut(before) {
                    link.inlets.remove(&handle);
                }
            }
            ReturnRoute::Here(_) | ReturnRoute::Closed => {}
        }
    }

    fn remove_process(&mut self, index: usize) {
        let mut process = self.processes.remove(index);
        process.queue.take_wakers(&mut self.wakers);
        self.wakers.extend(process.roots.waker.take());
        self.wakers.append(&mut self.move_wakers);
        for inlet in process.inlets.into_values() {
            self.remove_inlet(inlet);
        }
        for exit in process.outlets.into_values() {
            self.remove_outlet(exit.outlet);
        }
    }

    fn remove_inlet(&mut self, index: usize) -> Inlet {
        let inlet = self.inlets.remove(index);
        match inlet.route {
            ReturnRoute::Here(outlet) => {
                if let Some(outlet) = self.outlets.get_mut(outlet) {
                    outlet.route = Route::Closed;
                }
            }
            ReturnRoute::Link(link, handle) => {
                if let Some(it) = self.links.get_mut(link) {
                    it.inlets.remove(&handle);
                    // The sender reopens the edge, and redelivers the unfinished messages to the
                    // successor.
                    it.next.closes.push(handle);
                    self.wake_link(link);
                }
            }
            ReturnRoute::Closed => {}
        }
        inlet
    }

    pub(super) fn remove_outlet(&mut self, index: usize) {
        match self.outlets[index].route {
            Route::Here(inlet) => self.inlets[inlet].is_closed = true,
            Route::Opening(link, handle) | Route::Open(link, handle) => {
                self.links[link].next.closed.push(handle);
                self.wake_link(link);
            }
            Route::Closed => {}
        }
        self.disconnect(index);
        self.leave_window(index);
        let bytes = self.outlets.remove(index).bytes();
        self.freed(bytes);
    }

    /// Starts to drain processes that move together: they accept nothing more from other senders,
    /// and finish what they have begun.
    pub fn prepare_move(&mut self, processes: &[ProcessId]) {
        self.set_moving(processes, true);
        self.outer_inlets(processes).into_iter().for_each(|index| self.stop_taking(index));
    }

    /// Stops a process from accepting messages from callers. Returns whether it has finished those
    /// already received.
    pub(crate) fn hold_callers(&mut self, id: ProcessId) -> bool {
        let Some(process) = super::process_mut(&mut self.processes, id) else { return true };
        process.holds_callers = true;
        let callers = process.inlets.iter().filter(|(from, _)| matches!(from, Sender::Caller(_)));
        let callers: Vec<usize> = callers.map(|(_, index)| *index).collect();
        callers.iter().for_each(|index| self.inlets[*index].is_accepting = false);
        !process.queue.iter().any(|it| callers.contains(&it.inlet))
            && !callers.iter().any(|index| self.inlets[*index].has_begun())
    }

    fn stop_taking(&mut self, index: usize) {
        let inlet = &mut self.inlets[index];
        if std::mem::replace(&mut inlet.is_accepting, false) {
            let waiting = self.processes[inlet.to].queue.take_all(|it| it.inlet == index);
            inlet.hold(waiting.into_values().map(|it| (it.number, it.message)));
        }
    }

    /// Cancels a move: the processes accept messages again.
    pub fn cancel_move(&mut self, processes: &[ProcessId]) {
        self.set_moving(processes, false);
        for index in self.outer_inlets(processes) {
            let inlet = &mut self.inlets[index];
            inlet.is_closed = false;
            let was_asked = std::mem::replace(&mut inlet.is_closing, false);
            if was_asked && matches!(inlet.route, ReturnRoute::Link(..)) {
                // The sender will reopen the edge. Its `closed` for this handle must not confirm
                // the next move.
                self.set_return_route(index, ReturnRoute::Closed);
            }
            if std::mem::replace(&mut self.inlets[index].is_accepting, true) {
                continue;
            }
            self.begin_held(index);
            self.notify_of_caller(index);
            self.resume_sender(index);
        }
        processes.iter().for_each(|id| self.open_pending(id.index));
        self.run_steps();
    }

    fn set_moving(&mut self, processes: &[ProcessId], is_moving: bool) {
        for id in processes {
            if let Some(process) = super::process_mut(&mut self.processes, *id) {
                process.set_moving(is_moving, &mut self.wakers);
            }
        }
    }

    /// Asks the sender of an edge to resume after the last received message.
    fn resume_sender(&mut self, index: usize) {
        let inlet = &self.inlets[index];
        let (received, unfinished_max) = (inlet.received(), inlet.unfinished_max);
        match inlet.route {
            ReturnRoute::Here(outlet) => {
                self.outlets[outlet].accepted(received, unfinished_max);
                self.steps.push_back(Step::Send(outlet));
            }
            ReturnRoute::Link(link, handle) => {
                let accept = Accept { handle, received, unfinished_max };
                self.links[link].next.accepts.push(accept);
                self.wake_link(link);
            }
            ReturnRoute::Closed => {}
        }
    }

    /// Registers `waker` to be woken when a moving process makes progress or stops.
    pub fn park_move(&mut self, waker: &Waker) {
        self.move_wakers.push(waker.clone());
    }

    /// Returns whether all messages that the processes have begun are finished.
    #[must_use]
    pub fn is_idle(&self, processes: &[ProcessId]) -> bool {
        processes.iter().all(|id| {
            let found = self.processes.get(id.index).filter(|it| it.run == id.run);
            found.is_none_or(Process::is_idle)
        })
    }

    /// Asks the senders to confirm that they have received all progress. See
    /// [`Flow::is_confirmed`].
    pub fn confirm(&mut self, processes: &[ProcessId]) {
        for index in self.outer_inlets(processes) {
            let inlet = &mut self.inlets[index];
            if std::mem::replace(&mut inlet.is_closing, true) {
                continue;
            }
            inlet.hides_gaps = self.processes[inlet.to].awaits_downstream();
            if let ReturnRoute::Link(link, handle) = inlet.route {
                self.links[link].next.closes.push(handle);
            }
            self.steps.push_back(Step::SendProgress(index));
        }
        self.run_steps();
    }

    /// Removes idle callers that had no link at the previous call, and still have none.
    pub fn forget_callers(&mut self) {
        let mut gone = Vec::new();
        for (index, inlet) in &mut self.inlets {
            let was_disconnected = inlet.route == ReturnRoute::Closed;
            let before = std::mem::replace(&mut inlet.was_disconnected, was_disconnected);
            if was_disconnected
                && before
                && matches!(inlet.from, Sender::Caller(_))
                && inlet.is_idle()
            {
                gone.push((index, inlet.to, inlet.from.clone()));
            }
        }
        for (inlet, to, sender) in gone {
            self.processes[to].inlets.remove(&sender);
            self.remove_inlet(inlet);
        }
    }

    /// Returns whether every sender has confirmed all progress, or is gone.
    #[must_use]
    pub fn is_confirmed(&self, processes: &[ProcessId]) -> bool {
        self.outer_inlets(processes).into_iter().all(|index| self.inlets[index].is_confirmed())
    }

    /// Like `is_confirmed`, but ignores callers that have no link.
    pub(crate) fn is_confirmed_except_by_lost_callers(&self, processes: &[ProcessId]) -> bool {
        self.outer_inlets(processes).into_iter().map(|index| &self.inlets[index]).all(|it| {
            it.is_confirmed()
                || it.route == ReturnRoute::Closed && matches!(it.from, Sender::Caller(_))
        })
    }

    /// Returns the inlets of `processes` whose senders are not among `processes`.
    fn outer_inlets(&self, processes: &[ProcessId]) -> Vec<usize> {
        let found = processes.iter().filter_map(|id| {
            self.processes.get(id.index).filter(|it| it.run == id.run).map(|it| (id.index, it))
        });
        let all: BTreeMap<usize, &Process> = found.collect();
        let is_outer = |process: &Process, sender: &Sender| match sender {
            Sender::Caller(_) => true,
            Sender::Process(name) => {
                let network = process.name.network.clone();
                let sender = ProcessName { network, process: name.clone() };
                self.names.get(&sender).is_none_or(|index| !all.contains_key(index))
            }
        };
        let outer = all.values().flat_map(|process| {
            let inlets = process.inlets.iter();
            inlets.filter(|(sender, _)| is_outer(process, sender)).map(|(_, index)| *index)
        });
        outer.collect()
    }
}
