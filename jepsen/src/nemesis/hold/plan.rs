//! Draws the rounds of a `hold` fault: which flows are held, when, and in which order they resume.

use std::{ops::Range, time::Duration};

use quorate_core::MemberId;
use rand::{RngExt, rngs::StdRng, seq::SliceRandom};

use crate::{nemesis::fault::Stall, net::delay::Flow};

/// Ends before a leader abandons its append streams, so their responses still count on release.
const SHORT_MS: Range<u64> = 500..1_200;
const LONG_MS: Range<u64> = 1_200..3_000;

/// The limit on a hold that waits for an election.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(5);

/// Actions by their offset from the start of a phase, ascending.
pub(super) type Timeline = Vec<(Duration, Action)>;

/// One step of a round.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    /// Starts to hold a flow.
    Hold(Flow),
    /// Releases each connection of a flow at its own time within the duration.
    Release(Flow, Duration),
    /// Sends a write through a member, without waiting for it.
    Write(MemberId),
    /// Sends a read through a member, without waiting for it.
    Read(MemberId),
}

/// One hold and its release.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Round {
    /// Whether the workload is suspended, which leaves only the round's own operations.
    pub(super) is_light: bool,
    /// The staggered start of the holds, with writes in between.
    pub(super) onset: Timeline,
    /// The time between onset and release.
    pub(super) length: Duration,
    /// Whether the release comes early, once a new leader has acknowledged a write.
    pub(super) ends_on_election: bool,
    /// Reads through every member, then the releases.
    pub(super) release: Timeline,
}

/// The first round of a fault always waits for an election, so that every seed causes one.
pub(super) fn draw(
    stall: Stall,
    nodes: &[MemberId],
    leader: MemberId,
    is_first: bool,
    rng: &mut StdRng,
) -> Round {
    let mut flows = Flow::all(nodes);
    match stall {
        Stall::Random => flows.retain(|_| rng.random_bool(0.5)),
        _ => flows.retain(|flow| flow.from == leader || flow.to == leader),
    }
    let ends_on_election = stall != Stall::Random && (is_first || rng.random_bool(0.6));
    let timed = if rng.random_bool(0.5) { SHORT_MS } else { LONG_MS };
    Round {
        is_light: stall == Stall::LeaderLight || (stall == Stall::Random && rng.random_bool(0.5)),
        onset: onset(&flows, leader, rng),
        length: if ends_on_election { ELECTION_TIMEOUT } else { millis(timed, rng) },
        ends_on_election,
        release: release(&flows, nodes, leader, rng),
    }
}

/// Holds the flows to the leader before or after the others, with one to three writes in between.
fn onset(flows: &[Flow], leader: MemberId, rng: &mut StdRng) -> Timeline {
    let is_inbound_first = rng.random_bool(0.5);
    let (mut timeline, mut at) = (Timeline::new(), Duration::from_millis(20));
    for _ in 0..rng.random_range(1..=3) {
        timeline.push((at, Action::Write(leader)));
        at += millis(20..60, rng);
    }
    for flow in flows {
        let start = if (flow.to == leader) == is_inbound_first { Duration::ZERO } else { at };
        timeline.push((start + millis(0..20, rng), Action::Hold(*flow)));
    }
    timeline.sort_by_key(|(at, _)| *at);
    timeline
}

/// Releases the flows in four groups: to the leader or not, and requests or responses. A narrow
/// spread keeps the groups apart, which independent times would rarely do. A wide one allows any order.
fn release(flows: &[Flow], nodes: &[MemberId], leader: MemberId, rng: &mut StdRng) -> Timeline {
    let mut timeline: Timeline =
        nodes.iter().map(|node| (Duration::ZERO, Action::Read(*node))).collect();
    let mut groups = [(false, false), (false, true), (true, false), (true, true)];
    groups.shuffle(rng);
    let spread_ms = if rng.random_bool(0.75) { 60 } else { 400 };
    let mut at = millis(15..40, rng);
    for group in groups {
        for flow in flows.iter().filter(|flow| (flow.to == leader, flow.is_request) == group) {
            let action = Action::Release(*flow, Duration::from_millis(spread_ms / 4));
            timeline.push((at + millis(0..spread_ms, rng), action));
        }
        at += millis(60..120, rng);
    }
    timeline.sort_by_key(|(at, _)| *at);
    timeline
}

fn millis(range: Range<u64>, rng: &mut StdRng) -> Duration {
    Duration::from_millis(rng.random_range(range))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rand::SeedableRng;

    use super::*;

    fn round(stall: Stall, is_first: bool, seed: u64) -> Round {
        let nodes = [1, 2, 3].map(MemberId);
        draw(stall, &nodes, MemberId(2), is_first, &mut StdRng::seed_from_u64(seed))
    }

    fn flows(timeline: &Timeline) -> Vec<Flow> {
        let flow = |(_, action): &(Duration, Action)| match action {
            Action::Hold(flow) | Action::Release(flow, _) => Some(*flow),
            Action::Write(_) | Action::Read(_) => None,
        };
        timeline.iter().filter_map(flow).collect()
    }

    #[test]
    fn every_held_flow_is_released() {
        for (stall, seed) in Stall::ALL.iter().flat_map(|it| (0..50).map(|seed| (*it, seed))) {
            let round = round(stall, false, seed);
            let set = |timeline| BTreeSet::from_iter(flows(timeline));
            assert_eq!(set(&round.onset), set(&round.release));
        }
    }

    #[test]
    fn the_first_round_isolates_the_leader_until_an_election() {
        for seed in 0..50 {
            let round = round(Stall::LeaderLight, true, seed);
            assert!(round.ends_on_election && round.is_light);
            assert_eq!(flows(&round.onset).len(), 8);
        }
    }

    #[test]
    fn any_flow_can_be_held_first_and_released_first() {
        let rounds: Vec<Round> = (0..200).map(|it| round(Stall::LeaderHeavy, false, it)).collect();
        let held: BTreeSet<Flow> = rounds.iter().map(|it| flows(&it.onset)[0]).collect();
        let released: BTreeSet<Flow> = rounds.iter().map(|it| flows(&it.release)[0]).collect();
        assert_eq!((held.len(), released.len()), (8, 8));
    }
}
