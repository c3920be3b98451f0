//! Draws asymmetric connectivity for the class `links`.
//!
//! Every draw leaves a majority connected, so the liveness check applies throughout the fault.

use quorate_core::MemberId;
use rand::{RngExt, rngs::StdRng, seq::SliceRandom};

use super::{fault::Reach, topology::names};
use crate::net::{CutSet, Host, nft::Filter};

/// The filter, the members that are down meanwhile, and a description.
pub(super) fn draw(
    reach: Reach,
    nodes: &[MemberId],
    leader: MemberId,
    rng: &mut StdRng,
) -> (Filter, Vec<MemberId>, String) {
    let (filter, down) = match reach {
        Reach::LeaderPartial => loop {
            let (filter, down) = arbitrary(nodes, rng);
            let running = nodes.iter().filter(|node| !down.contains(node));
            let reached = running.filter(|node| connects(&filter, leader, **node)).count();
            // `reached` includes the leader. Five or more members allow it to keep a follower.
            let is_partial = reached > 1 || nodes.len() < 4;
            if !down.contains(&leader) && is_partial && reached <= nodes.len() / 2 {
                break (filter, down);
            }
        },
        Reach::LeaderInbound => {
            (Filter { connections: inbound(nodes, leader), ..Filter::default() }, Vec::new())
        }
        Reach::NewInbound => {
            let other = nodes[rng.random_range(0..nodes.len())];
            let new_connections = inbound(nodes, if rng.random_bool(0.5) { leader } else { other });
            (Filter { new_connections, ..Filter::default() }, Vec::new())
        }
        Reach::Random => arbitrary(nodes, rng),
    };
    let detail = describe(&filter, &down);
    (filter, down, detail)
}

/// Spares a random majority. Each other member may be down, and each direction of its links may be
/// disturbed in any way.
fn arbitrary(nodes: &[MemberId], rng: &mut StdRng) -> (Filter, Vec<MemberId>) {
    let mut others = nodes.to_vec();
    others.shuffle(rng);
    others.truncate((nodes.len() - 1) / 2);
    let down: Vec<MemberId> = others.iter().copied().filter(|_| rng.random_bool(0.4)).collect();
    let running = || nodes.iter().filter(|node| !down.contains(node));
    let mut filter = Filter::default();
    for (from, to) in running().flat_map(|from| running().map(move |to| (from, to))) {
        if from == to || !(others.contains(from) || others.contains(to)) {
            continue;
        }
        let ways = match rng.random_range(0..10) {
            0..2 => &mut filter.packets,
            2..4 => &mut filter.connections,
            4 => &mut filter.new_connections,
            _ => continue,
        };
        ways.one_way(Host::Node(*from), Host::Node(*to));
    }
    (filter, down)
}

fn inbound(nodes: &[MemberId], to: MemberId) -> CutSet {
    let mut ways = CutSet::default();
    for from in nodes.iter().filter(|from| **from != to) {
        ways.one_way(Host::Node(*from), Host::Node(to));
    }
    ways
}

/// Whether an established connection from one member to another keeps working.
fn connects(filter: &Filter, from: MemberId, to: MemberId) -> bool {
    let (from, to) = (Host::Node(from), Host::Node(to));
    !(filter.packets.has(from, to)
        || filter.packets.has(to, from)
        || filter.connections.has(from, to))
}

fn describe(filter: &Filter, down: &[MemberId]) -> String {
    let sets = [
        ("packets", &filter.packets),
        ("connections", &filter.connections),
        ("new connections", &filter.new_connections),
    ];
    let mut parts = Vec::new();
    for (name, ways) in sets {
        let links = ways.impairment().links;
        let links: Vec<String> = links.iter().map(|(from, to)| format!("{from}>{to}")).collect();
        if !links.is_empty() {
            parts.push(format!("no {name} {}", links.join(" ")));
        }
    }
    if !down.is_empty() {
        parts.push(format!("{} down", names(down)));
    }
    if parts.is_empty() { "all links work".to_owned() } else { parts.join("; ") }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;
    use crate::nemesis::schedule::Effect;

    const LEADER: MemberId = MemberId(2);

    fn draws(reach: Reach, count: u64) -> impl Iterator<Item = (Filter, Vec<MemberId>, String)> {
        let nodes: Vec<MemberId> = (1..=count).map(MemberId).collect();
        (0..50).map(move |seed| draw(reach, &nodes, LEADER, &mut StdRng::seed_from_u64(seed)))
    }

    #[test]
    fn a_majority_stays_connected() {
        for (reach, count) in Reach::ALL.iter().flat_map(|it| (3..=9).map(|count| (*it, count))) {
            for (filter, down, detail) in draws(reach, count) {
                let impaired = Effect::Links { filter, down }.impairs(count).unwrap();
                assert!(impaired.connected_majority(count).is_some(), "{count}: {detail}");
            }
        }
    }

    #[test]
    fn a_partial_partition_leaves_the_leader_one_of_four_followers() {
        let mut with_one_down = 0;
        for (filter, down, detail) in draws(Reach::LeaderPartial, 5) {
            let followers = [1, 3, 4, 5].map(MemberId).into_iter().filter(|it| !down.contains(it));
            assert_eq!(
                followers.filter(|it| connects(&filter, LEADER, *it)).count(),
                1,
                "{detail}"
            );
            with_one_down += down.len();
        }
        assert!((10..45).contains(&with_one_down), "{with_one_down}");
    }
}
