//! Splits partitions that are too large and merges those that are too small. Each reconcile pass
//! makes at most one change to one network.
//!
//! A partition is too large if it uses more of its worker than `split_load_ppm_above` ([`sizes`]),
//! or has more processes than `split_processes_above`. It is split into as many parts as needed,
//! limited by the workers available for them.
//!
//! A split is undone once two partitions together have stayed at or below half the split threshold
//! for [`CALM_TIMES`] times `split_cooldown_ms`, but never to fewer partitions than the network's
//! author asked for. `merge_load_ppm_below` merges any two that each have less load than that. The
//! thresholds have hysteresis: the same load never both splits and merges. A network whose
//! definition or partitions changed within `split_cooldown_ms` is skipped, and so is a shard set.

mod sizes;
#[cfg(test)]
mod tests;

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use quorate_core::{
    DescribedPartitions, Key, Name, PartitionId, Settings, State, internal::shard_set::ShardSet,
};
use quorate_plan::Strategies;
use quorate_platform::log;

use self::sizes::{Size, free_workers, sizes};
use super::{
    runner::{Action, ActionCount, Controller, Now, Pace, Plan, held},
    timeline::Timeline,
};
use crate::{
    activity::{ControllerName, HoldReason},
    network::{Reshape, plan_reshape_by_load},
};

/// Maximum number of splits, and of merges, tried in one pass. Constraints may forbid some.
const TRIED_MAX: usize = 8;

/// Cooldown periods of low load before a split is undone. An hour by default, so that a burst every
/// half hour does not cause repeated splits.
const CALM_TIMES: u64 = 6;

/// The controller that splits and merges partitions.
#[derive(Debug, Default)]
pub(super) struct Partitioner {
    /// Number of consecutive passes in which every candidate was forbidden. The next pass tries
    /// other candidates.
    failed_passes: usize,
    /// Partitions measured as too large in the last pass. A split needs two passes in a row, so a
    /// brief spike causes none.
    large: BTreeSet<PartitionId>,
    /// Since when each network has had partitions that could be merged back, in milliseconds of
    /// [`Now::elapsed_ms`].
    calm: BTreeMap<Name, u64>,
    timeline: Timeline,
}

