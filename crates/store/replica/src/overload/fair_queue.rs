//! A bounded queue that gives each flow an equal share of the cost.
//!
//! Start-time fair queueing (Goyal, Vin and Cheng, SIGCOMM 1996). An item starts, in virtual time, when
//! the previous item of its flow finishes, and items leave in the order of their starts. A flow with
//! nothing queued starts now, ahead of every backlog. Virtual time also advances with each item that
//! leaves, so that a stream of new flows cannot starve a backlog.
//!
//! Invariants: the items of one flow leave in order. On overflow, the item that would leave last is shed:
//! that is the newest one of the flow with the largest backlog.

use std::collections::{BTreeMap, btree_map::Entry};

use super::Flow;

/// A bounded start-time fair queue over flows.
#[derive(Debug)]
pub struct FairQueue<T> {
    /// Keyed by virtual start time, then order of arrival.
    items: BTreeMap<(u64, u64), Queued<T>>,
    /// The flows that have items.
    backlogs: BTreeMap<Flow, Backlog>,
    now: u64,
    arrivals: u64,
    cost: u64,
    len_max: usize,
    cost_max: u64,
}

#[derive(Debug)]
struct Queued<T> {
    item: T,
    flow: Flow,
    cost: u64,
}

#[derive(Debug, Default)]
struct Backlog {
    len: usize,
    /// The virtual time at which its newest item finishes.
    finish: u64,
}

impl<T> FairQueue<T> {
    /// Creates an empty queue. A single item may exceed `cost_max`.
    pub fn new(len_max: usize, cost_max: u64) -> Self {
        let (items, backlogs) = (BTreeMap::new(), BTreeMap::new());
        Self { items, backlogs, now: 0, arrivals: 0, cost: 0, len_max, cost_max }
    }

    /// Adds an item. Returns the items that were shed, which may include this one.
    pub fn push(&mut self, flow: Flow, cost: u64, item: T) -> Vec<T> {
        let backlog = self.backlogs.entry(flow).or_default();
        let start = backlog.finish.max(self.now);
        *backlog = Backlog { len: backlog.len + 1, finish: start + cost };
        self.arrivals += 1;
        self.cost += cost;
        self.items.insert((start, self.arrivals), Queued { item, flow, cost });
        let mut shed = Vec::new();
        while self.len() > self.len_max.max(1) || (self.cost > self.cost_max && self.len() > 1) {
            let Some(((start, _), last)) = self.items.pop_last() else { break };
            self.backlogs.entry(last.flow).and_modify(|backlog| backlog.finish = start);
            shed.push(self.release(last));
        }
        shed
    }

    /// Removes the item with the earliest virtual start time. Returns it with its cost.
    pub fn pop(&mut self) -> Option<(T, u64)> {
        let ((start, _), first) = self.items.pop_first()?;
        let cost = first.cost;
        self.now = self.now.max(start) + cost.div_ceil(self.backlogs.len() as u64);
        Some((self.release(first), cost))
    }

    pub(crate) fn len(&self) -> usize {
        self.items.len()
    }

    /// Returns the total cost of the queued items.
    pub fn cost(&self) -> u64 {
        self.cost
    }

    /// Whether nothing is queued.
    pub fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    fn release(&mut self, Queued { item, flow, cost }: Queued<T>) -> T {
        self.cost -= cost;
        if let Entry::Occupied(mut backlog) = self.backlogs.entry(flow) {
            backlog.get_mut().len -= 1;
            if backlog.get().len == 0 {
                backlog.remove();
            }
        }
        item
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn take(queue: &mut FairQueue<char>, count: usize) -> String {
        std::iter::from_fn(|| queue.pop()).take(count).map(|(item, _)| item).collect()
    }

    #[test]
    fn a_new_flow_overtakes_a_backlog() {
        let mut queue = FairQueue::new(100, 10_000);
        (0..50).for_each(|_| assert_eq!(queue.push(Flow(1), 10, 'a'), []));
        assert_eq!(take(&mut queue, 5), "aaaaa");
        queue.push(Flow(2), 10, 'b');
        assert_eq!(take(&mut queue, 3), "aba");
    }

    #[test]
    fn flows_share_the_cost_not_the_count() {
        let mut queue = FairQueue::new(1_000, 100_000);
        for _ in 0..100 {
            queue.push(Flow(1), 400, 'a');
            queue.push(Flow(2), 100, 'b');
        }
        assert_eq!(take(&mut queue, 50).matches('a').count(), 10);
    }

    #[test]
    fn a_connection_per_request_does_not_starve_a_backlog() {
        let mut queue = FairQueue::new(100, 10_000);
        (0..10).for_each(|_| drop(queue.push(Flow(0), 10, 'a')));
        let mut served = String::new();
        for flow in 1..30 {
            queue.push(Flow(flow), 10, 'b');
            served += &take(&mut queue, 1);
        }
        assert!(served.matches('a').count() >= 5, "{served}");
    }

    #[test]
    fn overflow_sheds_from_the_largest_backlog() {
        for (len_max, cost_max) in [(3, 1_000), (1_000, 30)] {
            let mut queue = FairQueue::new(len_max, cost_max);
            let shed = "abcd".chars().flat_map(|item| queue.push(Flow(1), 10, item));
            assert_eq!(shed.collect::<String>(), "d");
            assert_eq!(queue.push(Flow(2), 10, 'x'), ['c']);
            assert_eq!(take(&mut queue, 9), "axb");
        }
        assert_eq!(FairQueue::new(3, 30).push(Flow(1), 31, 'a'), [], "a single item always fits");
    }

    proptest! {
        #[test]
        fn every_item_leaves_once_and_in_the_order_of_its_flow(
            steps in prop::collection::vec(prop::option::weighted(0.7, (0..4_u32, 1..50_u64)), 0..200),
        ) {
            let mut queue = FairQueue::new(12, 200);
            let (mut served, mut shed) = (Vec::new(), 0);
            for (number, step) in steps.iter().enumerate() {
                match *step {
                    Some((flow, cost)) => shed += queue.push(Flow(flow), cost, (flow, number)).len(),
                    None => served.extend(queue.pop().map(|(item, _)| item)),
                }
                prop_assert!(queue.len() <= 12 && queue.cost <= 200);
            }
            served.extend(std::iter::from_fn(|| queue.pop()).map(|(item, _)| item));
            prop_assert_eq!(served.len() + shed, steps.iter().flatten().count());
            prop_assert!(queue.cost == 0 && queue.backlogs.is_empty());
            served.sort_by_key(|(flow, _)| *flow);
            prop_assert!(served.is_sorted());
        }
    }
}
