//! An export has the values and TTLs of one revision.

use std::time::Duration;

use quorate_client::internal::export;
use quorate_testkit::{SimCluster, internal::simulated};

#[tokio::test(crate = "simulated")]
async fn keys_that_expire_or_change_during_an_export_keep_their_ttl() {
    let cluster = SimCluster::serving(3).await;
    let client = cluster.client();
    for number in 0..30 {
        client.put(format!("a/{number}"), vec![0; 300_000]).await.unwrap();
    }
    let ttl = Duration::from_secs(2);
    client
        .transaction()
        .put("a/changed", "old")
        .ttl(ttl)
        .put("a/expired", "old")
        .ttl(ttl)
        .commit()
        .await
        .unwrap();
    let mut opened = export(&client, "a/".into()).await.unwrap().value;
    client.put("a/changed", "new").await.unwrap();
    tokio::time::sleep(2 * ttl).await;
    let mut all = Vec::new();
    while let Some(entries) = opened.next().await.unwrap() {
        all.extend(entries);
    }
    assert_eq!(all.len(), 32);
    assert!(
        all[30..].iter().all(|it| it.value == "old" && it.expires_at_ms > 0),
        "{:?}",
        &all[30..]
    );
}
