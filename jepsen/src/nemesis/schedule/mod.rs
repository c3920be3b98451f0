//! Decides which fault comes when, and whom it hits.
//!
//! Owns the seeded choice. Classes take turns, and within a class every kind comes once before any
//! comes again, the first being one that hits the leader; so a short run meets each class. What a
//! run must not end without comes before the rest. Must not know how a fault is made.

#[cfg(test)]
mod tests;
pub(crate) mod workers;

use std::{collections::VecDeque, ops::Range, time::Duration};

use quorate_core::MemberId;
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::SliceRandom};

use super::{
    fault::{
        Barrier, Change, FaultClass, FaultKind, Lag, Motion, Order, Outage, Scenario, Shape, Stall,
        Starvation, Storm, Stress, Target,
    },
    links, topology,
};
use crate::{
    history::impairment::Impairment,
    net::{CutSet, dns::Lookups, nft::Filter},
};

/// What to do to whom.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Injection {
    /// The kind of fault.
    pub(crate) kind: FaultKind,
    /// Whom it hits, for people.
    pub(crate) detail: String,
    /// Whom it hits.
    pub(crate) nodes: Vec<MemberId>,
    /// What is done to them.
    pub(crate) effect: Effect,
    /// How long it stays.
    pub(crate) stays: Duration,
    /// Set if it has yet to find its victim.
    pub(crate) aim: Option<workers::Aim>,
}

impl Injection {
    /// All hosts that it concerns: those that it hits, and those on which somebody comes.
    pub(crate) fn hosts(&self) -> Vec<MemberId> {
        let come: &[MemberId] = match &self.effect {
            Effect::Members(spare) => spare,
            _ => &[],
        };
        self.nodes.iter().chain(come).copied().collect()
    }
}

/// What is done to the nodes of an injection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Effect {
    /// These ways through the network are cut.
    Cut(CutSet),
    /// On these ways so many of a hundred packets get lost.
    Lose {
        /// The ways.
        ways: CutSet,
        /// How many.
        percent: u8,
    },
    /// What they send is late.
    Delay {
        /// By how much.
        by: Duration,
        /// Give or take.
        jitter: Duration,
    },
    /// They are killed, and started when it is over.
    Kill,
    /// They are stopped in their tracks.
    Pause,
    /// Their wall clocks jump by so many seconds.
    Step(i64),
    /// Their wall clocks jump to and fro by so many seconds.
    Strobe(i64),
    /// Their disks are full.
    Fill,
    /// Their barriers take so long.
    SlowBarriers(Duration),
    /// Their barriers fail.
    FailingBarriers,
    /// They are restarted in good order, in this order.
    Restart,
    /// Whoever leads is restarted, as often as there are nodes.
    RestartLeaders,
    /// These are the spare hosts whose coordinators are members, and the nodes are none.
    Members(Vec<MemberId>),
    /// Leadership goes from node to node, in this order and so often a second.
    Transfer,
    /// They are killed and started at once, again and again.
    KillAndStart,
    /// The power of their disks is cut, and they die with it.
    CutPower,
    /// They are killed, lose their data, and are started when it is over.
    Wipe,
    /// Their peer connections are held and released, in rounds that are drawn from the seed.
    Hold {
        /// Which connections, and under which load.
        stall: Stall,
        /// Seeds the rounds.
        seed: u64,
    },
    /// Their links carry this many kbit/s in each direction.
    Limit(u32),
    /// Its large packets to other members are lost.
    LoseLarge,
    /// It falls behind on a slow link, and must then catch up.
    FallBehind,
    /// Peer traffic is filtered while some members are down.
    Links {
        /// What is dropped.
        filter: Filter,
        /// Killed, and started when it is over.
        down: Vec<MemberId>,
    },
    /// All lookups are disturbed. Meanwhile the nodes are killed, and started again.
    Lookups {
        /// How the name server responds.
        lookups: Lookups,
        /// The time from the kill to the start.
        down_for: Duration,
    },
    /// They get a small share of a core.
    Starve {
        /// Killed and started meanwhile.
        restarted: Vec<MemberId>,
    },
}

