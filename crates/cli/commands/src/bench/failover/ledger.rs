//! Tracks partition ownership at each revision and checks its invariants.
//!
//! Pure. Given every change of workers and partitions in order, the ledger mirrors the cluster's
//! state of them. A violation is counted at the revision that caused it.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use quorate_core::{
    Epoch, Key, Kind, Name, Partition, PartitionId, Record, RecordValue as _, Resources, Revision,
    Worker, WorkerState,
};

use super::deliveries::Deliveries;

/// A mirror of the cluster's workers and partitions.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    workers: BTreeMap<Name, Arc<Worker>>,
    partitions: BTreeMap<Key, Arc<Partition>>,
    /// The total demand of each worker's partitions.
    used: BTreeMap<Name, Resources>,
    /// How many partitions have an owner.
    pub(super) owned: usize,
    /// How many partitions have a target.
    pub(super) moving: usize,
    pub(super) deliveries: Deliveries,
    /// Partitions that lost their owner and have not been granted again.
    pub(super) orphans: BTreeSet<Key>,
    /// How many partitions were granted again after their owner was lost.
    pub(super) replaced: u64,
    /// How many revisions were checked.
    pub(super) revisions: u64,
    /// The number of invariant violations.
    pub(super) errors: u64,
    /// The description of the first violation.
    pub(super) first_error: Option<String>,
}

/// A request that an owner release a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ReleaseRequest {
    /// The partition to release.
    pub(super) partition: PartitionId,
    /// The epoch of the ownership to end.
    pub(super) epoch: Epoch,
}

impl Ledger {
    /// Applies all changes of one revision, where `None` is a deleted record.
    pub(super) fn take(
        &mut self,
        revision: Revision,
        changes: impl IntoIterator<Item = (Key, Option<Record>)>,
    ) {
        self.revisions += 1;
        let mut touched = BTreeSet::new();
        for (key, record) in changes {
            match (key.kind, record) {
                (Kind::Worker, record) => self.worker(&key, record, &mut touched),
                (Kind::Partition, Some(Record::Partition(partition))) => {
                    self.partition(revision, key, Some(partition), &mut touched);
                }
                (Kind::Partition, _) => self.partition(revision, key, None, &mut touched),
                _ => {}
            }
        }
        for worker in touched {
            self.check(revision, &worker);
        }
    }

    /// Applies changes from a worker's own stream. Returns the releases that are requested from it.
    pub(super) fn deliver(
        &mut self,
        worker: &Name,
        revision: Revision,
        changes: impl IntoIterator<Item = (Key, Option<Record>)>,
    ) -> Vec<ReleaseRequest> {
        let mut asked = Vec::new();
        for (key, record) in changes {
            let partition = record.as_ref().and_then(Partition::of);
            let own =
                partition.filter(|it| it.owner.as_ref().is_some_and(|it| it.worker == *worker));
            let epoch = own.and_then(|it| it.epoch);
            if self.deliveries.receive(worker, &key, epoch) > epoch && epoch.is_some() {
                self.record_violation(
                    revision,
                    &format!("{worker} received an older epoch of {key}"),
                );
            }
            asked.extend(own.and_then(|it| release_request(&key, it)));
        }
        asked
    }

    /// Counts the owned partitions, less those on which a worker's stream disagrees.
    pub(super) fn delivered(&self) -> usize {
        self.owned.saturating_sub(self.deliveries.differences())
    }

    /// Counts those of `workers` that are down or removed.
    pub(super) fn down(&self, workers: &BTreeSet<Name>) -> usize {
        let up = |name: &&Name| self.workers.get(*name).is_some_and(|it| it.session.is_some());
        workers.len() - workers.iter().filter(up).count()
    }

    fn worker(&mut self, key: &Key, record: Option<Record>, touched: &mut BTreeSet<Name>) {
        let Some(name) = key.id::<Worker>() else {
            return;
        };
        match record {
            Some(Record::Worker(worker)) => _ = self.workers.insert(name.clone(), worker),
            _ => _ = self.workers.remove(&name),
        }
        touched.insert(name);
    }

