//! Randomness for timeouts and jitter, which a simulation can seed.

use std::cell::RefCell;

use rand::{Rng as _, SeedableRng as _, rngs::StdRng};

thread_local! {
    static SEEDED: RefCell<Option<StdRng>> = const { RefCell::new(None) };
}

/// Makes all later generators on this thread follow from `seed`. For simulations only: machines
/// that share a seed would start elections and retries at the same time.
pub fn seed_thread(seed: u64) {
    SEEDED.set(Some(StdRng::seed_from_u64(seed)));
}

/// Returns a new generator. The operating system seeds it, unless the thread has a seed.
#[must_use]
pub fn generator() -> StdRng {
    SEEDED.with_borrow_mut(|seeded| match seeded {
        Some(seeded) => StdRng::seed_from_u64(seeded.next_u64()),
        None => rand::make_rng(),
    })
}