impl Effect {
    /// What it impairs in a cluster of `nodes`. None: exactly the members that it hits.
    pub(crate) fn impairs(&self, nodes: u64) -> Option<Impairment> {
        match self {
            Self::Cut(ways) | Self::Lose { ways, .. } => Some(ways.impairment()),
            Self::Links { filter, down } => {
                let mut all = Impairment::of_members(down);
                for ways in [&filter.packets, &filter.connections, &filter.new_connections] {
                    all.merge(&ways.impairment());
                }
                Some(all)
            }
            Self::Delay { .. } | Self::Step(_) | Self::Strobe(_) => Some(Impairment::default()),
            // Slow lookups are no excuse, even for the member that restarts.
            Self::Lookups { lookups: Lookups::After(_), .. } => Some(Impairment::default()),
            // The history does not say who votes meanwhile, so no majority is known.
            Self::Members(_) => {
                Some(Impairment::of_members(&(1..=nodes).map(MemberId).collect::<Vec<_>>()))
            }
            _ => None,
        }
    }
}

/// The schedule of one run.
pub(crate) struct Schedule {
    rng: StdRng,
    nodes: Vec<MemberId>,
    spare: Option<MemberId>,
    workers: Vec<MemberId>,
    /// The scenarios of this run, and those that are still to come in this round.
    scenarios: Vec<Scenario>,
    scenarios_due: VecDeque<Scenario>,
    decks: Vec<Deck>,
    turn: usize,
    pace: Pace,
    length: Duration,
    is_embedded: bool,
}

struct Deck {
    class: FaultClass,
    cards: VecDeque<FaultKind>,
    dealt: bool,
    is_next_long: bool,
    has_struck: bool,
    turns: usize,
    /// The run does not end before the deck has had this many turns.
    required: usize,
}

/// How long faults and the calm between them last, in milliseconds.
struct Pace {
    calm_ms: Range<u64>,
    fault_ms: Range<u64>,
}

/// Runs shorter than this get shorter faults, so that they meet several.
const SHORT_RUN: Duration = Duration::from_secs(40);

/// Longer than an election, the default session TTL of 10 s, and some writes of the next owner.
pub(super) const LONG_FAULT_MS: Range<u64> = 15_000..17_000;

/// Longer than the bound of the liveness check.
const LIVENESS_FAULT_MS: Range<u64> = 12_000..13_000;

/// Longer than that bound and the detection of a stalled leader together.
const MTU_FAULT_MS: Range<u64> = 22_000..24_000;

const AIMED_CALM_MS: Range<u64> = 500..1_000;

/// Several rounds of holds.
const HOLD_FAULT_MS: Range<u64> = 6_000..8_000;

/// The first fault of a class must cause an election, even if the first votes are split.
const FIRST_FAULT_MIN: Duration = Duration::from_secs(3);

/// Without lookups, a killed leader stays down long enough for the others to replace it.
const LEADER_DOWN_FOR: Duration = Duration::from_secs(5);

/// Longer than any fault. The fsync continues when the fault is healed.
const HANG: Duration = Duration::from_secs(600);

/// The longest way that a clock is put forward or back, in seconds: a day.
const STEP_SECONDS_MAX: i64 = 86_400;

