//! Where a watch may start, and how it ends: guarantees 9, 10 and 11.

use quorate_core::{Filter, MemberId, RestoreEpoch, Revision};
use quorate_proto::{
    Reason,
    convert::{ResumeToken, Start, WatchEvent, WatchSpec},
};
use quorate_testkit::{SimCluster, internal::simulated};
use tokio::time::Instant;
use tonic::Code;

use crate::{
    clients::{Clients, Story, assert_error},
    common::{assert_failed_in_time, deadline, metric, restart},
};

/// Guarantee 9, also on a coordinator that lags.
#[tokio::test(crate = "simulated")]
async fn a_watch_can_start_at_the_next_revision_but_not_later() {
    let cluster = SimCluster::serving(3).await;
    let clients = Clients::all(&cluster);
    for number in 0..40 {
        // The reader may not have applied the write yet: it must wait, not refuse.
        let wrote = clients[number % 3].put("k", &number.to_string()).await.unwrap();
        let reader = &clients[(number + 1) % 3];
        let mut stream = reader.watch_from(wrote.next()).await.unwrap();
        let next = clients[number % 3].put("k", "next").await.unwrap();
        let story = stream.story(next).await;
        assert_eq!(story.iter().map(|(revision, _)| *revision).collect::<Vec<_>>(), [next]);

        let beyond =
            reader.watch_from(next.next().next()).await.err().expect("it is in the future");
        let details = assert_error(&beyond, Code::OutOfRange, Reason::FutureRevision);
        assert_eq!(details.field, "from_revision");
    }
    cluster.shutdown().await;
}

/// Guarantee 9.
#[tokio::test(crate = "simulated")]
async fn a_watch_from_now_starts_after_every_acknowledged_write() {
    let cluster = SimCluster::serving(3).await;
    let clients = Clients::all(&cluster);
    for number in 0..30 {
        let before = clients[number % 3].put("before", &number.to_string()).await.unwrap();
        let reader = &clients[(number + 1) % 3];
        let mut stream = reader.watch(WatchSpec::default()).await.unwrap();
        let after = clients[(number + 2) % 3].put("after", "v").await.unwrap();
        let story = stream.story(after).await;
        let revisions: Vec<_> = story.iter().map(|(revision, _)| *revision).collect();
        assert_eq!(revisions, [after], "not {before}");
    }
    cluster.shutdown().await;
}

/// Guarantees 2 and 9.
#[tokio::test(crate = "simulated")]
async fn watches_end_when_the_quorum_is_lost() {
    let mut cluster = SimCluster::serving(3).await;
    let clients = Clients::of(&cluster, 1);
    let written = clients.put("k", "v").await.unwrap();
    let mut stream = clients.watch_from(written).await.unwrap();
    assert!(matches!(stream.next().await.unwrap(), WatchEvent::Changes { .. }));
    cluster.stop(MemberId(2)).await;
    cluster.stop(MemberId(3)).await;
    let began = Instant::now();
    assert_error(&stream.end().await, Code::Unavailable, Reason::NoQuorum);
    assert_failed_in_time(began);
    let refused = clients.watch_from(written).await.err().expect("there is no majority");
    assert_error(&refused, Code::Unavailable, Reason::NoQuorum);

    restart(&mut cluster, 2).await;
    let mut again = clients.watch_from(written).await.unwrap();
    assert_eq!(again.story(written).await.len(), 1, "watches start again with the quorum");
    cluster.shutdown().await;
}

/// Guarantee 9.
#[tokio::test(crate = "simulated")]
async fn a_leader_change_ends_no_watch() {
    let cluster = SimCluster::serving(3).await;
    let clients = Clients::all(&cluster);
    let mut streams = Vec::new();
    for one in &clients {
        streams.push(one.watch(WatchSpec::default()).await.unwrap());
    }
    let mut last = Revision(0);
    for target in [2, 3, 1] {
        let leads =
            cluster.node(1).coordinator().transfer_leader(Some(MemberId(target)), deadline());
        assert_eq!(leads.await, Ok(MemberId(target)));
        last = clients[0].put("k", "v").await.unwrap();
    }
    for stream in &mut streams {
        assert_eq!(stream.story(last).await.len(), 3, "every write, on the stream it began with");
    }
    cluster.shutdown().await;
}

