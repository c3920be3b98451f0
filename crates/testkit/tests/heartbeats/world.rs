//! What the workers of one seed share: the dice, and the oracle.
//!
//! The oracle: while a worker may act for a shard, no coordinator has committed anything that ends this ownership, and no other
//! worker acts for it. A shard's tokens only grow.

use std::{collections::BTreeMap, ops::Range, sync::Arc, time::Duration};

use parking_lot::Mutex;
use quorate_core::{PartitionId, State, fixtures::name};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio::time::Instant;

pub(crate) const SET: &str = "carts";
pub(crate) const SHARDS: u32 = 8;
/// The rule that a shard stays with a worker that uses it.
pub(crate) const TAKEN: &str = "taken while in use";

/// The first violation of each rule, and how often each event occurred.
#[derive(Debug, Default)]
pub(crate) struct Verdict {
    pub(crate) findings: BTreeMap<&'static str, String>,
    pub(crate) counts: BTreeMap<&'static str, u64>,
}

/// A shard that a worker acts for at this moment.
#[derive(Debug)]
pub(crate) struct Use {
    pub(crate) worker: String,
    pub(crate) shard: u32,
    pub(crate) token: i64,
}

#[derive(Clone)]
pub(crate) struct World(Arc<Mutex<Shared>>);

struct Shared {
    random: StdRng,
    began: Instant,
    is_calm: bool,
    highest_tokens: BTreeMap<u32, i64>,
    verdict: Verdict,
}

pub(crate) fn partition(shard: u32) -> PartitionId {
    PartitionId::new(name(SET), shard)
}

impl World {
    pub(crate) fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(Shared {
            random: StdRng::seed_from_u64(seed),
            began: Instant::now(),
            is_calm: false,
            highest_tokens: BTreeMap::new(),
            verdict: Verdict::default(),
        })))
    }

    pub(crate) fn draw(&self, range: Range<u32>) -> u32 {
        self.0.lock().random.random_range(range)
    }

    pub(crate) fn millis(&self, range: Range<u32>) -> Duration {
        Duration::from_millis(self.draw(range).into())
    }

    /// Decides whether a fault happens, and counts it.
    pub(crate) fn fault(&self, what: &'static str, percent: u32) -> bool {
        let happens = self.draw(0..100) < percent && !self.0.lock().is_calm;
        if happens {
            self.count(what);
        }
        happens
    }

    /// Ends all faults.
    pub(crate) fn calm_down(&self) {
        self.0.lock().is_calm = true;
    }

    pub(crate) fn count(&self, what: &'static str) {
        let mut shared = self.0.lock();
        tracing::info!(at = ?shared.began.elapsed(), what);
        *shared.verdict.counts.entry(what).or_default() += 1;
    }

    pub(crate) fn violation(&self, rule: &'static str, finding: &str) {
        let mut shared = self.0.lock();
        let finding = format!("at {:?}: {finding}", shared.began.elapsed());
        shared.verdict.findings.entry(rule).or_insert(finding);
    }

    /// Checks what the workers use against the newest state of any coordinator.
    pub(crate) fn check(&self, uses: &[Use], state: &State) {
        for (at, used) in uses.iter().enumerate() {
            if let Some(other) = uses[..at].iter().find(|other| other.shard == used.shard) {
                let finding =
                    format!("{} and {} use shard {}", used.worker, other.worker, used.shard);
                self.violation("two owners", &finding);
            }

            let highest = self.0.lock().highest_tokens.insert(used.shard, used.token);
            if highest > Some(used.token) {
                self.violation("a token went back", &format!("{used:?} after {highest:?}"));
            }

            // The coordinator that has applied the grant may have crashed since.
            let knows_grant = state.revision().get() >= used.token.unsigned_abs();
            let owned = state.partition(&partition(used.shard)).filter(|it| it.owner.is_some());
            let token = owned.and_then(|it| it.epoch).map(|epoch| epoch.token());
            if knows_grant && token != Some(used.token) {
                self.violation(TAKEN, &format!("{used:?}, but the registry has {token:?}"));
            }
        }
    }

    pub(crate) fn verdict(&self) -> Verdict {
        std::mem::take(&mut self.0.lock().verdict)
    }
}
