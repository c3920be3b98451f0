//! Invariants of partitions and sets:
//!
//! - an owner is a worker that is not down and holds the named session, with an epoch no newer than the state; a partition
//!   without an owner is unassigned, so a tombstone has an owner;
//! - a worker is reserved exactly if a partition is pinned to it alone, and no other partition is pinned to it;
//! - no network has the name of a set;
//! - the partitions of a set have no processes, and those of a hashed set are numbers below its count.

use crate::{
    base::key::Key,
    registry::{
        policy::{alone, of_partition, of_partitions, reserved_for},
        set::Set,
    },
    store::{
        invariant::Report,
        kind::{Kind, RecordValue as _},
        record::{Owner, Partition, PartitionState, Record, WorkerState},
        state::State,
    },
};

pub(crate) fn check(state: &State, report: &mut Report) {
    for (key, record) in state.records_of(Kind::Partition) {
        if let Some(partition) = Partition::of(&record.value) {
            check_owner(state, key, partition, report);
        }
    }

    check_reservations(state, report);

    for (name, set) in state.all::<Set>() {
        let is_alone = state.get(&Key::network(&name)).is_none();
        report.require(is_alone, &name, format_args!("no network has the name of a set"));
        for (id, partition) in state.all_in::<Partition>(&name) {
            let belongs =
                partition.processes.is_empty() && (set.is_named || id.index() < set.count);
            let holds = belongs || partition.state == PartitionState::Deleted;
            report.require(holds, &id, format_args!("it is a shard of its set"));
        }
    }
}

fn check_reservations(state: &State, report: &mut Report) {
    for (id, facts) in of_partitions(state) {
        let reserved = facts.pinned.as_ref().and_then(|worker| reserved_for(state, worker));
        let holds = reserved == facts.is_alone.then_some(&id);
        report.require(holds, &id, format_args!("its worker is reserved as its pin says"));
    }
    for (worker, id) in alone(state) {
        let is_pinned =
            of_partition(state, id).is_some_and(|it| it.pinned.as_ref() == Some(worker));
        report.require(is_pinned, id, format_args!("it is pinned to {worker}, which it reserves"));
    }
}

fn check_owner(state: &State, key: &Key, partition: &Partition, report: &mut Report) {
    if let Some(owner) = &partition.owner {
        let worker = state.get(&Key::worker(&owner.worker)).map(|record| &record.value);
        let live = match worker {
            Some(Record::Worker(worker)) => {
                worker.state != WorkerState::Down && worker.session == Some(owner.session)
            }
            _ => false,
        };
        let Owner { worker, session } = owner;
        report.require(
            live,
            key,
            format_args!("its owner {worker} exists, is not down and holds session {session}"),
        );
        let granted = partition.epoch.is_some();
        report.require(granted, key, format_args!("an owned partition has an epoch"));
    }
    let owned = partition.state != PartitionState::Unassigned;
    let fits = owned == partition.owner.is_some();
    report.require(fits, key, format_args!("it is {:?} as its owner says", partition.state));
    if let Some(epoch) = partition.epoch {
        let past =
            epoch.restore <= state.identity().restore_epoch && epoch.revision <= state.revision();
        report.require(past, key, format_args!("its epoch {epoch} is no newer than the state"));
    }
}
