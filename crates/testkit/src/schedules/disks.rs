//! A leader steps down for a slow disk only if the others could elect a better one.

use std::time::Duration;

use futures::future::join_all;
use quorate_client::SessionOptions;
use quorate_core::MemberId;
use tokio::time::{Instant, sleep};

use super::{MS, SECOND, is_ready, serves_within, start, term, write};
use crate::{Conditions, SimCluster};

const BROWNOUT: Duration = Duration::from_secs(40);

/// Writes through each member until `end`.
async fn keep_writing(cluster: &SimCluster, end: Instant) {
    let writers = cluster.members().map(|id| async move {
        while Instant::now() < end {
            write(cluster, id, 1, 10 * SECOND).await;
            sleep(200 * MS).await;
        }
    });
    join_all(writers).await;
}

/// Slows the disks, the leader's first, and checks that the leader stays, is always ready, and keeps a lock.
async fn assert_lock_survives(fsyncs_ms: &[u32]) {
    let (cluster, leader, others) = start(fsyncs_ms.len() as u64, 6).await;
    let before = term(&cluster, leader);
    // The timeout of the real transport, which outlasts a disk test.
    cluster.network().set_conditions(Conditions { call_max: 1_200 * MS, ..Conditions::default() });
    let session = cluster.client().open_session(SessionOptions::new(10 * SECOND)).await.unwrap();
    let lock = session.lock_at("job").await.unwrap();

    let members: Vec<MemberId> = [leader].into_iter().chain(others).collect();
    for (id, fsync_ms) in members.iter().zip(fsyncs_ms) {
        cluster.slow_disk(*id, *fsync_ms * MS).unwrap();
    }
    let end = Instant::now() + BROWNOUT;
    let probing = async {
        while Instant::now() < end {
            assert!(is_ready(&cluster, leader), "{fsyncs_ms:?}");
            sleep(100 * MS).await;
        }
    };
    tokio::join!(keep_writing(&cluster, end), probing);
    assert!(lock.is_held(), "{fsyncs_ms:?}");
    assert!(members.iter().all(|id| term(&cluster, *id) == before), "{fsyncs_ms:?}");

    cluster.mend_disks();
    serves_within(&cluster, &members, 60 * SECOND).await;
    assert!(lock.is_held(), "after the recovery from {fsyncs_ms:?}");
    cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_lock_survives_fsyncs_of_four_seconds_on_all_members() {
    assert_lock_survives(&[4_000; 3]).await;
}

#[tokio::test(start_paused = true)]
async fn a_lock_survives_while_all_disks_hang() {
    assert_lock_survives(&[55_000; 3]).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_lock_survives_whenever_slow_disks_allow_no_election() {
    for fsyncs_ms in [
        &[6_000; 3][..],
        &[10_000, 7_000, 13_000],
        &[0, 6_000, 6_000],
        &[55_000, 2_000, 2_000],
        &[55_000, 55_000, 0],
        &[4_000; 5],
        &[10_000, 9_000, 11_000, 0, 0],
    ] {
        assert_lock_survives(fsyncs_ms).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_whose_disk_still_hangs_is_replaced_when_the_others_recover() {
    for members in [3, 5] {
        let (cluster, leader, others) = start(members, 4).await;
        cluster.slow_disk(leader, 60 * SECOND).unwrap();
        for id in &others {
            cluster.slow_disk(*id, 20 * SECOND).unwrap();
        }
        assert!(!write(&cluster, leader, 1, 10 * SECOND).await);
        assert!(cluster.members().all(|id| is_ready(&cluster, id) == (id == leader)));

        cluster.mend_disks();
        sleep(13 * SECOND).await;
        assert_ne!(cluster.leader(SECOND).await, Ok(leader));
        serves_within(&cluster, &others, SECOND).await;
        serves_within(&cluster, &[leader], 60 * SECOND).await;
        cluster.shutdown().await;
    }
}
