//! Where each shard of a set is served, as far as this process knows. Routers read it without waiting.
//!
//! Invariants: once [`Table::withdraw`] returns, no new guard of that shard is handed out. A key is routed to a local shard
//! only if that contains it, however far the map lags behind a resize.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, Ordering},
    },
    time::Duration,
};

use parking_lot::{Mutex, RwLock};
use tokio::{
    sync::{Notify, futures::Notified, watch},
    time::Instant,
};

use super::{
    Peer, Route, Shard, ShardGuard, ShardId, definition::Definition, held_guards::HeldGuards,
    keys::hash, state::AnyState, traffic::Entrant,
};

/// Requests for different shards rarely share one of this many locks.
const STRIPES: u32 = 256;

type Stripe = RwLock<BTreeMap<ShardId<'static>, Slot>>;

/// The routing table of a shard set: one slot per shard, with its local or remote owner.
#[derive(Debug)]
pub(super) struct Table {
    /// Invariant: no slot is empty.
    stripes: Box<[Stripe]>,
    /// The set that has the name now. `None` while there is none, or it has no shards.
    present: watch::Sender<Option<Definition>>,
    /// Whether keys are looked up by name. While no set is present, this and `count` describe the last or the expected one.
    is_named: AtomicBool,
    /// The number of shards of the last hashed set, including those that wait for their parents to split. 0 if there was none.
    count: AtomicU32,
    pub(super) held_guards: Arc<HeldGuards>,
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
    /// Whether this process cannot serve the set that has the name now.
    is_unfit: AtomicBool,
}

#[derive(Debug, Default)]
struct Slot {
    local: Option<Shard>,
    state: Option<AnyState>,
    /// Whether the local shard waits for its requests to finish.
    is_draining: bool,
    /// Why a shard that was granted to this process is not served yet.
    loading: Option<String>,
    /// The owner in the map, while it accepts requests.
    owner: Option<ListedOwner>,
    /// The shard that still has its keys.
    parent: Option<u32>,
    /// Whether the map has the shard.
    is_listed: bool,
}

/// The owner of a shard, according to the map.
#[derive(Debug)]
pub(super) struct ListedOwner {
    pub(super) peer: Peer,
    /// Whether it is another copy than this one.
    pub(super) is_remote: bool,
}

impl Slot {
    fn remote(&self) -> Option<Route> {
        let owner = self.owner.as_ref().filter(|owner| owner.is_remote)?;
        Some(Route::Remote(owner.peer.address.clone()))
    }

    fn is_empty(&self) -> bool {
        !self.is_listed && self.local.is_none() && self.loading.is_none()
    }

    /// `hash` is that of the key, in a hashed set.
    fn route(&self, hash: Option<u32>, held: &[Shard]) -> Option<Route> {
        match &self.local {
            Some(shard) if !shard.is_owned() => self.remote(),
            Some(shard) if hash.is_some_and(|hash| !shard.keys().contains_hash(hash)) => None,
            Some(shard) if self.is_draining => {
                if !held.iter().any(|held| held.is_handing_off() && held.is_guarded()) {
                    return None;
                }
                shard.admit(self.state.clone(), Entrant::Awaited).map(Route::Local)
            }
            Some(shard) => self.admit(shard, held).map(Route::Local),
            None => self.remote(),
        }
    }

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
    pub(super) fn new(expected: &Definition) -> Self {
        Self {
            stripes: (0..STRIPES).map(|_| Stripe::default()).collect(),
            present: watch::Sender::new(None),
            is_named: expected.is_named.into(),
            count: expected.initial_count.into(),
            held_guards: Arc::new(HeldGuards::new()),
            changed: Notify::new(),
            interrupted: Notify::new(),
            problem: Mutex::default(),
            denial: Mutex::default(),
            is_stopped: false.into(),
            has_left: false.into(),
            has_successor: false.into(),
            is_ready: true.into(),
            is_unfit: false.into(),
        }
    }

    pub(super) fn is_named(&self) -> bool {
        self.is_named.load(Ordering::Acquire)
    }

