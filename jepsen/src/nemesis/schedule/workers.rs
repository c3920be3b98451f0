//! The faults that hit copies of the user's program on hosts of their own.

use std::time::Duration;

use quorate_core::MemberId;
use rand::{RngExt as _, seq::SliceRandom as _};

use super::{Effect, Injection, LONG_FAULT_MS, Schedule};
use crate::{
    nemesis::{
        fault::{FaultClass, FaultKind},
        topology::names,
    },
    net::{CutSet, Host},
};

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

impl Schedule {
    /// Makes every second fault of a class hit one of these hosts, beginning with the first.
    pub(crate) fn with_workers(mut self, workers: &[MemberId]) -> Self {
        self.workers = workers.to_vec();
        self.workers.shuffle(&mut self.rng);
        self
    }

    /// The fault of this deck's turn, if it is for a worker. Every second one outlasts a session:
    /// the first partition and pause, and the second kill.
    pub(super) fn strike_worker(&mut self, deck: usize) -> Option<Injection> {
        let deck = self.decks.get_mut(deck)?;
        let (class, turn) = (deck.class, deck.turns);
        deck.turns += 1;
        let mut effect = class.on_worker().filter(|_| turn % 2 == 0)?;
        // In turn, since the last one may not have got shards again yet.
        let worker = *self.workers.first()?;
        self.workers.rotate_left(1);
        let mut detail = names(&[worker]);
        if let Effect::Cut(ways) = &mut effect {
            // Clients still reach it, which is what makes a stale owner dangerous.
            let others = self.nodes.iter().chain(&self.workers).copied().filter(|it| *it != worker);
            let others: Vec<MemberId> = others.collect();
            others.iter().for_each(|other| ways.both_ways(Host::Node(worker), Host::Node(*other)));
            detail = format!("{detail} | {}", names(&others));
        }
        let is_long = (turn % 4 == 0) != (class == FaultClass::Kill);
        let stays_ms = if is_long { LONG_FAULT_MS } else { self.pace.fault_ms.clone() };
        let stays = Duration::from_millis(self.rng.random_range(stays_ms));
        Some(Injection {
            kind: FaultKind::Worker(class),
            detail,
            nodes: vec![worker],
            effect,
            stays,
        })
    }
}
