//! What all contracts use: deadlines, a write, and a cluster in which every member serves.

use std::time::Duration;

use quorate_core::{Command, Key, MemberId, Operation, Record, Transaction};
use quorate_node::{config::Config, coordinator::Freshness};
pub(crate) use quorate_testkit::TestCluster;
use tokio::time::Instant;

/// Generous: no test waits for it unless something is wrong.
pub(crate) const PATIENCE: Duration = Duration::from_secs(10);

fn filter() -> tracing_subscriber::EnvFilter {
    tracing_subscriber::EnvFilter::from_default_env()
}

pub(crate) fn deadline() -> Instant {
    Instant::now() + PATIENCE
}

/// A command that writes one entry.
pub(crate) fn put(key: &str, value: &str) -> Command {
    let record = Record::Entry(value.to_owned().into());
    let key = Key::entry(key.to_owned());
    let operation = Operation::Put { key, record, return_previous: false };
    Command::Transaction(Transaction { success: vec![operation], ..Transaction::default() })
}

pub(crate) async fn start_cluster(size: u64) -> TestCluster {
    start_cluster_with(size, |_| {}).await
}

pub(crate) async fn start_cluster_with(size: u64, change: fn(&mut Config)) -> TestCluster {
    // Shown by the test runner when a test fails: RUST_LOG=quorate_node=debug tells more.
    drop(tracing_subscriber::fmt().with_test_writer().with_env_filter(filter()).try_init());
    let cluster = TestCluster::start_direct(size, change).await.unwrap();
    wait_until_it_serves(&cluster).await;
    cluster
}

pub(crate) async fn restart(cluster: &mut TestCluster, id: u64) {
    cluster.restart(MemberId(id)).await.unwrap();
    wait_until_it_serves(cluster).await;
}

pub(crate) async fn restart_all(cluster: &mut TestCluster) {
    cluster.start_stopped().await.unwrap();
    wait_until_it_serves(cluster).await;
}

async fn wait_until_it_serves(cluster: &TestCluster) {
    for node in cluster.nodes() {
        if node.coordinator().read(Freshness::Linearizable, deadline()).await.is_err() {
            // Forming and electing may take longer than one call waits for a leader.
            let mut contact = node.coordinator().in_contact();
            let there = contact.wait_for(|there| *there);
            tokio::time::timeout(PATIENCE, there).await.expect("a leader in time").unwrap();
        }
    }
}
