//! Propagates the effects of a call on a [`Flow`]: sends, finished messages and acknowledgements.
//!
//! One effect causes the next along a chain of any length, so effects are queued as steps and run
//! in a loop instead of recursively.

use std::collections::VecDeque;

use bytes::Bytes;

use super::{
    Flow, fail,
    frame::{Note, Progress, Sender},
    inlet::{Orphans, Received, ReturnRoute},
    outlet::{Numbered, Route},
    process::{Arrival, RootEvent, Ticket, Waiting},
};

/// Deferred work, which `run_steps` runs iteratively.
#[derive(Debug)]
pub(super) enum Step {
    Send(usize),
    /// An inlet has progress to report.
    SendProgress(usize),
    /// A message's handler has returned, or one of its outputs is finished.
    PartFinished(usize, Ticket),
}

impl Flow {
    /// Runs deferred steps until none is left.
    pub(super) fn run_steps(&mut self) {
        while let Some(step) = self.steps.pop_front() {
            match step {
                Step::Send(outlet) => self.send_waiting(outlet),
                Step::SendProgress(inlet) => self.send_progress(inlet),
                Step::PartFinished(process, ticket) => self.part_finished(process, ticket),
            }
        }
    }

    /// Admits an outlet's waiting messages to its window, and sends those that are admitted.
    fn send_waiting(&mut self, index: usize) {
        let Some(outlet) = self.outlets.get_mut(index) else { return };
        outlet.admit(index, outlet.window.and_then(|window| self.windows.get_mut(window)));
        let is_full = outlet.waits();
        if is_full
            && !outlet.is_waiting_for_window
            && let Some(window) = outlet.window
        {
            outlet.is_waiting_for_window = true;
            self.window_waiters.entry(window).or_default().push_back(index);
        }
        if is_full != outlet.is_full {
            outlet.is_full = is_full;
            let from = outlet.from;
            self.outlet_is_full(from, is_full);
        }
        match self.outlets[index].route {
            Route::Here(inlet) => {
                while let Some(next) = self.outlets[index].next_to_send() {
                    self.receive(inlet, next);
                }
            }
            Route::Open(link, _) => self.queue_outlet(index, link),
            Route::Closed | Route::Opening(..) => {}
        }
    }

    /// Counts an outlet as blocked or unblocked, and wakes the process when none is blocked.
    pub(super) fn outlet_is_full(&mut self, process: usize, is_full: bool) {
        let process = &mut self.processes[process];
        if is_full {
            process.full_outlets += 1;
            return;
        }
        process.full_outlets -= 1;
        if process.full_outlets == 0 {
            process.queue.take_wakers(&mut self.wakers);
            self.wakers.extend(process.roots.waker.take());
        }
    }

    pub(super) fn receive(&mut self, index: usize, numbered: Numbered) {
        let Some(inlet) = self.inlets.get_mut(index) else { return };
        let (to, generation) = (inlet.to, inlet.generation);
        let process = &self.processes[to];
        let is_begun = |orphans: &Orphans, id| process.has_begun_of(orphans, id);
        if inlet.receive(&numbered, is_begun) == Received::Ready {
            let Numbered { number, message, .. } = numbered;
            self.enqueue(to, Waiting { inlet: index, generation, number, message });
        }
    }

    fn enqueue(&mut self, process: usize, waiting: Waiting) {
        if !self.processes[process].shard.owns(&waiting.message.key) {
            return self.refuse_foreign_key(process, waiting);
        }
        if let Some(inlet) = self.inlets.get_mut(waiting.inlet)
            && inlet.finish_by_receipt(waiting.number, &waiting.message)
        {
            return self.steps.push_back(Step::SendProgress(waiting.inlet));
        }
        let from = self.inlets.get(waiting.inlet).map(|inlet| &inlet.from);
        let process = &mut self.processes[process];
        process.arrived += u64::from(matches!(from, Some(Sender::Caller(_))));
        let waker = process.queue.push(waiting);
        self.wakers.extend(waker);
    }

    fn part_finished(&mut self, index: usize, ticket: Ticket) {
        let Some(process) = self.processes.get_mut(index) else { return };
        let Some(begun) = process.part_finished(ticket) else { return };
        if process.is_moving && process.is_idle() {
            self.wakers.append(&mut self.move_wakers);
        }
        for follower in begun.followers {
            if let Some(why) = &begun.failure {
                fail(process, follower, why);
            }
            self.steps.push_back(Step::PartFinished(index, follower));
        }
        match begun.arrival {
            Arrival::Root(number) => {
                process.roots.events.push_back((number, RootEvent::Finished(begun.failure)));
                self.wakers.extend(process.roots.waker.take());
            }
            Arrival::Inlet { inlet: at, generation, number } => {
                let Some(inlet) = self.inlets.get_mut(at).filter(|it| it.generation == generation)
                else {
                    return self.orphan_finished(index, generation);
                };
                if inlet.finish(number, begun.failure) {
                    self.steps.push_back(Step::SendProgress(at));
                }
                self.begin_held(at);
            }
        }
    }

