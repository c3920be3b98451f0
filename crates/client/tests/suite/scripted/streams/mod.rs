//! Watches on coordinators that break streams, redeliver events or belong to another cluster
//! (guarantees 7 to 12).

mod live;
mod pages;

use std::time::Duration;

use futures::StreamExt as _;
use quorate_client::{ErrorKind, Reason, ResumeToken, Start, Watch, WatchEvent, WatchOptions};
use quorate_core::{ClusterId, RestoreEpoch, Revision};
use quorate_proto::{ErrorDetails, v1, v1::watch_request::Start as Sent};
use quorate_testkit::internal::{simulated, soon};
use tonic::Status;

use crate::scripted::{
    endpoints::{Endpoint, client},
    messages::{event, lost, message, token},
    server::{CLUSTER, Coordinator, End, Step, header},
};

fn record(key: &'static str, revision: u64) -> v1::Record {
    v1::Record {
        key: Some(v1::Key { kind: v1::Kind::Entry.into(), key: key.into() }),
        created: revision,
        modified: revision,
        version: 1,
        value: Some(v1::record::Value::Entry("v".into())),
        ..v1::Record::default()
    }
}

fn change(revision: u64) -> v1::Event {
    let op = v1::ChangeOp::Put.into();
    let record = Some(record("k", revision));
    let changes = vec![v1::Change { op, created: true, record, previous: None }];
    v1::Event { changes, ..event(v1::EventType::Changes, revision) }
}

fn snapshot(revision: u64, key: &'static str) -> v1::Event {
    v1::Event { records: vec![record(key, 1)], ..event(v1::EventType::Snapshot, revision) }
}

fn from(revision: u64) -> WatchOptions {
    WatchOptions { start: Start::From(Revision(revision)), ..WatchOptions::default() }
}

/// Returns the next events as text: `c5` stands for the changes of revision 5.
async fn next(watch: &mut Watch, count: usize) -> Vec<String> {
    let mut events = Vec::new();
    for _ in 0..count {
        events.push(match soon("an event", watch.next()).await.unwrap() {
            WatchEvent::Changes { revision, .. } => format!("c{revision}"),
            WatchEvent::Snapshot { revision, records } => {
                format!("s{revision}:{}", String::from_utf8_lossy(&records[0].0.bytes))
            }
            WatchEvent::SnapshotEnd { revision } => format!("e{revision}"),
            WatchEvent::Progress { revision } => format!("p{revision}"),
            WatchEvent::Resync { revision } => format!("r{revision}"),
        });
    }
    events
}

#[tokio::test(crate = "simulated")]
async fn a_broken_watch_resumes_on_another_coordinator_without_a_gap_or_a_duplicate() {
    let first = Coordinator::new([Step::Stream(
        vec![message(vec![change(3), change(5)], Some(6))],
        lost(),
    )]);
    let second = Coordinator::new([Step::Stream(
        // Revision 6 was covered by the token: a coordinator must not redeliver it, but this one does.
        vec![message(vec![change(6), change(7)], Some(7)), message(vec![change(9)], None)],
        End::Hang,
    )]);
    let client = client(&[first.endpoint(), second.endpoint()]);
    let mut watch = client.watch(from(3));
    assert_eq!(next(&mut watch, 4).await, ["c3", "c5", "c7", "c9"]);
    assert_eq!(first.watches()[0].start, Some(Sent::FromRevision(3)));
    assert_eq!(second.watches()[0].start, Some(Sent::Resume(token(6))));
    assert_eq!(watch.token().unwrap().revision, Revision(9));
}

#[tokio::test(crate = "simulated")]
async fn a_watch_that_breaks_before_its_first_message_restarts_at_the_same_revision() {
    let first = Coordinator::new([Step::Stream(vec![], End::Close)]);
    let messages = vec![message(vec![change(3)], Some(3))];
    let second = Coordinator::new([Step::Stream(messages, End::Hang)]);
    let client = client(&[Endpoint::refusing(), first.endpoint(), second.endpoint()]);
    let mut watch = client.watch(from(3));
    assert_eq!(next(&mut watch, 1).await, ["c3"]);
    assert_eq!(second.watches()[0].start, Some(Sent::FromRevision(3)));
}

