//! Counters and gauges of a flow, for monitoring.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use quorate_core::{EdgeThroughput, Name};

use super::{
    Flow, ProcessId, ProcessName, Sender, WindowName,
    outlet::{Outlet, Route},
    process::OutEdge,
};

/// The minimum backlog in which a hot key is significant.
const HOT_BACKLOG_MIN: usize = 16;
const HOT_SAMPLES_MAX: usize = 10_000;

/// Statistics of a process that runs on this worker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProcessStats {
    /// The name of the process.
    pub name: ProcessName,
    /// Messages handled since the process started here; for a source, messages submitted.
    pub handled: u64,
    /// Messages that failed permanently at the process.
    pub failed: u64,
    /// Messages in the input queue.
    pub waiting: u64,
    /// Messages received from callers.
    pub arrived: u64,
    /// The outgoing edges, by receiver, with totals since each was created.
    pub sent: Vec<EdgeThroughput>,
}

/// Statistics of a connection over which processes of this worker send.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConnectionStats {
    /// The number of in-flight messages.
    pub unfinished: u64,
    /// The window's message limit. Each edge may have one message in flight regardless.
    pub messages_max: u64,
    /// The age of the oldest in-flight message, in milliseconds.
    pub oldest_ms: u64,
}

impl Flow {
    /// Sets the flow's clock, which is used only for the ages of messages.
    pub fn set_time(&mut self, now_ms: u64) {
        self.now_ms = now_ms;
    }

    /// The age of a process's oldest unfinished output, in milliseconds.
    pub(crate) fn oldest_output_ms(&self, process: ProcessId) -> u64 {
        let oldest = self.outlets_of(process).filter_map(Outlet::oldest_ms).min();
        oldest.map_or(0, |at| self.now_ms.saturating_sub(at))
    }

    /// A receiver for which a process has messages and no open edge.
    pub(crate) fn unreachable_receiver(&self, process: ProcessId) -> Option<Name> {
        let is_closed =
            |outlet: &&Outlet| matches!(outlet.route, Route::Closed | Route::Opening(..));
        let mut closed = self.outlets_of(process).filter(is_closed);
        closed.find(|outlet| outlet.unfinished_count() > 0).map(|outlet| outlet.to.clone())
    }

    /// Returns whether a process neither handles a message nor has one waiting.
    pub(crate) fn has_no_input(&self, process: ProcessId) -> bool {
        let found = self.processes.get(process.index).filter(|it| it.run == process.run);
        found.is_some_and(|process| process.is_idle() && process.queue.len() == 0)
    }

    /// Whether a process has sent something that is not finished.
    pub(crate) fn has_unfinished_outputs(&self, process: ProcessId) -> bool {
        self.outlets_of(process).any(|outlet| outlet.unfinished_count() > 0)
    }

    /// Marks a process as waiting for a quota, until the returned guard is dropped.
    pub(crate) fn starve(&self, process: ProcessId) -> Option<Arc<()>> {
        Some(self.processes.get(process.index).filter(|it| it.run == process.run)?.starved.clone())
    }

    /// Whether a process of a network waits for a quota here.
    pub(crate) fn is_starved(&self, network: &Name) -> bool {
        let mut all = self.processes.iter().map(|(_, it)| it);
        all.any(|it| it.name.network == *network && Arc::strong_count(&it.starved) > 1)
    }

    /// Returns the approximate number of a network's messages in flight here, and the number that
    /// its processes have handled.
    pub(crate) fn progress(&self, network: &Name) -> (u64, u64) {
        let all = self.process_stats().filter(|it| it.name.network == *network);
        all.fold((0, 0), |(in_flight, handled), it| {
            let unfinished = it.sent.iter().map(|edge| edge.unfinished).sum();
            (in_flight.max(it.waiting).max(unfinished), handled + it.handled + it.failed)
        })
    }

    /// Returns the key of more than half of a process's backlog, by Boyer and Moore's majority
    /// vote.
    pub(crate) fn hot_key(&self, process: ProcessId) -> Option<Bytes> {
        let queue = &self.processes.get(process.index).filter(|it| it.run == process.run)?.queue;
        let keys = queue.iter().map(|it| &it.message.key).take(HOT_SAMPLES_MAX);
        let (candidate, _) = keys.clone().fold((None, 0), |(candidate, lead), key| match lead {
            0 => (Some(key), 1),
            _ if candidate == Some(key) => (candidate, lead + 1),
            _ => (candidate, lead - 1),
        });
        // Without state, any instance takes a message that has no key.
        let key = candidate.filter(|key| {
            queue.len() >= HOT_BACKLOG_MIN && (queue.pins_keyless || !key.is_empty())
        })?;
        (2 * keys.clone().filter(|it| *it == key).count() > keys.count())
            .then(|| Bytes::copy_from_slice(key))
    }

    fn outlets_of(&self, process: ProcessId) -> impl Iterator<Item = &Outlet> {
        let found = self.processes.get(process.index).filter(|it| it.run == process.run);
        found.into_iter().flat_map(|it| it.outlets.values()).map(|exit| &self.outlets[exit.outlet])
    }

    /// Returns the statistics of all processes, excluding callers.
    pub fn process_stats(&self) -> impl Iterator<Item = ProcessStats> {
        let is_process = |sender: &Sender| matches!(sender, Sender::Process(_));
        let edge = |(to, exit): (&Name, &OutEdge)| {
            let outlet = &self.outlets[exit.outlet];
            let (messages, bytes) = outlet.counts();
            let oldest_ms = outlet.oldest_ms().map_or(0, |at| self.now_ms.saturating_sub(at));
            let (unfinished, is_full) = (outlet.unfinished_count(), outlet.is_full);
            EdgeThroughput { to: to.clone(), messages, bytes, unfinished, oldest_ms, is_full }
        };
        let processes = self.processes.iter().filter(move |(_, it)| is_process(&it.sender));
        processes.map(move |(_, process)| {
            let (handled, failed) = process.counts;
            ProcessStats {
                name: process.name.clone(),
                handled,
                failed,
                waiting: process.queue.len() as u64,
                arrived: process.arrived,
                sent: process.outlets.iter().map(edge).collect(),
            }
        })
    }

    /// Returns the statistics of all connections, including those within a partition. Edges of
    /// cycles belong to none.
    #[must_use]
    pub fn connection_stats(&self) -> BTreeMap<WindowName, ConnectionStats> {
        let of_window = |(name, window): (&WindowName, &usize)| {
            let messages_max = self.windows[*window].limits().messages_max;
            let stats = ConnectionStats { unfinished: 0, messages_max, oldest_ms: 0 };
            (*window, (name.clone(), stats))
        };
        let mut all: BTreeMap<usize, _> = self.window_names.iter().map(of_window).collect();
        for (_, outlet) in &self.outlets {
            let Some((_, stats)) = outlet.window.and_then(|it| all.get_mut(&it)) else { continue };
            stats.unfinished += outlet.unfinished_count();
            let oldest = outlet.oldest_ms().map_or(0, |at| self.now_ms.saturating_sub(at));
            stats.oldest_ms = stats.oldest_ms.max(oldest);
        }
        all.into_values().collect()
    }
}
