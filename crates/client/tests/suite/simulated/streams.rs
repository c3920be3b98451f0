//! Watches on a real cluster: restarts, snapshots and compaction (guarantees 7 to 12).

use std::collections::BTreeMap;

use quorate_client::{
    Client, ErrorKind, Reason, Start, Watch, WatchEvent, WatchOptions, entries,
    internal::filter_problem,
};
use quorate_core::{
    Filter, Kind, MemberId, Name, Record, Revision,
    fixtures::{name, partition},
};
use quorate_testkit::{
    SimCluster,
    internal::{simulated, soon},
};

pub(super) fn only_entries(start: Start) -> WatchOptions {
    let filter = Filter { kinds: vec![Kind::Entry], ..Filter::default() };
    WatchOptions { start, filter, ..WatchOptions::default() }
}

pub(super) async fn next(watch: &mut Watch) -> WatchEvent {
    soon("an event", watch.next()).await.unwrap()
}

/// Reads a watch up to the revision `until`. Returns the revisions of its changes.
pub(super) async fn follow(mut watch: Watch, until: Revision) -> Vec<Revision> {
    let mut seen = Vec::new();
    while watch.token().is_none_or(|token| token.revision < until) {
        if let WatchEvent::Changes { revision, changes, .. } = next(&mut watch).await {
            assert_eq!(changes.len(), 1);
            seen.push(revision);
        }
    }
    seen
}

#[test]
fn a_filter_that_can_never_match_is_reported() {
    let problem = |kinds: &[Kind], scope: &Filter| {
        filter_problem(&Filter { kinds: kinds.into(), ..scope.clone() })
    };
    let worker = Filter { worker: Some(name("w")), ..Filter::default() };
    let partition = Filter { partition: Some(partition("n/0")), ..Filter::default() };
    for scope in [&worker, &partition] {
        assert_eq!(problem(&[], scope), None);
        assert_eq!(problem(&[Kind::AllocationStatus, Kind::Load], scope), None);
        assert!(problem(&[Kind::Entry], scope).unwrap().starts_with("no record"));
        assert!(problem(&[Kind::Partition, Kind::Network], scope).unwrap().ends_with(": network"));
    }
    assert!(problem(&[], &Filter { network: Some(name("m")), ..partition.clone() }).is_some());
    assert!(problem(&[], &Filter { key_prefix: "m".into(), ..partition }).is_some());
}

/// Writes `count` entries sequentially. Returns their revisions.
async fn write(client: &Client, count: usize) -> Vec<Revision> {
    let mut revisions = Vec::new();
    for number in 0..count {
        let key = format!("key/{}", number % 7);
        let written = client.put(key, format!("{number}")).await;
        revisions.push(written.unwrap().revision());
    }
    revisions
}

#[tokio::test(crate = "simulated")]
async fn watches_deliver_every_change_once_and_in_order_through_a_rolling_restart() {
    let mut cluster = SimCluster::serving(3).await;
    let writer = cluster.client();
    let watchers: Vec<_> = (0..3)
        .map(|first| {
            // Each watch starts on a different coordinator.
            let client = cluster.program().client_with(|it| it.endpoints.rotate_left(first));
            client.watch(only_entries(Start::From(Revision(1))))
        })
        .collect();
    let mut written = write(&writer, 20).await;
    let last = written[19];
    let positions: Vec<_> = watchers.iter().map(Watch::position).collect();
    // 20 more writes while each coordinator is down, and 20 afterwards.
    let until = Revision(last.get() + 80);
    let following: Vec<_> =
        watchers.into_iter().map(|watch| tokio::spawn(follow(watch, until))).collect();
    for id in 1..=3 {
        for mut position in positions.clone() {
            position.wait_for(*written.last().unwrap()).await.unwrap();
        }
        cluster.stop(MemberId(id)).await;
        written.extend(write(&writer, 20).await);
        cluster.restart(MemberId(id)).await.unwrap();
    }
    written.extend(write(&writer, 20).await);
    let expected: Vec<_> = (written[0].get()..=until.get()).map(Revision).collect();
    assert_eq!(written, expected, "one revision for each write");
    for task in following {
        assert_eq!(task.await.unwrap(), expected, "every change, once and in order");
    }
}

