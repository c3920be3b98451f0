//! Messages that every gRPC client accepts.

use quorate_core::{Filter, Revision};
use quorate_proto::convert::WatchEvent;

use super::{Level, Log, Received, Selection, delete, groups, put, stream_filter};
use crate::watch::{
    cursor::{Cursor, OnLoss, Step},
    scan::StreamFilter,
};

/// What clients accept unless told otherwise.
const DEFAULT: usize = 4 << 20;
const MIB: usize = 1 << 20;

/// Five entries of a mebibyte, which the sixth revision deletes.
fn log() -> Log {
    let mut log = Log::new();
    for number in 0..5 {
        log.put(&format!("k{number}"), &"x".repeat(MIB));
    }
    log.run(vec![delete("k")]);
    log
}

/// The message about the deletes, and its size.
fn deletes(log: &Log, stream_filter: StreamFilter) -> (WatchEvent, usize) {
    let mut cursor = Cursor::follow(groups().join(stream_filter), OnLoss::End, Revision(6));
    let Step::Send(frame) = cursor.step(&log.view()) else { panic!("there is a revision") };
    let mut received = Received::default();
    received.take(&frame);
    (received.events.remove(0), frame.bytes.len())
}

#[test]
fn a_revision_too_large_for_the_caller_goes_without_the_records_before() {
    let log = log();
    for (accepted, left_out) in [(0, true), (DEFAULT + MIB, true), (64 * MIB, false)] {
        let (event, size) = deletes(
            &log,
            StreamFilter::new(Selection::new(Filter::default(), Level::NEWEST), true, accepted),
        );
        let WatchEvent::Changes { changes, previous_left_out, .. } = event else {
            panic!("{event:?}")
        };
        assert_eq!(previous_left_out, left_out);
        assert_eq!(changes.len(), 5);
        assert!(changes.iter().all(|change| change.previous.is_none() == left_out));
        assert!(size <= accepted.max(DEFAULT), "{size}");
    }
    let (event, _) = deletes(&log, stream_filter(Filter::default()));
    assert!(matches!(event, WatchEvent::Changes { previous_left_out: false, .. }));
}

#[test]
fn what_fits_alone_is_not_put_together_with_others() {
    let mut log = Log::new();
    let sizes = [MIB, 100, MIB, 100_000, 100_000, MIB, MIB];
    for (number, size) in sizes.into_iter().enumerate() {
        log.put(&format!("k{number}"), &"x".repeat(size));
    }
    let large = (0..4).map(|number| put(&format!("l{number}"), &"x".repeat(MIB - 100)));
    log.run(large.collect());
    let (groups, view) = (groups(), log.view());
    let stream_filter = stream_filter(Filter::default());
    let follow = Cursor::follow(groups.join(stream_filter.clone()), OnLoss::End, Revision(1));
    let snapshot = Cursor::snapshot(groups.join(stream_filter), OnLoss::End, view.clone());
    for mut cursor in [follow, snapshot] {
        loop {
            match cursor.step(&view) {
                Step::Send(frame) => assert!(frame.bytes.len() <= DEFAULT, "{}", frame.bytes.len()),
                Step::Again => {}
                Step::Idle => break,
                other => panic!("{other:?}"),
            }
        }
    }
}