impl Schedule {
    /// A schedule for a run of such a length; equal seeds give equal choices.
    pub(crate) fn new(
        seed: u64,
        nodes: Vec<MemberId>,
        spare: Option<MemberId>,
        classes: &[FaultClass],
        length: Duration,
    ) -> Self {
        let pace = if length < SHORT_RUN {
            Pace { calm_ms: 1_000..2_000, fault_ms: 1_500..3_000 }
        } else {
            Pace { calm_ms: 1_500..3_500, fault_ms: 2_500..6_000 }
        };
        let first_long = classes.iter().find(|it| **it == FaultClass::Pause).or(classes.first());
        let deck = |class: &FaultClass| Deck {
            class: *class,
            cards: VecDeque::new(),
            dealt: false,
            is_next_long: Some(class) == first_long,
            has_struck: false,
            turns: 0,
            required: 0,
        };
        let mut decks: Vec<Deck> = classes.iter().map(deck).collect();
        // Until a wiped voter is replaced, the first fault of another class can cause no election.
        decks.sort_by_key(|deck| deck.class == FaultClass::Wipe);
        Self {
            rng: StdRng::seed_from_u64(seed),
            nodes,
            spare,
            decks,
            workers: Vec::new(),
            scenarios: Vec::new(),
            scenarios_due: VecDeque::new(),
            turn: 0,
            pace,
            length,
            is_embedded: false,
        }
    }

    /// Makes every second fault of a class outlast a session, beginning with the first pause, or
    /// without pauses with the first fault.
    /// Only some embedded copies vote, so the leader's minority is then the leader alone.
    pub(crate) fn embedded(self, is_embedded: bool) -> Self {
        Self { is_embedded, ..self }
    }

    /// How long nothing happens before the next fault.
    pub(crate) fn calm(&mut self) -> Duration {
        // An aimed fault waits for the program's recovery itself.
        let is_aimed = self.has_required() && !self.workers.is_empty();
        let calm_ms = if is_aimed { AIMED_CALM_MS } else { self.pace.calm_ms.clone() };
        Duration::from_millis(self.rng.random_range(calm_ms))
    }

    /// Whether the next fault is one that the run must not end without.
    pub(crate) fn has_required(&self) -> bool {
        self.has_required_turn() || !self.scenarios_due.is_empty()
    }

    fn has_required_turn(&self) -> bool {
        self.decks.iter().any(|it| it.turns < it.required)
    }

    /// Requires one more fault of a class, from the start of its script.
    pub(crate) fn require(&mut self, class: FaultClass) {
        if let Some(deck) =
            self.decks.iter_mut().find(|it| it.class == class || class == FaultClass::Mixed)
        {
            deck.turns = 0;
            deck.required = 1;
        }
    }

    /// The next fault of a class that does not exclude one of those at work, given who leads now;
    /// none: there is no such class.
    pub(crate) fn next(
        &mut self,
        leader: Option<MemberId>,
        at_work: &[FaultClass],
    ) -> Option<Injection> {
        if let Some(injection) = self.next_scenario() {
            return Some(injection);
        }
        let turn = self.next_deck(at_work)?;
        if let Some(injection) = self.scripted(turn) {
            return Some(injection);
        }
        let kind = self.next_kind(turn)?;
        let deck = self.decks.iter_mut().find(|deck| deck.class == kind.class())?;
        let is_long = self.is_embedded && deck.is_next_long;
        deck.is_next_long = !deck.is_next_long;
        let at_least = if deck.has_struck { Duration::ZERO } else { FIRST_FAULT_MIN };
        deck.has_struck = true;
        let stays_ms = match kind.class() {
            _ if is_long => LONG_FAULT_MS,
            FaultClass::Links | FaultClass::HungDisk | FaultClass::Dns => LIVENESS_FAULT_MS,
            FaultClass::Hold => HOLD_FAULT_MS,
            FaultClass::Mtu => MTU_FAULT_MS,
            _ => self.pace.fault_ms.clone(),
        };
        let stays = Duration::from_millis(self.rng.random_range(stays_ms)).max(at_least);
        let (effect, nodes, detail) = self.effect(kind, leader);
        let detail = detail.unwrap_or_else(|| topology::names(&nodes));
        Some(Injection { kind, detail, nodes, effect, stays, aim: None })
    }