#[tokio::test(crate = "simulated")]
async fn the_resume_token_covers_only_events_that_the_caller_has_received() {
    let messages = vec![message(vec![change(3), change(5)], Some(8))];
    let one = Coordinator::new([Step::Stream(messages, End::Hang)]);
    let mut watch = client(&[one.endpoint()]).watch(from(1));
    assert_eq!(watch.token(), None);
    next(&mut watch, 1).await;
    let token = |revision| ResumeToken {
        cluster_id: ClusterId(CLUSTER),
        restore_epoch: RestoreEpoch(0),
        revision: Revision(revision),
    };
    assert_eq!(watch.token(), Some(token(3)));
    next(&mut watch, 1).await;
    assert_eq!(watch.token(), Some(token(8)));
}

#[tokio::test(crate = "simulated")]
async fn a_watch_from_now_resumes_from_the_revision_at_which_it_started() {
    let first = Coordinator::new([Step::Stream(vec![], lost())]);
    first.set_revision(41);
    let messages = vec![message(vec![change(42)], Some(42))];
    let second = Coordinator::new([Step::Stream(messages, End::Hang)]);
    let client = client(&[first.endpoint(), second.endpoint()]);
    let mut watch = client.watch(WatchOptions::default());
    assert_eq!(next(&mut watch, 1).await, ["c42"]);
    assert_eq!(second.watches()[0].start, Some(Sent::Resume(token(41))));
}

#[tokio::test(crate = "simulated")]
async fn an_interrupted_snapshot_restarts_after_a_resync_event() {
    let first = Coordinator::new([
        Step::Stream(vec![message(vec![snapshot(5, "a")], None)], lost()),
        Step::Stream(vec![message(vec![change(9)], Some(9))], End::Hang),
    ]);
    let second = Coordinator::new([Step::Stream(
        vec![
            message(vec![snapshot(7, "b"), event(v1::EventType::SnapshotEnd, 7)], Some(7)),
            message(vec![change(8)], Some(8)),
        ],
        lost(),
    )]);
    let client = client(&[first.endpoint(), second.endpoint()]);
    let options = WatchOptions { start: Start::Snapshot, ..WatchOptions::default() };
    let mut watch = client.watch(options);
    assert_eq!(next(&mut watch, 1).await, ["s5:a"]);
    assert_eq!(watch.token(), None, "in the middle of a snapshot");
    assert_eq!(next(&mut watch, 4).await, ["r7", "s7:b", "e7", "c8"]);
    assert_eq!(second.watches()[0].start, Some(Sent::Snapshot(true)));
    // Once the snapshot has ended, the watch resumes from there.
    assert_eq!(next(&mut watch, 1).await, ["c9"]);
    assert_eq!(first.watches()[1].start, Some(Sent::Resume(token(8))));
}

#[tokio::test(crate = "simulated")]
async fn an_interrupted_resync_restarts_its_snapshot() {
    let resync = event(v1::EventType::Resync, 90);
    let first = Coordinator::new([Step::Stream(
        vec![message(vec![resync, snapshot(90, "a")], None)],
        lost(),
    )]);
    let end = event(v1::EventType::SnapshotEnd, 95);
    let messages = vec![message(vec![end], Some(95))];
    let second = Coordinator::new([Step::Stream(messages, End::Hang)]);
    let client = client(&[first.endpoint(), second.endpoint()]);
    let mut watch = client.watch(WatchOptions { resync: true, ..from(1) });
    assert_eq!(next(&mut watch, 4).await, ["r90", "s90:a", "r95", "e95"]);
    assert!(first.watches()[0].resync);
    assert_eq!(second.watches()[0].start, Some(Sent::Snapshot(true)));
}

#[tokio::test(crate = "simulated")]
async fn compaction_ends_a_watch_and_reports_the_oldest_revision() {
    let compacted = || -> Status {
        ErrorDetails::new(Reason::Compacted, "gone").with_oldest(Revision(70)).into()
    };
    let messages = vec![message(vec![change(3)], Some(3))];
    let one = Coordinator::new([Step::Stream(messages, End::Fail(compacted()))]);
    let mut watch = client(&[one.endpoint()]).watch(from(1));
    next(&mut watch, 1).await;
    for _ in 0..2 {
        let error = watch.next().await.unwrap_err();
        assert_eq!(error.reason(), Some(Reason::Compacted));
        assert_eq!(error.oldest(), Some(Revision(70)));
        assert_eq!(error.kind(), ErrorKind::Rejected);
    }
    assert_eq!(one.watches().len(), 1, "it was not retried");
}