/// Guarantee 9: there is never a silent gap.
#[tokio::test(crate = "simulated")]
async fn a_watcher_that_falls_behind_the_history_gets_compacted_or_a_resync() {
    let cluster = SimCluster::serving(3).await;
    let clients = Clients::all(&cluster);
    let writer = &clients[0];
    // The default history would take 64 MiB of writes to overrun.
    writer.set("history_bytes_max", 200_000).await;
    // These two are not read while more is written than the history and the flow-control window hold.
    let mut ends = clients[1].watch_from(Revision(1)).await.unwrap();
    let resync = WatchSpec {
        start: Start::From(Revision(1)),
        filter: Filter { key_prefix: "k".into(), ..Filter::default() },
        resync: true,
        ..WatchSpec::default()
    };
    let mut resyncs = clients[2].watch(resync).await.unwrap();
    let mut last = Revision(0);
    for number in 0..60 {
        last = writer.put(&format!("k{}", number % 5), &"x".repeat(100_000)).await.unwrap();
    }

    let mut next = Revision(1);
    let end = loop {
        match ends.next().await {
            Ok(WatchEvent::Changes { revision, .. }) => {
                assert_eq!(revision, next, "what comes before the end has no gap");
                next = revision.next();
            }
            Ok(WatchEvent::Progress { .. }) => {}
            Ok(other) => panic!("{other:?}"),
            Err(end) => break end,
        }
    };
    let reported = assert_error(&end, Code::OutOfRange, Reason::Compacted).oldest.unwrap();
    assert!(next < reported && reported <= last);
    // The stream may have ended while writing went on, so the reported revision may be compacted too.
    let oldest = clients[1].oldest_at(last).await;
    assert!(reported <= oldest);
    let mut from_oldest = clients[1].watch_from(oldest).await.unwrap();
    assert_eq!(from_oldest.story(last).await.first().unwrap().0, oldest);

    let (mut announced, mut end, mut records) = (0, None, 0);
    while end != Some(last) {
        match resyncs.next().await.unwrap() {
            WatchEvent::Resync { .. } => (announced, end, records) = (announced + 1, None, 0),
            WatchEvent::Snapshot { records: some, .. } => records += some.len(),
            WatchEvent::SnapshotEnd { revision } => end = Some(revision),
            WatchEvent::Changes { revision, .. } | WatchEvent::Progress { revision } => {
                if let Some(at) = &mut end {
                    assert!(revision <= at.next());
                    *at = revision;
                }
            }
        }
    }
    assert!(announced >= 1, "never a silent jump");
    assert_eq!(records, 5);
    cluster.shutdown().await;
}

/// Guarantee 7.
#[tokio::test(crate = "simulated")]
async fn a_watch_that_missed_nothing_resumes_from_a_compacted_revision() {
    let cluster = SimCluster::serving(3).await;
    let clients = Clients::all(&cluster);
    // Compacts each revision as soon as there is a newer one.
    clients[0].set("history_bytes_max", 0).await;
    clients[0].put("deleted/a", "v").await.unwrap();
    let from = clients[0].put("quiet/a", "v").await.unwrap().next();
    clients[0].delete("deleted/").await.unwrap();
    clients[0].put("changed/a", "v").await.unwrap();
    clients[0].put("other", "v").await.unwrap();
    clients[0].set("history_bytes_max", 1 << 20).await;
    let last = clients[0].put("quiet/a", "w").await.unwrap();
    let spec = |prefix: &'static str| {
        let filter = Filter { key_prefix: prefix.into(), ..Filter::default() };
        WatchSpec { start: Start::From(from), filter, ..WatchSpec::default() }
    };
    for one in &clients {
        one.revision().await;
        for prefix in ["deleted/", "changed/"] {
            let refused = one.watch(spec(prefix)).await.err().expect(prefix);
            assert_error(&refused, Code::OutOfRange, Reason::Compacted);
        }
        let story = one.watch(spec("quiet/")).await.unwrap().story(last).await;
        assert_eq!(story.iter().map(|(revision, _)| *revision).collect::<Vec<_>>(), [last]);
    }
    cluster.shutdown().await;
}