    /// What a kind of fault does, to whom, and a description if there is more to say than that.
    fn effect(
        &mut self,
        kind: FaultKind,
        leader: Option<MemberId>,
    ) -> (Effect, Vec<MemberId>, Option<String>) {
        match kind {
            FaultKind::Partition(shape) => {
                let (cuts, detail) = match shape {
                    Shape::LeaderMinority if self.is_embedded => {
                        topology::isolate(&self.nodes, leader)
                    }
                    _ => topology::cut(shape, &self.nodes, leader, &mut self.rng),
                };
                let nodes = cuts.nodes();
                (Effect::Cut(cuts), nodes, Some(detail))
            }
            FaultKind::Loss(rate) => {
                let (ways, percent, detail) =
                    topology::losses(rate, &self.nodes, leader, &mut self.rng);
                let nodes = ways.nodes();
                (Effect::Lose { ways, percent }, nodes, Some(detail))
            }
            FaultKind::Worker(_) | FaultKind::Outage(_) | FaultKind::Scenario(_) => {
                unreachable!("no deck has this kind")
            }
            FaultKind::Kill(target) => (Effect::Kill, self.pick(target, leader), None),
            FaultKind::Pause(target) => (Effect::Pause, self.pick(target, leader), None),
            FaultKind::Disk(target) => (Effect::Fill, self.pick(target, leader), None),
            FaultKind::Power(target) => (Effect::CutPower, self.pick(target, leader), None),
            FaultKind::Wipe(target) => (Effect::Wipe, self.pick(target, leader), None),
            FaultKind::HungDisk(target) => {
                (Effect::SlowBarriers(HANG), self.pick(target, leader), None)
            }
            FaultKind::Hold(stall) => {
                let effect = Effect::Hold { stall, seed: self.rng.random() };
                (effect, self.nodes.clone(), Some("in rounds".to_owned()))
            }
            FaultKind::Bandwidth(target) => self.bandwidth(target, leader),
            FaultKind::Mtu(target) => (Effect::LoseLarge, self.pick(target, leader), None),
            FaultKind::SlowFollower(_) => (Effect::FallBehind, self.pick_follower(leader), None),
            FaultKind::Links(reach) => {
                let leader = self.pick(Target::Leader, leader)[0];
                let (filter, down, detail) = links::draw(reach, &self.nodes, leader, &mut self.rng);
                (Effect::Links { filter, down }, self.nodes.clone(), Some(detail))
            }
            FaultKind::Dns(outage) => self.lookups(outage, leader),
            FaultKind::Cpu(starvation) => self.starve(starvation, leader),
            FaultKind::Delay(lag) => self.delay(lag, leader),
            FaultKind::Clock(motion) => self.clock(motion, leader),
            FaultKind::SlowDisk(barrier) => self.barriers(barrier, leader),
            FaultKind::Restart(Order::Leaders) => {
                (Effect::RestartLeaders, self.nodes.clone(), Some("whoever leads".to_owned()))
            }
            FaultKind::Restart(Order::Rolling) => self.in_order(Effect::Restart, self.nodes.len()),
            FaultKind::Membership(change) => self.members(change, leader),
            FaultKind::Transfer(storm) => self.transfer(storm, leader),
            FaultKind::Compact(Stress::LagLeader) => {
                (Effect::Pause, self.pick(Target::Leader, leader), None)
            }
            FaultKind::Compact(Stress::LagOne) => {
                (Effect::Pause, self.pick(Target::One, leader), None)
            }
            FaultKind::Compact(Stress::KillOne) => {
                (Effect::KillAndStart, self.pick(Target::One, leader), None)
            }
            FaultKind::Compact(Stress::KillAll) => {
                (Effect::KillAndStart, self.pick(Target::All, leader), None)
            }
        }
    }

    fn bandwidth(
        &mut self,
        target: Target,
        leader: Option<MemberId>,
    ) -> (Effect, Vec<MemberId>, Option<String>) {
        let nodes = self.pick(target, leader);
        // From 128 kbit/s, which is less than the default load needs, to 8 Mbit/s.
        let kbit = 128 << self.rng.random_range(0..=6_u32);
        let detail = format!("{kbit} kbit/s for {}", topology::names(&nodes));
        (Effect::Limit(kbit), nodes, Some(detail))
    }

