//! Checks every event against guarantees 19 to 22, and every wait against its stated bound.
//!
//! It derives the bounds from the events and the options alone, and reads no policy record for them.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{
    Command, Epoch, Event, Guard, Name, Partition, PartitionId, PartitionState, Reason,
    RecordValue as _, Stamp, State, Transaction, Worker, WorkerState, apply,
    definition::{OwnershipOptions, Spread},
    internal::{is_evicted, policy::serves},
};
use quorate_plan::internal::describe_holds;

use super::world::TICK_MS;

/// The time that the leader may take to act.
const SLACK_MS: u64 = 1_000 + TICK_MS;

#[derive(Debug, Default)]
pub(super) struct Oracle {
    pub(super) options: BTreeMap<Name, OwnershipOptions>,
    /// The names that the test has cordoned.
    pub(super) cordoned: BTreeSet<Name>,
    pub(super) leads_from_ms: u64,
    pub(super) grants: usize,
    /// The number of grants to another worker than the last owner.
    pub(super) changes_of_owner: usize,
    last: BTreeMap<PartitionId, (Epoch, Name)>,
    /// How many owners in a row each partition has lost by expiry.
    expiries: BTreeMap<PartitionId, u32>,
    /// When sessions of workers expired.
    expired_ms: Vec<u64>,
    /// The partitions that are not at rest: since when they are in their state, and when they last had no possible owner.
    waiting: BTreeMap<PartitionId, (u64, u64)>,
}

impl Oracle {
    pub(super) fn read(&mut self, state: &State, command: &Command, event: &Event) {
        self.expired_ms
            .extend(matches!(command, Command::ExpireSession { .. }).then_some(event.time_ms));
        for change in &event.changes {
            let [before, after] =
                [&change.previous, &change.current].map(|it| Partition::of(&it.as_ref()?.value));
            let Some((id, after)) = change.key.as_partition().zip(after) else { continue };
            match (before.and_then(|it| it.owner.as_ref()), &after.owner) {
                (None, Some(_)) => self.granted(state, &id, after),
                (Some(owner), None) => {
                    let is_by_owner = match command {
                        Command::ReleasePartition { epoch, .. } => Some(*epoch) == after.epoch,
                        Command::LeaveWorker { session, .. } => *session == Some(owner.session),
                        _ => !state.is_alive(owner.session),
                    };
                    assert!(is_by_owner, "20: {command:?} took {id} from {owner:?}");
                    let expiries = self.expiries.entry(id.clone()).or_default();
                    *expiries += u32::from(matches!(command, Command::ExpireSession { .. }));
                }
                (was, is) => {
                    assert_eq!(was, is.as_ref(), "20, 21: {id} changed hands without a release")
                }
            }
            if after.state == PartitionState::Assigned && after.target.is_none() {
                self.waiting.remove(&id);
            } else if before.is_none_or(|it| it.state != after.state)
                || !self.waiting.contains_key(&id)
            {
                self.waiting.insert(id, (event.time_ms, 0));
            }
        }
    }

    fn granted(&mut self, state: &State, id: &PartitionId, partition: &Partition) {
        let (worker, epoch) = (&partition.owner.as_ref().unwrap().worker, partition.epoch.unwrap());
        assert!(!self.cordoned.contains(worker), "{id} was granted to the cordoned {worker}");
        assert!(self.may_own(state, (id, partition), worker), "{id} may not be on {worker}");
        self.grants += 1;
        let Some((earlier, last)) = self.last.insert(id.clone(), (epoch, worker.clone())) else {
            return;
        };
        self.changes_of_owner += usize::from(last != *worker);
        assert!(earlier < epoch, "19: {id} has epoch {epoch} after {earlier}");
        let guards = vec![Guard::Partition { id: id.clone(), epoch: earlier }];
        let fenced = Command::Transaction(Transaction { guards, ..Transaction::default() });
        let result = apply(&mut state.clone(), Stamp::at(0), &fenced).outcome.result;
        assert_eq!(result.map_err(|it| it.reason), Err(Reason::StaleEpoch), "22: {id}");
    }

    fn may_own(
        &self,
        state: &State,
        (id, partition): (&PartitionId, &Partition),
        name: &Name,
    ) -> bool {
        let is_strict =
            self.options.get(&id.network).is_some_and(|it| it.spread == Spread::Required);
        let zone = |name: &Name| state.worker(name).unwrap().labels.get("zone");
        let excludes = |(other, it): (PartitionId, &Partition)| {
            let owner = it
                .owner
                .as_ref()
                .filter(|_| other != *id && !it.apart.is_disjoint(&partition.apart));
            owner.is_some_and(|it| {
                it.worker == *name || (is_strict && zone(&it.worker) == zone(name))
            })
        };
        let worker = state.worker(name).unwrap();
        worker.state == WorkerState::Active
            && serves(state, worker, &id.network)
            && (partition.apart.is_empty() || !state.all_in::<Partition>(&id.network).any(excludes))
    }

    pub(super) fn check_bounds(&mut self, state: &State, now_ms: u64) {
        let mut described = None;
        for (id, (since_ms, blocked_ms)) in self.waiting.clone() {
            let (partition, options) =
                (state.partition(&id).unwrap(), self.options.get(&id.network));
            let options = options.cloned().unwrap_or_default();
            let is_late = |bound_ms: u64| {
                now_ms > (since_ms + bound_ms).max(self.leads_from_ms).max(blocked_ms) + SLACK_MS
            };
            match &partition.owner {
                _ if !is_late(0) => {}
                Some(owner) if partition.state == PartitionState::Releasing => {
                    let deadline_ms =
                        options.release_deadline_ms.map(|ms| since_ms.max(self.leads_from_ms) + ms);
                    let is_missed = deadline_ms.is_some_and(|ms| now_ms > ms + 2 * SLACK_MS);
                    assert!(
                        !is_missed || is_evicted(state, owner.session),
                        "{id} is past its release deadline"
                    );
                }
                Some(_) => {
                    assert!(!is_late(options.warm_up_ms.unwrap_or(0)), "{id} is past its warm-up")
                }
                None if !state
                    .all::<Worker>()
                    .any(|(name, _)| self.may_own(state, (&id, partition), &name)) =>
                {
                    self.waiting.insert(id, (since_ms, now_ms));
                }
                None => {
                    assert!(
                        !is_late(self.bound_ms(&id, since_ms, &options)),
                        "{id} is unowned for {} ms",
                        now_ms - since_ms
                    );
                    let holds = described
                        .get_or_insert_with(|| describe_holds(state, now_ms - TICK_MS, |_| true));
                    let mut holds =
                        holds.iter().filter(|it| it.partition == id && it.policy != "affinity");
                    assert!(
                        holds.any(|it| it.until_ms.is_some()),
                        "nothing explains why {id} is unowned"
                    );
                }
            }
        }
    }

    /// Returns the longest wait that docs/concepts/ownership.md allows a partition.
    fn bound_ms(&self, id: &PartitionId, since_ms: u64, options: &OwnershipOptions) -> u64 {
        let doublings = self.expiries.get(id).and_then(|count| count.checked_sub(3));
        let backoff_ms = doublings.map_or(0, |it| (30_000 << it.min(5)).min(600_000));
        let together =
            self.expired_ms.iter().filter(|at_ms| at_ms.abs_diff(since_ms) < 300_000).count();
        let mass_loss_ms = if together > 5 { 300_000 } else { 0 };
        options.restart_grace_ms.unwrap_or(0).max(backoff_ms).max(mass_loss_ms)
    }
}
