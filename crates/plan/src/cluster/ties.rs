//! The ownership policies as input for placement, and the moves that return partitions to their former owners.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{
    PartitionId, State,
    definition::Spread,
    internal::policy::{
        PolicyRecord, of_partition, of_partitions, of_partitions_where, ownership_options,
    },
    plan::MoveReason,
};

use super::{
    holds::{Cause, Holds, SUSPECT_CRASHES},
    rebalance::{Draft, mul_ppm},
    view::ClusterView,
};

/// What the policies say about the partitions of a view. Empty for a view that was not built from a state.
#[derive(Debug, Clone, Default)]
pub(super) struct Ties {
    pub(super) of: BTreeMap<u32, Tie>,
    /// The most partitions that each survivor of a mass loss is granted.
    pub(super) caps: BTreeMap<u32, u64>,
    /// The groups whose members may not share a zone.
    pub(super) strict: BTreeSet<u32>,
    /// The fleets that expect workers back, and so make no optional moves.
    pub(super) waiting: BTreeSet<usize>,
}

/// What the policies say about one partition.
#[derive(Debug, Clone, Default)]
pub(super) struct Tie {
    /// The workers that it belongs to, strongest claim first.
    pub(super) claims: Vec<u32>,
    /// Whether it is away from a former owner, which need not exist now.
    pub(super) is_guest: bool,
    pub(super) is_pinned: bool,
    /// Whether it may have killed its owners.
    pub(super) is_suspect: bool,
    /// The owner that a suspect has just lost. Any target that it had is void then.
    pub(super) avoid: Option<u32>,
    pub(super) held: Option<Cause>,
}

impl ClusterView {
    /// Replaces what the view knows of the policies.
    pub(super) fn tie(&mut self, state: &State, holds: &Holds) {
        self.tie_records(state, holds, of_partitions(state));
    }

    /// Like `tie`, but only for what affects grants: the unowned partitions, and the suspects that they avoid.
    pub(super) fn tie_unowned(&mut self, state: &State, holds: &Holds) {
        let ids = self.sums.unplaced.iter().map(|it| &self.partitions[*it as usize].id);
        let unowned = ids.filter_map(|id| of_partition(state, id).map(|it| (id.clone(), it)));
        let suspects = of_partitions_where(state, |it| it.crashes >= SUSPECT_CRASHES);
        let records: Vec<_> = unowned.chain(suspects).collect();
        self.tie_records(state, holds, records);
    }

    fn tie_records<'a>(
        &mut self,
        state: &State,
        holds: &Holds,
        records: impl IntoIterator<Item = (PartitionId, &'a PolicyRecord)>,
    ) {
        let mut ties = Ties::default();
        let mut awaited = BTreeMap::new();
        for (id, record) in records {
            let Some(partition) = self.partition(&id) else { continue };
            let (is_suspect, is_pinned) =
                (record.crashes >= SUSPECT_CRASHES, record.pinned.is_some());
            let former = record.former.iter().map(|it| &it.worker).filter(|_| !is_pinned);
            let claims = record.pinned.iter().chain(former).filter(|_| !is_suspect);
            let held = holds.held.get(&id).map(|it| it.cause);
            if held.is_some_and(|cause| cause != Cause::CrashLoop) {
                awaited.insert(&self.partitions[partition as usize].requires, partition);
            }
            let tie = Tie {
                claims: claims.filter_map(|name| self.worker(name)).collect(),
                is_guest: !record.former.is_empty(),
                is_pinned,
                is_suspect,
                avoid: record
                    .former
                    .last()
                    .filter(|_| is_suspect && record.granted_ms.is_none())
                    .and_then(|it| self.worker(&it.worker)),
                held,
            };
            ties.of.insert(partition, tie);
        }
        for partition in awaited.into_values() {
            let can_run = |it: &u32| self.is_active(*it) && self.lacks(partition, *it).is_none();
            ties.waiting
                .extend(self.worker_numbers().find(can_run).map(|it| self.fleets[it as usize]));
        }
        ties.caps =
            holds.caps.iter().filter_map(|(name, cap)| Some((self.worker(name)?, *cap))).collect();
        for (network, groups) in self.groups.hard_by_network() {
            if ownership_options(state, network).spread == Spread::Required {
                ties.strict.extend(groups);
            }
        }
        self.ties = ties;
    }

    /// Returns whether a partition has a tie for which `test` holds.
    pub(super) fn is_tied(&self, partition: u32, test: impl FnOnce(&Tie) -> bool) -> bool {
        self.ties.of.get(&partition).is_some_and(test)
    }
}

impl Draft<'_> {
    /// Returns partitions to those of the `takers` that have a claim, up to their share. A pin needs no share. Cooldowns and
    /// budgets do not apply: a grant settles the claim, so each is used once.
    pub(super) fn return_home(&mut self, takers: impl Fn(u32) -> bool) {
        let (view, mut fair) = (self.usage.view, None);
        for (&partition, tie) in &view.ties.of {
            let Some(from) = self.usage.of(partition).filter(|_| !self.moved[partition as usize])
            else {
                continue;
            };
            let stronger = tie.claims.iter().copied().take_while(|claim| *claim != from);
            let mut is_wanted = |to: u32| {
                let fair =
                    fair.get_or_insert_with(|| self.fair_by_fleet())[&view.fleets[to as usize]];
                let ceiling = mul_ppm(fair, 1_000_000 + u64::from(self.policy.tolerance.above_ppm));
                let usage = &self.usage;
                // Beyond this, balancing would undo the move and so make room for the next claim.
                let has_room = usage.load_with(to, partition) <= ceiling.max(usage.load(from));
                (tie.is_pinned || (has_room && !usage.crowds(partition, from, to)))
                    && usage.fits(partition, to)
            };
            // A weaker claim is tried at once, or it would cause a move when the stronger one lapses.
            let found =
                stronger.filter(|it| view.is_active(*it) && takers(*it)).find(|it| is_wanted(*it));
            if let Some(to) = found {
                self.shift(partition, to, MoveReason::Balance);
            }
        }
    }
}