    fn lookups(
        &mut self,
        outage: Outage,
        leader: Option<MemberId>,
    ) -> (Effect, Vec<MemberId>, Option<String>) {
        let lookups = match outage {
            Outage::Fail => Lookups::Fail,
            Outage::Missing => Lookups::Missing,
            Outage::Hang => Lookups::Hang,
            Outage::Slow => {
                let delay = Duration::from_millis(self.rng.random_range(1_000..=2_000));
                let nodes = self.pick(Target::One, leader);
                let detail = format!("by {delay:?}, {} restarts", topology::names(&nodes));
                let (lookups, down_for) = (Lookups::After(delay), Duration::ZERO);
                return (Effect::Lookups { lookups, down_for }, nodes, Some(detail));
            }
        };
        let nodes = self.pick(Target::Leader, leader);
        let detail = format!("{} dies and restarts", topology::names(&nodes));
        (Effect::Lookups { lookups, down_for: LEADER_DOWN_FOR }, nodes, Some(detail))
    }

    fn starve(
        &mut self,
        starvation: Starvation,
        leader: Option<MemberId>,
    ) -> (Effect, Vec<MemberId>, Option<String>) {
        let restarted = match starvation {
            Starvation::RestartAll => self.nodes.clone(),
            Starvation::RestartLeader => self.pick(Target::Leader, leader),
            Starvation::Loaded => Vec::new(),
        };
        let detail = format!("{} restart", topology::names(&restarted));
        let detail = (!restarted.is_empty()).then_some(detail);
        (Effect::Starve { restarted }, self.nodes.clone(), detail)
    }

    fn delay(
        &mut self,
        lag: Lag,
        leader: Option<MemberId>,
    ) -> (Effect, Vec<MemberId>, Option<String>) {
        let (target, by, jitter) = match lag {
            Lag::Leader => (Target::Leader, 100, 0),
            Lag::All => (Target::All, 30, 0),
            Lag::Jitter => (Target::All, 50, 50),
        };
        let nodes = self.pick(target, leader);
        let detail = format!("{by} ms give or take {jitter} from {}", topology::names(&nodes));
        let (by, jitter) = (Duration::from_millis(by), Duration::from_millis(jitter));
        (Effect::Delay { by, jitter }, nodes, Some(detail))
    }

    fn clock(
        &mut self,
        motion: Motion,
        leader: Option<MemberId>,
    ) -> (Effect, Vec<MemberId>, Option<String>) {
        let nodes = match motion {
            Motion::LeaderStep => self.pick(Target::Leader, leader),
            Motion::Forward | Motion::Back | Motion::Strobe => {
                let mut some = self.pick(Target::All, leader);
                some.shuffle(&mut self.rng);
                some.truncate(self.rng.random_range(1..=some.len().max(1)));
                some.sort_unstable();
                some
            }
        };
        let seconds = match motion {
            Motion::LeaderStep => self.rng.random_range(-3_600..=3_600),
            Motion::Forward => self.rng.random_range(1..=STEP_SECONDS_MAX),
            Motion::Back => -self.rng.random_range(1..=STEP_SECONDS_MAX),
            Motion::Strobe => self.rng.random_range(1..=120),
        };
        let names = topology::names(&nodes);
        match motion {
            Motion::Strobe => {
                let detail = format!("{names} to and fro by {seconds} s");
                (Effect::Strobe(seconds), nodes, Some(detail))
            }
            _ => (Effect::Step(seconds), nodes, Some(format!("{names} by {seconds:+} s"))),
        }
    }

    fn barriers(
        &mut self,
        barrier: Barrier,
        leader: Option<MemberId>,
    ) -> (Effect, Vec<MemberId>, Option<String>) {
        let slow = |ms| Effect::SlowBarriers(Duration::from_millis(ms));
        let (target, effect) = match barrier {
            Barrier::SlowLeader => (Target::Leader, slow(300)),
            Barrier::SlowMajority => (Target::Majority, slow(100)),
            Barrier::FailLeader => (Target::Leader, Effect::FailingBarriers),
            Barrier::FailOne => (Target::One, Effect::FailingBarriers),
            Barrier::FailMajority => (Target::Majority, Effect::FailingBarriers),
        };
        (effect, self.pick(target, leader), None)
    }

