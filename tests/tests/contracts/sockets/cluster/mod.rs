//! Clusters on real sockets in which every member serves, connections to them, and their audit log.

mod restore;
mod webhook;

use std::{io, sync::Mutex};

use quorate_core::MemberId;
use quorate_node::{Node, config::Config};
use quorate_replica::outcome::Freshness;
use quorate_testkit::{TestCluster, internal::until};
use tonic::transport::Endpoint;
use tracing_subscriber::{EnvFilter, fmt, prelude::*};

use crate::{clients::Clients, common::deadline};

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
    // Shown by the test runner when a test fails: RUST_LOG=quorate_node=debug shows more.
    let shown = fmt::layer().with_test_writer().with_filter(EnvFilter::from_default_env());
    let audit = fmt::layer().with_ansi(false).with_writer(|| AuditWriter);
    let audit = audit.with_filter(EnvFilter::new("quorate_node::service::audit=warn"));
    drop(tracing_subscriber::registry().with(shown).with(audit).try_init());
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
        let read = || node.coordinator().read(Freshness::Linearizable, deadline());
        until("every member serves", async || read().await.is_ok()).await;
    }
}

/// Opens a new HTTP/2 connection to a coordinator.
pub(crate) async fn connect(node: &Node) -> Clients {
    let endpoint = Endpoint::from_shared(format!("http://{}", node.client_address())).unwrap();
    // By default, hyper closes a connection on which it has cancelled many calls.
    let endpoint = endpoint.http2_max_local_error_reset_streams(None::<usize>);
    Clients::new(endpoint.connect().await.unwrap().into())
}
