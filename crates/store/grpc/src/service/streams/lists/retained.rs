//! The states that listings in progress read. Pure: the caller passes the time.
//!
//! A retained state shares its memory with the current one, but keeps what is overwritten later.
//! Each is therefore charged its full size. Invariant: there is only one, or together they take at
//! most half of the store's quota.
//!
//! A state in active use is never evicted for another, or concurrent listings could keep each other
//! from finishing.

use std::{collections::BTreeMap, time::Duration};

use quorate_core::{
    Revision, State,
    internal::{rewound, store_quota},
};
use tokio::time::Instant;

const STATES_MAX: usize = 32;
/// The budget while the store has no quota.
const DEFAULT_BYTES_MAX: u64 = 128 << 20;
/// A state that has been idle for this long may be evicted for another.
pub(super) const ACTIVE: Duration = Duration::from_secs(5);
const IDLE_MAX: Duration = Duration::from_secs(60);
const AGE_MAX: Duration = Duration::from_secs(600);

/// States by revision.
#[derive(Default)]
pub(super) struct Retained(BTreeMap<Revision, Slot>);

struct Slot {
    state: State,
    bytes: u64,
    /// An estimate, since listings are abandoned, retried and continued on other members.
    listings: usize,
    created: Instant,
    used: Instant,
}

impl Retained {
    pub(super) fn get(&mut self, revision: Revision, now: Instant) -> Option<State> {
        let slot = self.0.get_mut(&revision)?;
        slot.used = now;
        Some(slot.state.clone())
    }

    /// Retains `state`, without its history, for one more listing if there is capacity.
    pub(super) fn acquire(&mut self, state: &State, now: Instant) {
        let (revision, quota) = (state.revision(), store_quota(state));
        let Some(state) = rewound(state, revision) else { return };
        if let Some(slot) = self.0.get_mut(&revision) {
            // Cordons, holds and quotas may have changed within the revision.
            (slot.state, slot.listings, slot.used) = (state, slot.listings + 1, now);
            return;
        }
        let (bytes, bytes_max) =
            (quota.used_bytes, quota.bytes_max.map_or(DEFAULT_BYTES_MAX, |it| it / 2));
        while (self.0.len() >= STATES_MAX || self.bytes() + bytes > bytes_max)
            && let Some((&idlest, slot)) = self.0.iter().min_by_key(|(_, slot)| slot.used)
        {
            if now < slot.used + ACTIVE {
                return;
            }
            self.0.remove(&idlest);
        }
        self.0.insert(revision, Slot { state, bytes, listings: 1, created: now, used: now });
    }

    /// Records that a listing has read its last page.
    pub(super) fn release(&mut self, revision: Revision) {
        match self.0.get_mut(&revision) {
            Some(slot) if slot.listings > 1 => slot.listings -= 1,
            _ => drop(self.0.remove(&revision)),
        }
    }

    pub(super) fn expire(&mut self, now: Instant) {
        self.0.retain(|_, slot| now < slot.used + IDLE_MAX && now < slot.created + AGE_MAX);
    }

    fn bytes(&self) -> u64 {
        self.0.values().map(|slot| slot.bytes).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::keys::page::tests::state;

    fn at(revision: usize) -> State {
        state(&vec![("a", 1); revision])
    }

    #[test]
    fn a_state_stays_until_its_listings_end_or_expire() {
        let (mut retained, now) = (Retained::default(), Instant::now());
        for revision in [1, 1, 2] {
            retained.acquire(&at(revision), now);
        }
        retained.release(Revision(1));
        assert!(retained.get(Revision(1), now).unwrap().history().is_empty());
        retained.release(Revision(1));
        retained.expire(now + ACTIVE);
        assert_eq!(retained.0.keys().collect::<Vec<_>>(), [&Revision(2)]);
        retained.expire(now + IDLE_MAX);
        assert!(retained.0.is_empty());
    }

    #[test]
    fn only_idle_states_are_evicted_at_the_limits() {
        let (mut retained, now) = (Retained::default(), Instant::now());
        (1..50).for_each(|revision| retained.acquire(&at(revision), now));
        assert_eq!(retained.0.len(), STATES_MAX);
        let later = now + ACTIVE;
        assert!(retained.get(Revision(1), later).is_some());
        retained.acquire(&at(50), later);
        assert_eq!(retained.0.len(), STATES_MAX);
        retained.0.get_mut(&Revision(1)).unwrap().bytes = DEFAULT_BYTES_MAX;
        retained.acquire(&at(51), later);
        assert_eq!(retained.0.keys().collect::<Vec<_>>(), [&Revision(1), &Revision(50)]);
    }
}
