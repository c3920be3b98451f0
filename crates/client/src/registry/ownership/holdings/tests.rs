//! One partition of a cluster, a change stream that is behind, and a worker that does as it is told.

use std::collections::{BTreeSet, VecDeque};

use proptest::{collection::vec, prelude::*};
use quorate_core::{Epoch, PlacedProcess, Resources, RestoreEpoch, Revision, SessionId, Versioned};
use quorate_proto::convert::WatchedChange;

use super::*;
use crate::sessions::session::BootClock;

#[derive(Debug, Clone, Copy)]
enum Step {
    /// What the cluster does.
    Grant,
    AskBack,
    KeepAfterAll,
    ChangeProcesses,
    Delete,
    Remove,
    AddAgain,
    TakeAway,
    TakeRelease,
    /// What the worker hears.
    ReceiveChange,
    ReceiveResponse,
    Resync,
    /// What the worker does.
    Stop,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => Just(Step::Grant),
        4 => Just(Step::AskBack),
        1 => Just(Step::KeepAfterAll),
        2 => Just(Step::ChangeProcesses),
        1 => Just(Step::Delete),
        1 => Just(Step::Remove),
        1 => Just(Step::AddAgain),
        1 => Just(Step::TakeAway),
        4 => Just(Step::TakeRelease),
        8 => Just(Step::ReceiveChange),
        4 => Just(Step::ReceiveResponse),
        1 => Just(Step::Resync),
        4 => Just(Step::Stop),
    ]
}

struct Model {
    revision: u64,
    record: Option<Partition>,
    /// Whether its name has returned, so that the request to release is final.
    has_returned: bool,
    changes: VecDeque<Option<Partition>>,
    releases: VecDeque<OwnedPartition>,
    answers: VecDeque<OwnedPartition>,
    /// The epochs whose release the cluster has applied.
    released: BTreeSet<Epoch>,
    holdings: Holdings,
    /// What the worker runs, also while it is to stop.
    running: Option<OwnedPartition>,
    must_stop: bool,
    /// What the worker has stopped, and not yet heard the end of.
    stopped: Option<Epoch>,
    last_epoch: Option<Epoch>,
}

fn owner() -> Owner {
    let session = SessionId { restore: RestoreEpoch(1), revision: Revision(1) };
    Owner { worker: Name::new("w1").unwrap(), session }
}

fn key() -> Key {
    Key::partition(&PartitionId::new(Name::new("net").unwrap(), 0))
}

fn processes(parallelism: u32) -> Vec<PlacedProcess> {
    vec![PlacedProcess { id: Name::new("p").unwrap(), parallelism }]
}

fn versioned(partition: Partition) -> Arc<Versioned<Record>> {
    let value = Record::Partition(Arc::new(partition));
    Arc::new(Versioned { created: Revision(1), modified: Revision(1), version: 1, value })
}

impl Model {
    fn new() -> Self {
        let lease = Lease::new(owner().session, Default::default(), None, Arc::new(BootClock));
        let holdings = Holdings::new(owner().worker, Arc::new(lease));
        Self {
            revision: 1,
            record: None,
            has_returned: false,
            changes: VecDeque::new(),
            releases: VecDeque::new(),
            answers: VecDeque::new(),
            released: BTreeSet::new(),
            holdings,
            running: None,
            must_stop: false,
            stopped: None,
            last_epoch: None,
        }
    }

    fn epoch(&self) -> Epoch {
        Epoch { restore: RestoreEpoch(1), revision: Revision(self.revision) }
    }

    fn is_owned(&self) -> bool {
        self.record.as_ref().is_some_and(|record| record.owner.is_some())
    }

    fn change(&mut self, change: impl FnOnce(&mut Partition, Epoch)) {
        self.revision += 1;
        let epoch = self.epoch();
        let record = self.record.get_or_insert_with(|| Partition {
            processes: processes(1),
            demand: Resources::default(),
            load_ppm: 0,
            owner: None,
            epoch: None,
            state: PartitionState::Unassigned,
            target: None,
            requires: BTreeMap::new(),
            apart: BTreeSet::new(),
        });
        change(record, epoch);
        if record.state == PartitionState::Deleted && record.owner.is_none() {
            self.record = None;
        }
        self.changes.push_back(self.record.clone());
    }

