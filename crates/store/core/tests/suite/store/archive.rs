//! The history of ownership outlives key traffic, within its share.

use quorate_core::{
    Change, Command, Filter, Grant, Key, Kind, Level, Record, Revision, State, Transaction,
    fixtures::{accept, chain, empty_state, partition, put, register_worker},
    internal::watch::{Projection, Selection},
};

use crate::{
    keys::{
        expiry::{put_entry, run},
        large_deletes::set,
    },
    store::checkpoint::Pieces,
};

/// Far below the default, so that few puts fill it.
const HISTORY_BYTES: u64 = 800_000;

fn state(level: u8, partitions: u32) -> State {
    let mut state = empty_state();
    accept(&mut state, &Command::RaiseLevel { to: Level::new(level) });
    set(&mut state, "history_bytes_max", &HISTORY_BYTES.to_string());
    accept(&mut state, &Command::ApplyNetwork(chain("n", partitions)));
    state
}

/// Grants every other partition to a new session, and ends it. Returns the changes of partitions.
fn fail_over(state: &mut State, partitions: u32) -> Vec<(Revision, Change)> {
    let owner = register_worker(state, "w");
    let from = state.revision();
    let grant = |it| Grant { partition: partition(&format!("n/{it}")), owner: owner.clone() };
    let grants = (0..partitions).step_by(2).map(grant).collect();
    accept(state, &Command::AssignPartitions { grants });
    accept(state, &Command::CloseSession { id: owner.session });
    watched(state, Kind::Partition, from).unwrap()
}

fn write_keys(state: &mut State, count: u32) {
    for _ in 0..count {
        accept(state, &put(Key::entry("k"), Record::Entry(vec![0; 20_000].into())));
    }
}

/// Returns what a watch gets, or `None` if it is compacted.
fn watched(state: &State, kind: Kind, from: Revision) -> Option<Vec<(Revision, Change)>> {
    let selection =
        Selection::new(Filter { kinds: vec![kind], ..Filter::default() }, Level::NEWEST);
    let projection = Projection::new(&selection, state);
    let changes = state.history().from(from).flat_map(|event| {
        projection.changes(event).into_iter().map(|it| (event.revision, it.into_owned()))
    });
    selection.can_start_at(from, state).then(|| changes.collect())
}

#[test]
fn from_level_11_a_failover_outlives_key_traffic_but_not_the_age_limit() {
    for level in [10, 11] {
        let mut state = state(level, 4);
        let changes = fail_over(&mut state, 4);
        let from = changes[0].0;
        write_keys(&mut state, 50);
        assert_eq!(watched(&state, Kind::Partition, from), (level == 11).then_some(changes));
        assert_eq!(watched(&state, Kind::Entry, from), None);

        run(&mut state, 3_700_000, &Command::Transaction(Transaction::default())).unwrap();
        assert_eq!(watched(&state, Kind::Partition, from), None);
    }
}

#[test]
fn batches_of_keys_make_no_gap_of_a_large_failover() {
    let mut state = state(11, 200);
    write_keys(&mut state, 30);
    let changes = fail_over(&mut state, 200);
    for _ in 0..20 {
        let puts = ["a", "b"].map(|key| put_entry(key, vec![0; 20_000].into()));
        let batch = Transaction { success: puts.into(), ..Transaction::default() };
        accept(&mut state, &Command::Transaction(batch));
        assert!(watched(&state, Kind::Entry, state.revision()).is_some());
    }
    assert_eq!(watched(&state, Kind::Partition, changes[0].0), Some(changes));
}

#[test]
fn a_full_archive_is_exact_and_leaves_three_quarters_to_keys() {
    let mut state = state(11, 20);
    let mut all = Vec::new();
    for round in 0..40 {
        all.extend(fail_over(&mut state, 20));
        let mut restarted = Pieces::of(&state).build_at(state.level()).unwrap();
        write_keys(&mut state, round % 7);
        write_keys(&mut restarted, round % 7);
        assert_eq!(state.hash(), restarted.hash());
        assert_eq!(state.check(), Ok(()));
    }
    write_keys(&mut state, 30);

    let mut kept = 0;
    for from in (all[0].0.0..state.revision().0).map(Revision) {
        if let Some(seen) = watched(&state, Kind::Partition, from) {
            assert!(seen.iter().eq(all.iter().filter(|it| it.0 >= from)), "from {from}");
            kept = kept.max(seen.len());
        }
    }
    assert!((200..all.len()).contains(&kept), "{kept} of {}", all.len());
    // A put counts with its old and its new value.
    assert!(state.history().len() as u64 >= HISTORY_BYTES * 3 / 4 / 41_000);
    assert!(state.history().bytes() <= HISTORY_BYTES);
}
