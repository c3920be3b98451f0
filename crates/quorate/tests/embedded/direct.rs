//! Calls without encoding behave like calls over a socket. Metrics and readiness need no port.

use std::time::Duration;

use futures::FutureExt as _;
use quorate::{
    Error,
    store::{ErrorKind, Name, Reason, Revision, entries},
};
use quorate_testkit::internal::{DEADLINE, soon, until};

use crate::{
    common::serve,
    rig::{Rig, remote, single},
};

#[tokio::test]
#[ignore = "slow"]
async fn local_reads_need_no_runtime_and_match_those_over_a_socket() {
    let (_rig, node) = single().await;
    let (here, there) = (node.client(), remote(&node));
    let puts = (0..300).fold(here.transaction(), |all, key| all.put(format!("k{key}"), "v"));
    puts.commit().await.unwrap();
    let (get, all) = (here.get("k1").local(), here.range(entries("k29")).local().all());
    let read = move || (get.into_future().now_or_never(), all.now_or_never());
    let (one, many) = std::thread::spawn(read).join().unwrap();
    assert_eq!(one.unwrap().unwrap().value, there.get("k1").await.unwrap().value);
    assert_eq!(many.unwrap().unwrap().value.len(), 11);

    // With 5, the ranges take several pages.
    for records_max in ["1000", "5"] {
        here.put_setting(&Name::new("range_records_max").unwrap(), records_max).await.unwrap();
        for (prefix, limit) in [("k", 0), ("k29", 0), ("k29", 10), ("k29", 11), ("none", 0)] {
            let read = async |client: &quorate::Client| {
                let range = client.range(entries(prefix)).limit(limit).local();
                (
                    range.clone().await.unwrap().value,
                    range.clone().without_count().await.unwrap().value,
                    range.all().await.unwrap().value,
                    client.keys(entries(prefix)).limit(limit).local().await.unwrap().value,
                    client.count(entries(prefix)).local().await.unwrap().value,
                )
            };
            assert_eq!(read(&here).await, read(&there).await, "{prefix}, {limit}");
        }
    }
    let ahead = here.get("k1").at_least(Revision(1 << 40)).timeout(Duration::from_millis(100));
    assert_eq!(ahead.await.unwrap_err().kind(), ErrorKind::Unavailable);
}

#[tokio::test]
#[ignore = "slow"]
async fn every_member_reads_its_own_writes_locally() {
    let rig = Rig::new(3);
    for node in &rig.start().await {
        let client = node.client();
        for _ in 0..20 {
            let written = client.put("k", "v").await.unwrap().revision();
            let found = client.get("k").local().await.unwrap();
            assert_eq!(found.value.unwrap().modified, written);
        }
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn typed_values_work_in_process_and_a_followed_map_ends_with_the_node() {
    let (_rig, node) = single().await;
    let prices = node.client().values::<f64>("price/");
    prices.put("tea", &1.0).await.unwrap();
    assert_eq!(prices.update("tea", |it| Some(it? + 0.5)).await.unwrap(), Some(1.5));
    for prices in [&prices, &prices.local()] {
        assert_eq!(prices.get("tea").await.unwrap(), Some(1.5));
        assert_eq!(prices.list().await.unwrap(), [("tea".to_owned(), 1.5)].into());
    }
    let mut map = prices.follow().await.unwrap();
    assert!(prices.delete("tea").await.unwrap());
    soon("a change", map.changed()).await.unwrap();
    assert_eq!(map.get("tea"), None);
    node.shutdown().await;
    assert!(matches!(map.changed().await, Err(Error::Stopped)) && map.problem().is_some());
}

#[tokio::test]
#[ignore = "slow"]
async fn a_loop_of_reads_lets_other_tasks_run_and_ends_with_the_node() {
    let (rig, node) = single().await;
    let client = node.client();
    let reader = tokio::spawn(async move {
        let began = std::time::Instant::now();
        while client.get("k").local().await.is_ok() {
            assert!(began.elapsed() < DEADLINE, "the node never stopped");
        }
        client
    });
    node.client().put("k", "v").await.unwrap();
    node.shutdown().await;
    let client = soon("the reader", reader).await.unwrap();
    std::fs::File::open(rig.dir(0).join("lock")).unwrap().try_lock().unwrap();
    let error = client.get("k").local().await.unwrap_err();
    assert!(error.to_string().contains("the embedded node was shut down"), "{error}");
}

#[tokio::test]
#[ignore = "slow"]
async fn the_request_limit_applies_in_process() {
    let rig = Rig::new(1);
    // Below the size up to which requests skip the encoding, where the limit is normally checked.
    let builder = rig.builder(0).configure(|it| it.limits.request_bytes_max = 4_096);
    let node = builder.start().await.unwrap();
    node.client().put("k", vec![0; 3_000]).await.unwrap();
    let error = node.client().put("k", vec![0; 5_000]).await.unwrap_err();
    assert_eq!(error.reason(), Some(Reason::LimitExceeded), "{error}");
}

#[tokio::test]
#[ignore = "slow"]
async fn the_hosts_registry_has_the_metrics_while_the_node_runs() {
    let (rig, node) = single().await;
    let (client, registry) = (node.client(), prometheus::Registry::new());
    registry.register(Box::new(client.metrics())).unwrap();
    registry.register(Box::new(client.metrics())).unwrap_err();
    let shards = serve(&client, 2, 0).await;
    until("it owns the shards", async || shards.owned().len() == 2).await;
    client.put("k", "v").await.unwrap();
    let text = client.metrics().render();
    let puts = r#"quorate_rpc_requests_total{code="OK",method="StoreService/Put"} "#;
    assert!(text.contains(puts) && !text.contains(&format!("{puts}0")), "{text}");
    let has = |prefix| registry.gather().iter().any(|family| family.name().starts_with(prefix));
    assert!(has("quorate_rpc") && has("quorate_shard"));
    node.shutdown().await;
    assert!(!has("quorate_rpc") && !client.is_ready().await);
    std::fs::File::open(rig.dir(0).join("lock")).unwrap().try_lock().unwrap();
}

#[tokio::test]
#[ignore = "slow"]
async fn readiness_needs_a_quorum() {
    let rig = Rig::new(3);
    let start = |copy| rig.builder(copy).listen_clients("127.0.0.1:0").start();
    let mut nodes = futures::future::try_join_all((0..3).map(start)).await.unwrap();
    let clients = [nodes[0].client(), remote(&nodes[0])];
    for is_ready in [true, false] {
        for client in &clients {
            until("readiness follows", async || client.is_ready().await == is_ready).await;
        }
        nodes.truncate(1);
    }
}
