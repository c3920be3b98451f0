//! Moves that take connections off dead links. They count against the budget, and ignore cooldowns.
//!
//! ```text
//! single moves that leave fewer connections broken, or leave an isolated worker
//!     \--> if there is none: the shortest chain of moves that frees the moved partitions and their groups of broken links
//! ```
//!
//! Invariants: a partition leaves only for a worker on which it fits, so none becomes unowned. Only a dead link starts a
//! move, while suspect ones count as broken at the target, so nothing moves back and forth with a flapping link. A link of
//! sets is free only once all senders or all receivers have left it, so only one of its workers is emptied at a time.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use quorate_core::{LinkId, internal::link::Trust, registry::plan::MoveReason};

use super::rebalance::Draft;
use crate::cluster::placement::{links::Cut, rules::Rule, usage::Usage};

/// The longest chain of moves.
const CHAIN_MAX: usize = 6;
/// The most placements that the search for a chain evaluates.
const TRIES_MAX: usize = 20_000;

/// A partition with a connection on a dead link.
#[derive(Debug, Clone, Copy)]
struct Stranded {
    partition: u32,
    home: u32,
    link: (u32, u32),
    is_of_set: bool,
}

/// The stranded members of each anti-affinity group.
struct Groups(BTreeMap<u32, Vec<u32>>);

impl Groups {
    fn of(usage: &Usage<'_>, stranded: &[Stranded]) -> Self {
        let mut members = BTreeMap::<_, Vec<_>>::new();
        for Stranded { partition, .. } in stranded {
            usage
                .view
                .groups
                .hard(*partition)
                .for_each(|it| members.entry(it).or_default().push(*partition));
        }
        Self(members)
    }

    /// Returns those of a partition's groups.
    fn with(&self, usage: &Usage<'_>, partition: u32) -> impl Iterator<Item = u32> {
        usage.view.groups.hard(partition).filter_map(|it| self.0.get(&it)).flatten().copied()
    }
}

/// Returns the partitions to which a partition's connections are on broken links.
fn cut_off(usage: &Usage<'_>, partition: u32) -> impl Iterator<Item = u32> {
    let cuts = usage.of(partition).into_iter().flat_map(move |it| usage.each_cut(partition, it));
    cuts.filter(|it| it.trust > Trust::Doubtful).filter_map(|it| it.neighbor)
}

/// Makes the moves.
pub(crate) fn detour(draft: &mut Draft<'_>) {
    let (stranded, moves) = (stranded(draft), draft.moves.len());
    if stranded.is_empty() {
        return;
    }
    let groups = Groups::of(&draft.usage, &stranded);
    // In a swap, a member of a group passes a worker with broken links. A partial repair of the group would move it back.
    move_singly(draft, &stranded, |usage, partition, to| {
        let others = groups.with(usage, partition).filter(|it| *it != partition);
        usage.view.groups.hard(partition).next().is_none()
            || usage.cuts(partition, to).broken == 0
                && others.flat_map(|it| cut_off(usage, it)).all(|it| it == partition)
    });
    if draft.moves.len() == moves
        && draft.usage.view.sums.leaving.is_empty()
        && !move_chain(draft, &stranded, &groups)
    {
        move_singly(draft, &stranded, |_, _, _| true);
    }
}

