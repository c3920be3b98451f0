//! Clients that know only a load balancer, which passes each connection to a random member and has no health checks.

use std::time::Duration;

use futures::future::join_all;
use quorate_client::{Client, SessionOptions, Start, WatchEvent};
use quorate_core::MemberId;
use quorate_testkit::{SimCluster, internal::simulated};
use tokio::{sync::mpsc, time::sleep};

use crate::simulated::streams::only_entries;

const HOLDERS: usize = 12;

#[derive(Debug, Clone, Copy)]
enum Fault {
    /// Clients still reach the member, but its peers do not.
    CutOff,
    Frozen,
    /// The member's machine drops all packets.
    Gone,
    Crashed,
}

/// Holds a lock with the default TTL, and reads and writes every two seconds. Returns the member that responded first.
async fn hold(client: Client, number: usize) -> MemberId {
    let session = client.open_session(SessionOptions::default()).await.unwrap();
    let lock = session.lock_at(&format!("lock{number}")).await.unwrap();
    let key = format!("key{number}");
    let first = client.get(key.clone()).await.unwrap().header.member_id;
    let mut options = only_entries(Start::Now);
    options.filter.key_prefix = format!("{key}/").into();
    // As the command's watches do.
    options.give_up_after = Some(client.config().timeout);
    let mut watch = client.watch(options);
    let (sender, mut seen) = mpsc::unbounded_channel();
    let following = tokio::spawn(async move {
        loop {
            if let WatchEvent::Changes { revision, .. } = watch.next().await.unwrap() {
                sender.send(revision).unwrap();
            }
        }
    });

    let mut written = Vec::new();
    for round in 0..12 {
        sleep(Duration::from_secs(2)).await;
        // Half of the holders make no call that would find another member for their keep-alives.
        if number.is_multiple_of(2) || round == 11 {
            written.push(client.put(format!("{key}/a"), "v").await.unwrap().revision());
            assert!(client.get(format!("{key}/a")).await.unwrap().value.is_some());
        }
        assert!(lock.is_held(), "holder {number} in round {round}");
    }
    for revision in written {
        assert_eq!(seen.recv().await, Some(revision));
    }
    following.abort();
    first
}

async fn survive(fault: Fault, hits_leader: bool) {
    let mut cluster = SimCluster::serving(3).await;
    let leader = cluster.leader(Duration::from_secs(10)).await.unwrap();
    let victim = cluster.members().find(|id| (*id == leader) == hits_leader).unwrap();
    let peers: Vec<_> = cluster.members().collect();
    let programs = [(); HOLDERS].map(|()| cluster.program().behind_one_address());
    let holders =
        programs.iter().enumerate().map(|(number, it)| it.spawn(hold(it.client(), number)));
    let holders: Vec<_> = holders.collect();

    sleep(Duration::from_secs(1)).await;
    match fault {
        Fault::CutOff => cluster.network().partition(&[victim], &peers),
        Fault::Frozen => cluster.pause(victim),
        Fault::Gone => {
            let hosts = programs.iter().map(|program| program.id());
            cluster.network().partition(&[victim], &hosts.chain(peers).collect::<Vec<_>>());
        }
        Fault::Crashed => cluster.crash(victim),
    }

    let firsts: Vec<_> = join_all(holders).await.into_iter().map(Result::unwrap).collect();
    assert!(firsts.contains(&victim), "no holder began on member {victim}");
}

#[tokio::test(crate = "simulated")]
async fn locks_calls_and_watches_outlast_the_loss_of_a_follower() {
    for fault in [Fault::CutOff, Fault::Frozen, Fault::Gone, Fault::Crashed] {
        survive(fault, false).await;
    }
}

#[tokio::test(crate = "simulated")]
async fn locks_calls_and_watches_outlast_the_loss_of_the_leader() {
    for fault in [Fault::CutOff, Fault::Frozen, Fault::Gone, Fault::Crashed] {
        survive(fault, true).await;
    }
}

#[tokio::test(crate = "simulated")]
async fn a_new_client_finds_a_member_that_serves_even_if_it_cannot_retry_its_write() {
    let cluster = SimCluster::serving(3).await;
    let leader = cluster.leader(Duration::from_secs(10)).await.unwrap();
    cluster.pause(cluster.members().find(|id| *id != leader).unwrap());
    for _ in 0..HOLDERS {
        let program = cluster.program().behind_one_address();
        let client = program.client_with(|config| config.exactly_once = false);
        client.put("key", "value").await.unwrap();
    }
}
