//! Followed values.

use quorate::Error;
use serde::Deserialize;

use crate::rig::{Rig, single, soon, until};

#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
struct Tuning {
    batch: u32,
}

#[tokio::test]
async fn a_value_stays_current_and_survives_invalid_ones() {
    let (_rig, node) = single().await;
    let client = node.client();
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

#[tokio::test]
async fn a_missing_key_is_none_or_an_error_that_says_so() {
    let (_rig, node) = single().await;
    assert_eq!(*node.client().follow::<Option<u32>>("limit").await.unwrap().get(), None);
    let error = node.client().follow::<u32>("limit").await.unwrap_err().to_string();
    assert!(error.contains("\"limit\": it does not exist"), "{error}");
}

#[tokio::test]
async fn the_first_value_is_the_latest_on_every_member_and_updates_survive_their_leader() {
    let rig = Rig::new(3);
    let mut nodes = rig.start().await;
    for round in 0..30 {
        nodes[round % 3].client().put("round", round.to_string()).await.unwrap();
        let followed = nodes[(round + 1) % 3].client().follow::<usize>("round").await.unwrap();
        assert_eq!(*followed.get(), round);
    }
    let leader = crate::guest::leader(&nodes[0].client()).await.0;
    let leader = nodes.remove(nodes.iter().position(|it| it.member_id() == leader).unwrap());
    let mut round = nodes[0].client().follow::<usize>("round").await.unwrap();
    leader.shutdown().await;
    nodes[1].client().put("round", "99").await.unwrap();
    assert_eq!(*soon("the update", round.changed()).await.unwrap(), 99);
}
