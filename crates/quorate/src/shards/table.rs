//! Where each shard of a set is served, as far as this process knows. Routers read it without waiting.
//!
//! Invariants: once [`Table::withdraw`] returns, no new guard of that shard is handed out. A key is routed to a local shard
//! only if that contains it, however far the map lags behind a resize.

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU32, Ordering},
    },
    time::Duration,
};

use parking_lot::{Mutex, RwLock};
use quorate_core::internal::shard_set::SHARDS_MAX;
use tokio::{
    sync::{Notify, futures::Notified},
    time::Instant,
};

use super::{Route, Shard, ShardGuard, state::AnyState, traffic::Entrant};

const PAGE_SLOTS: u32 = 64;

type Page = Box<[RwLock<Slot>]>;

/// The routing table of a shard set: one slot per shard, with its local or remote owner.
#[derive(Debug)]
pub(super) struct Table {
    /// Allocated on first use, since the set may grow.
    pages: Box<[OnceLock<Page>]>,
    /// The number of shards, including those that wait for their parents to split.
    count: AtomicU32,
    changed: Notify,
    /// Fails the requests that wait for a route.
    pub(super) interrupted: Notify,
    /// Why the table may be outdated.
    problem: Mutex<Option<String>>,
    /// Why and when the cluster last denied this copy's worker.
    denial: Mutex<Option<(String, Instant)>>,
    is_stopped: AtomicBool,
    /// Whether this process leaves or has left the set, for good or during a pause.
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
    /// Whether the local shard waits for its requests to finish.
    is_draining: bool,
    /// Why a shard that was granted to this process is not served yet.
    loading: Option<String>,
    remote: Option<Arc<str>>,
    /// The shard that still has its keys.
    parent: Option<u32>,
}

impl Slot {
    fn served(&self) -> Option<&Shard> {
        self.local.as_ref().filter(|it| !self.is_draining && it.is_owned())
    }

    /// Admits a request that has `held` guards, unless it must wait for a save of the shard.
    fn admit(&self, shard: &Shard, held: &[Shard]) -> Option<ShardGuard> {
        let is_awaited = held.iter().any(|held| held.traffic().is_paused() && held.is_guarded());
        let entrant = if is_awaited { Entrant::Awaited } else { Entrant::New };
        shard.admit(self.state.clone(), entrant).map(ShardGuard::held_by_current_task)
    }
}

impl Table {
    pub(super) fn new(count: u32) -> Self {
        Self {
            pages: (0..SHARDS_MAX / PAGE_SLOTS).map(|_| OnceLock::new()).collect(),
            count: count.into(),
            changed: Notify::new(),
            interrupted: Notify::new(),
            problem: Mutex::default(),
            denial: Mutex::default(),
            is_stopped: false.into(),
            has_left: false.into(),
            has_successor: false.into(),
            is_ready: true.into(),
        }
    }

    /// Returns the shard of the keys with this hash.
    pub(super) fn number(&self, hash: u32) -> u32 {
        let number = hash % self.count.load(Ordering::Acquire);
        self.slot(number).and_then(|slot| slot.read().parent).unwrap_or(number)
    }

    /// Returns the route of the keys with this hash, or `None` if their shard has no owner, is moving, or pauses for a save.
    ///
    /// A request that has `held` guards of a leaving shard is still admitted to a draining one. Otherwise the request and
    /// the handoffs would wait for each other. Its new guard does not count as held, so the drain ends.
    pub(super) fn route(&self, hash: u32, held: &[Shard]) -> Option<Route> {
        let mut slot = self.slot(hash % self.count.load(Ordering::Acquire))?.read();
        if let Some(parent) = slot.parent {
            drop(slot);
            slot = self.slot(parent)?.read();
        }
        match &slot.local {
            Some(shard) if !shard.is_owned() => slot.remote.clone().map(Route::Remote),
            Some(shard) if hash % shard.count() != shard.number() => None,
            Some(shard) if slot.is_draining => {
                if !held.iter().any(|held| held.is_handing_off() && held.is_guarded()) {
                    return None;
                }
                shard.admit(slot.state.clone(), Entrant::Awaited).map(Route::Local)
            }
            Some(shard) => slot.admit(shard, held).map(Route::Local),
            None => slot.remote.clone().map(Route::Remote),
        }
    }

