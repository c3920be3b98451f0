//! Commands that wait for the log or for the link to the leader, in one lane per [`Class`].
//!
//! ```text
//! control --> fair queue --> window --+
//! light   --> fair queue --> window --+--> batches, each of one class
//! bulk    --> fair queue --> window --+
//! heavy   --> fair queue --> window --+
//! ```
//!
//! A window bounds the cost in flight, so the log never holds a long backlog: commands wait here, where
//! another class or flow can overtake them. A full window holds up no other lane, and no lane starves. While the leader is short of CPU
//! time, a bulk entry stays in its window for a moment after it was applied ([`pause_after`]).
//!
//! No command waits for a batch to fill. Batches grow while the coordinator's threads are busy (`proposer`) or a window is full,
//! and the journal syncs all entries that arrive during an fsync with the next one. Does no IO.

use std::time::Duration;

use crate::overload::{
    FairQueue, Flow,
    cost::{Class, WORK_MAX, Weight},
};

/// The cost that may wait in one lane: about a second of work.
const QUEUE_COST_MAX: u64 = 64 * WORK_MAX;
/// The cost of the bulk commands in the log. Every other write waits until those are applied, which takes a few milliseconds.
const BULK_WINDOW: u64 = WORK_MAX / 8;
/// A bulk entry may wait this long for a CPU without slowing its lane down. That is two or three time slices of other threads.
const CPU_WAIT_TOLERATED: Duration = Duration::from_millis(10);
/// The pause after a bulk entry is this multiple of its further wait.
const PAUSE_PER_CPU_WAIT: u32 = 4;
/// Bounds that pause, so that failovers go on however busy other programs keep the machine.
const PAUSE_MAX: Duration = Duration::from_millis(50);
/// Minimum capacity of the control and bulk lanes, however low `limits.proposals_max` is.
const CONTROL_QUEUE_MIN: usize = 1_024;
/// The maximum number of forwarded batches in flight per lane.
pub(super) const FORWARDED_MAX: usize = 256;

/// The classes, in priority order.
const CLASSES: [Class; 4] = [Class::Control, Class::Light, Class::Bulk, Class::Heavy];

/// Sizes of the lanes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    /// The maximum number of commands that wait in one lane.
    pub(crate) queue: usize,
    /// The maximum number of commands in one log entry.
    pub(crate) batch: usize,
    /// The cost at which a log entry is full; a single larger command goes alone.
    pub(crate) batch_bytes: usize,
    /// The maximum number of log entries of one lane that are proposed and not yet applied.
    pub(crate) in_flight: usize,
}

/// Where a batch goes. Each route has its own windows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Route {
    /// Into the log of this leader.
    Log,
    /// To the leader.
    Link,
}

/// The part of a window that a batch occupies until [`Lanes::settle`].
#[derive(Debug, Clone, Copy)]
pub(super) struct Slot {
    pub(super) class: Class,
    route: Route,
    cost: u64,
}

/// The proposer's queues: one fair queue and in-flight window per class.
#[derive(Debug)]
pub(super) struct Lanes<T> {
    lanes: [Lane<T>; 4],
    limits: Limits,
}

#[derive(Debug)]
struct Lane<T> {
    queue: FairQueue<T>,
    /// By route.
    in_flight: [InFlight; 2],
}

#[derive(Debug, Clone, Copy, Default)]
struct InFlight {
    batches: usize,
    cost: u64,
}

impl<T> Lanes<T> {
    pub(super) fn new(limits: Limits) -> Self {
        let lane = |class: Class| {
            let len_min = if class.is_control() { CONTROL_QUEUE_MIN } else { 0 };
            let queue = FairQueue::new(limits.queue.max(len_min), QUEUE_COST_MAX);
            Lane { queue, in_flight: Default::default() }
        };
        Self { lanes: CLASSES.map(lane), limits }
    }

    /// Adds a command. Returns the commands of its lane that were shed, which may include this one.
    pub(super) fn push(&mut self, flow: Flow, weight: Weight, command: T) -> Vec<T> {
        self.lanes[weight.class as usize].queue.push(flow, weight.cost, command)
    }

