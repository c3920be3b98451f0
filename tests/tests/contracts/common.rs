//! Deadlines, restarts and metrics.

use std::time::Duration;

use quorate_core::MemberId;
use quorate_node::{Node, config::Raft, internal};
use quorate_testkit::{SimCluster, internal::DEADLINE};
use tokio::time::Instant;

/// The deadline of a call that starts now.
pub(crate) fn deadline() -> Instant {
    Instant::now() + DEADLINE
}

/// The default of `raft.election_ms_max`.
pub(crate) fn election_max() -> Duration {
    Duration::from_millis(Raft::default().election_ms_max)
}

/// Guarantee 2: what began at `began` without a quorum has failed within two election timeouts.
#[track_caller]
pub(crate) fn assert_failed_in_time(began: Instant) {
    assert!(began.elapsed() <= 2 * election_max(), "it failed after {:?}", began.elapsed());
}

/// Restarts a member, and waits until all running members serve.
pub(crate) async fn restart(cluster: &mut SimCluster, id: u64) {
    cluster.restart(MemberId(id)).await.unwrap();
    cluster.wait_until_serving().await;
}

/// The value of the counter or gauge that has this name and these labels.
pub(crate) fn metric(node: &Node, name: &str, labels: &[(&str, &str)]) -> f64 {
    let families = internal::direct(node).metrics();
    let all = families.iter().filter(|it| it.name() == name).flat_map(|it| it.get_metric());
    let mut matching = all.filter(|series| {
        series.get_label().iter().map(|it| (it.name(), it.value())).eq(labels.iter().copied())
    });
    let series = matching.next().unwrap_or_else(|| panic!("there is no {name} {labels:?}"));
    series.get_counter().get_value() + series.get_gauge().get_value()
}
