//! The budgets for optional moves. Each fleet has its own, so that one service cannot use up another's.

use std::collections::BTreeMap;

use quorate_core::registry::plan::MoveReason;

use super::rebalance::{Draft, mul_ppm};

/// What a fleet may still move: a number of partitions, and a load in parts per million of the cluster's.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Budget {
    moves: u64,
    load: u64,
    /// The first move may have any size, or large partitions would never move.
    is_first: bool,
}

impl Draft<'_> {
    /// Gives each fleet the policy's budget, less its moves in flight. `in_flight` has the target of each of those. Returns
    /// whether they use up the budget of any fleet.
    pub(crate) fn open_budgets(&mut self, in_flight: &[u32]) -> bool {
        let (view, policy) = (self.usage.view, self.policy);
        let mut flying = BTreeMap::<usize, u64>::new();
        in_flight.iter().for_each(|to| *flying.entry(view.fleets[*to as usize]).or_default() += 1);
        let (mut budgets, mut is_used_up) = (BTreeMap::new(), false);
        for (fleet, workers) in self.fleets() {
            let partitions = workers.iter().map(|it| self.usage.members(*it).len() as u64).sum();
            let allowed = mul_ppm(partitions, policy.moved_ppm_max.into()).max(1);
            let moves = allowed.saturating_sub(flying.get(&fleet).copied().unwrap_or(0));
            is_used_up |= moves == 0;
            let share = self.usage.size_of_workers(&workers, &self.totals);
            let load = mul_ppm(share, policy.moved_load_ppm_max.into()) * moves / allowed;
            let moves = if view.ties.waiting.contains(&fleet) { 0 } else { moves };
            budgets.insert(fleet, Budget { moves, load, is_first: true });
        }
        for step in &self.moves {
            budgets.entry(view.fleets[step.to as usize]).and_modify(|it| it.is_first = false);
        }
        self.budgets = Some(budgets);
        is_used_up
    }

    /// Makes an optional move if its fleet can afford it, and returns whether it did. Without budgets, it always can.
    pub(crate) fn shift_within_budget(
        &mut self,
        partition: u32,
        to: u32,
        reason: MoveReason,
    ) -> bool {
        let (size, fleet) =
            (self.usage.size(partition, &self.totals), self.usage.view.fleets[to as usize]);
        if let Some(budget) = self.budgets.as_mut().and_then(|it| it.get_mut(&fleet)) {
            if budget.moves == 0 || (size > budget.load && !budget.is_first) {
                return false;
            }
            *budget = Budget {
                moves: budget.moves - 1,
                load: budget.load.saturating_sub(size),
                is_first: false,
            };
        }
        self.shift(partition, to, reason);
        true
    }

    /// Returns whether the fleet of an active worker may make no more optional moves.
    pub(crate) fn is_out_of_budget(&self, worker: u32) -> bool {
        let fleet = self.usage.view.fleets[worker as usize];
        self.budgets.as_ref().and_then(|it| it.get(&fleet)).is_some_and(|it| it.moves == 0)
    }
}