    /// The number of commands that wait in one lane.
    pub(super) fn waiting_in(&self, class: Class) -> usize {
        self.lanes[class as usize].queue.len()
    }

    /// Whether light commands gather before they leave, which they do while a batch of theirs is in flight.
    pub(super) fn is_gathering(&self) -> bool {
        self.lanes[Class::Light as usize].in_flight.iter().any(|route| route.batches > 0)
    }

    /// The number of commands that wait.
    pub(super) fn waiting(&self) -> usize {
        self.lanes.iter().map(|lane| lane.queue.len()).sum()
    }

    /// Takes a batch, in fair-queue order, from the first lane whose window has capacity. If there is none, that changes only
    /// when a command arrives or a batch is settled.
    pub(super) fn next(&mut self, route: Route) -> Option<(Vec<T>, Slot)> {
        for (class, lane) in CLASSES.into_iter().zip(&mut self.lanes) {
            let in_flight = lane.in_flight[route as usize];
            let capacity = self.limits.capacity(class, route, in_flight);
            if lane.queue.is_empty() || capacity == 0 {
                continue;
            }

            let (commands, cost) = lane.take(self.limits.batch, capacity);
            lane.in_flight[route as usize] =
                InFlight { batches: in_flight.batches + 1, cost: in_flight.cost + cost };
            return Some((commands, Slot { class, route, cost }));
        }
        None
    }

    /// Frees the slot of a batch that is no longer in flight.
    pub(super) fn settle(&mut self, slot: Slot) {
        let in_flight = &mut self.lanes[slot.class as usize].in_flight[slot.route as usize];
        in_flight.batches -= 1;
        in_flight.cost -= slot.cost;
        debug_assert!(in_flight.batches > 0 || in_flight.cost == 0, "an empty window has no cost");
    }

    /// Removes all commands that wait.
    pub(super) fn drain(&mut self) -> Vec<T> {
        let lanes = self.lanes.iter_mut();
        lanes.flat_map(|lane| lane.take(usize::MAX, u64::MAX).0).collect()
    }
}

impl<T> Lane<T> {
    /// Takes commands until their number or their cost reaches its limit.
    fn take(&mut self, len_max: usize, cost_max: u64) -> (Vec<T>, u64) {
        let mut commands = Vec::with_capacity(self.queue.len().min(len_max));
        let mut cost = 0;
        while commands.len() < len_max
            && cost < cost_max
            && let Some((command, its_cost)) = self.queue.pop()
        {
            commands.push(command);
            cost += its_cost;
        }
        (commands, cost)
    }
}

impl Limits {
    /// Returns the cost at which the next batch is full, or 0 if the window is full.
    fn capacity(&self, class: Class, route: Route, in_flight: InFlight) -> u64 {
        let batches_max = match route {
            Route::Log => self.in_flight,
            Route::Link => FORWARDED_MAX,
        };
        if in_flight.batches >= batches_max {
            return 0;
        }

        let batch = self.batch_bytes as u64;
        let window = match (class, route) {
            (Class::Bulk, Route::Log) => BULK_WINDOW,
            (Class::Bulk | Class::Heavy, _) => batch.max(WORK_MAX),
            (Class::Control | Class::Light, _) => 2 * batch.max(WORK_MAX),
        };
        window.saturating_sub(in_flight.cost).min(batch)
    }
}

