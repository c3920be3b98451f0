//! What a worker's stream selects, for every history of commands and however late it is read.

use std::{collections::BTreeMap, sync::Arc};

use proptest::prelude::*;
use quorate_core::{
    Command, Filter, Holder, Key, Kind, Level, Name, PartitionId, Record, State, Versioned,
    fixtures,
    internal::watch::{Projection, Selection},
};

use crate::generate::{IDENTITY, steps};

type Records = BTreeMap<Key, Arc<Versioned<Record>>>;

fn filter(worker: &Name) -> Filter {
    use Kind::{Allocation, Connection, ConnectionStatus, Partition, Worker};
    let kinds = vec![Worker, Partition, Allocation, Connection, ConnectionStatus];
    Filter { kinds, worker: Some(worker.clone()), ..Filter::default() }
}

/// Keeps the records that belong to the worker, judging only by these records.
fn own(all: &Records, filter: &Filter) -> Records {
    let is_held = |id: &PartitionId| {
        let key = Key::partition(id);
        all.get(&key).is_some_and(|it| filter.matches_record(&key, &it.value))
    };
    let mut own = all.clone();
    own.retain(|key, record| match &record.value {
        Record::Allocation(it) => matches!(&it.holder, Holder::Partition(id) if is_held(id)),
        Record::Connection(_) | Record::ConnectionStatus(_) => {
            quorate_core::ConnectionId::parse(&key.text()).unwrap().ends().iter().any(is_held)
        }
        other => filter.matches_record(key, other),
    });
    own
}

/// Replays a worker's stream from the history of the last state. Returns how many unchanged records
/// came with its partitions.
fn replay(states: &[State], worker: &Name) -> usize {
    let (filter, last) = (filter(worker), states.last().unwrap());
    let selection = Selection::new(filter.clone(), Level::OLDEST);
    let projection = Projection::new(&selection, last);
    let expected = |state: &State| {
        own(&state.records().map(|(key, it)| (key.clone(), it.clone())).collect(), &filter)
    };
    let mut unchanged = 0;
    for pair in states.windows(2).filter(|it| it[0].revision() != it[1].revision()) {
        let (state, revision) = (&pair[1], pair[1].revision());
        let Some(event) = last.history().get(revision) else { continue };
        let changes = projection.changes(event);
        let mut is_woken = false;
        for subject in selection.topic().subjects() {
            subject.facet.for_each_subject(last, event, &mut |it| is_woken |= it == subject.hash);
        }
        assert!(is_woken || changes.is_empty(), "{event:?}");
        let gained: Vec<_> = changes.iter().filter(|it| it.current == it.previous).collect();
        let mut mirror = expected(&pair[0]);
        assert!(gained.iter().all(|it| !mirror.contains_key(&it.key)), "sent twice");
        for change in &changes {
            mirror.remove(&change.key);
            mirror.extend(change.current.clone().map(|it| (change.key.clone(), it)));
        }
        mirror
            .retain(|key, it| key.kind != Kind::Partition || filter.matches_record(key, &it.value));
        assert_eq!(mirror, expected(state), "{worker} at {revision}");
        let ranges = selection.snapshot_ranges(state);
        assert!(expected(state).keys().all(|key| ranges.iter().any(|it| it.contains(key))));
        unchanged += gained.len();
    }
    unchanged
}

proptest! {
    #![proptest_config(crate::cases(64))]

    #[test]
    fn a_workers_stream_folds_to_its_records(steps in steps(60)) {
        let mut state = State::new(IDENTITY);
        let states: Vec<_> = steps.iter().map(|it| (it.run(&mut state), state.clone()).1).collect();
        for (key, _) in state.records_of(Kind::Worker) {
            replay(&states, &fixtures::name(&key.text()));
        }
    }
}

#[test]
fn a_grant_brings_connections_that_were_deleted_before_it_is_read() {
    let mut state = fixtures::empty_state();
    let owners = ["a", "b"].map(|name| fixtures::register_worker(&mut state, name));
    fixtures::accept(&mut state, &Command::ApplyNetwork(fixtures::chain("n", 40)));
    let mut states = vec![state.clone()];
    let grant = |index: usize| {
        let partition = fixtures::partition(&format!("n/{index}"));
        quorate_core::Grant { partition, owner: owners[index / 20].clone() }
    };
    for command in [
        Command::AssignPartitions { grants: (0..40).map(grant).collect() },
        Command::CloseSession { id: owners[0].session },
        Command::DeleteNetwork { name: fixtures::name("n") },
    ] {
        fixtures::accept(&mut state, &command);
        states.push(state.clone());
    }
    // Processes are assigned in the order of their names, so 3 of the 39 connections join both workers.
    assert_eq!(owners.map(|owner| replay(&states, &owner.worker)), [21, 21]);
}
