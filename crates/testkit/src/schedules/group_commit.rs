//! Writes share a log entry when the leader is busy, and never wait for an earlier entry when it is not.

use std::time::Duration;

use futures::future::join_all;
use quorate_core::MemberId;
use tokio::{
    sync::oneshot,
    time::{Instant, sleep},
};

use super::{MS, SECOND, start, write};
use crate::{Conditions, SimCluster, put};

const ROUND_TRIP: Duration = Duration::from_millis(40);
const FSYNC: Duration = Duration::from_millis(40);

/// Returns a cluster with slow links and disks, and its leader.
async fn start_far() -> (SimCluster, MemberId) {
    let (cluster, leader, _) = start(3, 1).await;
    let delay = ROUND_TRIP / 2;
    let conditions = Conditions { delay_min: delay, delay_max: delay, ..Conditions::default() };
    cluster.network().set_conditions(conditions);
    for id in cluster.members() {
        cluster.slow_disk(id, FSYNC).unwrap();
    }
    sleep(SECOND).await;
    (cluster, leader)
}

async fn timed_write(cluster: &SimCluster, leader: MemberId) -> Duration {
    let began = Instant::now();
    assert!(write(cluster, leader, 1, SECOND).await);
    began.elapsed()
}

#[tokio::test(start_paused = true)]
async fn writes_that_keep_the_leader_busy_share_an_entry() {
    let (cluster, leader) = start_far().await;

    // Each writer wakes the next one, so the thread has work until the last has submitted its write.
    let (begin, mut previous) = oneshot::channel();
    let mut writers = Vec::new();
    for _ in 0..8 {
        let coordinator = cluster.coordinator(leader).unwrap().clone();
        let (wake_next, next) = oneshot::channel();
        let turn = std::mem::replace(&mut previous, next);
        writers.push(tokio::spawn(async move {
            turn.await.unwrap();
            wake_next.send(()).unwrap();
            let written = coordinator.propose(put("key", vec![0]), Instant::now() + SECOND);
            written.await.unwrap().index
        }));
    }

    let burst = async {
        sleep(5 * MS).await;
        begin.send(()).unwrap();
        join_all(writers).await
    };
    let (_, written) = tokio::join!(timed_write(&cluster, leader), burst);
    let indexes: Vec<_> = written.into_iter().map(Result::unwrap).collect();
    assert!(indexes.iter().all(|index| *index == indexes[0]), "{indexes:?}");
    cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_write_behind_a_batch_in_flight_takes_no_longer_than_alone() {
    let (cluster, leader) = start_far().await;
    // With the slower disk, the leader still syncs the batch when the write arrives.
    for leader_fsync in [FSYNC, 3 * FSYNC] {
        cluster.slow_disk(leader, leader_fsync).unwrap();
        let alone = timed_write(&cluster, leader).await;
        sleep(SECOND).await;

        let batch = join_all((0..8).map(|_| timed_write(&cluster, leader)));
        let late = async {
            // The write reaches the followers just after they have synced the batch.
            sleep(FSYNC + 5 * MS).await;
            timed_write(&cluster, leader).await
        };
        let (_, behind) = tokio::join!(batch, late);
        assert!(behind <= alone + MS, "{behind:?} instead of {alone:?}");
        sleep(SECOND).await;
    }
    cluster.shutdown().await;
}
