//! A cluster through its coordinators' Rust API: writes, reads, leadership transfers and restarts.

mod backups;
mod membership;
mod monitor;

use std::time::Duration;

use quorate_core::{Key, Kind, MemberId, Record};
use quorate_replica::outcome::{Fate, Freshness, Unanswered};
use quorate_testkit::{SimCluster, internal::simulated, put};
use tokio::time::{Instant, sleep};

use crate::common::{assert_failed_in_time, deadline, metric, restart};

/// Guarantee 1.
#[tokio::test(crate = "simulated")]
async fn a_write_through_any_member_is_read_through_every_member() {
    let cluster = SimCluster::serving(3).await;
    for (number, node) in cluster.nodes().enumerate() {
        let key = format!("key-{number}");
        let committed =
            node.coordinator().propose(put(key.clone(), "v"), deadline()).await.unwrap();
        assert!(committed.outcome.result.is_ok());
        for other in cluster.nodes() {
            let view = other.coordinator().read(Freshness::Linearizable, deadline()).await.unwrap();
            let found = view.state.get(&Key::entry(key.clone())).expect("it was acknowledged");
            assert_eq!(found.value, Record::Entry("v".into()));
            assert_eq!(found.modified, committed.outcome.revision);
        }
    }
    cluster.shutdown().await;
}

#[tokio::test(crate = "simulated")]
async fn any_member_can_transfer_leadership_to_any_other() {
    let cluster = SimCluster::serving(3).await;
    for target in [1, 2, 3, 1] {
        for asked in cluster.nodes() {
            let target = MemberId(target);
            let leads = asked.coordinator().transfer_leader(Some(target), deadline()).await;
            assert_eq!(leads, Ok(target));
        }
        let node = cluster.nodes().next().unwrap();
        node.coordinator().propose(put("k", "v"), deadline()).await.unwrap();
    }
    cluster.shutdown().await;
}

#[tokio::test(crate = "simulated")]
async fn log_entries_stay_in_memory_only_while_a_member_lacks_them() {
    const VALUE_BYTES: usize = 10_000;

    /// Writes `count` large values. Returns how many each running member keeps in memory afterwards.
    async fn cached_after(cluster: &SimCluster, count: usize) -> Vec<f64> {
        let writer = cluster.nodes().next().unwrap().coordinator();
        for _ in 0..count {
            writer.propose(put("large", vec![7; VALUE_BYTES]), deadline()).await.unwrap();
        }
        for _ in 0..5 {
            sleep(Duration::from_secs(1)).await;
            writer.propose(put("small", "v"), deadline()).await.unwrap();
        }

        let bytes = cluster.nodes().map(|node| metric(node, "quorate_storage_tail_bytes", &[]));
        bytes.map(|bytes| (bytes / VALUE_BYTES as f64).floor()).collect()
    }

    let mut cluster = SimCluster::serving(3).await;
    let first = cluster.node(1).coordinator().clone();
    first.transfer_leader(Some(MemberId(1)), deadline()).await.unwrap();
    assert_eq!(cached_after(&cluster, 100).await, [0.0; 3]);

    cluster.network().partition(&[MemberId(1), MemberId(2)], &[MemberId(3)]);
    assert_eq!(cached_after(&cluster, 20).await, [20.0, 20.0, 0.0]);

    // The next leader needs member 3 for its quorum, and must find the end of that member's log.
    cluster.crash(MemberId(1));
    cluster.network().heal();
    cluster.converge(Duration::from_secs(30)).await.unwrap();
    assert_eq!(metric(cluster.node(2), "quorate_storage_tail_misses_total", &[]), 0.0);

    restart(&mut cluster, 1).await;
    assert_eq!(cached_after(&cluster, 0).await, [0.0; 3]);
    cluster.shutdown().await;
}

/// Guarantee 2.
#[tokio::test(crate = "simulated")]
async fn proposals_and_reads_fail_without_a_quorum_and_no_data_is_lost() {
    let mut cluster = SimCluster::serving(3).await;
    let first = cluster.nodes().next().unwrap().coordinator().clone();
    first.propose(put("before", "v"), deadline()).await.unwrap();
    cluster.stop(MemberId(2)).await;
    cluster.stop(MemberId(3)).await;

    let began = Instant::now();
    let write = first.propose(put("during", "v"), deadline()).await.unwrap_err();
    assert!(matches!(write, Unanswered::Unavailable { .. }), "{write}");
    assert_failed_in_time(began);
    let began = Instant::now();
    let read = first.read(Freshness::Linearizable, deadline()).await.unwrap_err();
    assert!(matches!(read, Unanswered::Unavailable { fate: Fate::NotApplied, .. }), "{read}");
    assert_failed_in_time(began);
    let local = first.read(Freshness::Local, deadline()).await.unwrap();
    assert!(local.state.get(&Key::entry("before")).is_some());

    restart(&mut cluster, 2).await;
    restart(&mut cluster, 3).await;
    for node in cluster.nodes() {
        let view = node.coordinator().read(Freshness::Linearizable, deadline()).await.unwrap();
        assert!(view.state.get(&Key::entry("before")).is_some());
    }
    cluster.shutdown().await;
}

#[tokio::test(crate = "simulated")]
async fn a_restart_of_all_members_keeps_the_data_and_the_cluster_id() {
    let mut cluster = SimCluster::serving(3).await;
    for number in 0..50 {
        let node = cluster.nodes().nth(number % 3).unwrap();
        let committed = node.coordinator().propose(put(format!("k{number}"), "v"), deadline());
        committed.await.unwrap();
    }
    let id = cluster.nodes().next().unwrap().coordinator().cluster_id();
    for member in 1..=3 {
        cluster.stop(MemberId(member)).await;
    }
    cluster.start_stopped().await.unwrap();
    cluster.wait_until_serving().await;
    for node in cluster.nodes() {
        let view = node.coordinator().read(Freshness::Linearizable, deadline()).await.unwrap();
        let entries = view.state.records_of(Kind::Entry).count();
        assert_eq!(view.state.len(), entries + view.state.records_of(Kind::Setting).count());
        assert_eq!((entries, node.coordinator().cluster_id()), (50, id));
        assert_eq!(view.state.check(), Ok(()));
    }
    cluster.shutdown().await;
}

#[tokio::test(crate = "simulated")]
async fn a_command_too_large_for_the_log_is_refused_and_later_writes_succeed() {
    let cluster = SimCluster::serving(1).await;
    let coordinator = cluster.node(1).coordinator();
    let huge = put("k", "x".repeat(33 << 20));
    let refused = coordinator.propose(huge, deadline()).await.unwrap_err();
    assert!(matches!(refused, Unanswered::TooLarge { .. }), "{refused}");
    coordinator.propose(put("k", "v"), deadline()).await.unwrap().outcome.result.unwrap();
    cluster.shutdown().await;
}
