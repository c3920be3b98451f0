//! The circuit breaker of a network. It opens when saves or loads fail for several partitions and succeed for none, as they do
//! while a database is down.
//!
//! While it is open, no worker is blamed, and the gate admits one operation at a time as a probe. The first success closes it and
//! ends the holds from that time. Like any error, it is also forgotten once the failures have stopped for a while.

use super::{BreakerOf, timing::PATIENCE_MS};
use crate::{
    base::{extensible::extensible, level::WITH_BREAKERS, name::Name},
    store::state::State,
};

/// The number of partitions whose failures open a breaker.
const SEVERAL: usize = 2;

extensible! {
    /// The failures of a network's partitions since the last success.
    pub struct Breaker {
        /// The first few partitions whose handoffs failed to save them.
        1 => unsaved: Vec<u32>, since WITH_BREAKERS;
        /// The first few partitions that several workers failed to load, among them one that has loaded others before.
        2 => unloaded: Vec<u32>, since WITH_BREAKERS;
        /// When the last of these failures was reported.
        3 => failed_ms: u64, since WITH_BREAKERS;
        /// When a successful load last closed it.
        4 => closed_ms: u64, since WITH_BREAKERS;
    }
}

impl Breaker {
    /// Returns whether the network's saves or loads fail as a whole.
    #[must_use]
    pub fn is_open(&self, now_ms: u64) -> bool {
        self.fails_saves(now_ms) || self.fails_loads(now_ms)
    }

    /// Returns whether it is open because of saves.
    #[must_use]
    pub fn fails_saves(&self, now_ms: u64) -> bool {
        self.unsaved.len() >= SEVERAL && self.is_recent(now_ms)
    }

    pub(crate) fn fails_loads(&self, now_ms: u64) -> bool {
        self.unloaded.len() >= SEVERAL && self.is_recent(now_ms)
    }

    pub(crate) fn save_failed(&mut self, index: u32, now_ms: u64) {
        self.renew(now_ms);
        add(&mut self.unsaved, index);
    }

    pub(crate) fn load_failed(&mut self, index: u32, now_ms: u64) {
        self.renew(now_ms);
        add(&mut self.unloaded, index);
    }

    fn renew(&mut self, now_ms: u64) {
        if !self.is_recent(now_ms) {
            self.unsaved.clear();
            self.unloaded.clear();
        }
        self.failed_ms = now_ms;
    }

    fn is_recent(&self, now_ms: u64) -> bool {
        now_ms.saturating_sub(self.failed_ms) < PATIENCE_MS
    }
}

/// Returns the breaker of a network, if it is open.
#[must_use]
pub fn breaker<'a>(state: &'a State, network: &Name, now_ms: u64) -> Option<&'a Breaker> {
    state.policy(&BreakerOf(network)).filter(|breaker| breaker.is_open(now_ms))
}

fn add(indexes: &mut Vec<u32>, index: u32) {
    if indexes.len() < SEVERAL && !indexes.contains(&index) {
        indexes.push(index);
    }
}
