//! The partitions that the program may believe it owns. No IO: events in, effects out.
//!
//! ```text
//!   gained -> Serving -> Leaving -> Lost        only `released` removes an entry
//! ```
//!
//! Invariant: phases never go back, so a `released` cannot cross a `gained` of the same epoch in
//! the pipes. A cancelled move is therefore still released, and granted again.

use std::collections::{BTreeMap, BTreeSet};

use quorate_client::{OwnedPartition, OwnershipEvent};
use quorate_core::{Epoch, LoadId, PartitionId};
use tokio::time::Instant;

use super::protocol::{Event, Mode, Subject};

/// What the ledger's owner must do.
pub(super) enum Effect {
    Send(Event),
    Release(OwnedPartition),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    Serving,
    Leaving,
    Lost,
}

struct Entry {
    partition: OwnedPartition,
    /// The epoch of the last event that the program was sent.
    epoch: Epoch,
    phase: Phase,
    /// When the program was first asked to release it.
    requested_at: Option<Instant>,
    load_ppm: Option<u64>,
}

/// The program's partitions and warm-ups.
pub(super) struct Ledger {
    mode: Mode,
    entries: BTreeMap<PartitionId, Entry>,
    incoming: BTreeMap<PartitionId, Subject>,
    is_stopping: bool,
    effects: Vec<Effect>,
}

impl Ledger {
    pub(super) fn new(mode: Mode) -> Self {
        let (entries, incoming) = (BTreeMap::new(), BTreeMap::new());
        Self { mode, entries, incoming, is_stopping: false, effects: Vec::new() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(super) fn take_effects(&mut self) -> Vec<Effect> {
        std::mem::take(&mut self.effects)
    }

    pub(super) fn apply(&mut self, event: OwnershipEvent, now: Instant) {
        let holds = |it: &OwnedPartition| self.entries.contains_key(it.id());
        match event {
            OwnershipEvent::Assigned(it) | OwnershipEvent::Changed(it)
                if it.may_act() && (holds(&it) || !self.is_stopping) =>
            {
                self.incoming.remove(it.id());
                self.advance(it, Phase::Serving, now);
            }
            OwnershipEvent::ReleaseRequested(it) if holds(&it) => {
                self.advance(it, Phase::Leaving, now)
            }
            OwnershipEvent::ReleaseRequested(it) => self.effects.push(Effect::Release(it)),
            OwnershipEvent::Lost(it) if holds(&it) => self.advance(it, Phase::Lost, now),
            // Even if it was never gained: it lists processes that left another partition.
            OwnershipEvent::Deleted(it) => self.advance(it, Phase::Lost, now),
            OwnershipEvent::SessionLost(_) => self.advance_all(Phase::Lost, now),
            OwnershipEvent::WarmUp(it) if !self.is_stopping => {
                let subject = self.mode.subject(it.id(), None, it.processes());
                self.incoming.insert(it.id().clone(), subject.clone());
                self.effects.push(Effect::Send(Event::Prepare(subject)));
            }
            OwnershipEvent::WarmUpCancelled(id) => {
                self.effects
                    .extend(self.incoming.remove(&id).map(Event::Cancelled).map(Effect::Send));
            }
            _ => {}
        }
    }

    /// Asks for all partitions back, and announces no new ones.
    pub(super) fn stop(&mut self, now: Instant) {
        self.is_stopping = true;
        self.advance_all(Phase::Leaving, now);
    }

    /// Handles `released`. One for another epoch is a duplicate or was overtaken by an event.
    pub(super) fn released(&mut self, id: &PartitionId, epoch: &str) -> Result<(), String> {
        let entry = self.entries.get(id).filter(|it| it.epoch.to_string() == epoch);
        let Some(entry) = entry else { return Ok(()) };
        if entry.phase == Phase::Serving {
            return Err(format!("{id} is still yours: `released` must follow `leaving` or `lost`"));
        }
        // A stopping worker frees its partitions by leaving. Released ones could be granted to it
        // again, and would get no restart grace.
        if !self.is_stopping {
            self.effects.push(Effect::Release(entry.partition.clone()));
        }
        self.entries.remove(id);
        Ok(())
    }

    #[expect(clippy::cast_possible_truncation, reason = "the load is between 0 and 1")]
    pub(super) fn set_load(&mut self, id: &PartitionId, load: f64) {
        if let Some(entry) = self.entries.get_mut(id) {
            entry.load_ppm = Some((load * 1e6) as u64);
        }
    }

    pub(super) fn loads(&self) -> Vec<(LoadId, u64)> {
        let entries = self.entries.iter();
        entries.filter_map(|(id, it)| Some((LoadId::Partition(id.clone()), it.load_ppm?))).collect()
    }

    /// Returns the release that has been outstanding for longest.
    pub(super) fn oldest_request(&self) -> Option<(Instant, &PartitionId, Epoch)> {
        let requests =
            self.entries.iter().filter_map(|(id, it)| Some((it.requested_at?, id, it.epoch)));
        requests.min_by_key(|(at, ..)| *at)
    }

    fn advance_all(&mut self, phase: Phase, now: Instant) {
        let partitions: Vec<_> = self.entries.values().map(|it| it.partition.clone()).collect();
        partitions.into_iter().for_each(|it| self.advance(it, phase, now));
        let cancelled = std::mem::take(&mut self.incoming).into_values();
        self.effects.extend(cancelled.map(Event::Cancelled).map(Effect::Send));
    }

    /// Moves a partition to at least `phase`, and notifies the program if anything changed.
    fn advance(&mut self, partition: OwnedPartition, phase: Phase, now: Instant) {
        let (id, epoch, processes) = (partition.id(), partition.epoch(), partition.processes());
        let before = self.entries.get(id);
        let phase = before.map_or(phase, |it| it.phase.max(phase));
        // A deletion has a new epoch, but the program knows these processes by the one that it held.
        let covers = |it: &&Entry| {
            let known: BTreeSet<_> = it.partition.processes().iter().map(|it| &it.id).collect();
            processes.iter().all(|it| known.contains(&it.id))
        };
        let epoch =
            before.filter(|it| phase == Phase::Lost && covers(it)).map_or(epoch, |it| it.epoch);
        let announced = before.map(|it| (it.phase, it.epoch, it.partition.processes()));
        if announced != Some((phase, epoch, processes)) {
            let subject = self.mode.subject(id, Some(epoch), processes);
            self.effects.push(Effect::Send(match phase {
                Phase::Serving => Event::Gained(subject),
                Phase::Leaving => Event::Leaving(subject),
                Phase::Lost => Event::Lost(subject),
            }));
        }
        let requested_at =
            before.and_then(|it| it.requested_at).or((phase > Phase::Serving).then_some(now));
        let load_ppm = before.and_then(|it| it.load_ppm);
        self.entries.insert(id.clone(), Entry { partition, epoch, phase, requested_at, load_ppm });
    }
}
