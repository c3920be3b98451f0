//! The order of the faults in a test of the user's program.
//!
//! Each class that can hit a copy follows a script. The seed fixes every choice in advance;
//! `nemesis::aim` gives the chosen copy work, and waits for the moment.

use std::{ops::Range, time::Duration};

use quorate_core::MemberId;
use rand::{RngExt as _, seq::SliceRandom as _};

use super::{Effect, Injection, LONG_FAULT_MS, SHORT_RUN, Schedule};
use crate::{
    nemesis::{
        fault::{FaultClass, FaultKind, Scenario},
        topology::names,
    },
    net::{CutSet, Host},
};

/// Longer than the default session TTL of 10 s.
const OUTAGE_MS: Range<u64> = 11_000..12_000;
const SHORT_FAULT_MS: Range<u64> = 1_500..3_000;
/// With this much `--time` per class, a run does not end without its outage, a struck handoff and its scenarios.
const THOROUGH_FROM: Duration = Duration::from_secs(15);

/// The script of most classes.
const SCRIPT: &[Turn] = &[
    Turn::Copy(Moment::Work),
    Turn::Coordinators,
    Turn::Copy(Moment::Release),
    Turn::Coordinators,
    Turn::Copy(Moment::Work),
    Turn::Coordinators,
    Turn::Copy(Moment::Load),
    Turn::Coordinators,
];
/// The script of the one class that makes the outages.
const OUTAGE_SCRIPT: &[Turn] = &[
    Turn::Copy(Moment::Work),
    Turn::Outage,
    Turn::Copy(Moment::Release),
    Turn::Coordinators,
    Turn::Copy(Moment::Work),
    Turn::Coordinators,
    Turn::Copy(Moment::Load),
    Turn::Coordinators,
];
/// The turns of a script up to its first handoff.
const THOROUGH_TURNS: usize = 3;

/// How a fault finds its victim.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Aim {
    pub(crate) moment: Moment,
    /// The hosts of all copies. The first that qualifies is struck.
    pub(crate) hosts: Vec<MemberId>,
    /// Whether the fault lasts until the victim has lost its shards.
    pub(crate) outlasts_session: bool,
    /// Whether shards move away and back first.
    pub(crate) after_round_trip: bool,
}

/// When a copy is struck.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Moment {
    /// Just after it has acknowledged a write, or else acted.
    Work,
    /// When it has been asked to release its shards.
    Release,
    /// When it has been granted another copy's shards.
    Load,
}

#[derive(Clone, Copy)]
enum Turn {
    Copy(Moment),
    Outage,
    Coordinators,
}

impl FaultClass {
    /// What it does to a worker. `None`: it hits only coordinators.
    pub(crate) fn on_worker(self) -> Option<Effect> {
        match self {
            Self::Partition => Some(Effect::Cut(CutSet::default())),
            Self::Kill => Some(Effect::Kill),
            Self::Pause => Some(Effect::Pause),
            Self::Restart => Some(Effect::Restart),
            _ => None,
        }
    }
}

impl Injection {
    /// Sets the victims. A partition cuts each off from all other `hosts`. Clients still reach it,
    /// which is what makes a stale owner dangerous.
    pub(crate) fn hit(&mut self, victims: &[MemberId], hosts: &[MemberId]) {
        self.nodes = victims.to_vec();
        self.detail = names(victims);
        let Effect::Cut(ways) = &mut self.effect else { return };
        for victim in victims {
            for other in hosts.iter().filter(|it| *it != victim) {
                ways.both_ways(Host::Node(*victim), Host::Node(*other));
            }
        }
        let mut others: Vec<_> = hosts.iter().copied().filter(|it| !victims.contains(it)).collect();
        others.sort_unstable();
        others.dedup();
        let sides = victims.chunks(1).chain([&others[..]]).filter(|it| !it.is_empty());
        self.detail = sides.map(names).collect::<Vec<_>>().join(" | ");
    }
}

impl Schedule {
    /// Aims faults at the copies on these hosts.
    pub(crate) fn with_workers(mut self, workers: &[MemberId]) -> Self {
        self.workers = workers.to_vec();
        self.workers.shuffle(&mut self.rng);
        self
    }

