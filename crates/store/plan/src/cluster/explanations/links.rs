//! Tells people which avoided link a partition uses, or which keeps it off a worker.

use std::collections::BTreeMap;

use quorate_core::{
    EdgeEnd, LinkId, Name, Partition, PartitionId, PartitionState, State,
    internal::{link::Trust, owned_by},
};

use super::describe::DescribedHold;
use crate::cluster::placement::links::AvoidedLinks;

/// What a link means for a partition. The greatest is the one to tell.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Effect<'a> {
    is_used: bool,
    trust: Trust,
    link: &'a LinkId,
    /// The end of the link that the partition is on, or stays off.
    worker: &'a Name,
}

/// Describes one avoided link for each wanted partition that uses one, or that is kept off a worker by one.
pub(super) fn describe(
    state: &State,
    avoided: &AvoidedLinks,
    wanted: &impl Fn(&PartitionId) -> bool,
) -> BTreeMap<PartitionId, DescribedHold> {
    let mut found = BTreeMap::<PartitionId, Effect<'_>>::new();
    let mut note = |id: PartitionId, effect| {
        if wanted(&id) {
            let known = found.entry(id).or_insert(effect);
            *known = effect.max(*known);
        }
    };
    in_networks(state, avoided, &mut note);
    in_sets(state, avoided, &mut note);

    let hold = |(partition, effect): (PartitionId, Effect<'_>)| {
        let text = text(effect, avoided.is_outage);
        let worker = Some(effect.worker.clone());
        (
            partition.clone(),
            DescribedHold { partition, policy: "link", worker, until_ms: None, text },
        )
    };
    found.into_iter().map(hold).collect()
}

fn in_networks<'a>(
    state: &State,
    avoided: &'a AvoidedLinks,
    note: &mut impl FnMut(PartitionId, Effect<'a>),
) {
    // By worker, and by whether it is the sender.
    let mut ends = BTreeMap::<(&Name, bool), Vec<(&LinkId, Trust)>>::new();
    for (link, trust) in &avoided.links {
        ends.entry((&link.from, true)).or_default().push((link, *trust));
        ends.entry((&link.to, false)).or_default().push((link, *trust));
    }

    for ((worker, sends), links) in ends {
        let far = |link: &'a LinkId| if sends { &link.to } else { &link.from };
        let by_peer: BTreeMap<&Name, _> = links.iter().map(|it| (far(it.0), *it)).collect();
        let worst = links.iter().copied().max_by_key(|(_, trust)| *trust);
        for own in owned_by(state, worker).filter_map(|(key, ..)| key.as_partition()) {
            for [from, to] in state.connections_of(&own).iter().map(|id| id.ends()) {
                let (near, other) = if sends { (from, to) } else { (to, from) };
                let owner = state.partition(&other).and_then(|it| it.owner.as_ref());
                let used = owner.and_then(|it| by_peer.get(&it.worker).copied());
                if near == own
                    && let Some((link, trust)) = used.or(worst)
                {
                    note(other, Effect { is_used: used.is_some(), trust, link, worker: far(link) });
                }
            }
        }
    }
}

fn in_sets<'a>(
    state: &State,
    avoided: &'a AvoidedLinks,
    note: &mut impl FnMut(PartitionId, Effect<'a>),
) {
    // For each end, the worst link of each worker that it is barred from.
    let mut by_end = BTreeMap::<&EdgeEnd, BTreeMap<&Name, Effect<'_>>>::new();
    for (worker, ends) in &avoided.barriers {
        let effect = |link| Effect { is_used: false, trust: avoided.links[link], link, worker };
        for (end, links) in ends {
            let worst = links.iter().map(effect).max();
            by_end.entry(end).or_default().extend(worst.map(|worst| (worker, worst)));
        }
    }

    for (end, by_worker) in by_end {
        let worst = by_worker.values().copied().max();
        let partitions: Vec<(PartitionId, &Partition)> = match end {
            EdgeEnd::Set(set) => state.all_in::<Partition>(set).collect(),
            EdgeEnd::Partition(id) => {
                state.partition(id).map(|it| (id.clone(), &**it)).into_iter().collect()
            }
        };
        for (id, partition) in partitions {
            let at_home = partition.owner.as_ref().and_then(|owner| by_worker.get(&owner.worker));
            let used = at_home.map(|effect| Effect { is_used: true, ..*effect });
            if partition.state != PartitionState::Deleted
                && let Some(effect) = used.or(worst)
            {
                note(id, effect);
            }
        }
    }
}

fn text(Effect { is_used, trust, link, worker }: Effect<'_>, is_outage: bool) -> String {
    match (is_used, trust) {
        (true, Trust::Dead) if is_outage => {
            format!("its link {link} is down; it stays, since many links are")
        }
        (true, Trust::Dead) => format!(
            "its link {link} is down; one end moves if balancing runs and a worker with working links fits"
        ),
        (true, _) => format!("its link {link} has failed recently"),
        (false, Trust::Dead) => format!("it stays off worker {worker}, since link {link} is down"),
        (false, _) => {
            format!("it stays off worker {worker}, since link {link} has failed recently")
        }
    }
}