    fn partition(
        &mut self,
        revision: Revision,
        key: Key,
        now: Option<Arc<Partition>>,
        touched: &mut BTreeSet<Name>,
    ) {
        let before = match &now {
            Some(now) => self.partitions.insert(key.clone(), Arc::clone(now)),
            None => self.partitions.remove(&key),
        };
        let moving = [&before, &now].map(|it| it.as_ref().is_some_and(|it| it.target.is_some()));
        self.moving = self.moving + usize::from(moving[1]) - usize::from(moving[0]);
        let epochs = [&before, &now].map(|it| it.as_ref().and_then(|it| it.epoch));
        let owners = [&before, &now].map(|it| it.as_ref().and_then(|it| it.owner.clone()));
        if owners[0] != owners[1] && owners[1].is_some() && epochs[0] >= epochs[1] {
            self.record_violation(
                revision,
                &format!("{key:?} was granted in an epoch that is not newer"),
            );
        }
        for (owner, partition, comes) in [(&owners[0], &before, false), (&owners[1], &now, true)] {
            let Some((owner, partition)) = owner.as_ref().zip(partition.as_ref()) else { continue };
            let used = self.used.entry(owner.worker.clone()).or_default();
            change(used, &partition.demand, comes);
            self.owned = if comes { self.owned + 1 } else { self.owned - 1 };
            touched.insert(owner.worker.clone());
            self.deliveries.toggle(&owner.worker, &key, partition.epoch.unwrap_or_default());
        }
        match (owners, &now) {
            ([Some(before), None], Some(_)) if self.is_lost(&before.worker) => {
                self.orphans.insert(key);
            }
            ([_, Some(_)], _) => self.replaced += u64::from(self.orphans.remove(&key)),
            (_, None) => _ = self.orphans.remove(&key),
            _ => {}
        }
    }

    fn is_lost(&self, worker: &Name) -> bool {
        self.workers.get(worker).is_none_or(|worker| worker.state == WorkerState::Down)
    }

    /// Checks, at the end of a revision, that a worker with partitions is up and within its
    /// capacity.
    fn check(&mut self, revision: Revision, worker: &Name) {
        let Some(used) = self.used.get(worker).filter(|used| !used.is_empty()) else { return };
        let Some(known) = self.workers.get(worker).filter(|known| known.session.is_some()) else {
            let message = format!("{worker} owns partitions and is down");
            return self.record_violation(revision, &message);
        };
        let over = known.capacity.iter().find(|(name, capacity)| used.get(name) > *capacity);
        if let Some((name, capacity)) = over {
            let message = format!("{worker} has {} of {capacity} {name} granted", used.get(name));
            self.record_violation(revision, &message);
        }
    }

    fn record_violation(&mut self, revision: Revision, what: &str) {
        self.errors += 1;
        self.first_error.get_or_insert_with(|| format!("revision {revision}: {what}"));
    }
}

fn release_request(key: &Key, partition: &Partition) -> Option<ReleaseRequest> {
    use quorate_core::PartitionState::{Deleted, Releasing};
    if !matches!(partition.state, Releasing | Deleted) {
        return None;
    }
    Some(ReleaseRequest { partition: key.as_partition()?, epoch: partition.epoch? })
}

