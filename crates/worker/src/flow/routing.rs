//! Routes outputs to edges, including while the edges change.
//!
//! When the targets that share a port by key change, keys move between them. To keep their order, keyed outputs are held
//! until everything that was sent under the old assignment is finished.
//!
//! Resharding needs no hold. All former shards stop, and the new ones share their deduplication
//! records. So the unfinished messages of each former shard are redelivered, in order and before
//! any newer one, to the shards that now own their keys.

use std::{
    collections::{BTreeSet, VecDeque},
    task::{Poll, Waker},
};

use quorate_core::{
    Name,
    internal::{logical_id, logical_name},
};

use super::{
    Flow, Outgoing, OutletWiring, ProcessId, Share, Step, Ticket, begin_one, fail,
    process::{OutEdge, Waiting},
    process_mut,
};
use crate::message::{Cause, Message};

/// The routing properties of a process that its wiring does not express.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct RoutingRules {
    /// Whether the process keeps state, so that messages without a key must go to one instance.
    pub(crate) keeps_state: bool,
    /// Whether its keyed targets are interchangeable: a message that one may have handled can be redelivered to another.
    pub(crate) reroutes: bool,
}

/// An output that can reach no receiver. Its parent stays unfinished until [`Flow::abandon`].
#[derive(Debug)]
pub(crate) struct Undeliverable {
    parent: Ticket,
    pub(crate) to: Name,
    pub(crate) message: Message,
    pub(crate) why: Cause,
}

/// The routing state of a process.
#[derive(Debug, Default)]
pub(super) struct Routing {
    /// If `None`, undeliverable outputs are not collected, and fail immediately.
    rules: Option<RoutingRules>,
    /// Keyed outputs that wait for the old assignment to drain, each with its last known target. Counts as a full outlet.
    held: Option<VecDeque<(Ticket, Outgoing, Name)>>,
    undeliverable: Vec<Undeliverable>,
    waker: Option<Waker>,
}

impl Flow {
    /// Sets the routing rules. Call it before [`Flow::wire`], and collect the process's
    /// undeliverable outputs from then on.
    pub(crate) fn set_rules(&mut self, process: ProcessId, rules: RoutingRules) {
        if let Some(it) = process_mut(&mut self.processes, process) {
            (it.routing.rules, it.queue.pins_keyless) = (Some(rules), rules.keeps_state);
        }
    }

    pub(crate) fn poll_undeliverable(
        &mut self,
        process: ProcessId,
        waker: &Waker,
    ) -> Poll<Vec<Undeliverable>> {
        let Some(it) = process_mut(&mut self.processes, process) else { return Poll::Pending };
        if it.routing.undeliverable.is_empty() {
            it.routing.waker = Some(waker.clone());
            return Poll::Pending;
        }
        Poll::Ready(std::mem::take(&mut it.routing.undeliverable))
    }

    /// Fails undeliverable outputs, once they are in the dead-letter queue.
    pub(crate) fn abandon(&mut self, process: ProcessId, outputs: &[Undeliverable]) {
        if process_mut(&mut self.processes, process).is_some() {
            outputs.iter().for_each(|output| self.fail_output(process.index, output));
            self.run_steps();
        }
    }

    pub(super) fn send(&mut self, index: usize, parent: Ticket, output: Outgoing) {
        let process = &self.processes[index];
        let keyed = process.keyed_exit(&output.port, &output.message.key);
        let copies = process.receivers(&output.port, Share::Copy);
        let exits: Vec<usize> =
            copies.map(|it| it.outlet(&output.message.key)).chain(keyed).collect();
        for exit in exits {
            let process = &mut self.processes[index];
            if let Some(begun) = process.begun(parent) {
                begun.add_part();
            }
            let to = &self.outlets[exit].to;
            if output.message.hops > self.limits.hops_max {
                let why = format!("went over more than {} edges", self.limits.hops_max).into();
                let (to, message) = (to.clone(), output.message.clone());
                self.give_up(index, Undeliverable { parent, to, message, why });
            } else if let Some(held) = process.routing.held.as_mut().filter(|_| Some(exit) == keyed)
            {
                held.push_back((parent, output.clone(), to.clone()));
            } else {
                self.push(exit, parent, output.message.clone());
            }
        }
    }

    fn push(&mut self, outlet: usize, parent: Ticket, message: Message) {
        self.kept_bytes += message.size();
        self.outlets[outlet].push(message, parent, self.now_ms);
        self.steps.push_back(Step::Send(outlet));
    }