    /// Makes the first turns of each script required: they come first, and are never cut short.
    pub(crate) fn require_opening(&mut self) {
        let is_thorough =
            self.length.as_secs() >= THOROUGH_FROM.as_secs() * self.decks.len() as u64;
        let outage_class = self.outage_class();
        for deck in self.decks.iter_mut().filter(|it| it.class.on_worker().is_some()) {
            let has_outage = is_thorough && Some(deck.class) == outage_class;
            deck.required = if has_outage { THOROUGH_TURNS } else { 1 };
        }

        let is_embedded = self.workers.iter().any(|host| self.nodes.contains(host));
        let is_possible = |scenario: &Scenario| {
            // An embedded node's writes are on a stream that ends with the node.
            !(is_embedded && *scenario == Scenario::HeldWrite)
                && self.decks.iter().any(|deck| deck.class == scenario.class())
        };
        if is_thorough {
            self.scenarios = Scenario::ALL.iter().copied().filter(is_possible).collect();
            self.scenarios_due = self.scenarios.iter().copied().collect();
        }
    }

    /// The scenarios that provoke duplicates open the run, because each operation of unknown outcome that another fault
    /// leaves would excuse one duplicate in a counter. The others follow the required turns. All come again whenever the
    /// scripts do.
    pub(super) fn next_scenario(&mut self) -> Option<Injection> {
        let next = self.scenarios_due.front()?;
        let opens_run = matches!(next, Scenario::LostResponse | Scenario::LostPeerResponse);
        if self.has_required_turn() && !opens_run {
            return None;
        }
        let scenario = self.scenarios_due.pop_front()?;
        let aim = Aim {
            moment: Moment::Work,
            hosts: self.workers.clone(),
            outlasts_session: false,
            after_round_trip: false,
        };
        self.workers.rotate_left(1);
        Some(Injection {
            kind: FaultKind::Scenario(scenario),
            detail: String::new(),
            nodes: Vec::new(),
            effect: scenario.class().on_worker()?,
            stays: Duration::ZERO,
            aim: Some(aim),
        })
    }

    /// The fault of this deck's turn, unless it is an ordinary one for coordinators.
    pub(super) fn scripted(&mut self, deck: usize) -> Option<Injection> {
        let is_first = self.decks.iter().all(|it| it.turns == 0);
        let class = self.decks[deck].class;
        let turn = self.decks[deck].turns;
        self.decks[deck].turns += 1;
        if deck == 0 && turn > 0 && turn.is_multiple_of(SCRIPT.len()) {
            self.scenarios_due.extend(&self.scenarios);
        }
        let effect = class.on_worker().filter(|_| !self.workers.is_empty())?;
        let mut injection = Injection {
            kind: FaultKind::Worker(class),
            detail: String::new(),
            nodes: Vec::new(),
            effect,
            stays: Duration::ZERO,
            aim: None,
        };

        let script = if Some(class) == self.outage_class() { OUTAGE_SCRIPT } else { SCRIPT };
        let stays_ms = match script[turn % script.len()] {
            Turn::Coordinators => return None,
            Turn::Outage => {
                injection.kind = FaultKind::Outage(class);
                injection.hit(&self.nodes, &[&self.nodes[..], &self.workers].concat());
                OUTAGE_MS
            }
            Turn::Copy(moment) => {
                // A kill ends a session however short it is, so its short half comes first.
                let is_first_half = turn % script.len() < script.len() / 2;
                let outlasts_session = class != FaultClass::Restart
                    && is_first_half != (class == FaultClass::Kill)
                    && (moment == Moment::Work || self.length >= SHORT_RUN);
                // A long fault has its round trips while it lasts.
                let after_round_trip = is_first || (moment == Moment::Work && !outlasts_session);
                let hosts = self.workers.clone();
                self.workers.rotate_left(1);
                injection.aim = Some(Aim { moment, hosts, outlasts_session, after_round_trip });
                if outlasts_session { LONG_FAULT_MS } else { SHORT_FAULT_MS }
            }
        };
        injection.stays = Duration::from_millis(self.rng.random_range(stays_ms));
        Some(injection)
    }

    /// Embedded copies must survive the outage to be tested by it, so they prefer a partition.
    fn outage_class(&self) -> Option<FaultClass> {
        let preferred = if self.nodes.contains(self.workers.first()?) {
            [FaultClass::Partition, FaultClass::Pause, FaultClass::Kill]
        } else {
            [FaultClass::Kill, FaultClass::Partition, FaultClass::Pause]
        };
        preferred.into_iter().find(|class| self.decks.iter().any(|it| it.class == *class))
    }
}
