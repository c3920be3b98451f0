//! What is shown adds up to the list.

use std::sync::Arc;

use quorate_client::WatchedChange;
use quorate_core::{
    Entry, Name, Owner, Partition, PartitionId, PartitionState, Resources, Revision, SessionId,
    Versioned, Worker, WorkerState,
};

use super::*;
use crate::output::table::cells;

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

fn versioned(value: Record) -> Arc<Versioned<Record>> {
    Arc::new(Versioned { created: Revision(1), modified: Revision(1), version: 1, value })
}

fn write<L: RecordList>(followed: &mut ShownList<L>, key: &Key, value: Option<Record>) {
    let (key, current) = (key.clone(), value.map(versioned));
    let changes = vec![WatchedChange { key, current, created: false, previous: None }];
    let (revision, origin, time_ms) = (Revision(1), Default::default(), 0);
    followed.apply(WatchEvent::Changes {
        revision,
        changes,
        origin,
        time_ms,
        previous_left_out: false,
    });
}

fn put<L: RecordList>(followed: &mut ShownList<L>, key: &Key, value: Record) {
    write(followed, key, Some(value));
}

fn shown<L: RecordList>(followed: &mut ShownList<L>) -> Vec<(Mark, Vec<String>)>
where
    L::Row: Clone,
{
    followed.differing().into_iter().map(|(mark, row)| (mark, cells(&row))).collect()
}

#[test]
fn rows_come_change_and_go_and_stay_silent_when_they_are_the_same() {
    let mut followed = ShownList::new(Entries { prefix: String::new(), keys_only: false });
    let key = Key::entry("k");
    put(&mut followed, &key, Record::Entry("1".into()));
    assert_eq!(shown(&mut followed)[0].0, Mark::New);
    put(&mut followed, &key, Record::Entry("1".into()));
    assert_eq!(shown(&mut followed), [], "the same again");
    put(&mut followed, &key, Record::Entry("2".into()));
    let changed = shown(&mut followed);
    assert_eq!((changed[0].0, changed[0].1[4].as_str()), (Mark::Changed, "2"));
    write(&mut followed, &key, None);
    assert_eq!(shown(&mut followed)[0].0, Mark::Gone);
    put(&mut followed, &key, Record::Entry(Entry::from("3")));
    write(&mut followed, &key, None);
    assert_eq!(shown(&mut followed), [], "it was never seen");
}

#[test]
fn a_new_snapshot_shows_the_difference_only() {
    let mut followed = ShownList::new(Entries { prefix: String::new(), keys_only: true });
    for key in ["a", "b"] {
        put(&mut followed, &Key::entry(key), Record::Entry("1".into()));
    }
    assert_eq!(shown(&mut followed).len(), 2);
    let records = ["b", "c"].map(|key| (Key::entry(key), versioned(Record::Entry("1".into()))));
    let revision = Revision(2);
    assert!(!followed.apply(WatchEvent::Snapshot { revision, records: records.into() }));
    assert!(followed.apply(WatchEvent::SnapshotEnd { revision }));
    let marks: Vec<_> =
        shown(&mut followed).into_iter().map(|(mark, row)| (mark, row[0].clone())).collect();
    assert_eq!(marks, [(Mark::Gone, "a".to_owned()), (Mark::New, "c".to_owned())]);
}

#[test]
fn a_workers_row_follows_what_it_owns() {
    let session = SessionId::default();
    let mut followed = ShownList::new(Workers::default());
    let worker = Worker {
        address: "w:1".into(),
        capacity: Resources::default(),
        labels: BTreeMap::new(),
        state: WorkerState::Active,
        session: Some(session),
    };
    put(&mut followed, &Key::worker(&name("w")), Record::Worker(Arc::new(worker)));
    assert_eq!(shown(&mut followed).len(), 1);
    let partition = |owner| Partition {
        processes: Vec::new(),
        demand: Resources::default(),
        load_ppm: 0,
        owner,
        epoch: None,
        state: PartitionState::Assigned,
        target: None,
        requires: BTreeMap::new(),
        apart: BTreeSet::new(),
    };
    let key = Key::partition(&PartitionId::new(name("net"), 0));
    let owner = Some(Owner { worker: name("w"), session });
    put(&mut followed, &key, Record::Partition(Arc::new(partition(owner))));
    let row = shown(&mut followed);
    assert_eq!((row[0].0, row[0].1[3].as_str()), (Mark::Changed, "1"));
    put(&mut followed, &key, Record::Partition(Arc::new(partition(None))));
    assert_eq!(shown(&mut followed)[0].1[3], "0");
}
