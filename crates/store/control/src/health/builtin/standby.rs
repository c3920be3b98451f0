//! The health check for partitions with fewer ready standbys than their set or network asks for.
//!
//! It follows the history, so that a run reads only the partitions that have changed or lack a standby.

use std::collections::{BTreeMap, BTreeSet};

use async_trait::async_trait;
use parking_lot::Mutex;
use quorate_core::{
    Key, Kind, Name, Partition, PartitionId, PartitionState, Replicas, Revision, Severity, State,
    dataflow::network::options_key,
    internal::{
        policy::{self, PartitionFacts, SUSPECT_CRASHES, is_served},
        replicas::{of_partition, promotable, wanted_standbys},
        shard_set,
    },
};

use super::age::Ages;
use crate::health::check::{Finding, Findings, HealthCheck, HealthContext};

/// How long standbys may be missing or catching up.
const MISSING_MS_MAX: u64 = 30_000;

/// Finds the sets and networks whose standbys fail, or have been missing for too long.
#[derive(Debug, Default)]
pub(super) struct StandbyMissing(Mutex<Known>);

#[derive(Debug, Default)]
struct Known {
    /// The last revision that was read.
    seen: Revision,
    /// By set or network that asks for standbys.
    shortages: BTreeMap<Name, Shortage>,
    ages: Ages,
}

/// The owned partitions that have fewer than `wanted` ready standbys.
#[derive(Debug)]
struct Shortage {
    wanted: usize,
    partitions: BTreeSet<PartitionId>,
}

#[async_trait]
impl HealthCheck for StandbyMissing {
    fn name(&self) -> Name {
        Name::new("standby_missing").expect("the names of checks are valid")
    }

    async fn check(&self, context: &HealthContext) -> Result<Findings, String> {
        let mut known = self.0.lock();
        known.follow(context.state());

        let Known { shortages, ages, .. } = &mut *known;
        let mut findings = Findings::new();
        for (name, shortage) in shortages {
            findings
                .extend(finding(context, ages, name, shortage).map(|it| (name.to_string(), it)));
        }
        ages.end_of_run();
        Ok(findings)
    }
}

impl Known {
    fn follow(&mut self, state: &State) {
        let changed = self.changed(state);
        let mut before = std::mem::take(&mut self.shortages);
        for name in shard_set::names(state) {
            let wanted = wanted_standbys(state, &name) as usize;
            if wanted == 0 {
                continue;
            }
            let known = before.remove(&name).filter(|it| it.wanted == wanted && changed.is_some());
            let shortage = known.unwrap_or_else(|| Shortage::of(state, &name, wanted));
            self.shortages.insert(name, shortage);
        }

        for id in changed.into_iter().flatten() {
            if let Some(shortage) = self.shortages.get_mut(&id.network) {
                shortage.examine(state, id);
            }
        }
        self.seen = state.revision();
    }

    /// Returns the partitions whose owners or standbys have changed, or `None` if any may have.
    fn changed(&self, state: &State) -> Option<BTreeSet<PartitionId>> {
        let from = self.seen.next();
        if self.shortages.is_empty()
            || from < state.history().oldest()
            || state.revision() < self.seen
        {
            return None;
        }

        let mut changed = BTreeSet::new();
        for change in state.history().from(from).flat_map(|event| event.changes.iter()) {
            // Only the standbys on active workers count.
            if change.key.kind == Kind::Worker {
                return None;
            }
            changed.extend(change.key.as_partition().or_else(|| change.key.id::<Replicas>()));
        }
        Some(changed)
    }
}

impl Shortage {
    fn of(state: &State, network: &Name, wanted: usize) -> Self {
        let mut shortage = Self { wanted, partitions: BTreeSet::new() };
        for (id, _) in state.all_in::<Partition>(network) {
            shortage.examine(state, id);
        }
        shortage
    }

    fn examine(&mut self, state: &State, id: PartitionId) {
        let live = state.partition(&id).filter(|it| it.state != PartitionState::Deleted);
        let is_owned = live.is_some_and(|partition| partition.owner.is_some());
        if is_owned && promotable(state, &id).len() < self.wanted {
            self.partitions.insert(id);
        } else {
            self.partitions.remove(&id);
        }
    }
}

fn finding(
    context: &HealthContext,
    ages: &mut Ages,
    network: &Name,
    shortage: &Shortage,
) -> Option<Finding> {
    let state = context.state();
    let wanted = shortage.wanted;
    let error =
        |id: &PartitionId| of_partition(state, id).map(|it| &it.error).filter(|it| !it.is_empty());
    let mut is_old = |id: &PartitionId| {
        let options = Key::entry(options_key(network));
        let keys = [Key::partition(id), Key::of::<Replicas>(id), Key::set(network), options];
        let changed = keys.iter().filter_map(|key| Some(state.get(key)?.modified)).max();
        changed.is_some_and(|at| ages.since(context, at) >= MISSING_MS_MAX)
    };
    let short: Vec<_> =
        shortage.partitions.iter().filter(|id| is_old(id) || error(id).is_some()).collect();
    let id = short.iter().copied().min_by_key(|id| error(id).is_none())?;
    let behind = of_partition(state, id).and_then(|it| it.standbys.iter().find(|it| !it.is_ready));
    let is_suspect = |it: &PartitionFacts| {
        it.crashes >= SUSPECT_CRASHES || context.now_ms() < it.standby_crashes.retry_at_ms()
    };
    let cause = match (error(id), behind) {
        (Some(error), _) => format!("one failed on {error}"),
        (_, Some(it)) => format!("worker {} has not caught up", it.worker),
        _ if !is_served(state, id) => "it gets none while it is not served".to_owned(),
        _ if policy::of_partition(state, id).is_some_and(is_suspect) => {
            "workers have died with it, so it gets none for now".to_owned()
        }
        _ => "no other worker that keeps standbys has room for it, or is in another zone where spread is required".to_owned(),
    };
    let others = if short.len() > 1 {
        format!("; {} more partitions lack one", short.len() - 1)
    } else {
        String::new()
    };
    let message = format!(
        "{id} has {} of {wanted} standbys ready: {cause}{others}",
        promotable(state, id).len()
    );
    Some(Finding { value: short.len() as u64, ..Finding::new(Severity::Warning, message) })
}