#[tokio::test(crate = "simulated")]
async fn a_rejected_start_ends_a_watch() {
    for reason in [Reason::FutureRevision, Reason::InvalidField, Reason::WrongCluster] {
        let status = Status::from(ErrorDetails::new(reason, "no"));
        let one = Coordinator::new([Step::Fail(status)]);
        let events: Vec<_> = client(&[one.endpoint()]).watch(from(9)).into_stream().collect().await;
        assert_eq!(events.len(), 1, "the stream ends after its error");
        assert_eq!(events[0].as_ref().unwrap_err().reason(), Some(reason));
    }
}

#[tokio::test(crate = "simulated")]
async fn a_message_from_another_cluster_ends_a_watch() {
    let mut other = message(vec![change(4)], Some(4));
    other.header = Some(v1::ResponseHeader { cluster_id: 0xc2, ..header(4) });
    let messages = vec![message(vec![change(3)], Some(3)), other];
    let one = Coordinator::new([Step::Stream(messages, End::Hang)]);
    let mut watch = client(&[one.endpoint()]).watch(from(1));
    assert_eq!(next(&mut watch, 1).await, ["c3"]);
    let error = watch.next().await.unwrap_err();
    assert_eq!(error.reason(), Some(Reason::WrongCluster));
}

#[tokio::test(crate = "simulated")]
async fn wait_for_returns_once_the_watch_has_passed_the_revision() {
    let messages = vec![
        message(vec![change(3)], Some(3)),
        message(vec![event(v1::EventType::Progress, 7)], Some(7)),
    ];
    let one = Coordinator::new([Step::Stream(messages, End::Hang)]);
    let mut watch = client(&[one.endpoint()]).watch(from(1));
    let mut position = watch.position();
    assert_eq!(position.revision(), Revision(0));
    let waiting = tokio::spawn(async move {
        let passed = position.wait_for(Revision(6)).await;
        (passed, position)
    });
    assert_eq!(next(&mut watch, 2).await, ["c3", "p7"]);
    let (passed, mut position) = waiting.await.unwrap();
    assert_eq!(passed.unwrap(), Revision(7));
    drop(watch);
    position.wait_for(Revision(8)).await.unwrap_err();
}

#[tokio::test(crate = "simulated")]
async fn cancelling_next_loses_no_event() {
    let messages = || vec![message(vec![change(3), change(4)], Some(4))];
    let one = Coordinator::new((0..50).map(|_| Step::Stream(messages(), End::Hang)));
    let mut watch = client(&[one.endpoint()]).watch(from(1));
    // The limit doubles, so that `next` is cancelled at each stage of opening the stream.
    let (mut events, mut limit) = (Vec::new(), Duration::from_micros(10));
    while events.len() < 2 {
        if let Ok(event) = tokio::time::timeout(limit, watch.next()).await {
            events.push(event.unwrap().revision().get());
        }
        limit = (limit * 2).min(Duration::from_secs(5));
    }
    assert_eq!(events, [3, 4]);
    assert_eq!(watch.token().unwrap().revision, Revision(4));
}

#[tokio::test(crate = "simulated")]
async fn a_watch_fails_after_give_up_after_and_the_next_call_retries() {
    let options = WatchOptions { give_up_after: Some(Duration::from_millis(100)), ..from(1) };
    let mut watch = client(&[Endpoint::refusing()]).watch(options);
    let error = watch.next().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unavailable);
    let error = watch.next().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unavailable, "it was retried");
}

#[tokio::test(crate = "simulated")]
async fn a_watch_fails_over_from_a_coordinator_at_its_stream_limit() {
    let full =
        ErrorDetails::new(Reason::LimitExceeded, "full").with_code(tonic::Code::ResourceExhausted);
    let first = Coordinator::new([Step::Fail(full.into())]);
    let messages = vec![message(vec![change(3)], Some(3))];
    let second = Coordinator::new([Step::Stream(messages, End::Hang)]);
    let client = client(&[first.endpoint(), second.endpoint()]);
    assert_eq!(next(&mut client.watch(from(1)), 1).await, ["c3"]);
}

#[tokio::test(crate = "simulated")]
async fn a_watch_tries_the_others_before_it_gives_up_on_a_frozen_coordinator() {
    let sends =
        |at| Coordinator::new([Step::Stream(vec![message(vec![change(at)], Some(at))], End::Hang)]);
    let (first, second) = (sends(3), sends(4));
    let options = WatchOptions { give_up_after: Some(Duration::from_secs(1)), ..from(1) };
    let mut watch = client(&[first.endpoint(), second.endpoint()]).watch(options);
    assert_eq!(next(&mut watch, 2).await, ["c3", "c4"]);
}
