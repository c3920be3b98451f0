//! A host that blocks its runtime harms nobody but itself (guarantee 32).

use std::{sync::mpsc as blocking, time::Duration};

use quorate::{Client, ShardEvent, Shards, store::MemberId};
use quorate_testkit::internal::{soon, until};
use tokio::{runtime::Runtime, sync::mpsc};

use crate::{
    common::{candidate, even, event, gained, serve, started},
    rig::{Rig, remote, single},
};

/// Shorter than the default, since these tests block a runtime for a TTL of real time.
const TTL: Duration = Duration::from_secs(3);

/// The Raft leader and its term.
async fn leader(client: &Client) -> (MemberId, impl PartialEq + std::fmt::Debug + use<>) {
    let term = client.get("any").await.unwrap().header.term;
    (client.status(&client.endpoints()[0]).await.unwrap().value.leader.unwrap(), term)
}

/// The runtime of another copy, with one thread.
struct Host(Option<Runtime>);

impl Host {
    fn new() -> Self {
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        Self(Some(builder.worker_threads(1).enable_all().build().unwrap()))
    }

    async fn run<T: Send + 'static>(&self, work: impl Future<Output = T> + Send + 'static) -> T {
        self.0.as_ref().unwrap().spawn(work).await.unwrap()
    }

    /// Blocks it until the result is dropped.
    fn block(&self) -> blocking::Sender<()> {
        let (unblock, wait) = blocking::channel();
        self.0.as_ref().unwrap().spawn(async move { wait.recv().is_ok() });
        unblock
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        self.0.take().unwrap().shutdown_background();
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn blocking_the_runtime_for_longer_than_an_election_changes_nothing() {
    let rig = Rig::new(3);
    let starts = (0..3).map(|copy| {
        let builder = rig.builder(copy).configure(|server| {
            // Any election fails this test, so other tests on the same cores must not cause one.
            let raft = &mut server.raft;
            (raft.election_ms_min, raft.election_ms_max) = (2_000, 3_000);
        });
        builder.start()
    });
    let nodes = futures::future::try_join_all(starts).await.unwrap();
    let mut copies = Vec::new();
    for (copy, node) in nodes.iter().enumerate() {
        copies.push(serve(&node.client(), 6, copy).await);
    }
    even(&copies, 6).await;
    let options = quorate::store::SessionOptions::new(TTL);
    let session = nodes[0].client().open_session(options).await.unwrap();
    let shards: Vec<_> = copies.iter().flat_map(Shards::owned).collect();
    let before = leader(&nodes[0].client()).await;

    std::thread::sleep(Duration::from_secs(5));
    assert_eq!(leader(&nodes[0].client()).await, before);
    assert!(session.is_valid() && shards.iter().all(quorate::Shard::is_owned));
}

#[tokio::test]
#[ignore = "slow"]
async fn two_blocked_copies_give_their_shards_to_the_third_and_get_them_back() {
    let rig = Rig::new(3);
    let host = Host::new();
    let starts = futures::future::try_join_all([0, 1].map(|copy| rig.builder(copy).start()));
    let (others, healthy) = tokio::join!(host.run(starts), rig.builder(2).start());
    let (others, healthy) = (others.unwrap(), healthy.unwrap());
    let mut copies = vec![serve(&healthy.client(), 6, 2).await];
    for (copy, node) in others.iter().enumerate() {
        let client = node.client().with_session_ttl(TTL);
        copies.push(host.run(async move { serve(&client, 6, copy).await }).await);
    }
    even(&copies, 6).await;
    let theirs = gained(&mut copies[1]).await;
    let own = copies[0].owned();

    let blocked = host.block();
    even(&copies[..1], 6).await;
    assert!(own.iter().all(quorate::Shard::is_owned) && !theirs.is_owned());
    own[0].put("k", "the quorum works").await.unwrap();
    assert!(matches!(event(&mut copies[1]).await, ShardEvent::Lost(_)));
    drop(blocked);
    even(&copies, 6).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_blocked_host_gives_up_its_singleton() {
    let (_rig, node) = single().await;
    let (host, (log, mut jobs)) = (Host::new(), mpsc::unbounded_channel());
    let (client, its_log) = (remote(&node).with_session_ttl(TTL), log.clone());
    let _first = host.run(async move { candidate(&client, 0, &its_log) }).await;
    let (_, old) = started(&mut jobs).await;
    let _second = candidate(&node.client(), 1, &log);
    let _blocked = host.block();
    assert_eq!(started(&mut jobs).await.0, 1);
    assert!(!old.is_held());
}

#[tokio::test]
#[ignore = "slow"]
async fn a_host_whose_runtime_is_gone_gives_up_its_shards() {
    let (_rig, node) = single().await;
    let (host, client) = (Host::new(), node.client().with_session_ttl(TTL));
    let shards = host.run(async move { serve(&client, 1, 0).await }).await;
    until("it owns the shard", async || shards.owned().len() == 1).await;
    let shard = shards.owned().remove(0);
    drop(host);
    soon("the shard is given up", shard.ended()).await;
}