/// Returns how long an applied entry keeps its slot, given how long it has waited for a CPU while it was applied.
///
/// Each bulk entry causes more work for planners, watches and workers. If the next one followed at once on a machine that is short
/// of CPU time, that work would pile up on the threads that serve clients, where no write can overtake it. Here, writes can.
pub(super) fn pause_after(class: Class, cpu_wait: Duration) -> Duration {
    if class != Class::Bulk {
        return Duration::ZERO;
    }
    (cpu_wait.saturating_sub(CPU_WAIT_TOLERATED) * PAUSE_PER_CPU_WAIT).min(PAUSE_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: Limits = Limits { queue: 100, batch: 512, batch_bytes: 1 << 20, in_flight: 4 };
    const SCAN: Weight = Weight { class: Class::Heavy, cost: WORK_MAX };
    const PUT: Weight = Weight { class: Class::Light, cost: 800 };

    fn batch(lanes: &mut Lanes<char>, route: Route) -> Option<(String, Slot)> {
        lanes.next(route).map(|(commands, slot)| (commands.into_iter().collect(), slot))
    }

    #[test]
    fn a_full_lane_holds_up_no_other() {
        for route in [Route::Log, Route::Link] {
            let mut lanes = Lanes::new(LIMITS);
            let shed = (0..1_000).flat_map(|flow| lanes.push(Flow(flow), SCAN, 'h'));
            assert_eq!(shed.count(), 1_000 - 64);
            let (first, slot) = batch(&mut lanes, route).unwrap();
            assert_eq!(first, "h");
            assert!(batch(&mut lanes, route).is_none(), "one fills the window");

            assert_eq!(lanes.push(Flow(1), PUT, 'l'), []);
            assert_eq!(lanes.push(Flow(1), Weight::internal(20), 'c'), []);
            lanes.settle(slot);
            let order = std::iter::from_fn(|| batch(&mut lanes, route)).map(|it| it.0);
            assert_eq!(order.collect::<Vec<_>>(), ["c", "l", "h"]);
            assert_eq!((lanes.drain().len(), lanes.waiting()), (62, 0));
        }
    }

    #[test]
    fn a_write_waits_behind_one_large_bulk_command_however_many_are_due() {
        let mut lanes = Lanes::new(LIMITS);
        let bulk = Weight { class: Class::Bulk, cost: BULK_WINDOW };
        (0..100).for_each(|_| assert_eq!(lanes.push(Flow::EXPIRIES, bulk, 'e'), []));
        let (first, mut slot) = batch(&mut lanes, Route::Log).unwrap();
        assert_eq!(first, "e");
        assert!(batch(&mut lanes, Route::Log).is_none());

        assert_eq!(lanes.push(Flow::INTERNAL, bulk, 'g'), []);
        assert_eq!(lanes.push(Flow(7), PUT, 'l'), []);
        assert_eq!(batch(&mut lanes, Route::Log).unwrap().0, "l");

        let mut order = String::new();
        for _ in 0..3 {
            lanes.settle(slot);
            let next;
            (next, slot) = batch(&mut lanes, Route::Log).unwrap();
            order += &next;
        }
        assert_eq!(order, "ege", "the grants wait for one expiry, not for all");
    }

    #[test]
    fn only_the_bulk_lane_pauses_and_only_briefly_when_the_cpus_are_busy() {
        let pause_ms =
            |class, wait_ms| pause_after(class, Duration::from_millis(wait_ms)).as_millis();
        let waits_ms = [0, 10, 15, 3_600_000];
        assert_eq!(waits_ms.map(|wait_ms| pause_ms(Class::Bulk, wait_ms)), [0, 0, 20, 50]);
        for class in [Class::Control, Class::Light, Class::Heavy] {
            assert_eq!(waits_ms.map(|wait_ms| pause_ms(class, wait_ms)), [0; 4]);
        }
    }

    #[test]
    fn entries_of_a_lost_term_do_not_block_forwarding() {
        let mut lanes = Lanes::new(LIMITS);
        "ab".chars().for_each(|name| drop(lanes.push(Flow(1), SCAN, name)));
        assert_eq!(batch(&mut lanes, Route::Log).unwrap().0, "a");
        assert_eq!(batch(&mut lanes, Route::Link).unwrap().0, "b");
    }

    #[test]
    fn commands_wait_only_while_the_window_is_full_and_then_share_an_entry() {
        let mut lanes = Lanes::new(LIMITS);
        let crowd = |lanes: &mut Lanes<char>| {
            "abc".chars().for_each(|name| drop(lanes.push(Flow(1), PUT, name)));
            batch(lanes, Route::Log)
        };
        let in_flight: Vec<_> = (0..LIMITS.in_flight).map(|_| crowd(&mut lanes).unwrap()).collect();
        assert!(crowd(&mut lanes).is_none());
        lanes.settle(in_flight[0].1);
        assert_eq!(crowd(&mut lanes).unwrap().0, "abcabc");
    }
}
