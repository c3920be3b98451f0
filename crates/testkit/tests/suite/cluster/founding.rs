//! The first start of a cluster.

use std::time::Duration;

use quorate_testkit::{Conditions, SimCluster, SimOptions, internal::simulated};

/// A member that still asks its peers can hear that the cluster has started, with itself in it. Its data was not lost then.
#[tokio::test(crate = "simulated")]
async fn a_late_answer_of_a_peer_does_not_stop_a_founding_member() {
    let delay_max = Duration::from_millis(400);
    let conditions = Conditions { delay_min: Duration::ZERO, delay_max, ..Conditions::default() };
    for seed in 0..40 {
        let started = SimCluster::start(SimOptions { seed, conditions, ..SimOptions::default() });
        let cluster = started.await.unwrap_or_else(|error| panic!("seed {seed}: {error}"));
        cluster.shutdown().await;
    }
}