    fn members(
        &mut self,
        change: Change,
        leader: Option<MemberId>,
    ) -> (Effect, Vec<MemberId>, Option<String>) {
        let spare: Vec<MemberId> = self.spare.into_iter().collect();
        let come = topology::names(&spare);
        match change {
            Change::Grow => (Effect::Members(spare), Vec::new(), Some(format!("{come} comes"))),
            Change::Shrink => {
                let gone = self.pick(Target::One, leader);
                let detail = format!("{} goes", topology::names(&gone));
                (Effect::Members(Vec::new()), gone, Some(detail))
            }
            Change::Replace | Change::ReplaceLeader => {
                let target = if change == Change::Replace { Target::One } else { Target::Leader };
                let gone = self.pick(target, leader);
                let detail = format!("{come} comes, {} goes", topology::names(&gone));
                (Effect::Members(spare), gone, Some(detail))
            }
        }
    }

    fn transfer(
        &mut self,
        storm: Storm,
        leader: Option<MemberId>,
    ) -> (Effect, Vec<MemberId>, Option<String>) {
        let count = if storm == Storm::PingPong { 2 } else { self.nodes.len() };
        let (effect, mut nodes, _) = self.in_order(Effect::Transfer, count);
        if storm == Storm::PingPong && leader.is_some_and(|leader| !nodes.contains(&leader)) {
            nodes.splice(0..1, leader);
        }
        let detail = format!("among {}", topology::names(&nodes));
        (effect, nodes, Some(detail))
    }

    fn in_order(
        &mut self,
        effect: Effect,
        count: usize,
    ) -> (Effect, Vec<MemberId>, Option<String>) {
        let mut nodes = self.nodes.clone();
        nodes.shuffle(&mut self.rng);
        nodes.truncate(count);
        let order: Vec<String> = nodes.iter().map(ToString::to_string).collect();
        (effect, nodes, Some(order.join(", then ")))
    }

    fn next_deck(&mut self, at_work: &[FaultClass]) -> Option<usize> {
        let turns = self.decks.len();
        let fits = |at: &usize| {
            let deck = &self.decks[*at];
            (deck.turns < deck.required || !self.has_required_turn())
                && !at_work.iter().any(|other| deck.class.excludes(*other))
        };
        let turn = (0..turns).map(|step| (self.turn + step) % turns).find(fits)?;
        self.turn = (turn + 1) % turns;
        Some(turn)
    }

    fn next_kind(&mut self, turn: usize) -> Option<FaultKind> {
        let nodes = self.nodes.len();
        let deck = self.decks.get_mut(turn)?;
        if deck.cards.is_empty() {
            let mut kinds = deck.class.kinds(nodes);
            let fixed = if deck.dealt { 0 } else { deck.class.first_kinds().min(kinds.len()) };
            kinds[fixed..].shuffle(&mut self.rng);
            deck.cards = kinds.into();
            deck.dealt = true;
        }
        deck.cards.pop_front()
    }

    fn pick_follower(&mut self, leader: Option<MemberId>) -> Vec<MemberId> {
        let mut nodes = self.nodes.clone();
        nodes.shuffle(&mut self.rng);
        nodes.into_iter().filter(|node| Some(*node) != leader).take(1).collect()
    }

    fn pick(&mut self, target: Target, leader: Option<MemberId>) -> Vec<MemberId> {
        let mut nodes = self.nodes.clone();
        nodes.shuffle(&mut self.rng);
        let count = match target {
            Target::Leader => {
                let first = leader.and_then(|leader| nodes.iter().position(|node| *node == leader));
                nodes.swap(0, first.unwrap_or(0));
                1
            }
            Target::One => 1,
            Target::Majority => nodes.len() / 2 + 1,
            Target::All => nodes.len(),
        };
        nodes.truncate(count);
        nodes.sort_unstable();
        nodes
    }
}