    fn orphan_finished(&mut self, process: usize, generation: u64) {
        let inlets: Vec<usize> = self.processes[process].inlets.values().copied().collect();
        for at in inlets {
            if self.inlets[at].finish_orphan(generation) {
                self.begin_held(at);
            }
        }
    }

    /// Queues an inlet's held messages that are no longer blocked.
    pub(super) fn begin_held(&mut self, index: usize) {
        let inlet = &mut self.inlets[index];
        let (to, generation) = (inlet.to, inlet.generation);
        let process = &self.processes[to];
        let is_begun = |orphans: &Orphans, id| process.has_begun_of(orphans, id);
        for (number, message) in inlet.release_held(is_begun) {
            self.enqueue(to, Waiting { inlet: index, generation, number, message });
        }
    }

    /// Reports an inlet's progress to its sender.
    fn send_progress(&mut self, index: usize) {
        let Some(inlet) = self.inlets.get_mut(index) else { return };
        match inlet.route {
            ReturnRoute::Here(outlet) => {
                let progress = inlet.progress(0, u64::MAX);
                self.apply_progress(outlet, progress);
                if let Some(outlet) = self.outlets.get(outlet) {
                    self.inlets[index].forget_below(outlet.first());
                }
            }
            ReturnRoute::Link(link, _) => self.queue_inlet(index, link),
            ReturnRoute::Closed => {}
        }
    }

    /// Applies acknowledgements, failures and responses to an outlet.
    pub(super) fn apply_progress(&mut self, index: usize, progress: Progress) {
        let Some(outlet) = self.outlets.get_mut(index) else { return };
        let from = outlet.from;
        for (number, note) in progress.notes {
            let Some(parent) = self.outlets[index].parent_of(number) else { continue };
            match note {
                Note::Failed(why) => fail(&mut self.processes[from], parent, &why),
                Note::Answered(data) => self.answered(from, parent, data),
            }
        }
        let outlet = &mut self.outlets[index];
        let finished = progress.finished.min(outlet.last_sent());
        for number in (outlet.first()..=finished).chain(progress.also) {
            let parent = outlet.finish(number);
            self.steps.extend(parent.map(|parent| Step::PartFinished(from, parent)));
        }
        let window = outlet.window;
        let bytes =
            outlet.forget_finished(index, window.and_then(|window| self.windows.get_mut(window)));
        if bytes > 0 {
            self.steps.push_back(Step::Send(index));
            self.freed(bytes);
            self.distribute_capacity(window);
            self.release_held_outputs(from);
        }
    }

    /// Releases memory, and wakes submitters if usage falls below the limit.
    pub(super) fn freed(&mut self, bytes: u64) {
        let was_full = self.kept_bytes >= self.limits.memory_bytes_max;
        self.kept_bytes -= bytes;
        if was_full && self.kept_bytes < self.limits.memory_bytes_max {
            let wakers = self.processes.iter_mut().filter_map(|(_, it)| it.roots.waker.take());
            self.wakers.extend(wakers);
        }
    }

    /// Offers a window's free capacity to the waiting outlets, in FIFO order.
    fn distribute_capacity(&mut self, window: Option<usize>) {
        let Some(window) = window else { return };
        while let Some(next) = self.window_waiters.get_mut(&window).and_then(VecDeque::pop_front) {
            let Some(outlet) = self.outlets.get_mut(next) else { continue };
            outlet.is_waiting_for_window = false;
            self.send_waiting(next);
            if self.outlets[next].is_waiting_for_window {
                return;
            }
        }
    }

    pub(super) fn answered(&mut self, index: usize, ticket: Ticket, data: Bytes) {
        let process = &mut self.processes[index];
        let Some(arrival) = process.begun(ticket).map(|begun| begun.arrival) else { return };
        match arrival {
            Arrival::Root(number) => {
                process.roots.events.push_back((number, RootEvent::Answered(data)));
                self.wakers.extend(process.roots.waker.take());
            }
            Arrival::Inlet { inlet: at, generation, number } => {
                let Some(inlet) = self.inlets.get_mut(at) else { return };
                if inlet.answer(generation, number, Note::Answered(data)) {
                    self.steps.push_back(Step::SendProgress(at));
                }
            }
        }
    }
}
