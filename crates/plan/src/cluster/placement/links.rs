//! Which links between workers placement keeps connections off, and what that means for one partition on one worker.
//!
//! Everything derives from the link records and the time. The cost is linear in the links of the affected workers, and
//! nothing while no link is in trouble.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{
    Link, LinkId, LinkState, Name, State,
    internal::link::{Trust, incoming, outgoing, troubled},
};

use super::usage::Usage;
use crate::cluster::view::ClusterView;

/// Fewer broken links are never an outage of the network.
const OUTAGE_LINKS_MIN: usize = 3;

/// The links that placement avoids at one time.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct AvoidedLinks {
    /// The links, and why.
    pub(crate) links: BTreeMap<LinkId, Trust>,
    /// Whether so many are broken that the network is at fault, and moving partitions would only add to the trouble.
    pub(crate) is_outage: bool,
    /// The workers that most of their senders cannot reach, each with the number of those.
    unreachable: BTreeMap<Name, usize>,
    /// The workers that cannot reach most of their receivers.
    mute: BTreeMap<Name, usize>,
}

impl AvoidedLinks {
    /// Decides at `now_ms`.
    pub(crate) fn of(state: &State, now_ms: u64) -> Self {
        if state.settings().partition_link_avoidance == 0 {
            return Self::default();
        }
        let all = troubled(state).filter(|(id, _)| !id.is_local());
        let links: BTreeMap<_, _> =
            all.filter_map(|(id, it)| Some((id, it.distrust(now_ms)?))).collect();
        let failed = || {
            let has_failed = |it: &Link| {
                it.distrust(now_ms) == Some(Trust::Dead)
                    || (it.dead_ms.is_some() && it.state() != LinkState::Up)
            };
            troubled(state)
                .filter(move |(id, it)| !id.is_local() && has_failed(it))
                .map(|(id, _)| id)
        };
        let works = |(id, it): &(LinkId, &Link)| !id.is_local() && it.state() == LinkState::Up;
        let (mut unreachable, mut mute) =
            (count(failed().map(|it| it.to)), count(failed().map(|it| it.from)));
        unreachable
            .retain(|name, failed| incoming(state, name).filter(works).nth(*failed - 1).is_none());
        mute.retain(|name, failed| outgoing(state, name).filter(works).nth(*failed - 1).is_none());
        Self { links, is_outage: is_outage(state), unreachable, mute }
    }
}

fn count(names: impl Iterator<Item = Name>) -> BTreeMap<Name, usize> {
    let mut counts = BTreeMap::new();
    names.for_each(|name| *counts.entry(name).or_default() += 1);
    counts
}

/// Returns whether at least half of the links that the affected workers use are broken, and no one worker explains that.
#[must_use]
pub fn is_outage(state: &State) -> bool {
    let is_used = |(id, it): &(LinkId, &Link)| !id.is_local() && it.connections > 0;
    let broken = troubled(state).filter(is_used).filter(|(_, it)| it.state() == LinkState::Broken);
    let broken: Vec<LinkId> = broken.map(|(id, _)| id).collect();
    let affected = count(broken.iter().flat_map(|it| [it.from.clone(), it.to.clone()]));
    if broken.len() < OUTAGE_LINKS_MIN || affected.values().any(|it| *it == broken.len()) {
        return false;
    }
    let used = affected.keys().flat_map(|name| {
        let from_others = incoming(state, name).filter(|(id, _)| !affected.contains_key(&id.from));
        outgoing(state, name).chain(from_others).filter(is_used)
    });
    used.take(2 * broken.len() + 1).count() <= 2 * broken.len()
}

/// [`AvoidedLinks`] with the numbers of a view's workers.
#[derive(Debug, Clone, Default)]
pub(crate) struct Avoided {
    pub(crate) links: BTreeMap<(u32, u32), Trust>,
    /// The number of avoided links of each worker that has any.
    pub(crate) blame: BTreeMap<u32, usize>,
    /// Whether partitions move off dead links.
    pub(crate) repairs: bool,
    unreachable: BTreeSet<u32>,
    mute: BTreeSet<u32>,
    /// Those of them with several failed links in that direction.
    pub(crate) isolated: BTreeSet<u32>,
}

impl Avoided {
    pub(crate) fn new(view: &ClusterView, avoided: &AvoidedLinks) -> Self {
        let mut all = Self { repairs: !avoided.is_outage, ..Self::default() };
        for (id, trust) in &avoided.links {
            let ends = [&id.from, &id.to].map(|name| view.worker(name));
            ends.into_iter().flatten().for_each(|it| *all.blame.entry(it).or_default() += 1);
            if let [Some(from), Some(to)] = ends {
                all.links.insert((from, to), *trust);
            }
        }
        for (names, numbers) in
            [(&avoided.unreachable, &mut all.unreachable), (&avoided.mute, &mut all.mute)]
        {
            for (worker, failed) in
                names.iter().filter_map(|(name, it)| Some((view.worker(name)?, *it)))
            {
                numbers.insert(worker);
                all.isolated.extend((failed > 1).then_some(worker));
            }
        }
        all
    }

    /// Returns why to avoid a connection between two workers. `None` is a partition without a worker.
    pub(crate) fn distrust(&self, from: Option<u32>, to: Option<u32>) -> Option<Trust> {
        let is_in = |all: &BTreeSet<u32>, it: Option<u32>| it.is_some_and(|it| all.contains(&it));
        let is_likely = from != to && (is_in(&self.mute, from) || is_in(&self.unreachable, to));
        from.zip(to)
            .and_then(|it| self.links.get(&it).copied())
            .or(is_likely.then_some(Trust::Doubtful))
    }
}

/// How many of a partition's connections would be on avoided links. Lower is better.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Cuts {
    /// On those that are dead or suspect.
    pub(crate) broken: u32,
    doubtful: u32,
}

/// One connection of a partition on an avoided link.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Cut {
    /// The partition at the other end.
    pub(crate) neighbor: u32,
    pub(crate) is_outgoing: bool,
    pub(crate) trust: Trust,
}

impl Usage<'_> {
    /// Returns the connections of a partition that would be on avoided links if it were on `worker`.
    pub(crate) fn each_cut(&self, partition: u32, worker: u32) -> impl Iterator<Item = Cut> {
        let avoided = &self.view.ties.avoided;
        let connections =
            (!avoided.blame.is_empty()).then(|| self.view.adjacency.connections(partition));
        connections.into_iter().flatten().filter_map(move |(neighbor, is_outgoing)| {
            let (here, there) = (Some(worker), self.of(neighbor));
            let trust = if is_outgoing {
                avoided.distrust(here, there)
            } else {
                avoided.distrust(there, here)
            }?;
            Some(Cut { neighbor, is_outgoing, trust })
        })
    }

    pub(crate) fn cuts(&self, partition: u32, worker: u32) -> Cuts {
        self.each_cut(partition, worker).fold(Cuts::default(), |mut cuts, cut| {
            *(if cut.trust == Trust::Doubtful { &mut cuts.doubtful } else { &mut cuts.broken }) +=
                1;
            cuts
        })
    }
}
