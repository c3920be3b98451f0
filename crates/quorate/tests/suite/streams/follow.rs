//! Followed values: a key that is decoded as JSON and kept current in memory.

use quorate::{Error, store::MemberId};
use quorate_testkit::{
    SimCluster,
    internal::{DEADLINE, simulated, soon, until},
};
use serde::Deserialize;

use crate::connect;

#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
struct Tuning {
    batch: u32,
}

#[tokio::test(crate = "simulated")]
async fn a_followed_value_tracks_its_key_and_ignores_invalid_values() {
    let cluster = SimCluster::serving(3).await;
    let client = connect(&cluster);
    let mut tuning = client.follow::<Tuning>("tuning").await.unwrap();
    assert_eq!(*tuning.get(), Tuning::default());

    client.put("tuning-other", "not JSON").await.unwrap();
    client.put("tuning", "\u{feff}{\"batch\": 5}\r\n").await.unwrap();
    assert_eq!(soon("a value", tuning.changed()).await.unwrap().batch, 5);
    assert_eq!(tuning.problem(), None);

    client.put("tuning", r#"{"batch": "many"}"#).await.unwrap();
    until("the problem is reported", async || tuning.problem().is_some()).await;
    assert!(tuning.problem().unwrap().contains("expected u32"));
    assert_eq!(tuning.get().batch, 5);
    assert!(matches!(client.follow::<Tuning>("tuning").await, Err(Error::Decode { .. })));

    client.delete("tuning").await.unwrap();
    assert_eq!(*soon("the default", tuning.changed()).await.unwrap(), Tuning::default());
    assert_eq!(tuning.problem(), None);
}

#[tokio::test(crate = "simulated")]
async fn a_missing_key_is_none_for_an_option_and_an_error_otherwise() {
    let cluster = SimCluster::serving(3).await;
    assert_eq!(*connect(&cluster).follow::<Option<u32>>("limit").await.unwrap().get(), None);
    let error = connect(&cluster).follow::<u32>("limit").await.unwrap_err().to_string();
    assert!(error.contains("\"limit\": it does not exist"), "{error}");
}

fn connect_through(cluster: &SimCluster, member: MemberId) -> quorate::Client {
    cluster.program().connect_with(|config| config.endpoints = vec![cluster.endpoint(member)])
}

#[tokio::test(crate = "simulated")]
async fn the_first_value_is_linearizable_through_every_member() {
    let cluster = SimCluster::serving(3).await;
    let clients: Vec<_> = cluster.members().map(|id| connect_through(&cluster, id)).collect();
    for round in 0..30 {
        clients[round % 3].put("round", round.to_string()).await.unwrap();
        let followed = clients[(round + 1) % 3].follow::<usize>("round").await.unwrap();
        assert_eq!(*followed.get(), round);
    }
}

#[tokio::test(crate = "simulated")]
async fn updates_continue_after_the_leader_has_stopped() {
    let mut cluster = SimCluster::serving(3).await;
    let leader = cluster.leader(DEADLINE).await.unwrap();
    let followers = cluster.members().filter(|id| *id != leader);
    let clients: Vec<_> = followers.map(|id| connect_through(&cluster, id)).collect();
    clients[0].put("round", "1").await.unwrap();
    let mut round = clients[0].follow::<usize>("round").await.unwrap();
    cluster.stop(leader).await;
    clients[1].put("round", "99").await.unwrap();
    assert_eq!(*soon("the update", round.changed()).await.unwrap(), 99);
}
