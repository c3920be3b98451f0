//! What all contracts use: deadlines, a write, and a cluster in which every member serves.

use std::{io, sync::Mutex, time::Duration};

use quorate_core::{Command, Key, MemberId, Operation, Record, Transaction};
use quorate_node::{config::Config, coordinator::Freshness};
pub(crate) use quorate_testkit::TestCluster;
use tokio::time::Instant;
use tracing_subscriber::{EnvFilter, fmt, prelude::*};

/// Generous: no test waits for it unless something is wrong.
pub(crate) const PATIENCE: Duration = Duration::from_secs(10);

static AUDIT_LOG: Mutex<Vec<u8>> = Mutex::new(Vec::new());

struct AuditWriter;

impl io::Write for AuditWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        AUDIT_LOG.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The refusals that the clusters of this process have logged.
pub(crate) fn audit_log() -> String {
    String::from_utf8_lossy(&AUDIT_LOG.lock().unwrap()).into_owned()
}

fn start_logging() {
    // Shown by the test runner when a test fails: RUST_LOG=quorate_node=debug tells more.
    let shown = fmt::layer().with_test_writer().with_filter(EnvFilter::from_default_env());
    let audit = fmt::layer().with_ansi(false).with_writer(|| AuditWriter);
    let audit = audit.with_filter(EnvFilter::new("quorate_node::service::audit=warn"));
    drop(tracing_subscriber::registry().with(shown).with(audit).try_init());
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
    start_logging();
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
