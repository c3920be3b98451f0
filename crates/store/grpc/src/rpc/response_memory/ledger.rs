//! Accounts for response memory: claims, waiters and slow readers. It has no clock and no IO.
//!
//! Invariant: waiters of a pool are served in the order of its fair queue, so smaller responses cannot starve a large one.

use std::{cmp::Reverse, collections::BTreeMap, sync::Arc};

use quorate_replica::{
    overload::{FairQueue, Flow},
    unauthenticated::Control,
};

const POOL_BYTES_MIN: usize = 8 << 20;
/// Maximum number of responses that wait for one pool.
const WAITING_MAX: usize = 1 << 16;

/// Minimum bytes that a reader must accept per tick while its pool is short: 256 KiB/s.
const TICK_BYTES_MIN: u64 = 64 << 10;
/// How far a reader may fall behind that rate: 3 s.
const GRACE_TICKS: u64 = 12;
/// The shorter grace while unreserved responses alone fill the pool, since backpressure cannot hold
/// those back: 1 s.
const URGENT_GRACE_TICKS: u64 = 4;
/// While its pool is short, a message must also be sent within 20 s plus 1 s per MiB. Otherwise other traffic on the
/// connection could hide a stream that is not read.
const MESSAGE_TICKS: u64 = 80;
const MESSAGE_BYTES_PER_TICK: u64 = 256 << 10;
/// A reader that accepts nothing for 60 s is disconnected even when memory is plentiful.
const STALLED_TICKS: u64 = 240;

/// The pools are separate so that a flood of one kind of response delays no other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Pool {
    /// Unary responses of about one value at most.
    Calls,
    /// Messages of streams, up to the same size.
    Streams,
    /// Everything larger.
    Large,
}

/// Memory that a response wants or holds.
#[derive(Debug)]
pub(super) struct Claim {
    pub(super) pool: Pool,
    pub(super) bytes: usize,
    pub(super) connection: Arc<Control>,
    pub(super) stage: Stage,
}

/// The stage of a response that holds a claim.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// Being built, so a delay is not the reader's fault.
    Reserved,
    /// Waiting for the client to read it.
    Sending,
    /// Like `Sending`, but the response never had a reservation.
    SendingUnreserved,
}

/// The accounts of all pools, with their claims and readers. A `W` notifies a waiter.
#[derive(Debug)]
pub(super) struct Ledger<W> {
    /// Indexed by [`Pool`].
    pools: [Account<W>; 3],
    /// The claims by id, each with the tick at which it was added.
    claims: BTreeMap<u64, (Claim, u64)>,
    added: u64,
    now: u64,
    /// The connections that had something to send at the last tick, by the address of their [`Control`].
    readers: BTreeMap<usize, Reader>,
}

#[derive(Debug)]
struct Account<W> {
    bytes_max: usize,
    used: usize,
    /// The waiter at the head of the queue.
    first: Option<(Claim, W)>,
    queue: FairQueue<(Claim, W)>,
}

#[derive(Debug)]
struct Reader {
    connection: Arc<Control>,
    written_bytes: u64,
    /// How far the reader is behind the minimum rate.
    lag_bytes: u64,
    idle_ticks: u64,
    /// The age of its oldest unsent message.
    age_ticks: u64,
    has_overdue_message: bool,
    /// Indexed by [`Pool`].
    held: [usize; 3],
}

impl<W> Ledger<W> {
    /// Sizes the pools for a coordinator with `memory_bytes` of memory.
    pub(super) fn new(memory_bytes: usize) -> Self {
        let pools = [32, 16, 8].map(|divisor| Account {
            bytes_max: (memory_bytes / divisor).max(POOL_BYTES_MIN),
            used: 0,
            first: None,
            queue: FairQueue::new(WAITING_MAX, u64::MAX),
        });
        Self { pools, claims: BTreeMap::new(), added: 0, now: 0, readers: BTreeMap::new() }
    }

    pub(super) fn used_bytes(&self) -> usize {
        self.pools.iter().map(|pool| pool.used).sum()
    }

    /// Whether a claim fits without overtaking a waiter.
    pub(super) fn is_free(&self, claim: &Claim) -> bool {
        let pool = &self.pools[claim.pool as usize];
        !pool.has_waiters() && pool.fits(claim.bytes)
    }

    /// Charges a claim to its pool, and returns its id.
    pub(super) fn add(&mut self, claim: Claim) -> u64 {
        self.pools[claim.pool as usize].used += claim.bytes;
        self.added += 1;
        self.claims.insert(self.added, (claim, self.now));
        self.added
    }

    /// Releases a claim. Returns whether its pool has waiters.
    pub(super) fn remove(&mut self, id: u64) -> bool {
        let Some((claim, _)) = self.claims.remove(&id) else { return false };
        let pool = &mut self.pools[claim.pool as usize];
        pool.used -= claim.bytes;
        pool.has_waiters()
    }

