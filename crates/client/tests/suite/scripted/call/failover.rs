//! Probes, and failover from coordinators that are frozen or slow.

use std::time::Duration;

use quorate_client::{ClientConfig, ErrorKind, SessionOptions, WriteOutcome};
use quorate_core::{ConnectionPolicy, Name, NetworkSpec, PartitionPolicy};
use quorate_testkit::internal::simulated;
use tokio::time::{Instant, sleep};

use crate::scripted::{
    endpoints::{Endpoint, client, client_with, without_deduplication},
    server::{Asked, Coordinator, Step},
};

/// Longer than the default timeout of an attempt, and shorter than that of a call.
const SLOW: Duration = Duration::from_millis(2_500);

/// Awaits a call that must fail over: after an eighth of the attempt timeout, a probe goes to the
/// frozen endpoint, and after another eighth to the next one.
async fn fails_over<T, E: std::fmt::Debug>(call: impl IntoFuture<Output = Result<T, E>>) {
    let started = Instant::now();
    call.await.unwrap();
    let bound = ClientConfig::default().attempt_timeout / 4 + Duration::from_millis(20);
    assert!(started.elapsed() <= bound, "{:?}", started.elapsed());
}

#[tokio::test(crate = "simulated")]
async fn every_kind_of_call_fails_over_from_a_frozen_coordinator() {
    let second = Coordinator::new([]);
    let endpoints = [Endpoint::frozen(), second.endpoint()];
    fails_over(without_deduplication(&endpoints).put("k", "v")).await;
    fails_over(without_deduplication(&endpoints).transaction().put("k", "v").commit()).await;
    fails_over(client(&endpoints).open_session(SessionOptions::default())).await;
    fails_over(client(&endpoints).put("k", "v")).await;
    fails_over(client(&endpoints).plan_balance()).await;
}

#[tokio::test(crate = "simulated")]
async fn a_read_fails_over_before_its_attempt_times_out() {
    let second = Coordinator::new([]);
    let endpoints = [Endpoint::frozen(), second.endpoint()];
    // The first attempt may use the whole timeout, so only a probe can end it in time.
    let client = client_with(&endpoints, |config| config.timeout = config.attempt_timeout);
    fails_over(client.get("k")).await;
}

#[tokio::test(crate = "simulated")]
async fn a_write_is_not_sent_if_no_coordinator_responds_to_a_probe() {
    let error = without_deduplication(&[Endpoint::frozen()]).put("k", "v").await.unwrap_err();
    assert_eq!((error.kind(), error.outcome()), (ErrorKind::Unavailable, WriteOutcome::NotApplied));
}

#[tokio::test(crate = "simulated")]
async fn a_coordinator_is_not_probed_within_a_second_of_its_last_response() {
    let one = Coordinator::new([]);
    let client = without_deduplication(&[one.endpoint()]);
    client.put("k", "v").await.unwrap();
    assert_eq!(one.probes(), 1);
    client.get("k").await.unwrap();
    client.put("k", "v").await.unwrap();
    assert_eq!(one.probes(), 1);
    sleep(Duration::from_secs(1)).await;
    client.put("k", "v").await.unwrap();
    assert_eq!(one.probes(), 2);
}

#[tokio::test(crate = "simulated")]
async fn a_plan_or_an_apply_is_not_retried_at_the_attempt_timeout() {
    let one = Coordinator::new([Step::AnswerAfter(SLOW)]);
    client(&[one.endpoint()]).plan_balance().await.unwrap();
    assert_eq!(one.asked().len(), 1);

    let one = Coordinator::new([Step::AnswerAfter(SLOW)]);
    let spec = NetworkSpec {
        processes: vec![],
        connections: vec![],
        policy: PartitionPolicy::default(),
        connection: ConnectionPolicy::default(),
    };
    let name = Name::new("net").unwrap();
    client(&[one.endpoint()]).apply_network(&name, spec).await.unwrap();
    let applied = one.asked().into_iter().filter(|asked| matches!(asked, Asked::Other));
    assert_eq!(applied.count(), 1);
}

#[tokio::test(crate = "simulated")]
async fn the_attempt_timeout_grows_until_a_slow_coordinator_can_respond() {
    let one = Coordinator::new((0..100).map(|_| Step::AnswerAfter(SLOW)));
    client(&[one.endpoint()]).get("k").await.unwrap();
    assert_eq!(one.asked().len(), 2);
}
