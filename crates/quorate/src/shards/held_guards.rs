//! Which shards each task holds routed guards of, so that a request never waits for a handoff that waits for it.

use std::{
    collections::BTreeMap,
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher},
};

use parking_lot::Mutex;
use quorate_client::internal::has_ended;
use tokio::task;

use super::Shard;

/// Concurrent requests rarely share one of this many locks.
const STRIPES: usize = 64;

/// A task. `None` stands for all code outside of tasks.
pub(super) type Holder = Option<task::Id>;

/// The shard and its number of guards, by holder and [ownership](Shard::ownership_key).
type Stripe = Mutex<BTreeMap<(Holder, usize), (Shard, usize)>>;

/// The routed guards of one copy of a set.
#[derive(Debug)]
pub(super) struct HeldGuards(Box<[Stripe]>);

impl HeldGuards {
    pub(super) fn new() -> Self {
        Self((0..STRIPES).map(|_| Stripe::default()).collect())
    }

    pub(super) fn add(&self, holder: Holder, shard: &Shard) {
        let mut guards = self.stripe(holder).lock();
        guards.entry((holder, shard.ownership_key())).or_insert_with(|| (shard.clone(), 0)).1 += 1;
    }

    pub(super) fn remove(&self, holder: Holder, shard: &Shard) {
        let key = (holder, shard.ownership_key());
        let mut guards = self.stripe(holder).lock();
        match guards.get_mut(&key) {
            Some((_, count @ 2..)) => *count -= 1,
            _ => drop(guards.remove(&key)),
        }
    }

    /// Returns the owned shards whose guards the calling task has routed to.
    pub(super) fn of_current_task(&self) -> Vec<Shard> {
        let holder = task::try_id();
        let guards = self.stripe(holder).lock();
        let shards = guards.range((holder, 0)..=(holder, usize::MAX)).map(|(_, (shard, _))| shard);
        shards.filter(|shard| !has_ended(shard.partition())).cloned().collect()
    }

    fn stripe(&self, holder: Holder) -> &Stripe {
        let [byte, ..] =
            BuildHasherDefault::<DefaultHasher>::default().hash_one(holder).to_le_bytes();
        &self.0[usize::from(byte) % STRIPES]
    }
}
