//! The client against three real coordinators in this process, on sockets and disk.

#![expect(clippy::unwrap_used, reason = "a test that fails says so by panicking")]

mod calls;
mod expiry;
mod once;
mod ownership;
mod recipes;
mod streams;

use quorate_testkit::TestCluster;

/// Three coordinators, with the settings of any new cluster.
async fn start_cluster() -> TestCluster {
    TestCluster::start_direct(3, |config| config.settings.partitions.clear()).await.unwrap()
}
