//! Streams that leave out the partitions of other sets.

use quorate_core::{Command, Filter, Name, Revision, SetCommand, ShardSetOptions, Stamp, apply};

use super::{Log, Received, drain, groups, stream_filter};
use crate::watch::{
    cursor::{Cursor, OnLoss},
    scan::StreamFilter,
};

#[test]
fn a_stream_for_the_partitions_of_one_set_has_those_and_all_other_kinds() {
    let mut log = Log::new();
    for set in ["a", "a-1"] {
        let name = Name::new(set).unwrap();
        let create =
            SetCommand::Create { name, count: Some(1), options: ShardSetOptions::default() };
        let mut state = log.state().clone();
        log.events.extend(apply(&mut state, Stamp::at(0), &Command::Set(create)).event);
        log.states.push(state);
    }
    log.put("key", "value");

    // The streams stay open, so that they would share their messages if they were in one group.
    let groups = groups();
    let mut cursors = [None, Some("a"), Some("a-1")].map(|set| {
        let partitions_of = set.map(|set| Name::new(set).unwrap());
        let filter = StreamFilter { partitions_of, ..stream_filter(Filter::default()) };
        Cursor::follow(groups.join(filter), OnLoss::End, Revision(1))
    });
    let keys = cursors.each_mut().map(|cursor| {
        let mut received = Received::default();
        assert_eq!(drain(cursor, &log.view(), &mut received), None);
        let changes = received.told().into_iter().flat_map(|told| told.changes);
        let mut keys: Vec<String> = changes.map(|(key, ..)| key.text().into_owned()).collect();
        keys.sort();
        keys.join(" ")
    });
    assert_eq!(keys, ["a a-1 a-1/0 a/0 key", "a a-1 a/0 key", "a a-1 a-1/0 key"]);
}
