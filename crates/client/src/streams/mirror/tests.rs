//! The mirror shows only complete states, and its reports add up to them.

use proptest::{
    collection::{btree_map, vec},
    prelude::*,
    test_runner::RngSeed,
};
use quorate_core::Revision;
use quorate_proto::convert::WatchedChange;

use super::*;

const AT: Revision = Revision(1);
const END: WatchEvent = WatchEvent::SnapshotEnd { revision: AT };

fn key(number: u8) -> Key {
    Key::entry(number.to_string())
}

fn entry(value: u8) -> Record {
    Record::Entry(["0", "1", "2", "3"][usize::from(value)].into())
}

fn versioned(value: u8) -> Arc<Versioned<Record>> {
    Arc::new(Versioned { created: AT, modified: AT, version: 1, value: entry(value) })
}

fn part(pairs: &[(u8, u8)]) -> WatchEvent {
    let records = pairs.iter().map(|&(number, value)| (key(number), versioned(value))).collect();
    WatchEvent::Snapshot { revision: AT, records }
}

fn changes(writes: &[(u8, Option<u8>)]) -> WatchEvent {
    let change = |&(number, value): &(u8, Option<u8>)| {
        let (key, current) = (key(number), value.map(versioned));
        WatchedChange { key, current, created: false, previous: None }
    };
    let (changes, origin) = (writes.iter().map(change).collect(), Default::default());
    WatchEvent::Changes { revision: AT, changes, origin, time_ms: 0, previous_left_out: false }
}

#[test]
fn a_new_snapshot_reports_added_and_changed_keys_and_then_deleted_ones() {
    let (mut mirror, mut reported) = (Mirror::default(), Vec::new());
    for event in [part(&[(1, 0), (2, 0), (3, 0)]), END, part(&[(2, 1), (3, 0), (4, 1)])] {
        mirror.apply(event, |_, _, _| {});
    }
    mirror.apply(END, |key, old, new| reported.push((key.clone(), old.cloned(), new.cloned())));
    let expected = [(2, Some(0), Some(1)), (4, None, Some(1)), (1, Some(0), None)];
    assert_eq!(reported, expected.map(|(it, old, new)| (key(it), old.map(entry), new.map(entry))));
}

#[test]
fn rejected_records_are_not_retained() {
    let mut mirror = Mirror::default();
    for event in [part(&[(1, 0), (2, 0), (3, 3)]), END, changes(&[(2, Some(3))])] {
        mirror.apply_filtered(event, |record| *record != entry(3), |_, _, _| {});
    }
    assert_eq!(Vec::from_iter(mirror.records().keys()), [&key(1)]);
}

/// A mirror, and a second copy that is built only from its reports.
#[derive(Default)]
struct Consumer {
    mirror: Mirror,
    copy: BTreeMap<Key, Record>,
}

impl Consumer {
    /// Applies an event, and checks that both copies then equal `state`.
    fn apply(&mut self, event: WatchEvent, state: &BTreeMap<u8, u8>) -> Option<Update> {
        let update = self.mirror.apply(event, |key, before, after| {
            assert_eq!(self.copy.remove(key).as_ref(), before);
            self.copy.extend(after.map(|after| (key.clone(), after.clone())));
        });
        let records: Records = state.iter().map(|(k, v)| (key(*k), versioned(*v))).collect();
        assert_eq!(self.mirror.records(), &records);
        assert!(self.copy.iter().eq(records.iter().map(|(key, it)| (key, &it.value))));
        update
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    /// Each round is an interrupted snapshot, a complete one, and some revisions of changes.
    #[test]
    fn only_complete_states_are_visible(rounds in vec((
        vec((0..8_u8, 0..3_u8), 0..4),
        btree_map(0..8_u8, 0..3_u8, 0..6),
        vec(vec((0..8_u8, prop::option::of(0..3_u8)), 1..4), 0..4),
    ), 1..5)) {
        let (mut consumer, mut state) = (Consumer::default(), BTreeMap::new());
        for (interrupted, snapshot, revisions) in rounds {
            let mut events = vec![part(&interrupted), WatchEvent::Resync { revision: AT }];
            events.extend(Vec::from_iter(snapshot.clone()).chunks(2).map(part));
            events.push(WatchEvent::Progress { revision: AT });
            for event in events {
                prop_assert_eq!(consumer.apply(event, &state), None);
            }
            state = snapshot;
            prop_assert_eq!(consumer.apply(END, &state), Some(Update::Snapshot));
            for writes in revisions {
                for &(number, value) in &writes {
                    state.remove(&number);
                    state.extend(value.map(|value| (number, value)));
                }
                prop_assert_eq!(consumer.apply(changes(&writes), &state), Some(Update::Changes));
            }
        }
    }
}
