//! The state of the recipe's leader, in memory, and its decisions: even shares with the fewest moves. It must not know etcd.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Instant,
};

/// Invariant: each shard is either free, or in one set of one member.
#[derive(Default)]
pub(super) struct Assignments {
    count: u32,
    free: BTreeSet<u32>,
    members: BTreeMap<Arc<str>, Member>,
    /// When a worker last joined, until the leader has reclaimed shards for it.
    pub(super) joined_at: Option<Instant>,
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
        self.joined_at = Some(Instant::now());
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

    /// Grants the free shards to the workers that lack their share, the emptiest first.
    pub(super) fn grant(&mut self) -> Vec<Decision> {
        let mut decisions = Vec::new();
        for (worker, member, share) in shares(&mut self.members, self.count).rev() {
            while member.serving.len() < share
                && let Some(shard) = self.free.pop_first()
            {
                member.serving.insert(shard);
                decisions.push(member.decision(worker, shard, Order::Serve));
            }
        }
        decisions
    }

    /// Asks each worker for what it has beyond its share.
    pub(super) fn reclaim(&mut self) -> Vec<Decision> {
        let mut decisions = Vec::new();
        for (worker, member, share) in shares(&mut self.members, self.count) {
            while member.serving.len() > share
                && let Some(shard) = member.serving.pop_last()
            {
                member.releasing.insert(shard);
                decisions.push(member.decision(worker, shard, Order::Release));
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

impl Member {
    fn decision(&self, worker: &Arc<str>, shard: u32, order: Order) -> Decision {
        Decision { worker: worker.clone(), lease: self.lease, shard, order }
    }
}

/// Returns each worker with its share of `count` shards, the fullest first. Those get the shares that are rounded up, which saves moves.
fn shares(
    members: &mut BTreeMap<Arc<str>, Member>,
    count: u32,
) -> impl DoubleEndedIterator<Item = (&Arc<str>, &mut Member, usize)> {
    let count = count as usize;
    let workers = members.len();
    let mut members: Vec<_> = members.iter_mut().collect();
    members.sort_by_key(|(_, member)| Reverse(member.serving.len()));
    members.into_iter().enumerate().map(move |(rank, (worker, member))| {
        (worker, member, count / workers + usize::from(rank < count % workers))
    })
}
