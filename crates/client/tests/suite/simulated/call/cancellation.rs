//! Methods that are cancel safe lose no event and make progress, even if they are cancelled at every poll.

use std::time::Duration;

use quorate_client::{
    Client, ErrorKind, Ownership, OwnershipEvent, SessionOptions, Start, WatchEvent, WatchOptions,
    WorkerProfile,
    internal::{Holder, HolderOptions, LinkKeeper},
};
use quorate_core::fixtures::{chain, name};
use quorate_testkit::{
    SimCluster,
    internal::{cancelling, simulated, soon},
};

use crate::simulated::streams::only_entries;

#[tokio::test(crate = "simulated")]
async fn a_watch_connects_and_fails_over_from_crashed_and_silent_coordinators() {
    let mut cluster = SimCluster::serving(3).await;
    let writer = cluster.client();
    let mut watch = cluster.client().watch(only_entries(Start::Now));
    cancelling("the start", async || watch.next().await).await.unwrap();

    let mut write_and_receive = async || {
        let written = writer.put("key", "value").await.unwrap().revision();
        loop {
            let event = cancelling("an event", async || watch.next().await).await.unwrap();
            if let WatchEvent::Changes { revision, .. } = event {
                return assert_eq!(revision, written);
            }
        }
    };
    let members: Vec<_> = cluster.members().collect();
    for &member in &members {
        cluster.pause(member);
        soon("the change", write_and_receive()).await;
        cluster.resume(member);
        cluster.wait_until_serving().await;
    }
    for &member in &members {
        cluster.crash(member);
        soon("the change", write_and_receive()).await;
        cluster.restart(member).await.unwrap();
        cluster.wait_until_serving().await;
    }
}

#[tokio::test(crate = "simulated")]
async fn a_watch_gives_up_on_a_silent_cluster_and_then_retries() {
    let cluster = SimCluster::serving(1).await;
    let give_up_after = Some(Duration::from_secs(10));
    let mut watch =
        cluster.client().watch(WatchOptions { give_up_after, ..only_entries(Start::Now) });
    soon("the start", watch.next()).await.unwrap();

    cluster.members().for_each(|member| cluster.pause(member));
    let error = cancelling("an error", async || watch.next().await).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unavailable);

    cluster.members().for_each(|member| cluster.resume(member));
    cancelling("an event", async || watch.next().await).await.unwrap();
}

#[tokio::test(crate = "simulated")]
async fn a_leader_watch_reports_each_leader() {
    let cluster = SimCluster::serving(3).await;
    let session = cluster.client().open_session(SessionOptions::default()).await.unwrap();
    let mut leaders = cluster.client().watch_leader_at("election");
    let mut next = async || cancelling("a leader", async || leaders.next().await).await.unwrap();
    assert_eq!(next().await, None);

    let leadership = session.campaign_at("election", "a").await.unwrap();
    assert_eq!(next().await.unwrap().value, "a");
    leadership.resign().await.unwrap();
    assert_eq!(next().await, None);
}

#[tokio::test(crate = "simulated")]
async fn a_leader_watch_repeats_a_read_that_failed() {
    let cluster = SimCluster::serving(3).await;
    let session = cluster.client().open_session(SessionOptions::default()).await.unwrap();
    let observer = cluster.program();
    let mut leaders = observer.client().watch_leader_at("election");
    assert_eq!(leaders.next().await.unwrap(), None);
    tokio::time::timeout(Duration::from_millis(100), leaders.next()).await.unwrap_err();

    // The change arrives before the outage, and the read of the new leader does not.
    let _leadership = session.campaign_at("election", "a").await.unwrap();
    tokio::time::sleep(Duration::from_millis(500)).await;
    observer.isolate();
    soon("an error", leaders.next()).await.unwrap_err();
    observer.heal();
    assert_eq!(soon("the leader", leaders.next()).await.unwrap().unwrap().value, "a");
}

/// Returns the only worker of a network with two connected partitions.
async fn worker(client: &Client) -> Ownership {
    let mut spec = chain("n", 2).spec;
    spec.policy.strategy = name("round-robin");
    client.apply_network(&name("n"), spec).await.unwrap();
    let profile = WorkerProfile { address: "w:7400".into(), ..WorkerProfile::default() };
    client.own_partitions(&name("w"), profile, SessionOptions::default())
}

#[tokio::test(crate = "simulated")]
async fn an_ownership_loop_registers_gains_and_releases() {
    let cluster = SimCluster::serving(3).await;
    let client = cluster.client();
    let mut ownership = worker(&client).await;
    let mut next = async || cancelling("an event", async || ownership.next().await).await.unwrap();
    let OwnershipEvent::Registered(session) = next().await else { panic!("not registered") };
    let OwnershipEvent::Assigned(first) = next().await else { panic!("not assigned") };
    assert!(matches!(next().await, OwnershipEvent::Assigned(_)));

    let mut links = LinkKeeper::start(&client, &name("w"), session);
    while links.links().is_empty() {
        cancelling("a link", async || links.changed().await).await;
    }

    ownership.release(&first);
    let event = cancelling("the release", async || ownership.next().await).await.unwrap();
    assert!(matches!(event, OwnershipEvent::Released(_)), "{event:?}");
}

#[tokio::test(crate = "simulated")]
async fn a_holder_directs_its_host() {
    let cluster = SimCluster::serving(3).await;
    let options =
        HolderOptions { keeps_state: true, reports_loads: true, ..HolderOptions::default() };
    let mut holder = Holder::new(worker(&cluster.client()).await, options);
    while holder.directive().is_none() {
        cancelling("a grant", async || holder.advance(true).await).await.unwrap();
    }
    assert!(holder.lifecycle.holds_any());
}
