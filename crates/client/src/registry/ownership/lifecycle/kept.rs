//! The partitions whose state a suspended host keeps after its session has ended.
//!
//! A host that was cut off learns only afterwards that its session has expired. If nobody else could reach the cluster either,
//! its partitions are still unowned. So it stays suspended, registers again, and asks what has become of each.
//!
//! ```text
//!   session lost -> kept --granted to this host next--> continues in the new epoch
//!                     \--granted to another, or not in time--> discarded
//! ```
//!
//! Invariants: the host resumes only when every kept partition is decided. It hears of a new grant of a partition only after it
//! has discarded the old state, or as the continuation of that state.

use std::{collections::BTreeMap, time::Duration};

use quorate_core::{
    Epoch, PartitionId,
    internal::{
        policy::{Continuity, Share},
        status::Report,
    },
};
use tokio::time::Instant;

use super::{
    Departure, Directive, Entry, Lifecycle, Notice, OwnedPartition, OwnershipEvent, Phase,
    Readiness, Step,
};
use crate::sessions::session::SessionLoss;

/// How long a host that has registered again lets the partitions that it could serve wait for the others.
const REGRANT_MAX: Duration = Duration::from_secs(10);
const SESSION_ENDED: &str = "its session ended without a handoff";

/// What the host asks the cluster.
#[derive(Debug)]
pub(in crate::registry::ownership) struct Question {
    /// The kept partitions that are not decided, with the epochs of their states.
    pub(in crate::registry::ownership) kept: Vec<(PartitionId, Epoch)>,
    /// The number of failures that the host has reported before.
    failures: u64,
    /// False if the host only waits to hear that it has its share.
    pub(in crate::registry::ownership) is_urgent: bool,
}

/// What the cluster answers.
#[derive(Debug)]
pub(in crate::registry::ownership) struct Answer {
    pub(in crate::registry::ownership) share: Share,
    /// The states that need not be discarded.
    pub(in crate::registry::ownership) states: BTreeMap<PartitionId, Continuity>,
}

/// What is known of a partition that the host holds from an ended session.
#[derive(Debug, Default)]
pub(super) struct Kept {
    /// The epoch in which its state may continue.
    successor: Option<Epoch>,
    /// Its events under the new session. They wait until the old state is continued or gone.
    pub(super) events: Vec<OwnershipEvent>,
}

impl Lifecycle {
    /// Returns whether the host holds state from an ended session, which may yet continue.
    #[must_use]
    pub fn keeps_any(&self) -> bool {
        self.entries.values().any(Entry::is_kept)
    }

    /// Returns whether the host has yet to stop a partition that it has lost.
    pub(in crate::registry::ownership) fn discards_any(&self) -> bool {
        self.entries.values().any(|entry| !entry.is_kept())
    }

    /// Returns what the host needs to know of the cluster, if anything.
    pub(in crate::registry::ownership) fn question(&self) -> Option<Question> {
        let mut kept = Vec::new();
        if self.is_suspended {
            for (id, entry) in self.entries.iter().filter(|(_, entry)| entry.is_kept()) {
                if entry.kept.as_ref().is_some_and(|kept| kept.successor.is_none()) {
                    kept.push((id.clone(), entry.epoch));
                }
            }
        }
        let is_needed = !kept.is_empty()
            || (self.stop.is_none() && self.readiness.has_question(self.reports_loads));
        let is_urgent = !kept.is_empty() || self.readiness.has_trouble();
        is_needed.then_some(Question { kept, failures: self.readiness.failures, is_urgent })
    }

    pub(in crate::registry::ownership) fn answered(
        &mut self,
        question: &Question,
        answer: &Answer,
        now: Instant,
    ) {
        let is_warming_up = self.incoming.values().any(|incoming| incoming.following.is_none());
        self.readiness.answered(answer.share, question.failures, is_warming_up, now);

        for (id, _) in &question.kept {
            let entry = self.entries.get_mut(id).filter(|entry| entry.is_kept());
            let Some(kept) = entry.and_then(|entry| entry.kept.as_mut()) else { continue };
            match answer.states.get(id) {
                Some(Continuity::Granted(epoch)) => kept.successor = Some(*epoch),
                Some(Continuity::Pending) => {}
                Some(Continuity::Broken) | None => self.discard_kept(id, now),
            }
        }
        self.try_resume(now);
    }

    /// Keeps what the host has loaded, if only its lease has run out. A host that stops does so too, in order to save it.
    pub(super) fn session_lost(&mut self, loss: SessionLoss, now: Instant) {
        self.has_lost_session = true;
        // The cluster forgets a stop with its session.
        self.is_drained = false;
        self.unreleased.clear();

        let may_keep = self.keeps_state && loss == SessionLoss::Unheard;
        let keeps = |entry: &Entry| may_keep && entry.has_state();
        if self.entries.values().any(keeps) {
            self.suspend();
        } else {
            self.is_suspended = false;
            self.has_no_lease = false;
        }
        self.regrant_until = None;

        for id in self.ids() {
            let Some(entry) = self.entries.get_mut(&id) else { continue };
            if keeps(entry) {
                entry.keep();
            } else {
                entry.kept = None;
                let partition = entry.partition.clone();
                self.lose(partition, SESSION_ENDED, now);
            }
        }
        self.cancel_warm_ups();
    }

    /// Discards all that is kept, because the restored data may be older than that state. The host is new to that cluster.
    pub(in crate::registry::ownership) fn restored(&mut self, now: Instant) {
        for id in self.ids() {
            if self.entries[&id].is_kept() {
                self.discard_kept(&id, now);
            }
        }
        self.readiness = Readiness::default();
    }

