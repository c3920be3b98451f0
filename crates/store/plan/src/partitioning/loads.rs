//! The needs of processes, with all resources normalized to one scale.
//!
//! Invariant: the loads of one resource sum to at most [`WHOLE`], and fall short only by rounding.
//!
//! The table is dense, so a large network gets a bounded number of columns: the resources that most processes need, and
//! one for the mean of all others. That affects only how even the partitions are, never where they fit.

use std::{cmp::Reverse, collections::BTreeMap};

use quorate_core::Name;

use crate::partitioning::view::NetworkView;

/// The approximate sum of all loads of one resource: a power of two that keeps shares precise and
/// sums far from overflowing `i64`.
pub(crate) const WHOLE: i64 = 1 << 40;

/// Every resource has its own column if there are at most this many resources, or this many cells.
const COLUMNS_MAX: usize = 64;
const CELLS_MAX: usize = 1 << 16;

/// The loads of all processes, from their needs at minimum parallelism. If no process declares
/// needs, all have equal loads.
#[derive(Debug)]
pub(crate) struct Loads {
    /// Loads by process, then by resource.
    pub(crate) of: Vec<i64>,
    /// The number of resources, at least 1.
    pub(crate) resources: usize,
}

impl Loads {
    pub(crate) fn of(view: &NetworkView<'_>) -> Self {
        let total = view.demand();
        let count = view.processes().len();
        if total.is_empty() {
            return Self { of: vec![share(1, view.len().into()); count], resources: 1 };
        }

        let own = with_own_column(view);
        let folded = i64::try_from(total.len() - own.len()).unwrap_or(i64::MAX);
        let resources = own.len() + usize::from(folded > 0);
        let mut of = vec![0; count * resources];
        for (process, row) in view.processes().iter().zip(of.chunks_exact_mut(resources)) {
            for (name, need) in process.needs.iter() {
                let need = need.saturating_mul(process.parallelism.min.into());
                let load = share(need, total.get(name));
                match own.binary_search(&name) {
                    Ok(column) => row[column] = load,
                    Err(_) => row[resources - 1] += load / folded.max(1),
                }
            }
        }
        Self { of, resources }
    }

    /// Returns the loads of a process, by resource.
    pub(crate) fn of_process(&self, process: u32) -> &[i64] {
        &self.of[process as usize * self.resources..][..self.resources]
    }
}

/// Returns the resources that are balanced separately, sorted by name.
fn with_own_column<'a>(view: &NetworkView<'a>) -> Vec<&'a Name> {
    let mut users = BTreeMap::<&Name, usize>::new();
    let running = view.processes().iter().filter(|it| it.parallelism.min > 0);
    for (name, _) in running.flat_map(|it| it.needs.iter()) {
        *users.entry(name).or_default() += 1;
    }
    if users.len() <= COLUMNS_MAX.max(CELLS_MAX / view.processes().len()) {
        return users.into_keys().collect();
    }

    // A resource that only one process needs cannot be balanced.
    let mut shared: Vec<_> = users.into_iter().filter(|(_, users)| *users > 1).collect();
    shared.sort_by_key(|(_, users)| Reverse(*users));
    shared.truncate(COLUMNS_MAX - 1);
    shared.sort_unstable();
    shared.into_iter().map(|(name, _)| name).collect()
}

/// Returns `part / total` on the scale of [`WHOLE`].
fn share(part: u64, total: u64) -> i64 {
    let whole = u128::from(WHOLE.unsigned_abs());
    let share = u128::from(part.min(total)) * whole / u128::from(total.max(1));
    i64::try_from(share).unwrap_or(WHOLE)
}

/// Returns the target load of each of `count` partitions, proportional to `shares`. Empty shares
/// mean equal targets.
pub(crate) fn targets(count: u32, shares: &[u32]) -> Vec<i64> {
    let all = shares.iter().map(|share| i128::from(*share)).sum::<i128>().max(1);
    let part = |share: &u32| i64::try_from(i128::from(WHOLE) * i128::from(*share) / all);
    match shares {
        [] => vec![WHOLE / i64::from(count.max(1)); count as usize],
        shares => shares.iter().map(|share| part(share).unwrap_or(WHOLE)).collect(),
    }
}
