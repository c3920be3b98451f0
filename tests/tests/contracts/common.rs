//! Deadlines, restarts, upgrades, costs and metrics.

use std::time::Duration;

use quorate_core::{Level, MemberId, internal::watch::visited};
use quorate_node::{Node, config::Raft, internal};
use quorate_testkit::{
    SimCluster, SimOptions,
    internal::{DEADLINE, until},
};
use tokio::time::{Instant, sleep};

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

/// Starts one member that supports only the feature level of 0.6.0.
pub(crate) async fn cluster_before_upgrade() -> SimCluster {
    let options = SimOptions { members: 1, ..SimOptions::default() };
    let cluster = SimCluster::start_at(Level::SERVED_MIN, options).await.unwrap();
    cluster.wait_until_serving().await;
    cluster
}

/// Replaces the member of [`cluster_before_upgrade`], and waits for the newest feature level.
pub(crate) async fn upgrade(cluster: &mut SimCluster) {
    cluster.replace(MemberId(1), Level::NEWEST).unwrap();
    restart(cluster, 1).await;
    let level = || cluster.node(1).coordinator().view().state.level();
    until("the level rises", async || level() == Level::NEWEST).await;
}

/// Returns the fewest records that a call visits in five attempts, 2 s apart. The controllers run on the same thread, and may
/// run during some.
pub(crate) async fn least_visits(mut call: impl AsyncFnMut()) -> u64 {
    let mut least = u64::MAX;
    for _ in 0..5 {
        sleep(Duration::from_millis(2_070)).await;
        let before = visited();
        call().await;
        least = least.min(visited() - before);
    }
    assert!(least > 0, "nothing was counted");
    least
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