    /// Holds back an event of the new session, if the host still has its partition from the old one.
    pub(super) fn postpone(&mut self, event: OwnershipEvent) -> Option<OwnershipEvent> {
        // The stream can show the end of the old session before a keep-alive does.
        if let OwnershipEvent::Lost(partition) = &event
            && self.has_no_lease
            && let Some(entry) = self.entries.get_mut(partition.id())
            && entry.kept.is_none()
            && entry.has_state()
        {
            entry.keep();
            return None;
        }

        let id = match &event {
            OwnershipEvent::Assigned(it)
            | OwnershipEvent::Changed(it)
            | OwnershipEvent::ReleaseRequested(it)
            | OwnershipEvent::Deleted(it)
            | OwnershipEvent::Lost(it) => it.id(),
            OwnershipEvent::WarmUp(it) => it.id(),
            OwnershipEvent::WarmUpCancelled(id) => id,
            _ => return Some(event),
        };
        match self.entries.get_mut(id).and_then(|entry| entry.kept.as_mut()) {
            Some(kept) => kept.events.push(event),
            None => return Some(event),
        }
        None
    }

    /// Ends the suspension if the host has a lease, and all that it keeps is decided. All timeouts start again.
    pub(super) fn try_resume(&mut self, now: Instant) {
        if !self.is_suspended || self.has_no_lease {
            return;
        }
        let is_undecided =
            |entry: &Entry| entry.is_kept() && entry.regrant().is_none() && !entry.is_deleted();
        if self.entries.values().any(is_undecided) {
            // While it has nothing else to serve, the wait costs nothing.
            if self.entries.values().all(|entry| is_undecided(entry) || entry.phase == Phase::Lost)
            {
                return;
            }
            let until = *self.regrant_until.get_or_insert(now + REGRANT_MAX);
            if now < until {
                return self.wake(until);
            }
        }

        self.regrant_until = None;
        for id in self.ids() {
            if self.entries[&id].is_kept() {
                self.continue_or_discard(&id, now);
            }
        }
        self.is_suspended = false;
        self.directives.push_back(Directive::Resume);
        for entry in self.entries.values_mut() {
            entry.since = entry.since.map(|_| now);
            entry.loading = entry.loading.map(|(_, is_reported)| (now, is_reported));
            entry.prepared = None;
            let deferred = entry.deferred.take();
            self.directives.extend(deferred.map(|it| entry.directive(it)));
        }
        self.wake(now);
    }

    fn discard_kept(&mut self, id: &PartitionId, now: Instant) {
        let partition = self.entries[id].partition.clone();
        self.state_lost(id, SESSION_ENDED);
        self.lose(partition, SESSION_ENDED, now);
    }

    fn continue_or_discard(&mut self, id: &PartitionId, now: Instant) {
        let Some(entry) = self.entries.get_mut(id) else { return };
        // A resize or a new definition may have given the partition other keys.
        let Some(partition) =
            entry.regrant().filter(|new| new.continues(&entry.partition)).cloned()
        else {
            return self.discard_kept(id, now);
        };

        let events = entry.kept.take().map(|kept| kept.events).unwrap_or_default();
        // The state may be bound to units that belong to another partition now. It is saved, and loaded again with the new ones.
        let has_other_units = partition.all_units() != entry.partition.all_units();
        entry.release_by = has_other_units.then(|| now + self.handoff_timeout * 2);
        entry.epoch = partition.epoch();
        entry.partition = partition.clone();
        entry.is_requested = false;
        // A save that has begun may have shut the state down, so its handoff is completed.
        if entry.phase == Phase::Saving {
            entry.departure = Some(Departure::Reload);
        }
        let is_handing_off = entry.phase != Phase::Serving || has_other_units;
        self.notices.push(Notice::Report(id.clone(), Report::Kept(partition.epoch())));
        self.directives.push_back(Directive::Continue(partition));

        // The steps of the old epoch are void. The grant's event then ends this handoff, unless something still wants it.
        if is_handing_off {
            self.direct(id, Phase::Quiescing, Step::Quiesce, Some(now));
        }
        for event in events {
            self.apply_now(event, now);
        }
    }
}

impl Entry {
    fn keep(&mut self) {
        self.kept = Some(Kept::default());
        self.retry_at = None;
    }

    fn is_kept(&self) -> bool {
        self.kept.is_some() && self.phase != Phase::Lost
    }

    /// Returns whether the stream has shown a deletion under the new session. It may never show the grant then.
    fn is_deleted(&self) -> bool {
        let mut events = self.kept.iter().flat_map(|kept| &kept.events);
        events.any(|event| matches!(event, OwnershipEvent::Deleted(_)))
    }

    /// Returns whether the host has loaded the partition, and wants it or can save it.
    pub(super) fn has_state(&self) -> bool {
        matches!(self.phase, Phase::Serving | Phase::Quiescing | Phase::Saving)
            && self.deferred != Some(Step::Load)
            && !matches!(self.departure, Some(Departure::GiveBack(_)))
    }

    /// Returns the grant in which the kept state may continue, once both the cluster's answer and the stream have shown it.
    fn regrant(&self) -> Option<&OwnedPartition> {
        let kept = self.kept.as_ref()?;
        kept.events.iter().find_map(|event| match event {
            OwnershipEvent::Assigned(it) | OwnershipEvent::ReleaseRequested(it) => {
                Some(it).filter(|it| Some(it.epoch()) == kept.successor)
            }
            _ => None,
        })
    }
}
