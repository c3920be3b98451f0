//! Which links between workers placement keeps connections off, and what that means for one partition on one worker.
//!
//! Everything derives from the link records and the time. The cost is linear in the links of the affected workers and in the
//! edges of sets, and nothing while no link is in trouble.
//!
//! The other end of a connection of sets counts where the state has it, and not where a plan would put it: it may be a whole
//! set, in another fleet.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{
    Edge, EdgeEnd, Link, LinkId, LinkState, Name, State,
    internal::link::{Trust, hosts, incoming, outgoing, troubled},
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
    /// For each worker, the ends of edges whose partitions would use such links there.
    pub(crate) barriers: BTreeMap<Name, BTreeMap<EdgeEnd, BTreeSet<LinkId>>>,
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
        let barriers = barriers(state, &links);
        Self { links, barriers, is_outage: is_outage(state), unreachable, mute }
    }
}

/// A link bars the receivers of an edge from its receiving worker while its sending worker has a sender, and conversely.
fn barriers(
    state: &State,
    links: &BTreeMap<LinkId, Trust>,
) -> BTreeMap<Name, BTreeMap<EdgeEnd, BTreeSet<LinkId>>> {
    let mut barriers = BTreeMap::<Name, BTreeMap<EdgeEnd, BTreeSet<LinkId>>>::new();
    if links.is_empty() {
        return barriers;
    }
    let mut by_sender = BTreeMap::<&Name, Vec<&LinkId>>::new();
    let mut by_receiver = BTreeMap::<&Name, Vec<&LinkId>>::new();
    for id in links.keys() {
        by_sender.entry(&id.from).or_default().push(id);
        by_receiver.entry(&id.to).or_default().push(id);
    }

    let mut bar = |worker: &Name, end: &EdgeEnd, link: &LinkId| {
        let ends = barriers.entry(worker.clone()).or_default();
        ends.entry(end.clone()).or_default().insert(link.clone());
    };
    for (edge, _) in state.all::<Edge>() {
        for sender in hosts(state, &edge.from) {
            for link in by_sender.get(sender).into_iter().flatten() {
                bar(&link.to, &edge.to, link);
            }
        }
        for receiver in hosts(state, &edge.to) {
            for link in by_receiver.get(receiver).into_iter().flatten() {
                bar(&link.from, &edge.from, link);
            }
        }
    }
    barriers
}

fn count(names: impl Iterator<Item = Name>) -> BTreeMap<Name, usize> {
    let mut counts = BTreeMap::new();
    names.for_each(|name| *counts.entry(name).or_default() += 1);
    counts
}

/// Returns whether at least half of the links that the affected workers use are broken, and no one worker explains that.
#[must_use]
pub fn is_outage(state: &State) -> bool {
    let is_used = |(id, it): &(LinkId, &Link)| !id.is_local() && it.is_used();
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
    /// By worker: what the partitions at the ends of edges would suffer there.
    barriers: BTreeMap<u32, BTreeMap<EdgeEnd, Vec<Cut>>>,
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
        for (name, ends) in &avoided.barriers {
            let Some(worker) = view.worker(name) else { continue };
            let cut = |link: &LinkId| {
                let is_outgoing = link.from == *name;
                let far_worker = view.worker(if is_outgoing { &link.to } else { &link.from });
                Cut { neighbor: None, far_worker, is_outgoing, trust: avoided.links[link] }
            };
            let cuts =
                ends.iter().map(|(end, links)| (end.clone(), links.iter().map(cut).collect()));
            all.barriers.insert(worker, cuts.collect());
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

/// One connection of a partition on an avoided link. In a set, it stands for all that the partition has on that link.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Cut {
    /// The partition at the other end, in a network.
    pub(crate) neighbor: Option<u32>,
    /// The worker at the other end, if the view has it.
    pub(crate) far_worker: Option<u32>,
    pub(crate) is_outgoing: bool,
    pub(crate) trust: Trust,
}

impl Usage<'_> {
    /// Returns the connections of a partition that would be on avoided links if it were on `worker`.
    pub(crate) fn each_cut(&self, partition: u32, worker: u32) -> impl Iterator<Item = Cut> {
        let avoided = &self.view.ties.avoided;
        let connections =
            (!avoided.blame.is_empty()).then(|| self.view.adjacency.connections(partition));
        let in_network =
            connections.into_iter().flatten().filter_map(move |(neighbor, is_outgoing)| {
                let (here, there) = (Some(worker), self.of(neighbor));
                let trust = if is_outgoing {
                    avoided.distrust(here, there)
                } else {
                    avoided.distrust(there, here)
                }?;
                Some(Cut { neighbor: Some(neighbor), far_worker: there, is_outgoing, trust })
            });

        let of_sets = avoided.barriers.get(&worker).into_iter().flat_map(move |barriers| {
            let ends = EdgeEnd::including(&self.view.partitions[partition as usize].id);
            ends.into_iter().filter_map(|end| barriers.get(&end)).flatten().copied()
        });
        in_network.chain(of_sets)
    }

    pub(crate) fn cuts(&self, partition: u32, worker: u32) -> Cuts {
        self.each_cut(partition, worker).fold(Cuts::default(), |mut cuts, cut| {
            *(if cut.trust == Trust::Doubtful { &mut cuts.doubtful } else { &mut cuts.broken }) +=
                1;
            cuts
        })
    }
}