/// A candidate split or merge, with its metric label and reason.
type Wanted = (Reshape, &'static str, String);

impl Controller for Partitioner {
    const NAME: ControllerName = ControllerName::Partitioner;
    const PACE: Pace = Pace::Every(|settings| settings.split_interval_ms);

    fn held(settings: &Settings) -> Option<HoldReason> {
        held(settings, settings.split_enabled)
    }

    fn reset(mut self, state: &State) -> Self {
        self.timeline.sample(state, state.settings().split_cooldown_ms);
        Self { timeline: self.timeline, ..Self::default() }
    }

    fn follow(&mut self, state: &State, _: Now) -> bool {
        self.timeline.sample(state, state.settings().split_cooldown_ms);
        true
    }

    fn plan(&mut self, state: &State, strategies: &Strategies, now: Now) -> Plan {
        let networks = sizes(state, |name| {
            ShardSet::get(state, name).is_none()
                && !in_cooldown(state, &self.timeline, name, now.unix_ms)
        });
        let settings = state.settings();
        let splits = self.splits(state, &networks);
        let merges = networks
            .values()
            .flat_map(|sizes| pairs(settings, sizes, settings.merge_load_ppm_below));
        let merges: Vec<Wanted> = merges.chain(self.merges_back(state, &networks, now)).collect();
        let splits = turned(splits, self.failed_passes);
        let merges = turned(merges, self.failed_passes);
        let tried: Vec<_> = splits.take(TRIED_MAX).chain(merges.take(TRIED_MAX)).collect();
        let wanted = !tried.is_empty();
        let acts =
            tried.into_iter().filter_map(|(reshape, what, reason)| {
                match plan_reshape_by_load(state, strategies, &reshape) {
                    Ok(planned) => Some(Action {
                        command: planned.command,
                        reason,
                        tally: ActionCount::Planned(vec![(what, 1)]),
                    }),
                    Err(rejection) => {
                        log::debug!(?reshape, %rejection, "it cannot be done");
                        None
                    }
                }
            });
        let acts: Vec<Action> = acts.take(1).collect();
        self.failed_passes = if wanted && acts.is_empty() { self.failed_passes + 1 } else { 0 };
        Ok(acts)
    }
}

impl Partitioner {
    /// Returns the candidate splits, starting with the partition furthest above its limit.
    fn splits(&mut self, state: &State, networks: &BTreeMap<Name, Vec<Size>>) -> Vec<Wanted> {
        let settings = state.settings();
        let free = free_workers(state, settings.split_load_ppm_above);
        let all = networks.values().flatten().filter_map(|it| Some((excess(settings, it)?, it)));
        let mut all: Vec<_> = all.collect();
        all.sort_by_key(|(excess, it)| (Reverse(excess.ppm), &it.id));
        let before = std::mem::take(&mut self.large);
        let mut splits = Vec::new();
        for (excess, it) in all {
            let mut into = 2;
            if excess.is_measured {
                self.large.insert(it.id.clone());
                if free == 0 || !before.contains(&it.id) {
                    continue;
                }
                let parts = usize::try_from(excess.ppm.div_ceil(1_000_000)).unwrap_or(usize::MAX);
                let most = usize::try_from(it.processes).unwrap_or(usize::MAX).min(free + 1);
                into = u32::try_from(parts.min(most).max(2)).unwrap_or(2);
            }
            // Affinity constraints may allow only fewer parts.
            let fewer = (into > 2).then_some(2);
            splits.extend([Some(into), fewer].into_iter().flatten().map(|into| {
                (Reshape::Split { id: it.id.clone(), into }, "split", excess.reason.clone())
            }));
        }
        splits
    }

    /// Returns candidate merges that undo automatic splits that are no longer needed.
    fn merges_back(
        &mut self,
        state: &State,
        networks: &BTreeMap<Name, Vec<Size>>,
        now: Now,
    ) -> Vec<Wanted> {
        let settings = state.settings();
        let before = std::mem::take(&mut self.calm);
        let mut merges = Vec::new();
        for (name, sizes) in networks {
            let asked = state.all_in::<DescribedPartitions>(name).next();
            if asked.is_none_or(|(_, asked)| sizes.len() as u64 <= u64::from(asked.count)) {
                continue;
            }
            let pairs = pairs(settings, sizes, settings.split_load_ppm_above / 2);
            let since = before.get(name).copied();
            // A partition that just changed has no load yet, which must not reset the timer.
            let is_unknown = since.is_some() && sizes.iter().any(|it| it.load.is_none());
            if pairs.is_empty() && !is_unknown {
                continue;
            }
            let since = since.unwrap_or(now.elapsed_ms);
            self.calm.insert(name.clone(), since);
            if now.elapsed_ms.saturating_sub(since) >= CALM_TIMES * settings.split_cooldown_ms {
                merges.extend(pairs);
            }
        }
        merges
    }
}

/// Rotates the candidates further after each failed pass, so that permanently forbidden ones do not
/// starve the rest.
fn turned<T>(mut all: Vec<T>, failed_passes: usize) -> impl Iterator<Item = T> {
    let by = (failed_passes * TRIED_MAX) % all.len().max(1);
    all.rotate_left(by);
    all.into_iter()
}

/// Returns whether a network changed within the cooldown. A change timestamped far in the future
/// counts as old: the clock was wrong then.
fn in_cooldown(state: &State, timeline: &Timeline, name: &Name, unix_ms: u64) -> bool {
    let changed_ms = state.get(&Key::network(name)).map(|it| timeline.time_ms(state, it.modified));
    changed_ms.is_some_and(|at| unix_ms.abs_diff(at) < state.settings().split_cooldown_ms)
}

/// How far a partition exceeds its size limit.
struct Excess {
    /// Its size in parts per million of the limit.
    ppm: u64,
    is_measured: bool,
    reason: String,
}

/// Returns how far a partition exceeds its limits, or `None` if it does not or cannot be split.
fn excess(settings: &Settings, it: &Size) -> Option<Excess> {
    if it.processes < 2 {
        return None;
    }
    let share = |has: u64, may: u64| has.saturating_mul(1_000_000) / may.max(1);
    let processes_max = settings.split_processes_above;
    let load = it.load.as_ref().filter(|load| load.ppm > load.limit_ppm(settings)).map(|load| {
        let load_max = load.limit_ppm(settings);
        let limit = match load.is_measured() {
            true => format!("{}%", load_max / 10_000),
            false => load_max.to_string(),
        };
        Excess {
            ppm: share(load.ppm, load_max),
            is_measured: load.is_measured(),
            reason: format!("{} {load}, above {limit}", it.id),
        }
    });
    let many = (processes_max > 0 && it.processes > processes_max).then(|| Excess {
        ppm: share(it.processes, processes_max),
        is_measured: false,
        reason: format!("{} has {} processes, above {processes_max}", it.id, it.processes),
    });
    load.into_iter().chain(many).max_by_key(|excess| excess.ppm)
}

/// Returns the mergeable pairs of a network's partitions that both have less load than `below`,
/// least loaded first.
fn pairs(settings: &Settings, sizes: &[Size], below: u64) -> Vec<Wanted> {
    let small = sizes.iter().filter_map(|it| {
        let load = it.load.as_ref()?.ppm;
        (load < below && !it.is_shard).then_some((load, it))
    });
    let mut small: Vec<_> = small.collect();
    small.sort_by(|(load, a), (other, b)| (load, &a.id).cmp(&(other, &b.id)));
    let half = |has: u64, may: u64| has.saturating_mul(2) <= may;
    let Some(((first_load, first), others)) = small.split_first() else { return Vec::new() };
    let fits = others.iter().filter(|(load, other)| {
        let processes_max = settings.split_processes_above;
        half(first_load.saturating_add(*load), settings.split_load_ppm_above)
            && (processes_max == 0 || half(first.processes + other.processes, processes_max))
    });
    let pair = fits.take(TRIED_MAX).map(|(load, other)| {
        let ids = vec![first.id.clone(), other.id.clone()];
        let reason = format!(
            "{} and {} have loads of {first_load} and {load} ppm, below {below}",
            first.id, other.id
        );
        (Reshape::Merge { ids }, "merge", reason)
    });
    pair.collect()
}
