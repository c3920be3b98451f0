//! `session`, with sessions that this process holds.

mod guard;
mod lock;
mod trees;

use std::time::Duration;

use quorate_client::{Client, ClientConfig, SessionOptions};
use quorate_testkit::internal::until_blocking;

use crate::harness::{Cluster, fields};

#[test]
#[ignore = "slow"]
fn sessions_are_listed_while_they_are_alive() {
    let cluster = Cluster::start();
    assert_eq!(cluster.run(&["session", "list"]).text(0), "ID  TTL MS  HELD  LABEL\n");
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let _inside = runtime.enter();
    let endpoints = cluster.endpoints.split(',').map(str::to_owned).collect::<Vec<_>>();
    let client = Client::new(ClientConfig::new(&endpoints)).unwrap();
    let options = SessionOptions { label: Some("worker 1".into()), ..SessionOptions::new(TTL) };
    let session = runtime.block_on(client.open_session(options)).unwrap();

    let listed = cluster.json(&["session", "list"]);
    assert_eq!(fields(&listed[0]), ["held", "id", "label", "ttl_ms"]);
    let ours = listed.iter().find(|row| row["id"] == session.id().to_string()).unwrap();
    assert_eq!((ours["ttl_ms"].as_u64(), ours["held"].as_u64()), (Some(10_000), Some(0)));
    assert_eq!(ours["label"], "worker 1");
    let table = cluster.run(&["session", "list"]);
    let row = format!("{}   10000     0  worker 1", session.id());
    assert!(table.text(0).contains(&row), "{}", table.text(0));

    runtime.block_on(session.close()).unwrap();
    until_blocking("the session to end", || {
        let listed = cluster.json(&["session", "list"]);
        listed.iter().all(|row| row["id"] != session.id().to_string())
    });
}

const TTL: Duration = Duration::from_secs(10);

#[test]
#[ignore = "slow"]
fn an_evicted_session_expires_although_it_is_kept_alive() {
    let cluster = Cluster::start();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let _inside = runtime.enter();
    let client = Client::new(ClientConfig::new(cluster.endpoints.split(','))).unwrap();
    // A short TTL, since the test waits for the session to expire.
    let options = SessionOptions::new(Duration::from_secs(5));
    let session = runtime.block_on(client.open_session(options)).unwrap();
    let id = session.id().to_string();

    let evicted = cluster.json(&["session", "evict", &id]);
    assert_eq!(fields(&evicted[0]), ["revision", "session", "ttl_ms"]);
    assert_eq!(evicted[0]["session"], id);
    until_blocking("the session to expire", || {
        cluster.json(&["session", "list"]).iter().all(|row| row["id"] != id)
    });
    assert!(!session.is_valid());
    assert!(cluster.run(&["events"]).text(0).contains("was evicted"));
}
