//! An election happens only if it helps, and takes one term.

use quorate_core::MemberId;
use tokio::time::sleep;

use super::{MS, SECOND, is_ready, serves_within, start, term, write};
use crate::{Conditions, SimCluster};

fn refuse_connections(cluster: &SimCluster, servers: &[MemberId]) {
    for client in cluster.members() {
        for server in servers.iter().filter(|server| **server != client) {
            cluster.network().block(client, *server);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_nobody_can_dial_is_not_replaced_by_another_such() {
    let (cluster, leader, others) = start(3, 1).await;
    let before = term(&cluster, leader);
    for (round, ms) in [3_000, 4_100, 5_300, 7_700, 12_000, 20_000].into_iter().enumerate() {
        refuse_connections(&cluster, &[leader, others[round % 2]]);
        sleep(ms * MS).await;
        assert!(write(&cluster, leader, 1, SECOND).await, "a cut of {ms} ms");

        cluster.network().heal();
        sleep(8 * SECOND).await;
        assert!(cluster.members().all(|id| term(&cluster, id) == before), "a cut of {ms} ms");
        assert!(cluster.members().all(|id| is_ready(&cluster, id)));
    }
    cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn the_successor_of_a_leader_that_nobody_can_dial_can_be_dialed() {
    for seed in 0..4 {
        let (cluster, leader, others) = start(5, seed).await;
        refuse_connections(&cluster, &[leader, others[0]]);
        for _ in 0..100 {
            sleep(100 * MS).await;
            assert_ne!(cluster.coordinator(others[1]).unwrap().status().leader, Some(others[0]));
        }
        serves_within(&cluster, &others[1..], SECOND).await;
        cluster.shutdown().await;
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_failover_takes_one_term_at_any_distance_and_with_slow_disks() {
    for members in [3, 5] {
        for (one_way_ms, fsync_ms) in [(20, 0), (100, 0), (100, 30), (200, 5), (5, 150)] {
            for is_crash in [true, false] {
                let (mut cluster, leader, others) = start(members, one_way_ms.into()).await;
                cluster.network().set_conditions(Conditions {
                    delay_min: one_way_ms * MS * 95 / 100,
                    delay_max: one_way_ms * MS * 105 / 100,
                    call_max: 1_200 * MS,
                    ..Conditions::default()
                });
                others.iter().for_each(|id| cluster.slow_disk(*id, fsync_ms * MS).unwrap());
                sleep(3 * SECOND).await;
                let before = term(&cluster, leader);

                if is_crash {
                    cluster.crash(leader);
                } else {
                    cluster.network().partition(&[leader], &others);
                }
                sleep(5 * SECOND).await;
                let case = format!("{members} members, {one_way_ms} + {fsync_ms} ms, {is_crash}");
                assert!(write(&cluster, others[0], 1, 3 * SECOND).await, "{case}");
                assert_eq!(term(&cluster, others[0]), before + 1, "{case}");
                cluster.shutdown().await;
            }
        }
    }
}