    /// Adds a waiter. A full queue drops one.
    pub(super) fn enqueue(&mut self, flow: Flow, claim: Claim, waiter: W) {
        let queue = &mut self.pools[claim.pool as usize].queue;
        drop(queue.push(flow, claim.bytes as u64, (claim, waiter)));
    }

    /// Removes a waiter that is at the head of its queue and whose claim fits.
    pub(super) fn dequeue(&mut self, has_left: impl Fn(&W) -> bool) -> Option<(Claim, W)> {
        self.pools.iter_mut().find_map(|pool| {
            while pool.first.as_ref().is_none_or(|(_, waiter)| has_left(waiter)) {
                pool.first = None;
                pool.first = Some(pool.queue.pop()?.0);
            }
            let fits = pool.fits(pool.first.as_ref()?.0.bytes);
            pool.first.take_if(|_| fits)
        })
    }

    pub(super) fn clear_queues(&mut self) {
        for pool in &mut self.pools {
            (pool.first, pool.queue) = (None, FairQueue::new(WAITING_MAX, u64::MAX));
        }
    }

    /// Advances time by one tick. Returns the connections to close: all stalled ones, and the
    /// fewest slow ones that free the needed memory.
    pub(super) fn tick(&mut self) -> Vec<Arc<Control>> {
        self.now += 1;
        let unreserved = self.observe();
        let stalled = self.readers.iter().filter(|(_, it)| it.idle_ticks >= STALLED_TICKS);
        let stalled: Vec<_> = stalled.map(|(key, _)| *key).collect();
        let mut closed: Vec<_> =
            stalled.iter().filter_map(|key| self.readers.remove(key)).collect();
        for (at, pool) in self.pools.iter().enumerate() {
            let is_urgent = unreserved[at] > pool.bytes_max;
            if !is_urgent && !pool.has_waiters() {
                continue;
            }
            let grace = if is_urgent { URGENT_GRACE_TICKS } else { GRACE_TICKS };
            let slow = self.readers.iter().filter(|(_, it)| it.held[at] > 0 && it.is_slow(grace));
            let mut slow: Vec<_> = slow.map(|(key, it)| (Reverse(it.held[at]), *key)).collect();
            slow.sort_unstable();
            let mut freed = closed.iter().map(|it| it.held[at]).sum();
            for (Reverse(held), key) in slow {
                if pool.shortfall() <= freed {
                    break;
                }
                freed += held;
                closed.extend(self.readers.remove(&key));
            }
        }
        closed.into_iter().map(|reader| reader.connection).collect()
    }

    /// Updates the readers. Returns the bytes of each pool that never had a reservation.
    fn observe(&mut self) -> [usize; 3] {
        let (mut before, mut unreserved) = (std::mem::take(&mut self.readers), [0; 3]);
        let open = || self.claims.values().filter(|(claim, _)| !claim.connection.is_closed());
        let key = |claim: &Claim| Arc::as_ptr(&claim.connection).addr();
        for (claim, since) in open().filter(|(claim, _)| claim.stage != Stage::Reserved) {
            let reader = self.readers.entry(key(claim)).or_insert_with(|| {
                before.remove(&key(claim)).unwrap_or_else(|| Reader::new(&claim.connection)).next()
            });
            let age = self.now - since;
            reader.age_ticks = reader.age_ticks.max(age);
            reader.has_overdue_message |=
                age > MESSAGE_TICKS + claim.bytes as u64 / MESSAGE_BYTES_PER_TICK;
            if claim.stage == Stage::SendingUnreserved {
                unreserved[claim.pool as usize] += claim.bytes;
            }
        }
        for (claim, _) in open() {
            if let Some(reader) = self.readers.get_mut(&key(claim)) {
                reader.held[claim.pool as usize] += claim.bytes;
            }
        }
        unreserved
    }
}

impl<W> Account<W> {
    fn has_waiters(&self) -> bool {
        self.first.is_some() || !self.queue.is_empty()
    }

    /// A response may exceed the pool. It then needs most of the pool to be free.
    fn fits(&self, bytes: usize) -> bool {
        self.used + bytes.min(self.bytes_max / 4 * 3) <= self.bytes_max
    }

    /// Returns the bytes that must be freed for all waiters to fit.
    fn shortfall(&self) -> usize {
        let first = self.first.as_ref().map_or(0, |(claim, _)| claim.bytes);
        let queued = usize::try_from(self.queue.cost()).unwrap_or(usize::MAX);
        (self.used + first).saturating_add(queued).saturating_sub(self.bytes_max)
    }
}

impl Reader {
    fn new(connection: &Arc<Control>) -> Self {
        Self {
            connection: connection.clone(),
            written_bytes: connection.written_bytes(),
            lag_bytes: 0,
            idle_ticks: 0,
            age_ticks: 0,
            has_overdue_message: false,
            held: [0; 3],
        }
    }

    /// The reader one tick later, before its claims are counted.
    fn next(self) -> Self {
        let now = Self::new(&self.connection);
        let written = now.written_bytes - self.written_bytes;
        let lag_bytes = (self.lag_bytes + TICK_BYTES_MIN).saturating_sub(written);
        let idle_ticks = if written == 0 { self.idle_ticks + 1 } else { 0 };
        Self { lag_bytes: lag_bytes.min(GRACE_TICKS * TICK_BYTES_MIN), idle_ticks, ..now }
    }

