//! The state of the recipe's leader, in memory, and its decisions: even shares with the fewest moves. It must not know etcd.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// Invariant: each shard is either free, or in one set of one member.
#[derive(Default)]
pub(super) struct Assignments {
    count: u32,
    free: BTreeSet<u32>,
    members: BTreeMap<Arc<str>, Member>,
}

#[derive(Default)]
struct Member {
    lease: i64,
    serving: BTreeSet<u32>,
    releasing: BTreeSet<u32>,
}

/// One assignment that the leader must write.
#[derive(Clone)]
pub(super) struct Decision {
    pub(super) worker: Arc<str>,
    pub(super) lease: i64,
    pub(super) shard: u32,
    pub(super) order: Order,
}

#[derive(Clone, Copy)]
pub(super) enum Order {
    Serve,
    Release,
}

impl Assignments {
    pub(super) fn grow_to(&mut self, count: u32) {
        self.free.extend(self.count..count);
        self.count = count;
    }

    pub(super) fn join(&mut self, worker: &str, lease: i64) {
        self.members.insert(worker.into(), Member { lease, ..Member::default() });
    }

    /// Frees the shards of a worker whose lease has ended.
    pub(super) fn leave(&mut self, worker: &str) {
        if let Some(member) = self.members.remove(worker) {
            self.free.extend(member.serving);
            self.free.extend(member.releasing);
        }
    }

    /// Takes over an assignment that an earlier leader has written.
    pub(super) fn adopt(&mut self, worker: &str, shard: u32, order: Order) {
        let Some(member) = self.members.get_mut(worker) else { return };
        self.free.remove(&shard);
        match order {
            Order::Serve => member.serving.insert(shard),
            Order::Release => member.releasing.insert(shard),
        };
    }

    pub(super) fn released(&mut self, worker: &str, shard: u32) {
        if let Some(member) = self.members.get_mut(worker)
            && member.releasing.remove(&shard)
        {
            self.free.insert(shard);
        }
    }

    /// Brings each worker as close to its share as the free shards allow, and asks for what it has beyond its share.
    pub(super) fn decide(&mut self) -> Vec<Decision> {
        // The fullest workers get the shares that are rounded up, which saves moves.
        let mut members: Vec<_> = self.members.iter_mut().collect();
        members.sort_by_key(|(_, member)| Reverse(member.serving.len()));
        let workers = members.len();
        let count = self.count as usize;

        let mut decisions = Vec::new();
        for (rank, (worker, member)) in members.into_iter().enumerate() {
            let share = count / workers + usize::from(rank < count % workers);
            let lease = member.lease;
            let decision = |shard, order| Decision { worker: worker.clone(), lease, shard, order };
            while member.serving.len() > share
                && let Some(shard) = member.serving.pop_last()
            {
                member.releasing.insert(shard);
                decisions.push(decision(shard, Order::Release));
            }
            while member.serving.len() < share
                && let Some(shard) = self.free.pop_first()
            {
                member.serving.insert(shard);
                decisions.push(decision(shard, Order::Serve));
            }
        }
        decisions
    }

    /// Takes back a decision that was certainly not written.
    pub(super) fn undo(&mut self, decision: &Decision) {
        let Some(member) = self.members.get_mut(&decision.worker) else { return };
        match decision.order {
            Order::Serve => {
                member.serving.remove(&decision.shard);
                self.free.insert(decision.shard);
            }
            Order::Release => {
                member.releasing.remove(&decision.shard);
                member.serving.insert(decision.shard);
            }
        }
    }
}