#[tokio::test(crate = "simulated")]
async fn a_snapshot_and_the_later_changes_add_up_to_the_current_state() {
    let cluster = SimCluster::serving(3).await;
    let client = cluster.client();
    write(&client, 10).await;
    let mut watch = client.watch(only_entries(Start::Snapshot));
    let background = client.clone();
    let writing = tokio::spawn(async move { *write(&background, 60).await.last().unwrap() });
    let (mut state, mut ended) = (BTreeMap::new(), None);
    let last = loop {
        match next(&mut watch).await {
            WatchEvent::Snapshot { records, .. } => state.extend(records),
            WatchEvent::SnapshotEnd { revision } => ended = Some(revision),
            WatchEvent::Changes { revision, changes, .. } => {
                assert!(Some(revision) > ended, "changes after the snapshot");
                for change in changes {
                    state.insert(change.key, change.current.unwrap());
                }
            }
            WatchEvent::Progress { .. } | WatchEvent::Resync { .. } => {}
        }
        let passed = watch.token().map(|token| token.revision);
        if writing.is_finished() && passed >= Some(client.seen_revision()) {
            break writing.await.unwrap();
        }
    };
    assert!(watch.token().unwrap().revision >= last);
    let page = client.range(entries("")).await.unwrap().value;
    assert_eq!(page.records, state.into_iter().collect::<Vec<_>>());
}

#[tokio::test(crate = "simulated")]
async fn a_watch_from_now_delivers_later_changes_and_progress_notifications() {
    let cluster = SimCluster::serving(3).await;
    let client = cluster.client();
    let before = client.put("key", "old").await.unwrap().revision();
    let mut watch = client.watch(WatchOptions { with_previous: true, ..only_entries(Start::Now) });
    assert_eq!(next(&mut watch).await, WatchEvent::Progress { revision: before });
    let written = client.put("key", "new").await.unwrap().revision();
    let change = loop {
        match next(&mut watch).await {
            WatchEvent::Changes { revision, mut changes, .. } => {
                assert_eq!(revision, written);
                break changes.remove(0);
            }
            WatchEvent::Progress { .. } => {}
            other => panic!("{other:?}"),
        }
    };
    assert!(!change.created);
    assert_eq!(change.previous.unwrap().value, Record::Entry("old".into()));
    // A progress notification covers a change that does not match the filter.
    let setting = Name::new("range_records_max").unwrap();
    let other = client.put_setting(&setting, "500").await.unwrap().revision();
    let mut position = watch.position();
    let passed = tokio::spawn(async move { position.wait_for(other).await });
    while !matches!(next(&mut watch).await, WatchEvent::Progress { revision } if revision >= other)
    {
    }
    assert!(passed.await.unwrap().unwrap() >= other);
}

#[tokio::test(crate = "simulated")]
async fn a_compacted_start_is_an_error_or_a_resync_and_a_future_start_is_an_error() {
    let cluster = SimCluster::serving(3).await;
    let client = cluster.client();
    let setting = Name::new("history_bytes_max").unwrap();
    // Without a history, every revision is compacted immediately.
    client.put_setting(&setting, "0").await.unwrap();
    let last = *write(&client, 20).await.last().unwrap();
    let from_first = only_entries(Start::From(Revision(1)));
    let error = client.watch(from_first.clone()).next().await.unwrap_err();
    assert_eq!((error.kind(), error.reason()), (ErrorKind::Rejected, Some(Reason::Compacted)));
    assert!(error.oldest().unwrap() > Revision(1));

    let mut watch = client.watch(WatchOptions { resync: true, ..from_first });
    assert!(matches!(next(&mut watch).await, WatchEvent::Resync { .. }));
    let mut records = 0;
    loop {
        match next(&mut watch).await {
            WatchEvent::Snapshot { records: some, .. } => records += some.len(),
            WatchEvent::SnapshotEnd { revision } => {
                assert!(revision >= last);
                break;
            }
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(records, 7);
    let future = only_entries(Start::From(Revision(last.get() + 1000)));
    let error = client.watch(future).next().await.unwrap_err();
    assert_eq!(error.reason(), Some(Reason::FutureRevision));
}
