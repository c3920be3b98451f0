//! Where each shard of a set is served, as far as this process knows. Routers read it without waiting.
//!
//! Invariant: once [`Table::withdraw`] returns, no new guard of that shard is handed out.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use parking_lot::{Mutex, RwLock};
use tokio::sync::{Notify, futures::Notified};

use super::{Route, Shard, shard::AnyState};

/// The routing table of a shard set: one slot per shard, with its local or remote owner.
#[derive(Debug)]
pub(super) struct Table {
    slots: Box<[RwLock<Slot>]>,
    changed: Notify,
    /// Why the table may be outdated.
    problem: Mutex<Option<String>>,
    is_stopped: AtomicBool,
    /// Whether this process has left the set, for good or during a pause.
    has_left: AtomicBool,
    /// Whether another copy accepts shards.
    has_successor: AtomicBool,
    /// False while this process has yet to load its first shards, or cannot.
    is_ready: AtomicBool,
}

#[derive(Debug, Default)]
struct Slot {
    local: Option<Shard>,
    state: Option<AnyState>,
    /// Why a shard that was granted to this process is not served yet.
    loading: Option<String>,
    remote: Option<Arc<str>>,
}

impl Table {
    pub(super) fn new(count: u32) -> Self {
        let slots = (0..count).map(|_| RwLock::default()).collect();
        Self {
            slots,
            changed: Notify::new(),
            problem: Mutex::default(),
            is_stopped: false.into(),
            has_left: false.into(),
            has_successor: false.into(),
            is_ready: true.into(),
        }
    }

    /// Returns a shard's route, or `None` if it has no owner or is moving.
    pub(super) fn route(&self, number: u32) -> Option<Route> {
        let slot = self.slots.get(number as usize)?.read();
        match &slot.local {
            Some(shard) if shard.is_owned() => Some(Route::Local(shard.admit(slot.state.clone()))),
            _ => slot.remote.clone().map(Route::Remote),
        }
    }

    /// Returns the shards that this process serves, sorted by number.
    pub(super) fn local(&self) -> Vec<Shard> {
        let shards = self.slots.iter().filter_map(|slot| slot.read().local.clone());
        shards.filter(Shard::is_owned).collect()
    }

    /// Routes a shard's requests to this process.
    pub(super) fn publish(&self, shard: &Shard, state: Option<AnyState>) {
        self.change(shard.number(), |slot| {
            (slot.local, slot.state, slot.loading) = (Some(shard.clone()), state, None);
        });
    }

    /// Stops routing a shard's requests to this process, unless a later epoch has replaced this
    /// one.
    pub(super) fn withdraw(&self, shard: &Shard) {
        self.change(shard.number(), |slot| {
            if slot.local.take_if(|it| it.epoch() == shard.epoch()).is_some() {
                slot.state = None;
            }
        });
    }

    pub(super) fn set_remote(&self, number: u32, address: Option<Arc<str>>) {
        self.change(number, |slot| {
            slot.loading.take_if(|_| address.is_some());
            slot.remote = address;
        });
    }

    /// Records why a shard that was granted to this process is not served. An empty cause clears that.
    pub(super) fn explain(&self, number: u32, cause: &str) {
        self.change(number, |slot| {
            slot.loading = Some(cause.to_owned()).filter(|it| !it.is_empty())
        });
    }

    pub(super) fn set_ready(&self, is_ready: bool) {
        self.is_ready.store(is_ready, Ordering::SeqCst);
    }

    pub(super) fn is_ready(&self) -> bool {
        self.is_ready.load(Ordering::SeqCst)
    }

    pub(super) fn load_problem(&self, number: u32) -> Option<String> {
        self.slots.get(number as usize)?.read().loading.clone()
    }

    pub(super) fn set_has_left(&self, has_left: bool) {
        self.has_left.store(has_left, Ordering::SeqCst);
        self.changed.notify_waiters();
    }

    pub(super) fn set_has_successor(&self, has_successor: bool) {
        self.has_successor.store(has_successor, Ordering::SeqCst);
        self.changed.notify_waiters();
    }

    /// Returns whether this process has left, and no copy remains that could take a shard.
    pub(super) fn is_abandoned(&self) -> bool {
        self.has_left.load(Ordering::SeqCst) && !self.has_successor.load(Ordering::SeqCst)
    }

    pub(super) fn problem(&self) -> Option<String> {
        self.problem.lock().clone()
    }

    pub(super) fn set_problem(&self, problem: Option<String>) {
        *self.problem.lock() = problem;
    }

    /// Marks the table as no longer updated, and forgets the remote owners.
    pub(super) fn stop(&self) {
        self.is_stopped.store(true, Ordering::SeqCst);
        self.slots.iter().for_each(|slot| slot.write().remote = None);
        self.changed.notify_waiters();
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.is_stopped.load(Ordering::SeqCst)
    }

    /// Completes at the first change after this call.
    pub(super) fn changed(&self) -> Notified<'_> {
        self.changed.notified()
    }

    fn change(&self, number: u32, change: impl FnOnce(&mut Slot)) {
        if let Some(slot) = self.slots.get(number as usize) {
            change(&mut slot.write());
            self.changed.notify_waiters();
        }
    }
}
