//! Watches that start again after the cluster has rejected them.

use quorate_client::{
    WatchEvent,
    internal::{LiveMirror, LiveWatch},
};
use quorate_core::{Filter, Revision};
use quorate_proto::v1::{self, watch_request::Start as Sent};
use quorate_testkit::internal::{cancelling, simulated};
use tonic::Status;

use super::snapshot;
use crate::scripted::{
    endpoints::client,
    messages::{event, message},
    server::{Coordinator, End, Step},
};

fn denied() -> End {
    End::Fail(Status::permission_denied("no role"))
}

/// A stream with the whole snapshot of one key.
fn complete(revision: u64, key: &'static str, end: End) -> Step {
    let events = vec![snapshot(revision, key), event(v1::EventType::SnapshotEnd, revision)];
    Step::Stream(vec![message(events, Some(revision))], end)
}

/// A stream that is rejected in the middle of its snapshot.
fn partial(revision: u64, key: &'static str) -> Step {
    Step::Stream(vec![message(vec![snapshot(revision, key)], None)], denied())
}

#[tokio::test(crate = "simulated")]
async fn a_rejected_live_watch_announces_its_new_snapshot_with_a_resync() {
    let coordinator = Coordinator::new([partial(3, "a"), complete(5, "b", End::Hang)]);
    let mut watch = LiveWatch::new(&client(&[coordinator.endpoint()]), Filter::default());
    let mut next = async || cancelling("an event", async || watch.next().await).await;

    for revision in [Revision(3), Revision(5)] {
        assert_eq!(next().await, WatchEvent::Resync { revision });
        assert!(matches!(next().await, WatchEvent::Snapshot { .. }));
    }
    assert_eq!(next().await, WatchEvent::SnapshotEnd { revision: Revision(5) });
    assert!(matches!(coordinator.watches()[1].start, Some(Sent::Snapshot(_))));
}

#[tokio::test(crate = "simulated")]
async fn a_rejected_live_mirror_reports_a_problem_and_keeps_its_records_until_a_whole_snapshot() {
    let steps = [complete(3, "a", denied()), partial(4, "b"), complete(5, "c", End::Hang)];
    let coordinator = Coordinator::new(steps);
    let client = client(&[coordinator.endpoint()]);
    let mut mirror = LiveMirror::open(&client, Filter::default()).await.unwrap();
    let keys = |mirror: &LiveMirror| -> Vec<String> {
        mirror.keys().map(|key| key.text().into()).collect()
    };

    mirror.next().await;
    assert!(mirror.problem().unwrap().contains("no role"));
    while mirror.revision() == Revision(3) {
        assert_eq!(keys(&mirror), ["a"]);
        mirror.next().await;
    }
    assert_eq!(keys(&mirror), ["c"]);
    assert_eq!(mirror.problem(), None);
}