    /// Starts to hold keyed outputs if these edges assign keys differently.
    pub(super) fn hold_if_keys_move(&mut self, index: usize, wanted: &[OutletWiring]) {
        let process = &mut self.processes[index];
        let before = process.receivers.iter().filter(|(_, it)| it.share == Share::Key);
        let before = before.map(|(to, it)| (to.as_str(), &it.port));
        let after = wanted.iter().filter(|it| it.share == Share::Key);
        let after: BTreeSet<_> = after.map(|it| (logical_id(&it.to), &it.port)).collect();
        if process.routing.held.is_none() && !before.eq(after) {
            process.routing.held = Some(VecDeque::new());
            self.outlet_is_full(index, true);
        }
    }

    /// Sends held outputs once the old assignment has drained. Edges of cycles keep no order, and could wait for them.
    pub(super) fn release_held_outputs(&mut self, index: usize) {
        let process = &mut self.processes[index];
        let mut outlets = process.outlets.values().map(|exit| &self.outlets[exit.outlet]);
        let drained = process
            .routing
            .held
            .take_if(|_| outlets.all(|it| it.window.is_none() || it.unfinished_count() == 0));
        let Some(held) = drained else { return };
        for (parent, Outgoing { port, message }, to) in held {
            match self.processes[index].keyed_exit(&port, &message.key) {
                Some(exit) => self.push(exit, parent, message),
                None => {
                    self.give_up(index, Undeliverable { parent, why: removed(&to), to, message })
                }
            }
        }
        self.outlet_is_full(index, false);
    }

    /// Removes an edge that the network no longer has. Its in-flight messages go to the new target
    /// of their key if that is safe. Otherwise they fail, since they may have been handled already.
    pub(super) fn remove_edge(&mut self, index: usize, exit: &OutEdge) {
        let outlet = &mut self.outlets[exit.outlet];
        let (former, unfinished) = (outlet.to.clone(), outlet.unfinished().collect::<Vec<_>>());
        if std::mem::take(&mut outlet.is_full) {
            self.outlet_is_full(index, false);
        }
        self.remove_outlet(exit.outlet);
        let logical = logical_name(&former);
        if self.processes[index].receivers.contains_key(&logical) {
            for (parent, message) in unfinished {
                let heir = self.processes[index].receivers[&logical].outlet(&message.key);
                self.push(heir, parent, message);
            }
            return;
        }
        let (why, mut rerouted) = (removed(&former), VecDeque::new());
        for (parent, message) in unfinished {
            let process = &self.processes[index];
            let heir =
                process.keyed_exit(&exit.port, &message.key).filter(|_| exit.share == Share::Key);
            let to = heir.map_or(&former, |heir| &self.outlets[heir].to).clone();
            if heir.is_some()
                && message.id.is_stable()
                && process.routing.rules.is_some_and(|it| it.reroutes)
            {
                rerouted.push_back((parent, Outgoing { port: exit.port.clone(), message }, to));
            } else {
                self.give_up(index, Undeliverable { parent, to, message, why: why.clone() });
            }
        }
        // Removing a keyed edge has started a hold. Its messages are older than all that is held.
        if let Some(held) = &mut self.processes[index].routing.held {
            rerouted.append(held);
            *held = rerouted;
        }
    }

    /// Fails a message that was sent to the wrong shard. Only a sender that ignores shards does that.
    pub(super) fn refuse_foreign_key(&mut self, index: usize, waiting: Waiting) {
        let process = &mut self.processes[index];
        let to = logical_id(&process.name.process);
        let why = format!("its key belongs to another shard: send it to {to}");
        let ticket = begin_one(process, &mut self.inlets, waiting).ticket;
        process.handled(false);
        fail(process, ticket, &why.into());
        self.steps.push_back(Step::PartFinished(index, ticket));
    }

    fn give_up(&mut self, index: usize, output: Undeliverable) {
        let routing = &mut self.processes[index].routing;
        if routing.rules.is_some() {
            routing.undeliverable.push(output);
            self.wakers.extend(routing.waker.take());
        } else {
            self.fail_output(index, &output);
        }
    }

    fn fail_output(&mut self, index: usize, output: &Undeliverable) {
        fail(&mut self.processes[index], output.parent, &output.why);
        self.steps.push_back(Step::PartFinished(index, output.parent));
    }
}

fn removed(to: &Name) -> Cause {
    let to = logical_id(to);
    format!("the connection to {to} was removed; the message may have been handled already").into()
}
