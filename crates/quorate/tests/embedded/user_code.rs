//! User code that blocks a thread or panics, and a singleton's last write.

use std::{
    sync::atomic::{AtomicU32, Ordering::SeqCst},
    time::Duration,
};

use futures::future::join_all;
use quorate::{Node, Shard};
use quorate_testkit::internal::{soon, until, until_blocking};
use serde::{Deserialize, Deserializer};
use tokio::{
    sync::{Mutex, mpsc},
    time::sleep,
};

use crate::rig::{Rig, remote, single};

#[tokio::test]
async fn destructors_and_deserializers_that_block_or_panic_do_not_stop_the_client() {
    static GATE: Mutex<()> = Mutex::const_new(());
    static BLOCKED: AtomicU32 = AtomicU32::new(0);
    fn block_then_panic() {
        BLOCKED.fetch_add(1, SeqCst);
        drop(GATE.blocking_lock());
        panic!("planted");
    }
    struct State;
    impl Drop for State {
        fn drop(&mut self) {
            block_then_panic();
        }
    }
    struct Value(bool);
    impl<'de> Deserialize<'de> for Value {
        fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
            let value = bool::deserialize(from)?;
            if !value {
                block_then_panic();
            }
            Ok(Self(value))
        }
    }

    let (_rig, node) = single().await;
    let client = remote(&node);
    let value = client.follow::<Option<Value>>("v/k").await.unwrap();
    let map = client.values::<Value>("v/").follow().await.unwrap();
    let set = client.shards("s", 2).with_state(async |_, _| Ok(State), async |_, _| Ok(()));
    let shards = set.serve_at("a").await.unwrap();
    until("all are loaded", async || shards.owned().len() == 2).await;

    let gate = GATE.lock().await;
    let other_work = async {
        client.put("v/k", "false").await.unwrap();
        until("all four block", async || BLOCKED.load(SeqCst) == 4).await;
        client.put("v/k", "true").await.unwrap();
        drop(gate);
    };
    tokio::join!(shards.stop(), other_work).0.unwrap();
    until("the updates", async || value.get().is_some() && map.get("k").is_some_and(|it| it.0))
        .await;
}

#[tokio::test]
#[ignore = "slow"]
async fn callbacks_that_block_the_only_thread_for_longer_than_the_ttl_lose_nothing() {
    let (_rig, node) = single().await;
    let save = async |shard: Shard, _| {
        std::thread::sleep(Duration::from_millis(200));
        Ok(shard.put_blob(&shard.number().to_string(), "saved").await?)
    };
    let set = node.client().shards("s", 64).with_state(async |_, _| Ok(()), save);
    let shards = set.serve_at("a").await.unwrap();
    until("all are loaded", async || shards.owned().len() == 64).await;
    shards.stop().await.unwrap();
}

#[tokio::test]
#[ignore = "slow"]
async fn the_last_write_of_a_singleton_has_a_quorum_if_the_other_copies_stop_first() {
    let rig = Rig::new(3);
    let mut nodes = rig.start().await;
    let (log, mut events) = mpsc::unbounded_channel();
    let campaign = |node: &Node| {
        let log = log.clone();
        node.client().singleton("sweep", move |context| {
            let log = log.clone();
            async move {
                log.send(!context.is_stopping())?;
                context.stopping().await;
                sleep(Duration::from_secs(1)).await;
                Ok(log.send(context.transaction().put("last", "write").commit().await.is_ok())?)
            }
        })
    };
    let leader = nodes.remove(0);
    let _leading = campaign(&leader);
    soon("the job starts", events.recv()).await;
    let _others: Vec<_> = nodes.iter().map(campaign).collect();

    join_all(nodes.into_iter().map(Node::shutdown)).await;
    leader.shutdown().await;
    assert_eq!(events.try_recv(), Ok(true));
}

async fn create_slots(client: &quorate::Client) {
    let mut pool = quorate_core::PoolChange::default();
    pool.capacity.insert(quorate_core::fixtures::name("slot"), 1);
    client.pool("slots").create(&pool).await.unwrap();
}

#[tokio::test]
async fn a_job_that_blocks_its_runtime_sees_its_revocation() {
    let (_rig, node) = single().await;
    let client = remote(&node);
    create_slots(&client).await;
    let grant = client.pool("slots").acquire([("slot", 1)]).await.unwrap();

    let (operator, id, epoch) = (remote(&node), grant.id().clone(), grant.epoch());
    let revoke = std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async { operator.release_allocation(&id, Some(epoch)).await.unwrap() });
    });
    until_blocking("the revocation", || grant.revocation().is_some());
    assert!(grant.is_held());
    revoke.join().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_thousand_waiters_of_one_client_are_all_served() {
    let (_rig, node) = single().await;
    let client = remote(&node);
    create_slots(&client).await;
    let first = client.pool("slots").acquire([("slot", 1)]).await.unwrap();

    // In waves, since a busy machine cannot queue them all within the timeout of one call.
    let mut waiters = Vec::new();
    for queued in (50..=1_000).step_by(50) {
        for _ in 0..50 {
            let acquire = client.pool("slots").acquire([("slot", 1)]);
            waiters
                .push(tokio::spawn(async move { acquire.await.unwrap().release().await.unwrap() }));
        }
        until("they are queued", async || {
            client.list_pools().await.unwrap().value[0].waiting == queued
        })
        .await;
    }
    drop(first);
    for waiter in join_all(waiters).await {
        waiter.unwrap();
    }
}
