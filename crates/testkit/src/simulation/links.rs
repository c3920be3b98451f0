//! Faults of the links between members, drawn from the seed.
//!
//! `ids` begins with the leader, if there is one.

use std::time::Duration;

use quorate_core::MemberId;
use rand::{RngExt, rngs::StdRng, seq::IndexedRandom};
use tokio::time::{Instant, sleep_until};

use super::members::{Members, Traffic};
use crate::{SimNetwork, network::Hold};

/// Each member sees only its two neighbours. With three members that is no cut.
pub(super) fn ring(network: &SimNetwork, ids: &[MemberId]) {
    for (at, id) in ids.iter().enumerate() {
        for (other_at, other) in ids.iter().enumerate() {
            let apart = at.abs_diff(other_at);
            if apart.min(ids.len() - apart) > 1 {
                network.partition(&[*id], &[*other]);
            }
        }
    }
}

/// Cuts up to three directions.
pub(super) fn one_way(network: &SimNetwork, ids: &[MemberId], random: &mut StdRng) {
    let count = random.random_range(1..=3);
    for (from, to) in directions(ids).sample(random, count) {
        network.cut_one_way(*from, *to);
    }
}

/// Cuts or blocks each direction independently, those of the leader more often.
pub(super) fn scramble(network: &SimNetwork, ids: &[MemberId], random: &mut StdRng) {
    let [from_leader, to_leader] = [(); 2].map(|()| random.random_range(0..=4) * 25);
    let (elsewhere, blocked) = (random.random_range(0..3) * 10, random.random_range(0..=2) * 50);
    for (from, to) in directions(ids) {
        let percent = match ids[0] {
            leader if leader == from => from_leader / 2,
            leader if leader == to => to_leader,
            _ => elsewhere,
        };
        match [percent, blocked].map(|percent| random.random_ratio(percent, 100)) {
            [true, true] => network.block(from, to),
            [true, false] => network.cut_one_way(from, to),
            [false, _] => {}
        }
    }
}

/// Limits half of the directions to between 64 kbit/s and 8 Mbit/s.
pub(super) fn throttle(network: &SimNetwork, ids: &[MemberId], random: &mut StdRng) {
    for (from, to) in directions(ids) {
        if random.random() {
            network.throttle(from, to, 8_000 << random.random_range(0..8));
        }
    }
}

/// Holds the leader's links, or all links, and returns when they are released.
///
/// The directions to and from the leader stall at different moments. Most holds last about as long as an
/// election and the timeouts around it; some last much longer. In half of them, clients leave the leader when
/// its messages stall, and readers return at some moment before the release.
pub(super) async fn hold(
    (network, members): (&SimNetwork, &Members),
    ids: &[MemberId],
    leader: MemberId,
    random: &mut StdRng,
) {
    let (began, ms) = (Instant::now(), Duration::from_millis);
    let is_long = random.random_ratio(1, 5);
    let first = began + ms(random.random_range(if is_long { 1_300..4_000 } else { 600..1_300 }));
    let last = first + ms(random.random_range(0..if is_long { 1_500 } else { 300 }));
    let percent = if random.random_ratio(1, 4) { random.random_range(30..100) } else { 100 };
    let everywhere = random.random_ratio(1, 5);
    let [inbound, outbound] = [(); 2].map(|()| random.random_range(0..200));
    let mut starts: Vec<_> = directions(ids)
        .into_iter()
        .filter(|(from, to)| everywhere || [from, to].contains(&&leader))
        .map(|(from, to)| {
            let start = if to == leader { inbound } else { outbound };
            (began + ms(start + random.random_range(0..20)), from, to)
        })
        .collect();
    starts.sort_unstable();
    let clients_leave: bool = random.random();
    for (start, from, to) in starts {
        sleep_until(start).await;
        if clients_leave && from == leader {
            members.route(leader, Traffic::None);
        }
        network.hold(from, to, Hold { percent, until: first..=last });
    }
    if clients_leave {
        sleep_until(first - ms(random.random_range(0..400))).await;
        members.route(leader, Traffic::Reads);
    }
    sleep_until(last).await;
    members.route(leader, Traffic::All);
    network.heal_members();
}

fn directions(ids: &[MemberId]) -> Vec<(MemberId, MemberId)> {
    let pairs = ids.iter().flat_map(|from| ids.iter().map(move |to| (*from, *to)));
    pairs.filter(|(from, to)| from != to).collect()
}
