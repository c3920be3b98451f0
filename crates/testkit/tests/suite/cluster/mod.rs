//! Clusters in one process: most in simulated time, without sockets and files, some with both.
#![expect(clippy::unwrap_used, reason = "a test that cannot set itself up fails")]

mod clocks;
#[cfg(feature = "mutations")]
mod ended;
mod expiry;
mod faults;
mod founding;
mod health;
mod levels;
mod overload;
mod sessions;
mod succession;
mod three_nodes;

use std::time::Duration;

use quorate_testkit::{SimCluster, SimOptions};

const SECOND: Duration = Duration::from_secs(1);

/// RUST_LOG=debug shows what happens.
fn log() {
    let filter = tracing_subscriber::EnvFilter::from_default_env();
    let _ = tracing_subscriber::fmt().with_env_filter(filter).with_test_writer().try_init();
}

/// Three coordinators in one thread.
async fn started(seed: u64) -> SimCluster {
    log();
    SimCluster::start(SimOptions { seed, ..SimOptions::default() }).await.unwrap()
}
