//! When each token last authenticated a call on this coordinator. Kept in memory, so that a read causes no write.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use quorate_core::Token;

use crate::clock::{Clock as _, SystemClock};

/// An expired token is remembered for a week.
const KEPT_MS: u64 = 7 * 24 * 3_600_000;

/// The last uses. All times are in milliseconds since 1970.
#[derive(Debug)]
pub struct TokenUses {
    /// When the record began.
    pub since_ms: u64,
    /// The last use and the expiry, by hash.
    by_hash: Mutex<BTreeMap<[u8; 32], (u64, u64)>>,
}

impl Default for TokenUses {
    fn default() -> Self {
        Self { since_ms: SystemClock.unix_ms(), by_hash: Mutex::default() }
    }
}

impl TokenUses {
    /// Records the use of a valid token.
    pub fn note(&self, token: &Token, now_ms: u64) {
        let mut by_hash = self.by_hash.lock();
        if by_hash.insert(token.sha256, (now_ms, token.ends_ms)).is_none() {
            by_hash.retain(|_, (_, ends_ms)| ends_ms.saturating_add(KEPT_MS) > now_ms);
        }
    }

    /// Returns a token's last use.
    pub fn last_ms(&self, token: &Token) -> Option<u64> {
        self.by_hash.lock().get(&token.sha256).map(|(used_ms, _)| *used_ms)
    }
}