    /// The ownership ends.
    fn relinquish(&mut self) {
        self.has_returned = false;
        self.change(|record, _| {
            record.owner = None;
            if record.state != PartitionState::Deleted {
                record.state = PartitionState::Unassigned;
            }
        });
    }

    fn take_release(&mut self) {
        let Some(release) = self.releases.pop_front() else { return };
        let current = self.record.as_ref().filter(|record| record.owner.is_some());
        if current.and_then(|record| record.epoch) == Some(release.epoch()) {
            self.released.insert(release.epoch());
            self.relinquish();
        }
        self.answers.push_back(release);
    }

    fn step(&mut self, step: Step) {
        let state = self.record.as_ref().map(|record| record.state);
        match step {
            Step::Grant if !self.is_owned() => self.change(|record, epoch| {
                record.owner = Some(owner());
                (record.epoch, record.state) = (Some(epoch), PartitionState::Assigned);
            }),
            Step::AskBack if state == Some(PartitionState::Assigned) => {
                self.change(|record, _| record.state = PartitionState::Releasing);
            }
            Step::KeepAfterAll
                if state == Some(PartitionState::Releasing) && !self.has_returned =>
            {
                self.change(|record, _| record.state = PartitionState::Assigned);
            }
            Step::ChangeProcesses if self.is_owned() => self.change(|record, epoch| {
                record.processes = processes(record.processes[0].parallelism + 1);
                record.epoch = Some(epoch);
                if record.state == PartitionState::Deleted {
                    record.state = PartitionState::Releasing;
                }
            }),
            Step::Delete if self.is_owned() && state != Some(PartitionState::Deleted) => {
                self.change(|record, epoch| {
                    (record.epoch, record.state) = (Some(epoch), PartitionState::Deleted);
                });
            }
            Step::Remove if self.is_owned() => {
                self.change(|record, _| record.state = PartitionState::Deleted);
            }
            Step::AddAgain if state == Some(PartitionState::Deleted) => {
                self.has_returned = true;
                self.change(|record, _| record.state = PartitionState::Releasing);
            }
            Step::TakeAway if self.is_owned() => self.relinquish(),
            Step::TakeRelease => self.take_release(),
            Step::ReceiveChange => {
                let Some(current) = self.changes.pop_front() else { return };
                let (key, current) = (key(), current.map(versioned));
                let change = WatchedChange { key, current, created: false, previous: None };
                let (revision, origin) = (Revision(self.revision), Default::default());
                self.receive(WatchEvent::Changes {
                    revision,
                    changes: vec![change],
                    origin,
                    time_ms: 0,
                    previous_left_out: false,
                });
            }
            Step::ReceiveResponse => {
                let Some(released) = self.answers.pop_front() else { return };
                let events = self.holdings.released(released);
                events.into_iter().for_each(|event| self.obey(event));
            }
            Step::Resync => {
                self.changes.clear();
                let revision = Revision(self.revision);
                self.receive(WatchEvent::Resync { revision });
                let records = self.record.clone().filter(|_| self.is_owned());
                let records = records.map(|record| (key(), versioned(record))).into_iter();
                self.receive(WatchEvent::Snapshot { revision, records: records.collect() });
                self.receive(WatchEvent::SnapshotEnd { revision });
            }
            Step::Stop => {
                let Some(partition) = self.running.take() else { return };
                self.must_stop = false;
                assert!(self.holdings.stopped(&partition) && !partition.may_act());
                assert!(!self.holdings.stopped(&partition), "it is released once");
                self.stopped = Some(partition.epoch());
                self.releases.push_back(partition);
            }
            _ => {}
        }
    }

    fn receive(&mut self, event: WatchEvent) {
        for event in self.holdings.apply(event, Instant::now()) {
            self.obey(event);
        }
    }