    /// Returns the number of a key's shard, unless the set has always been named.
    pub(super) fn number(&self, key: &[u8]) -> Option<u32> {
        let number = hash(key).checked_rem(self.count.load(Ordering::Acquire))?;
        Some(self.read(&number.into(), |slot| slot.parent).unwrap_or(number))
    }

    /// Returns the shard of a key. In a named set, that need not exist.
    pub(super) fn shard_of<'k>(&self, key: &'k [u8]) -> ShardId<'k> {
        let number = if self.is_named() { None } else { self.number(key) };
        // No shard has the empty name.
        number.map_or_else(|| str::from_utf8(key).unwrap_or_default().into(), ShardId::Number)
    }

    /// Returns whether the set is named, and the map lacks this name.
    pub(super) fn lacks(&self, key: &[u8]) -> bool {
        let is_listed = |slot: &Slot| slot.is_listed.then_some(());
        self.is_named() && self.read(&self.shard_of(key), is_listed).is_none()
    }

    /// Returns the route of a key, or `None` if its shard has no owner, is moving, or pauses for a save.
    ///
    /// A request that has `held` guards of a leaving shard is still admitted to a draining one. Otherwise the request and
    /// the handoffs would wait for each other. Its new guard does not count as held, so the drain ends.
    pub(super) fn route(&self, key: &[u8], held: &[Shard]) -> Option<Route> {
        if self.is_named() {
            return self.read(&str::from_utf8(key).ok()?.into(), |slot| slot.route(None, held));
        }

        let hash = hash(key);
        let number = hash % self.count.load(Ordering::Acquire);
        let mut parent = None;
        let route = self.read(&number.into(), |slot| {
            parent = slot.parent;
            if parent.is_some() { None } else { slot.route(Some(hash), held) }
        });
        route.or_else(|| self.read(&parent?.into(), |slot| slot.route(Some(hash), held)))
    }

    /// Returns the owner of a key's shard in the map, which may be this process.
    pub(super) fn peer(&self, key: &[u8]) -> Option<Peer> {
        self.read(&self.shard_of(key), |slot| Some(slot.owner.as_ref()?.peer.clone()))
    }

    /// Returns the guard of a shard that this process serves, unless it pauses for a save.
    pub(super) fn guard(&self, id: &ShardId<'_>, held: &[Shard]) -> Option<ShardGuard> {
        self.read_served(id, |slot, shard| slot.admit(shard, held))
    }

    pub(super) fn serves(&self, id: &ShardId<'_>) -> bool {
        self.read_served(id, |_, _| Some(())).is_some()
    }

    /// Lets the requests that wait for a route try again.
    pub(super) fn wake_requests(&self) {
        self.changed.notify_waiters();
    }

    /// Records which set has the name now.
    pub(super) fn set_present(&self, set: Option<&Definition>) {
        if self.present.borrow().as_ref() == set {
            return;
        }
        if let Some(set) = set {
            // The count comes first, so that a reader never hashes with 0.
            if !set.is_named {
                self.count.store(set.count, Ordering::Release);
            }
            self.is_named.store(set.is_named, Ordering::Release);
        }
        self.present.send_replace(set.cloned());
        self.changed.notify_waiters();
    }

    pub(super) fn present(&self) -> watch::Receiver<Option<Definition>> {
        self.present.subscribe()
    }

    /// Returns the shards that this process serves, sorted by number or name.
    pub(super) fn local(&self) -> Vec<Shard> {
        let mut shards = Vec::new();
        for stripe in &self.stripes {
            shards.extend(stripe.read().values().filter_map(Slot::served).cloned());
        }
        shards.sort_by(|a, b| a.keys().id().cmp(&b.keys().id()));
        shards
    }

    /// Routes a shard's requests to this process.
    pub(super) fn publish(&self, shard: &Shard, state: Option<AnyState>) {
        self.change(&shard.keys().id(), |slot| {
            (slot.local, slot.state, slot.loading) = (Some(shard.clone()), state, None);
            slot.is_draining = false;
        });
    }

    /// Admits no new requests to a shard.
    pub(super) fn drain(&self, shard: &Shard) {
        self.change(&shard.keys().id(), |slot| slot.is_draining = true);
    }

    /// Stops routing a shard's requests to this process, unless a later epoch has replaced this
    /// one.
    pub(super) fn withdraw(&self, shard: &Shard) {
        self.change(&shard.keys().id(), |slot| {
            if slot.local.take_if(|it| it.epoch() == shard.epoch()).is_some() {
                slot.state = None;
            }
        });
    }

    /// Records a shard of the map, with its owner and the shard that still has its keys.
    pub(super) fn list(&self, id: &ShardId<'_>, owner: Option<ListedOwner>, parent: Option<u32>) {
        self.change(id, |slot| {
            slot.loading.take_if(|_| owner.as_ref().is_some_and(|owner| owner.is_remote));
            slot.owner = owner;
            slot.parent = parent;
            slot.is_listed = true;
        });
    }

    /// Records that a shard has left the map.
    pub(super) fn unlist(&self, id: &ShardId<'_>) {
        self.change(id, |slot| {
            slot.loading = None;
            slot.owner = None;
            slot.parent = None;
            slot.is_listed = false;
        });
    }

    /// Records why a shard that was granted to this process is not served. An empty cause clears that.
    pub(super) fn explain(&self, shard: &Shard, cause: &str) {
        self.change(&shard.keys().id(), |slot| {
            slot.loading = Some(cause.to_owned()).filter(|it| !it.is_empty())
        });
    }

    pub(super) fn set_unfit(&self, is_unfit: bool) {
        self.is_unfit.store(is_unfit, Ordering::SeqCst);
    }

    pub(super) fn set_ready(&self, is_ready: bool) {
        self.is_ready.store(is_ready, Ordering::SeqCst);
    }

    pub(super) fn is_ready(&self) -> bool {
        self.is_ready.load(Ordering::SeqCst)
            && !self.is_unfit.load(Ordering::SeqCst)
            && self.denial().is_none()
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

    pub(super) fn load_problem(&self, id: &ShardId<'_>) -> Option<String> {
        self.read(id, |slot| slot.loading.clone())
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

    /// Marks the table as no longer updated, and forgets the owners in the map.
    pub(super) fn stop(&self) {
        self.is_stopped.store(true, Ordering::SeqCst);
        for stripe in &self.stripes {
            stripe.write().values_mut().for_each(|slot| slot.owner = None);
        }
        self.changed.notify_waiters();
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.is_stopped.load(Ordering::SeqCst)
    }

    /// Completes at the first change after this call.
    pub(super) fn changed(&self) -> Notified<'_> {
        self.changed.notified()
    }

    fn stripe(&self, id: &ShardId<'_>) -> &Stripe {
        let spread = match id {
            ShardId::Number(number) => *number,
            ShardId::Name(name) => hash(name.as_bytes()),
        };
        &self.stripes[(spread % STRIPES) as usize]
    }

    fn read<T>(&self, id: &ShardId<'_>, read: impl FnOnce(&Slot) -> Option<T>) -> Option<T> {
        let stripe = self.stripe(id).read();
        let slots: &BTreeMap<ShardId<'_>, Slot> = &stripe;
        read(slots.get(id)?)
    }

    /// Reads the slot of a shard that this process serves. A hashed shard is found by its name too.
    fn read_served<T>(
        &self,
        id: &ShardId<'_>,
        read: impl FnOnce(&Slot, &Shard) -> Option<T>,
    ) -> Option<T> {
        let read = |slot: &Slot| read(slot, slot.served()?);
        match id {
            ShardId::Name(name) if !self.is_named() => {
                self.read(&ShardId::Number(name.parse().ok()?), read)
            }
            _ => self.read(id, read),
        }
    }

    fn change(&self, id: &ShardId<'_>, change: impl FnOnce(&mut Slot)) {
        let id = id.to_static();
        let mut slots = self.stripe(&id).write();
        let mut slot = slots.remove(&id).unwrap_or_default();
        change(&mut slot);
        if !slot.is_empty() {
            slots.insert(id, slot);
        }
        drop(slots);
        self.changed.notify_waiters();
    }
}
