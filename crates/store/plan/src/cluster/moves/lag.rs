//! What a leader has seen of standbys that are catching up. A new leader starts these clocks again.
//!
//! No fixed limit distinguishes a standby that is stuck from one that copies much data. So the limit is twice the longest
//! time that a standby of the same network has needed, or has had before it was given up, and at least five minutes.
//! There is none until a standby of the network is ready.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{
    Name, PartitionId, Replicas, SessionId, Standby, State,
    internal::{
        replicas::standbys_of,
        timing::{AVOID_MS, PATIENCE_MS, WAIT_MS_MAX},
    },
};

/// The clocks of the standbys that are not ready.
#[derive(Debug, Default)]
pub(crate) struct Lag {
    behind: BTreeMap<PartitionId, BTreeMap<SessionId, CatchUp>>,
    /// The longest catch-up of each network.
    longest_ms: BTreeMap<Name, u64>,
    /// When each session last lost to a competitor.
    beaten_ms: BTreeMap<SessionId, u64>,
}

/// One standby's attempt to become ready.
#[derive(Debug, Clone, Copy)]
struct CatchUp {
    since_ms: u64,
    limit_ms: Option<u64>,
}

impl Lag {
    /// Starts and stops the clocks, given the partitions that may have `changed`. The other methods take only standbys of this state.
    pub(crate) fn follow(&mut self, state: &State, changed: &BTreeSet<PartitionId>, now_ms: u64) {
        self.beaten_ms.retain(|_, at_ms| now_ms.abs_diff(*at_ms) < AVOID_MS);
        self.longest_ms.retain(|network, _| state.all_in::<Replicas>(network).next().is_some());

        let before = std::mem::take(&mut self.behind);
        for id in changed.iter().chain(before.keys().filter(|id| !changed.contains(id))) {
            for standby in standbys_of(state, id) {
                let known = before.get(id).and_then(|it| it.get(&standby.session));
                let since_ms = known.map_or(now_ms, |it| now_ms.min(it.since_ms));
                if !standby.is_ready {
                    let catch_up = CatchUp { since_ms, limit_ms: known.and_then(|it| it.limit_ms) };
                    self.behind.entry(id.clone()).or_default().insert(standby.session, catch_up);
                } else {
                    self.measure(&id.network, now_ms - since_ms);
                }
            }
        }

        for (id, standbys) in &mut self.behind {
            let limit_ms = self.longest_ms.get(&id.network).map(|ms| WAIT_MS_MAX.max(2 * ms));
            standbys.values_mut().for_each(|it| it.limit_ms = it.limit_ms.or(limit_ms));
        }
    }

    /// Returns the partitions with a standby that is not ready.
    pub(crate) fn behind(&self) -> impl Iterator<Item = &PartitionId> {
        self.behind.keys()
    }

    /// Returns when a standby that is not ready gets a competitor.
    pub(crate) fn late_ms(&self, id: &PartitionId, standby: &Standby) -> Option<u64> {
        Some(self.of(id, standby)?.since_ms + PATIENCE_MS)
    }

    /// Returns when a standby that is not ready is taken to be stuck.
    pub(crate) fn stuck_ms(&self, id: &PartitionId, standby: &Standby) -> Option<u64> {
        let catch_up = self.of(id, standby)?;
        Some(catch_up.since_ms + catch_up.limit_ms?)
    }

    /// Notes that a standby was taken to be stuck. In case it was only slow, later ones get twice its time.
    pub(crate) fn give_up(&mut self, id: &PartitionId, standby: &Standby) {
        if let Some(limit_ms) = self.of(id, standby).and_then(|it| it.limit_ms) {
            self.measure(&id.network, limit_ms);
        }
        // The same worker may start again before the next plan.
        self.behind.entry(id.clone()).or_default().remove(&standby.session);
    }

    pub(crate) fn mark_beaten(&mut self, session: SessionId, now_ms: u64) {
        self.beaten_ms.insert(session, now_ms);
    }

    /// Returns whether a worker has lost to a competitor recently.
    pub(crate) fn is_beaten(&self, state: &State, worker: &Name) -> bool {
        let session = || state.worker(worker)?.session;
        !self.beaten_ms.is_empty() && session().is_some_and(|it| self.beaten_ms.contains_key(&it))
    }

    fn of(&self, id: &PartitionId, standby: &Standby) -> Option<&CatchUp> {
        self.behind.get(id)?.get(&standby.session)
    }

    fn measure(&mut self, network: &Name, took_ms: u64) {
        let longest_ms = self.longest_ms.entry(network.clone()).or_default();
        *longest_ms = took_ms.max(*longest_ms);
    }
}