    fn is_slow(&self, grace_ticks: u64) -> bool {
        let lags = self.lag_bytes >= grace_ticks * TICK_BYTES_MIN && self.age_ticks >= grace_ticks;
        lags || self.has_overdue_message
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    /// Its pools have 16, 32 and 64 MiB.
    fn ledger() -> Ledger<char> {
        Ledger::new(512 * MIB)
    }

    fn claim(pool: Pool, mebibytes: usize, stage: Stage) -> Claim {
        Claim { pool, bytes: mebibytes * MIB, connection: Control::new(None), stage }
    }

    fn hold(ledger: &mut Ledger<char>, claim: Claim) -> Arc<Control> {
        let connection = claim.connection.clone();
        ledger.add(claim);
        connection
    }

    /// Runs ticks, in each of which `reader` accepts `bytes`.
    fn pass(ledger: &mut Ledger<char>, ticks: u64, (reader, bytes): (&Control, usize)) {
        for _ in 0..ticks {
            reader.wrote(bytes);
            ledger.tick().iter().for_each(|it| it.close());
        }
    }

    #[test]
    fn a_response_larger_than_its_pool_is_served_in_its_turn_and_delays_no_other_pool() {
        let (mut ledger, large) = (ledger(), |it| claim(Pool::Large, it, Stage::Reserved));
        let next = |ledger: &mut Ledger<char>| {
            let (claim, waiter) = ledger.dequeue(|it| *it == 'x')?;
            Some((ledger.add(claim), waiter))
        };
        let held = ledger.add(large(30));
        for (flow, mebibytes, waiter) in [(1, 60, 'x'), (2, 100, 'a'), (3, 2, 'b')] {
            ledger.enqueue(Flow(flow), large(mebibytes), waiter);
        }
        assert_eq!(next(&mut ledger), None);
        assert!(!ledger.is_free(&large(2)));
        assert!(ledger.is_free(&claim(Pool::Calls, 1, Stage::Reserved)));
        assert!(ledger.remove(held));
        let (held, waiter) = next(&mut ledger).unwrap();
        assert_eq!((waiter, next(&mut ledger)), ('a', None));
        ledger.remove(held);
        let (last, _) = next(&mut ledger).unwrap();
        assert!(!ledger.remove(last));
        assert_eq!(ledger.used_bytes(), 0);
    }

    #[test]
    fn only_as_many_slow_readers_are_disconnected_as_a_waiter_needs() {
        let mut ledger = ledger();
        let [steady, trickling, small] =
            [30, 20, 4].map(|it| hold(&mut ledger, claim(Pool::Large, it, Stage::Sending)));
        let building = hold(&mut ledger, claim(Pool::Large, 10, Stage::Reserved));
        let watcher = hold(&mut ledger, claim(Pool::Streams, 30, Stage::Sending));
        let all = [&steady, &trickling, &small, &building, &watcher];
        for _ in 0..2 * GRACE_TICKS {
            trickling.wrote(100);
            pass(&mut ledger, 1, (&steady, 100_000));
        }
        assert_eq!(all.map(|it| it.is_closed()), [false; 5], "nobody waits");
        ledger.enqueue(Flow(1), claim(Pool::Large, 15, Stage::Reserved), 'a');
        pass(&mut ledger, 1, (&steady, 100_000));
        assert_eq!(all.map(|it| it.is_closed()), [false, true, false, false, false]);
    }

    #[test]
    fn other_traffic_does_not_hide_an_unread_message_for_ever() {
        let mut ledger = ledger();
        let busy = hold(&mut ledger, claim(Pool::Calls, 16, Stage::Sending));
        ledger.enqueue(Flow(1), claim(Pool::Calls, 1, Stage::Reserved), 'a');
        pass(&mut ledger, MESSAGE_TICKS, (&busy, MIB));
        assert!(!busy.is_closed());
        pass(&mut ledger, MESSAGE_TICKS, (&busy, MIB));
        assert!(busy.is_closed());
    }

    #[test]
    fn without_waiters_a_stalled_reader_goes_late_unless_it_overfills_a_pool() {
        let (mut ledger, other) = (ledger(), Control::new(None));
        let admitted = hold(&mut ledger, claim(Pool::Large, 200, Stage::Sending));
        let unreserved = hold(&mut ledger, claim(Pool::Calls, 17, Stage::SendingUnreserved));
        pass(&mut ledger, URGENT_GRACE_TICKS, (&other, 0));
        assert_eq!((admitted.is_closed(), unreserved.is_closed()), (false, true));
        pass(&mut ledger, STALLED_TICKS, (&admitted, 1));
        assert!(!admitted.is_closed());
        pass(&mut ledger, STALLED_TICKS, (&other, 0));
        assert!(admitted.is_closed());
    }
}
