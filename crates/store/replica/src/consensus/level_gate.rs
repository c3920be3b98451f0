//! Holds back writes and reads until the state has the lowest feature level that is served.
//!
//! Every log begins at the oldest level, and old data may end below [`Level::SERVED_MIN`]. The rules of those levels only
//! replay. A leader's first proposal raises the level (`membership::level`), and all else waits here.
//!
//! The gate looks only at the applied state, whose level never falls. So it needs no knowledge of terms: an entry that
//! is appended after it has opened follows a committed raise, whoever led in between. An entry that an earlier leader
//! left in the log precedes the raise, and every member applies it by the rules that it was proposed under.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use quorate_core::Level;
use quorate_storage::Published;

/// Says whether this member may serve from its state.
#[derive(Debug)]
pub(crate) struct LevelGate {
    published: Arc<Published>,
    level_min: Level,
    /// Spares each call a look at the state.
    has_opened: AtomicBool,
}

impl LevelGate {
    pub(crate) fn new(published: Arc<Published>, level_min: Level) -> Self {
        Self { published, level_min, has_opened: AtomicBool::new(false) }
    }

    /// The level at which the gate opens.
    pub(crate) fn level_min(&self) -> Level {
        self.level_min
    }

    pub(crate) fn is_open(&self) -> bool {
        if self.has_opened.load(Ordering::Acquire) {
            return true;
        }
        let is_open = self.published.load().state.level() >= self.level_min;
        if is_open {
            self.has_opened.store(true, Ordering::Release);
        }
        is_open
    }

    /// Waits until the gate is open.
    pub(crate) async fn opened(&self) {
        if self.is_open() {
            return;
        }
        let mut applied = self.published.subscribe();
        while !self.is_open() {
            applied.changed().await.expect("the gate keeps the sender alive");
        }
    }
}
