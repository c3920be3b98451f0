//! The connections of sets in pages, snapshots and streams.

use quorate_core::{
    ConnectionState,
    fixtures::{chain, name, partition},
    streams::view::PathId,
};
use quorate_testkit::{
    SimCluster,
    internal::{simulated, until},
};

use crate::connect;

#[tokio::test(crate = "simulated")]
async fn more_paths_than_fit_in_a_message_arrive_in_pages_and_by_a_new_snapshot() {
    let cluster = SimCluster::serving(1).await;
    let client = connect(&cluster);
    let mut spec = chain("n", 2).spec;
    spec.policy.strategy = name("round-robin");
    client.apply_network(&name("z"), spec).await.unwrap();
    for set in ["a", "b"] {
        client.create_shard_set(&name(set), 110, Default::default()).await.unwrap();
    }
    let all = client.follow_paths(None).await.unwrap();

    client.connect_shards("a/7", "b").await.unwrap();
    until("the paths of one shard", async || all.rows().len() == 111).await;
    client.connect_shards("a", "b").await.unwrap();
    until("the paths of all shards", async || all.rows().len() == 12_101).await;

    let listed = client.list_paths(None).await.unwrap().value;
    assert_eq!(listed.len(), 12_101);
    assert!(listed.iter().all(|path| all.get(&path.connection.to_string()).is_some()));
    assert!(listed.is_sorted_by(|one, next| one.connection < next.connection));

    let paths = || client.list_paths(Some(&name("b")));
    assert_eq!(paths().of_partition(&partition("b/3")).await.unwrap().value.len(), 110);
    assert_eq!(paths().limit(5).await.unwrap().value.len(), 5);
    assert_eq!(paths().in_states([Some(ConnectionState::Broken)]).await.unwrap().value, []);
    let one = async |id| paths().of_connection(&PathId::parse(id).unwrap()).await;
    assert_eq!(one("a/9->b/3").await.unwrap().value.len(), 1);
    assert!(one("b/3->a/9").await.unwrap_err().to_string().contains("no connection b/3->a/9"));
}