    /// Returns the guard of a shard that this process serves, unless it pauses for a save.
    pub(super) fn guard(&self, number: u32, held: &[Shard]) -> Option<ShardGuard> {
        let slot = self.slot(number)?.read();
        slot.admit(slot.served()?, held)
    }

    pub(super) fn serves(&self, number: u32) -> bool {
        self.slot(number).is_some_and(|slot| slot.read().served().is_some())
    }

    /// Lets the requests that wait for a route try again.
    pub(super) fn wake_requests(&self) {
        self.changed.notify_waiters();
    }

    /// Returns the shards whose guards the calling task has routed to.
    pub(super) fn held_by_current_task(&self) -> Vec<Shard> {
        let held =
            |slot: &Slot| slot.local.as_ref().filter(|it| it.is_held_by_current_task()).cloned();
        self.slots().filter_map(|slot| held(&slot.read())).collect()
    }

    pub(super) fn set_count(&self, count: u32) {
        self.count.store(count, Ordering::Release);
        self.changed.notify_waiters();
    }

    pub(super) fn set_parent(&self, number: u32, parent: Option<u32>) {
        self.change(number, |slot| slot.parent = parent);
    }

    /// Returns the shards that this process serves, sorted by number.
    pub(super) fn local(&self) -> Vec<Shard> {
        self.slots().filter_map(|slot| slot.read().served().cloned()).collect()
    }

    /// Routes a shard's requests to this process.
    pub(super) fn publish(&self, shard: &Shard, state: Option<AnyState>) {
        self.change(shard.number(), |slot| {
            (slot.local, slot.state, slot.loading) = (Some(shard.clone()), state, None);
            slot.is_draining = false;
        });
    }

    /// Admits no new requests to a shard.
    pub(super) fn drain(&self, shard: &Shard) {
        self.change(shard.number(), |slot| slot.is_draining = true);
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
        self.is_ready.load(Ordering::SeqCst) && self.denial().is_none()
    }

    pub(super) fn denial(&self) -> Option<String> {
        // The worker retries much more often than this, and a success may cause no event.
        const ONGOING_FOR: Duration = Duration::from_secs(3);
        let (message, at) = self.denial.lock().clone()?;
        (at.elapsed() < ONGOING_FOR).then_some(message)
    }

    pub(super) fn note_denial(&self, message: &str) {
        *self.denial.lock() = Some((message.to_owned(), Instant::now()));
    }

    pub(super) fn load_problem(&self, number: u32) -> Option<String> {
        self.slot(number)?.read().loading.clone()
    }

    pub(super) fn set_has_left(&self, has_left: bool) {
        self.has_left.store(has_left, Ordering::SeqCst);
        self.changed.notify_waiters();
    }

    pub(super) fn set_has_successor(&self, has_successor: bool) {
        self.has_successor.store(has_successor, Ordering::SeqCst);
        self.changed.notify_waiters();
    }

    /// Returns whether another copy could take a shard now.
    pub(super) fn has_successor(&self) -> bool {
        self.has_successor.load(Ordering::SeqCst) && self.problem.lock().is_none()
    }

    /// Returns whether this process leaves, and no copy remains that could take a shard.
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
        self.slots().for_each(|slot| slot.write().remote = None);
        self.changed.notify_waiters();
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.is_stopped.load(Ordering::SeqCst)
    }

    /// Completes at the first change after this call.
    pub(super) fn changed(&self) -> Notified<'_> {
        self.changed.notified()
    }

    fn slot(&self, number: u32) -> Option<&RwLock<Slot>> {
        let page = self.pages.get((number / PAGE_SLOTS) as usize)?;
        Some(
            &page.get_or_init(|| (0..PAGE_SLOTS).map(|_| RwLock::default()).collect())
                [(number % PAGE_SLOTS) as usize],
        )
    }

    fn slots(&self) -> impl Iterator<Item = &RwLock<Slot>> {
        self.pages.iter().filter_map(OnceLock::get).flatten()
    }

    fn change(&self, number: u32, change: impl FnOnce(&mut Slot)) {
        if let Some(slot) = self.slot(number) {
            change(&mut slot.write());
            self.changed.notify_waiters();
        }
    }
}
