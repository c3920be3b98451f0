//! What the workers of one seed share: the dice, and the oracle.
//!
//! The oracle: while a worker may act for a shard, no coordinator has committed anything that ends this ownership, and no other
//! worker acts for it. A shard's tokens only grow. `grants`, `ledger`, `units` and `links` have further rules.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Debug,
    ops::Range,
    sync::Arc,
    time::Duration,
};

use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use quorate::pools::Units;
use quorate_core::{PartitionId, SessionId, State, fixtures::name};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio::time::Instant;

use crate::{
    grants::{Cause, Grants},
    ledger::{Ledger, StateId},
    links::Links,
    units::UnitOracle,
};

pub(crate) const SET: &str = "carts";
/// The first count of the hashed set.
pub(crate) const SHARDS: u32 = 8;
/// The names that the named set can have. Some look like numbers, ids, or the escaped forms of others.
pub(crate) const NAMES: [&str; 9] =
    ["acme", "0", "42", "042", "a", "a/b", "a%2Fb", "carts/42", "größe x->y"];
/// The names that the named set has if it is connected.
pub(crate) const LICENSED: [&str; 5] = ["acme", "0", "a/b", "initech", "größe x->y"];
/// The hashed set that it then sends to, and its first count.
pub(crate) const TOTALS: &str = "totals";
pub(crate) const TOTALS_SHARDS: u32 = 3;
/// The names of the library's copies begin with this.
pub(crate) const LIBRARY: &str = "library";

/// The rule that a shard stays with a worker that uses it.
pub(crate) const TAKEN: &str = "taken while in use";
pub(crate) const TWO_OWNERS: &str = "two owners";
/// The rule that a healthy owner saves a partition before its ownership ends.
pub(crate) const UNSAVED: &str = "ended before its save";

/// What a seed runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Variant {
    Hashed,
    Named,
    /// A planted mistake: the workers of the named set do not save a partition that was removed.
    NamedWithSkippedSaves,
    /// A named set that sends to a hashed one. Their partitions have units, and no state.
    Connected,
}

/// A violation of a rule.
#[derive(Debug)]
pub(crate) struct Finding {
    pub(crate) rule: &'static str,
    pub(crate) text: String,
}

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
    pub(crate) partition: PartitionId,
    pub(crate) token: i64,
    pub(crate) units: Units,
}

#[derive(Clone)]
pub(crate) struct World(Arc<Mutex<Shared>>);

struct Shared {
    random: StdRng,
    began: Instant,
    is_calm: bool,
    variant: Variant,
    /// The names of the named set, after the editor's latest change.
    names: BTreeSet<String>,
    highest_tokens: BTreeMap<PartitionId, i64>,
    grants: Grants,
    ledger: Ledger,
    units: UnitOracle,
    links: Links,
    /// The sessions of copies that were killed, paused or cut off.
    endangered: BTreeSet<SessionId>,
    verdict: Verdict,
}

/// Returns the load that the owner of a shard reports. One shard of each set is hot.
pub(crate) fn load_of(shard: &str) -> f64 {
    if shard == "0" { 300.0 } else { 100.0 }
}

/// Returns the id of the shard with this name or number.
pub(crate) fn partition(shard: &str) -> PartitionId {
    PartitionId::named(name(SET), shard).unwrap()
}

pub(crate) fn address(worker: &str) -> String {
    format!("{worker}:1")
}

impl World {
    pub(crate) fn new(seed: u64, variant: Variant) -> Self {
        Self(Arc::new(Mutex::new(Shared {
            random: StdRng::seed_from_u64(seed),
            began: Instant::now(),
            is_calm: false,
            variant,
            names: BTreeSet::new(),
            highest_tokens: BTreeMap::new(),
            grants: Grants::default(),
            ledger: Ledger::default(),
            units: UnitOracle::default(),
            links: Links::default(),
            endangered: BTreeSet::new(),
            verdict: Verdict::default(),
        })))
    }

    /// Returns whether the only set is a named one, whose partitions have state.
    pub(crate) fn is_named(&self) -> bool {
        matches!(self.0.lock().variant, Variant::Named | Variant::NamedWithSkippedSaves)
    }

    pub(crate) fn is_connected(&self) -> bool {
        self.0.lock().variant == Variant::Connected
    }

    /// Draws a partition that any set may have.
    pub(crate) fn draw_partition(&self) -> PartitionId {
        self.draw_partition_of(if self.is_connected() && self.draw(0..3) == 0 {
            TOTALS
        } else {
            SET
        })
    }

    pub(crate) fn draw_partition_of(&self, set: &str) -> PartitionId {
        if set == TOTALS {
            PartitionId::new(name(TOTALS), self.draw(0..TOTALS_SHARDS))
        } else if self.is_connected() {
            partition(self.choose(&LICENSED))
        } else if self.is_named() {
            partition(self.choose(&NAMES))
        } else {
            PartitionId::new(name(SET), self.draw(0..SHARDS))
        }
    }

