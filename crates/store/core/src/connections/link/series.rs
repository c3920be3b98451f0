//! What a link's recent failures say about it. Breaks that follow each other closely are one series.
//!
//! ```text
//!            broken for 15 s in all           recovers               60 s               10 min
//! suspect ------------------------> dead ---------------> suspect ---------> doubtful ----------> forgotten
//! ```
//!
//! Only real traffic tests a link of sets, so each retry of one that is still broken interrupts shards. The time for which it is
//! avoided therefore doubles each time that it is abandoned as dead. That count outlasts the series, or no retry would find it.

use super::{Link, LinkState};

/// A link is dead once a series has kept it broken for this long. That is more than the default TTL of a session, so a
/// worker that has died takes its links with it first.
pub const DEAD_MS: u64 = 15_000;
/// A series ends when the link has not been broken for this long.
const RECOVERED_MS: u64 = 30_000;
/// A link that has broken this often in one series is flapping.
const FLAPPING_BREAKS: u32 = 3;
/// How long a link that has broken once still counts as failing, so that a second break raises no second alert.
const RELAPSE_MS: u64 = 10_000;
/// How long a formerly dead link stays suspect, and then doubtful, if it is up.
const UP_MS: (u64, u64) = (60_000, 600_000);
/// The same if nobody observes it any more.
const UNOBSERVED_MS: (u64, u64) = (600_000, 3_600_000);
/// The longest time for which a link that nobody observes is avoided.
const AVOIDED_MS_MAX: u64 = 24 * 3_600_000;
/// How long the abandonments of a link that is no longer avoided are remembered, while no connection returns to it.
const RETRY_MS: u64 = 3_600_000;

/// Why placement should keep connections off a link. A later one weighs more.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Trust {
    /// It was dead a while ago, and is used only if nothing is better.
    Doubtful,
    /// It has just broken or recovered. Nothing moves because of it, or onto it.
    Suspect,
    /// Its connections should move.
    Dead,
}

impl Link {
    /// Updates the series when the state has just changed from `before`.
    pub(super) fn left(&mut self, before: LinkState, now_ms: u64) {
        let lasted_ms = now_ms.saturating_sub(std::mem::replace(&mut self.since_ms, now_ms));
        if before == LinkState::Broken {
            self.down_ms = self.down_ms.saturating_add(lasted_ms);
            if self.down_ms >= DEAD_MS || self.dead_ms.is_some() {
                self.dead_ms = Some(now_ms);
            }
            return;
        }
        if lasted_ms >= RECOVERED_MS {
            (self.breaks, self.down_ms) = (0, 0);
        }
        self.breaks = self.breaks.saturating_add((self.state() == LinkState::Broken).into());
    }

    fn lasted_ms(&self, now_ms: u64) -> u64 {
        now_ms.saturating_sub(self.since_ms)
    }

    /// Returns whether it is broken, or may be between two breaks of a series.
    #[doc(hidden)]
    #[must_use]
    pub fn is_unsteady(&self, now_ms: u64) -> bool {
        self.state() == LinkState::Broken
            || (self.breaks > 0 && self.lasted_ms(now_ms) < RECOVERED_MS)
    }

    /// Returns whether it keeps breaking.
    #[doc(hidden)]
    #[must_use]
    pub fn is_flapping(&self, now_ms: u64) -> bool {
        let is_steadily_down = self.lasted_ms(now_ms) >= 2 * RECOVERED_MS;
        self.breaks >= FLAPPING_BREAKS && self.is_unsteady(now_ms) && !is_steadily_down
    }

    /// Returns whether an operator should hear of it.
    #[doc(hidden)]
    #[must_use]
    pub fn is_failing(&self, now_ms: u64) -> bool {
        let may_relapse = self.breaks > 1 || self.lasted_ms(now_ms) < RELAPSE_MS;
        let was_dead = self.down_ms >= DEAD_MS && self.is_unsteady(now_ms) && may_relapse;
        was_dead || self.is_flapping(now_ms) || self.distrust(now_ms) == Some(Trust::Dead)
    }

    /// Returns why placement avoids it, if it does.
    #[doc(hidden)]
    #[must_use]
    pub fn distrust(&self, now_ms: u64) -> Option<Trust> {
        let (suspect_ms, doubtful_ms) = match self.state() {
            LinkState::Broken if self.down_ms.saturating_add(self.lasted_ms(now_ms)) >= DEAD_MS => {
                return Some(Trust::Dead);
            }
            LinkState::Broken => return Some(Trust::Suspect),
            LinkState::Up => UP_MS,
            LinkState::Unknown => (UNOBSERVED_MS.0, self.avoided_ms()),
        };
        let ago_ms = now_ms.saturating_sub(self.dead_ms?);
        (ago_ms < doubtful_ms).then_some(if ago_ms < suspect_ms {
            Trust::Suspect
        } else {
            Trust::Doubtful
        })
    }

    /// Returns for how long placement avoids it after it was dead, if nobody observes it.
    #[doc(hidden)]
    #[must_use]
    pub fn avoided_ms(&self) -> u64 {
        let factor = 2_u64.saturating_pow(self.abandonments.saturating_sub(1));
        UNOBSERVED_MS.1.saturating_mul(factor).min(AVOIDED_MS_MAX)
    }

    /// Returns whether it is broken, or remembers a failure.
    pub(crate) fn is_troubled(&self) -> bool {
        self.state() == LinkState::Broken || self.has_series() || self.abandonments > 0
    }

    fn has_series(&self) -> bool {
        self.breaks > 0 || self.dead_ms.is_some()
    }

    /// Returns whether it was abandoned, and has since proved itself or was not tried again.
    fn has_stale_abandonments(&self, now_ms: u64) -> bool {
        let remembered_ms = match self.state() {
            LinkState::Broken => return false,
            LinkState::Up => UP_MS.1,
            LinkState::Unknown => self.avoided_ms() + RETRY_MS,
        };
        self.abandonments > 0 && self.lasted_ms(now_ms) >= remembered_ms
    }

    /// Returns whether it remembers failures that no longer matter.
    #[doc(hidden)]
    #[must_use]
    pub fn may_forget(&self, now_ms: u64) -> bool {
        let is_over = !self.is_unsteady(now_ms) && self.distrust(now_ms).is_none();
        is_over && (self.has_series() || self.has_stale_abandonments(now_ms))
    }

    pub(crate) fn forget(&mut self, now_ms: u64) {
        (self.breaks, self.down_ms, self.dead_ms) = (0, 0, None);
        if self.has_stale_abandonments(now_ms) {
            self.abandonments = 0;
        }
    }
}