    /// Does what a worker does, and checks that it makes sense.
    fn obey(&mut self, event: OwnershipEvent) {
        match event {
            OwnershipEvent::Assigned(partition) => {
                assert!(self.running.is_none() && self.stopped.is_none(), "the last has ended");
                assert!(Some(partition.epoch()) > self.last_epoch, "a new epoch");
                self.run(partition, false);
            }
            OwnershipEvent::Changed(partition) => {
                assert!(self.running.is_some());
                self.run(partition, false);
            }
            OwnershipEvent::ReleaseRequested(partition) => self.run(partition, true),
            OwnershipEvent::Deleted(partition) => {
                assert!(!partition.may_act());
                self.run(partition, true);
            }
            OwnershipEvent::Released(partition) => {
                assert_eq!(self.stopped.take(), Some(partition.epoch()));
            }
            OwnershipEvent::Lost(partition) => {
                let running = self.running.take().expect("it was running");
                assert_eq!(running.epoch(), partition.epoch());
                assert!(!running.may_act());
            }
            other => panic!("{other:?}"),
        }
    }

    fn run(&mut self, partition: OwnedPartition, must_stop: bool) {
        assert!(Some(partition.epoch()) >= self.last_epoch, "an epoch never goes back");
        self.last_epoch = Some(partition.epoch());
        if let Some(before) = self.running.replace(partition.clone()) {
            assert_eq!(
                before.may_act(),
                before.epoch() == partition.epoch() && partition.may_act()
            );
        }
        self.must_stop = must_stop;
    }

    fn check(&self) {
        if let Some(running) = &self.running {
            let released = self.released.contains(&running.epoch());
            assert!(!(running.may_act() && released), "it acts for what was released");
        }
    }

    /// Hears everything that there is to hear, and looks whether worker and cluster agree.
    fn settle(&mut self) {
        while !(self.changes.is_empty() && self.releases.is_empty() && self.answers.is_empty()) {
            for step in [Step::TakeRelease, Step::ReceiveResponse, Step::ReceiveChange] {
                self.step(step);
                self.check();
            }
        }
        assert_eq!(self.stopped, None, "the end of every release is told");
        let owned = self.record.as_ref().filter(|record| record.owner.is_some());
        let expected = owned.map(|record| {
            (record.epoch, &record.processes[..], record.state != PartitionState::Assigned)
        });
        let running = self.running.as_ref();
        let runs = running.map(|it| (Some(it.epoch()), it.processes(), self.must_stop));
        assert_eq!(runs, expected);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(500))]

    #[test]
    fn a_worker_that_does_as_it_is_told_runs_what_it_owns(steps in vec(step(), 1..60)) {
        let mut model = Model::new();
        for step in steps {
            model.step(step);
            model.check();
        }
        model.settle();
    }
}

#[test]
fn what_was_released_does_not_begin_again_when_the_stream_is_behind() {
    let mut model = Model::new();
    for step in
        [Step::Grant, Step::ReceiveChange, Step::AskBack, Step::ReceiveChange, Step::KeepAfterAll]
    {
        model.step(step);
    }
    // It has stopped, and hears only later that it could have kept it.
    for step in [Step::Stop, Step::TakeRelease, Step::ReceiveResponse, Step::ReceiveChange] {
        model.step(step);
        model.check();
    }
    assert!(model.running.is_none());
    model.settle();
}

#[test]
fn a_removed_partition_may_act_until_it_is_released_also_if_its_name_returns() {
    let mut model = Model::new();
    for step in [Step::Grant, Step::Remove, Step::AddAgain] {
        model.step(step);
        model.step(Step::ReceiveChange);
    }
    let running = model.running.clone().unwrap();
    assert!(model.must_stop && running.may_act() && running.is_removed);

    model.step(Step::Stop);
    model.settle();
    assert!(!running.may_act());
}

#[test]
fn a_conversion_that_removes_the_processes_causes_no_event() {
    let mut model = Model::new();
    model.step(Step::Grant);
    model.step(Step::ReceiveChange);

    let converted = Partition { processes: Vec::new(), ..model.record.clone().unwrap() };
    let revision = Revision(model.revision);
    let records = vec![(key(), versioned(converted))];
    model.holdings.apply(WatchEvent::Snapshot { revision, records }, Instant::now());
    assert!(model.holdings.apply(WatchEvent::SnapshotEnd { revision }, Instant::now()).is_empty());
}