/// Moves each partition to a better worker, if `accepts` holds for the two.
fn move_singly(
    draft: &mut Draft<'_>,
    stranded: &[Stranded],
    accepts: impl Fn(&Usage<'_>, u32, u32) -> bool,
) {
    let mut emptied = left_by_stranded(draft);
    for one in stranded {
        // The workers whose partitions come later must know that this one is emptied, even if it has to wait for its budget.
        let must_decide = one.is_of_set && !emptied.contains(&one.home);
        let has_budget = !draft.is_out_of_budget(one.home);
        let needs_move = |cut: Cut| {
            let is_left_by_far_end = cut.far_worker.is_some_and(|far| emptied.contains(&far));
            cut.trust == Trust::Dead && !(one.is_of_set && is_left_by_far_end)
        };
        if may_move(draft, one.partition)
            && (has_budget || must_decide)
            && draft.usage.each_cut(one.partition, one.home).any(needs_move)
            && let Some(to) = better_worker(draft, *one)
            && accepts(&draft.usage, one.partition, to)
        {
            emptied.insert(one.home);
            if has_budget {
                draft.shift_within_budget(one.partition, to, reason(draft, *one));
            }
        }
    }
}

/// Returns the workers that a partition is leaving, in this plan or by an earlier one, while it has a dead link there.
fn left_by_stranded(draft: &Draft<'_>) -> BTreeSet<u32> {
    let view = draft.usage.view;
    let earlier = view.sums.leaving.iter().filter_map(|partition| {
        let home = view.partitions[*partition as usize].leaving.as_ref()?;
        Some((*partition, view.worker(home)?))
    });
    let planned = draft.moves.iter().filter_map(|step| Some((step.partition, step.from?)));
    let is_stranded = |(partition, home): &(u32, u32)| {
        draft.usage.each_cut(*partition, *home).any(|cut| cut.trust == Trust::Dead)
    };
    earlier.chain(planned).filter(is_stranded).map(|(_, home)| home).collect()
}

/// Plans the shortest chain. Returns whether there is one.
fn move_chain(draft: &mut Draft<'_>, stranded: &[Stranded], groups: &Groups) -> bool {
    let mut search = Search { draft, groups, chain: Vec::new(), tries: 0 };
    // A chain follows single connections, which sets do not have.
    let connected = || stranded.iter().filter(|it| !it.is_of_set);
    let mut starts = (2..=CHAIN_MAX).flat_map(|length| connected().map(move |it| (length, *it)));
    let Some((_, one)) = starts.find(|(length, it)| search.relocate(it.partition, *length)) else {
        return false;
    };
    // Half a chain may be worse than none, so the whole needs only the budget for its first move.
    let (chain, reason) = (search.undo(), reason(draft, one));
    let [(first, to), rest @ ..] = chain.as_slice() else { return false };
    if draft.shift_within_budget(*first, *to, reason.clone()) {
        rest.iter().for_each(|(partition, to)| draft.shift(*partition, *to, reason.clone()));
    }
    true
}

fn reason(draft: &Draft<'_>, Stranded { link: (from, to), .. }: Stranded) -> MoveReason {
    let name = |worker: u32| draft.usage.view.workers[worker as usize].name.clone();
    MoveReason::Link(LinkId::new(name(from), name(to)))
}

/// Returns the partitions on dead links. First come those of the worker with more avoided links, then those of the end with
/// less to move, then the receivers.
fn stranded(draft: &Draft<'_>) -> Vec<Stranded> {
    let (usage, avoided) = (&draft.usage, &draft.usage.view.ties.avoided);
    if !avoided.repairs || !avoided.links.values().any(|it| *it == Trust::Dead) {
        return Vec::new();
    }
    let (mut all, mut sizes) = (Vec::new(), BTreeMap::<u32, u64>::new());
    for &home in avoided.blame.keys().filter(|it| usage.view.is_active(**it)) {
        for &partition in usage.members(home) {
            let cut = usage.each_cut(partition, home).find(|it| it.trust == Trust::Dead);
            let Some((cut, other)) = cut.and_then(|it| Some((it, it.far_worker?))) else {
                continue;
            };
            let link = if cut.is_outgoing { (home, other) } else { (other, home) };
            *sizes.entry(home).or_default() += usage.size(partition, &draft.totals).max(1);
            all.push(Stranded { partition, home, link, is_of_set: cut.neighbor.is_none() });
        }
    }
    all.sort_by_key(|it| {
        (Reverse(avoided.blame[&it.home]), sizes[&it.home], it.home == it.link.0, it.partition)
    });
    all
}

fn may_move(draft: &Draft<'_>, partition: u32) -> bool {
    let view = draft.usage.view;
    let is_bound =
        view.is_tied(partition, |it| it.is_pinned || it.must_stay || it.probation.is_some());
    let is_on_its_way =
        draft.moved[partition as usize] || view.partitions[partition as usize].leaving.is_some();
    !is_bound && !is_on_its_way && draft.usage.of(partition).is_some()
}

/// Returns the workers that a partition could move to if it fits, the least loaded first.
fn targets<'a>(draft: &'a Draft<'_>, partition: u32) -> impl Iterator<Item = u32> + 'a {
    let (view, home) = (draft.usage.view, draft.usage.of(partition));
    let aversion = home.map_or(0, |home| view.aversion(partition, home));
    draft.by_load().filter(move |to| Some(*to) != home && view.aversion(partition, *to) <= aversion)
}

fn better_worker(draft: &Draft<'_>, Stranded { partition, home, .. }: Stranded) -> Option<u32> {
    let (usage, isolated) = (&draft.usage, &draft.usage.view.ties.avoided.isolated);
    let before = usage.cuts(partition, home).broken;
    // What it leaves behind on an isolated worker follows it.
    let follows = |it: Cut| it.trust == Trust::Doubtful || it.far_worker == Some(home);
    let is_better = |to: &u32| match usage.cuts(partition, *to).broken {
        0 => true,
        _ if isolated.contains(to) => false,
        after => {
            after < before
                || (isolated.contains(&home) && usage.each_cut(partition, *to).all(follows))
        }
    };
    let possible = targets(draft, partition).filter(|to| usage.fits(partition, *to));
    possible
        .filter(is_better)
        .min_by_key(|to| (usage.rank(partition, *to), usage.crowding(partition, *to)))
}

/// A partition with its worker before and after.
type Hop = (u32, u32, u32);

/// A depth-first search, which tries its moves in the draft's usage.
struct Search<'a, 'b> {
    draft: &'a mut Draft<'b>,
    groups: &'a Groups,
    chain: Vec<Hop>,
    tries: usize,
}

impl Search<'_, '_> {
    /// Moves a partition, and then whatever that leaves on broken links, in `length` moves in all. On failure, the chain
    /// is as it was.
    fn relocate(&mut self, partition: u32, length: usize) -> bool {
        self.each_target(partition, length, &mut |search| search.complete(length))
    }

    fn complete(&mut self, length: usize) -> bool {
        let usage = &self.draft.usage;
        let moved = self.chain.iter().map(|it| it.0);
        let members = moved.clone().flat_map(|it| self.groups.with(usage, it));
        let cut = moved.chain(members).find_map(|it| Some([cut_off(usage, it).next()?, it]));
        cut.is_none_or(|ends| ends.into_iter().any(|it| self.relocate(it, length)))
    }

    /// Tries a partition on each worker until `rest` succeeds. A member of its anti-affinity group moves out of its way first.
    fn each_target(
        &mut self,
        partition: u32,
        length: usize,
        rest: &mut dyn FnMut(&mut Self) -> bool,
    ) -> bool {
        // It moves again only after another has taken its place, which is how two members of a group swap.
        let mut later = self.chain.iter().skip_while(|it| it.0 != partition);
        let has_made_way = |(_, from, _): &Hop| later.any(|it| it.2 == *from);
        let first = self.chain.iter().find(|it| it.0 == partition);
        let is_free = may_move(self.draft, partition)
            && self.chain.iter().filter(|it| it.0 == partition).count() < 2
            && first.is_none_or(has_made_way);
        if !is_free || self.chain.len() >= length || self.tries >= TRIES_MAX {
            return false;
        }
        let mut targets: Vec<u32> = targets(self.draft, partition).collect();
        // The rest of the chain changes the links, so only this part of the rank counts.
        targets.sort_by_key(|to| self.draft.usage.rank(partition, *to).is_cold);
        self.tries += targets.len();
        targets.into_iter().any(|to| match self.draft.usage.rule(partition, to) {
            Some(Rule::AntiAffinity { partition: other, .. }) => {
                self.each_target(other, length - 1, &mut |search| search.step(partition, to, rest))
            }
            _ => self.step(partition, to, rest),
        })
    }

    fn step(&mut self, partition: u32, to: u32, rest: &mut dyn FnMut(&mut Self) -> bool) -> bool {
        let usage = &mut self.draft.usage;
        let is_possible = usage.of(partition) != Some(to) && usage.fits(partition, to);
        let Some(from) = usage.of(partition).filter(|_| is_possible) else { return false };
        usage.shift(partition, to);
        self.chain.push((partition, from, to));
        rest(self) || {
            self.chain.pop();
            self.draft.usage.shift(partition, from);
            false
        }
    }

    /// Restores the usage, and returns the chain's partitions with their targets, up to the second move of one. A later
    /// round finds the rest.
    fn undo(self) -> Vec<(u32, u32)> {
        self.chain
            .iter()
            .rev()
            .for_each(|(partition, from, _)| self.draft.usage.shift(*partition, *from));
        let mut moved = BTreeSet::new();
        self.chain.iter().take_while(|it| moved.insert(it.0)).map(|it| (it.0, it.2)).collect()
    }
}