    pub(crate) fn choose<T: Clone>(&self, choices: &[T]) -> T {
        choices[self.draw(0..choices.len().try_into().unwrap()) as usize].clone()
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

    /// Turns all faults off or on.
    pub(crate) fn set_calm(&self, is_calm: bool) {
        self.0.lock().is_calm = is_calm;
    }

    pub(crate) fn is_calm(&self) -> bool {
        self.0.lock().is_calm
    }

    pub(crate) fn names(&self) -> BTreeSet<String> {
        self.0.lock().names.clone()
    }

    pub(crate) fn set_names(&self, names: BTreeSet<String>) {
        let mut shared = self.0.lock();
        tracing::info!(at = ?shared.began.elapsed(), ?names);
        shared.names = names;
    }

    /// Notes that a session may expire through no fault of the library.
    pub(crate) fn endanger(&self, session: SessionId) {
        self.0.lock().endangered.insert(session);
    }

    pub(crate) fn ledger(&self) -> MappedMutexGuard<'_, Ledger> {
        MutexGuard::map(self.0.lock(), |shared| &mut shared.ledger)
    }

    pub(crate) fn units(&self) -> MappedMutexGuard<'_, UnitOracle> {
        MutexGuard::map(self.0.lock(), |shared| &mut shared.units)
    }

    pub(crate) fn links(&self) -> MappedMutexGuard<'_, Links> {
        MutexGuard::map(self.0.lock(), |shared| &mut shared.links)
    }

    /// Like [`Ledger::save`], with the planted mistake.
    pub(crate) fn save(&self, state: StateId, hits: u64, token: i64) {
        let partition = self.ledger().partition(state).clone();
        if !self.names().contains(&*partition.name()) {
            self.count("a removed partition is saved");
            if self.0.lock().variant == Variant::NamedWithSkippedSaves {
                return;
            }
        }
        self.ledger().save(state, hits, token);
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

    /// Counts a change that the cluster must accept.
    pub(crate) fn accept<T>(
        &self,
        what: &'static str,
        outcome: Result<T, impl Debug>,
    ) -> Option<T> {
        self.count(what);
        if let Err(error) = &outcome {
            self.violation("a valid change fails", &format!("{what}: {error:?}"));
        }
        outcome.ok()
    }

    /// Checks what the workers and the jobs use against the newest state of any coordinator.
    pub(crate) fn check(&self, uses: &[Use], jobs: &[Units], state: &State) {
        if self.is_connected() {
            self.units().check(uses, jobs);
            self.links().check(state);
        }
        self.follow(state);
        for (at, used) in uses.iter().enumerate() {
            if let Some(other) = uses[..at].iter().find(|other| other.partition == used.partition) {
                self.violation(TWO_OWNERS, &format!("{used:?} and {other:?}"));
            }

            let highest = self.0.lock().highest_tokens.insert(used.partition.clone(), used.token);
            if highest > Some(used.token) {
                self.violation("a token went back", &format!("{used:?} after {highest:?}"));
            }

            // The coordinator that has applied the grant may have crashed since.
            let knows_grant = state.revision().get() >= used.token.unsigned_abs();
            let owned = state.partition(&used.partition).filter(|it| it.owner.is_some());
            let token = owned.and_then(|it| it.epoch).map(|epoch| epoch.token());
            let is_fenced = self.0.lock().grants.is_fenced(&used.partition, used.token);
            if knows_grant && token != Some(used.token) && !is_fenced {
                self.violation(TAKEN, &format!("{used:?}, but the registry has {token:?}"));
            }
        }
    }

    /// Judges the ownerships that have ended since the last call.
    fn follow(&self, state: &State) {
        let mut shared = self.0.lock();
        for ending in shared.grants.follow(state) {
            tracing::info!(at = ?shared.began.elapsed(), ?ending);
            // The calls of a heartbeat worker are never reliable.
            let may_expire = !ending.owner.worker.as_str().contains(LIBRARY)
                || shared.endangered.contains(&ending.owner.session);
            match ending.cause {
                Cause::SetDeleted => shared.ledger.excuse(ending),
                Cause::SessionEnded if may_expire => shared.ledger.excuse(ending),
                Cause::SessionEnded | Cause::Released => shared.ledger.require_saved(&ending),
            }
        }
        drop(shared);
        self.collect_findings();
    }

    fn collect_findings(&self) {
        let mut findings = std::mem::take(&mut self.0.lock().grants.findings);
        findings.append(&mut self.ledger().findings);
        findings.append(&mut self.units().findings);
        findings.append(&mut self.links().findings);
        for Finding { rule, text } in findings {
            self.violation(rule, &text);
        }
    }

    pub(crate) fn has_findings(&self) -> bool {
        !self.0.lock().verdict.findings.is_empty()
    }

    pub(crate) fn verdict(&self) -> Verdict {
        self.ledger().check_loads();
        self.collect_findings();
        std::mem::take(&mut self.0.lock().verdict)
    }
}