fn change(used: &mut Resources, by: &Resources, comes: bool) {
    for (name, amount) in by.iter() {
        let before = used.get(name);
        used.set(name.clone(), if comes { before + amount } else { before - amount });
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use quorate_core::{Owner, PartitionState, RestoreEpoch, SessionId};

    use super::*;

    const CPU: &str = "cpu_millis";

    fn name(text: &str) -> Name {
        Name::new(text).unwrap()
    }

    fn amount(cpu: u64) -> Resources {
        let mut amount = Resources::default();
        amount.set(name(CPU), cpu);
        amount
    }

    fn session(revision: u64) -> SessionId {
        SessionId { restore: RestoreEpoch(0), revision: Revision(revision) }
    }

    fn worker(capacity: u64, alive: bool) -> Option<Record> {
        Some(Record::Worker(Arc::new(Worker {
            address: String::new(),
            capacity: amount(capacity),
            labels: BTreeMap::new(),
            state: if alive { WorkerState::Active } else { WorkerState::Down },
            session: alive.then(|| session(1)),
        })))
    }

    fn partition(demand: u64, owner: Option<&str>, epoch: u64) -> Option<Record> {
        let owner = owner.map(|worker| Owner { worker: name(worker), session: session(1) });
        Some(Record::Partition(Arc::new(Partition {
            processes: Vec::new(),
            demand: amount(demand),
            load_ppm: 0,
            state: match owner {
                Some(_) => PartitionState::Assigned,
                None => PartitionState::Unassigned,
            },
            owner,
            epoch: Some(Epoch { restore: RestoreEpoch(0), revision: Revision(epoch) }),
            target: None,
            requires: BTreeMap::new(),
            apart: BTreeSet::new(),
        })))
    }

    fn key(index: u32) -> Key {
        Key::partition(&PartitionId::new(name("n"), index))
    }

    fn ledger() -> Ledger {
        let mut ledger = Ledger::default();
        let workers = ["a", "b"].map(|it| (Key::worker(&name(it)), worker(10, true)));
        ledger.take(Revision(1), workers);
        ledger.take(Revision(2), [(key(0), partition(6, Some("a"), 2))]);
        assert_eq!((ledger.errors, ledger.owned), (0, 1));
        ledger
    }

    #[test]
    fn a_lost_owner_and_its_successor_are_seen() {
        let mut ledger = ledger();
        let lost = [(Key::worker(&name("a")), worker(10, false)), (key(0), partition(6, None, 2))];
        ledger.take(Revision(3), lost);
        assert_eq!((ledger.orphans.len(), ledger.replaced, ledger.owned), (1, 0, 0));
        assert_eq!(ledger.down(&BTreeSet::from([name("a"), name("b")])), 1);
        ledger.take(Revision(4), [(key(0), partition(6, Some("b"), 4))]);
        assert_eq!((ledger.orphans.len(), ledger.replaced, ledger.owned), (0, 1, 1));
        assert_eq!((ledger.errors, ledger.revisions), (0, 4));
    }

    #[test]
    fn what_must_not_be_is_found() {
        for (what, change) in [
            ("more than there is", (key(1), partition(5, Some("a"), 3))),
            ("an owner that is not there", (key(1), partition(5, Some("c"), 3))),
            ("an old epoch", (key(0), partition(6, Some("b"), 2))),
            ("a death that frees nothing", (Key::worker(&name("a")), worker(10, false))),
        ] {
            let mut ledger = ledger();
            ledger.take(Revision(3), [change]);
            assert_eq!(ledger.errors, 1, "{what}: {:?}", ledger.first_error);
        }
    }

    #[test]
    fn requests_for_release_are_told() {
        let Some(Record::Partition(owned)) = partition(6, Some("a"), 2) else { unreachable!() };
        let asked = Partition { state: PartitionState::Releasing, ..(*owned).clone() };
        let asked = Some(Record::Partition(Arc::new(asked)));
        let requests = ledger().deliver(&name("a"), Revision(3), [(key(0), asked)]);
        assert_eq!(requests.len(), 1);
        assert_eq!(requests[0].partition.index(), 0);
    }

    #[test]
    fn a_move_is_delivered_once_both_workers_know_of_it() {
        let mut ledger = ledger();
        let deliver = |ledger: &mut Ledger, to: &str, owner, epoch| {
            ledger.deliver(&name(to), Revision(epoch), [(key(0), partition(6, owner, epoch))]);
            (ledger.delivered(), ledger.errors)
        };
        assert_eq!(ledger.delivered(), 0);
        assert_eq!(deliver(&mut ledger, "a", Some("a"), 2), (1, 0));
        assert_eq!(deliver(&mut ledger, "b", Some("b"), 4), (0, 0));
        ledger.take(Revision(4), [(key(0), partition(6, Some("b"), 4))]);
        assert_eq!(ledger.delivered(), 0);
        assert_eq!(deliver(&mut ledger, "a", None, 2), (1, 0));
        assert_eq!(deliver(&mut ledger, "b", Some("b"), 3), (0, 1));
    }
}