/// Guarantee 9.
#[tokio::test(crate = "simulated")]
async fn a_start_at_a_compacted_revision_is_refused_or_resynced() {
    let cluster = SimCluster::serving(3).await;
    let clients = Clients::all(&cluster);
    clients[0].put("k", "v").await.unwrap();
    // Compacts each revision as soon as there is a newer one.
    clients[0].set("history_bytes_max", 0).await;
    let last = clients[0].put("k", "w").await.unwrap();
    for one in &clients {
        one.revision().await;
        let refused = one.watch_from(Revision(1)).await.err().expect("it is compacted");
        let details = assert_error(&refused, Code::OutOfRange, Reason::Compacted);
        assert_eq!(details.oldest, Some(last));
        let spec =
            WatchSpec { start: Start::From(Revision(1)), resync: true, ..WatchSpec::default() };
        let mut stream = one.watch(spec).await.unwrap();
        assert_eq!(stream.next().await.unwrap(), WatchEvent::Resync { revision: last });
        assert!(matches!(stream.next().await.unwrap(), WatchEvent::Snapshot { .. }));
        assert_eq!(stream.next().await.unwrap(), WatchEvent::SnapshotEnd { revision: last });
    }
    cluster.shutdown().await;
}

/// Guarantee 10.
#[tokio::test(crate = "simulated")]
async fn resume_tokens_of_another_cluster_or_restore_epoch_are_refused() {
    let cluster = SimCluster::serving(3).await;
    let clients = Clients::all(&cluster);
    let last = clients[0].put("k", "v").await.unwrap();
    let mut stream = clients[0].watch_from(Revision(1)).await.unwrap();
    stream.story(last).await;
    let token = stream.resume.unwrap();
    assert_eq!(token.cluster_id, cluster.node(1).coordinator().cluster_id());
    let epoch = token.restore_epoch.get();
    let wrong = [
        ResumeToken { cluster_id: quorate_core::ClusterId(token.cluster_id.get() ^ 1), ..token },
        ResumeToken { restore_epoch: RestoreEpoch(epoch + 1), ..token },
    ];
    for one in &clients {
        one.revision().await;
        let resume = |token| WatchSpec { start: Start::Resume(token), ..WatchSpec::default() };
        one.watch(resume(token)).await.unwrap();
        for wrong in wrong {
            let refused = one.watch(resume(wrong)).await.err().expect("it is not of this cluster");
            assert_error(&refused, Code::FailedPrecondition, Reason::WrongCluster);
        }
    }
    cluster.shutdown().await;
}

/// Guarantee 11.
#[tokio::test(crate = "simulated")]
async fn a_watch_resumes_without_a_gap_after_a_checkpoint_install() {
    // By default, a member must lag by tens of thousands of entries to need a checkpoint.
    let mut cluster = SimCluster::serving_with(3, |server| {
        server.raft.checkpoint_entries = 20;
        server.raft.kept_entries = 5;
        server.raft.purge_entries = 1;
    })
    .await;
    let writer = Clients::of(&cluster, 1);
    let (mut story, mut last, mut token) = (Story::new(), Revision(0), None);
    for round in 0.. {
        last = writer.put("round", &round.to_string()).await.unwrap();
        let reader = Clients::of(&cluster, 3);
        let start = token.map_or(Start::From(Revision(1)), Start::Resume);
        let mut stream = reader.watch(WatchSpec { start, ..WatchSpec::default() }).await.unwrap();
        story.extend(stream.story(last).await);
        token = stream.resume;
        drop((stream, reader));
        let has_installed = metric(cluster.node(3), "quorate_storage_installs_total", &[]) > 0.0;
        assert_eq!(has_installed, round > 0, "the log was purged while member 3 was down");
        if round == 2 {
            break;
        }
        cluster.stop(MemberId(3)).await;
        for number in 0..60 {
            writer.put(&format!("k{number}"), "v").await.unwrap();
        }
        restart(&mut cluster, 3).await;
    }
    let revisions: Vec<u64> = story.iter().map(|(revision, _)| revision.get()).collect();
    assert_eq!(revisions, (1..=last.get()).collect::<Vec<_>>(), "no silent jump");
    cluster.shutdown().await;
}
