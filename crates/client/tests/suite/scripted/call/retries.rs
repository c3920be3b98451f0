//! Retries: which coordinator gets the next attempt, when, and which error a call finally returns.

use std::time::Duration;

use quorate_client::{ClientConfig, Error, ErrorKind, Reason, WriteOutcome};
use quorate_proto::ErrorDetails;
use quorate_testkit::internal::simulated;
use tokio::time::Instant;
use tonic::{Code, Status};

use crate::scripted::{
    endpoints::{client, without_deduplication},
    server::{Coordinator, Step, header},
};

/// Covers a few round trips to a scripted coordinator.
const ROUND_TRIPS: Duration = Duration::from_millis(20);

fn no_quorum(outcome: WriteOutcome) -> Step {
    let details = ErrorDetails::new(Reason::NoQuorum, "no leader").with_outcome(outcome);
    Step::Fail(details.into())
}

fn repeat(step: impl Fn() -> Step) -> impl Iterator<Item = Step> {
    (0..200).map(move |_| step())
}

#[tokio::test(crate = "simulated")]
async fn a_client_stays_with_the_coordinator_that_responded_after_a_failover() {
    let first = Coordinator::new([no_quorum(WriteOutcome::NotApplied)]);
    let second = Coordinator::new([]);
    let client = client(&[first.endpoint(), second.endpoint()]);
    client.get("k").await.unwrap();
    client.get("k").await.unwrap();
    assert_eq!((first.asked().len(), second.asked().len()), (1, 2));
}

#[tokio::test(crate = "simulated")]
async fn a_write_that_was_not_applied_is_retried_on_another_coordinator() {
    let first = Coordinator::new([no_quorum(WriteOutcome::NotApplied)]);
    let second = Coordinator::new([Step::Answer(header(7))]);
    let client = without_deduplication(&[first.endpoint(), second.endpoint()]);
    assert_eq!(client.put("k", "v").await.unwrap().revision().get(), 7);
    assert_eq!((first.asked().len(), second.asked().len()), (1, 1));
}

/// Guarantee 6.
#[tokio::test(crate = "simulated")]
async fn without_deduplication_a_write_with_an_unknown_outcome_is_not_retried() {
    let first = Coordinator::new([no_quorum(WriteOutcome::Unknown)]);
    let second = Coordinator::new([]);
    let client = without_deduplication(&[first.endpoint(), second.endpoint()]);
    let error = client.put("k", "v").await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::OutcomeUnknown);
    assert_eq!(error.outcome(), WriteOutcome::Unknown);
    assert_eq!(error.reason(), Some(Reason::NoQuorum));
    assert!(!error.is_retryable());
    assert_eq!(second.asked().len(), 0);
}

#[tokio::test(crate = "simulated")]
async fn a_status_without_details_makes_a_write_unknown_and_a_read_unavailable() {
    let bare = || Step::Fail(Status::new(Code::Internal, "broken"));
    let first = Coordinator::new(repeat(bare));
    let client = without_deduplication(&[first.endpoint()]);
    let error = client.put("k", "v").await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::OutcomeUnknown);
    let error = client.get("k").await.unwrap_err();
    assert_eq!((error.kind(), error.outcome()), (ErrorKind::Unavailable, WriteOutcome::NotApplied));
    assert!(first.asked().len() > 2, "the read was retried");
}

#[tokio::test(crate = "simulated")]
async fn a_retry_waits_for_the_delay_that_an_overloaded_coordinator_requests() {
    let delay = Duration::from_millis(150);
    let overloaded = ErrorDetails::new(Reason::Overloaded, "full").with_retry_after(delay);
    let first = Coordinator::new([Step::Fail(overloaded.into()), Step::Answer(header(2))]);
    let client = without_deduplication(&[first.endpoint()]);
    let started = Instant::now();
    client.put("k", "v").await.unwrap();
    assert!((delay..delay + ROUND_TRIPS).contains(&started.elapsed()), "{:?}", started.elapsed());
    assert_eq!(first.asked().len(), 2);
}

#[tokio::test(crate = "simulated")]
async fn a_retry_delay_beyond_the_deadline_fails_the_call_immediately() {
    let details =
        ErrorDetails::new(Reason::Overloaded, "full").with_retry_after(Duration::from_secs(60));
    let first = Coordinator::new([Step::Fail(details.into())]);
    let started = Instant::now();
    let error = client(&[first.endpoint()]).put("k", "v").await.unwrap_err();
    assert_eq!((error.kind(), error.reason()), (ErrorKind::Unavailable, Some(Reason::Overloaded)));
    assert_eq!(error.code(), Code::ResourceExhausted);
    assert_eq!(error.retry_after(), Some(Duration::from_secs(60)));
    assert!(started.elapsed() < ROUND_TRIPS, "{:?}", started.elapsed());
}

/// Guarantee 25.
#[tokio::test(crate = "simulated")]
async fn a_rejection_is_not_retried_and_names_the_field_and_the_rule() {
    let rejection = quorate_core::Rejection::invalid("put.value", "at most 5 bytes");
    let rejected = || Step::Fail(ErrorDetails::from(rejection.clone()).into());
    let first = Coordinator::new(repeat(rejected));
    let second = Coordinator::new([]);
    let client = without_deduplication(&[first.endpoint(), second.endpoint()]);
    let error = client.put("k", "too long").await.unwrap_err();
    assert_eq!((error.kind(), error.reason()), (ErrorKind::Rejected, Some(Reason::InvalidField)));
    assert_eq!((error.field(), error.rule()), ("put.value", "at most 5 bytes"));
    assert_eq!(error.endpoint().unwrap().as_str(), first.endpoint().address);
    client.put("k", "still too long").await.unwrap_err();
    assert_eq!((first.asked().len(), second.asked().len()), (2, 0));
}

/// Guarantee 6.
#[tokio::test(crate = "simulated")]
async fn a_write_without_a_response_has_an_unknown_outcome_at_its_deadline() {
    let first = Coordinator::new([Step::Hang]);
    let second = Coordinator::new([]);
    let client = without_deduplication(&[first.endpoint(), second.endpoint()]);
    let started = Instant::now();
    let error = client.put("k", "v").await.unwrap_err();
    assert_eq!((error.kind(), error.outcome()), (ErrorKind::OutcomeUnknown, WriteOutcome::Unknown));
    assert_eq!(started.elapsed(), client.config().timeout);
    assert_eq!(second.asked().len(), 0);
    let sent = first.timeouts()[0].clone().expect("the request has a deadline");
    assert!(sent.ends_with('u') || sent.ends_with('n') || sent.ends_with('m'), "{sent}");
}

#[tokio::test(crate = "simulated")]
async fn a_read_without_a_response_is_retried_on_another_coordinator() {
    let first = Coordinator::new(repeat(|| Step::Hang));
    let second = Coordinator::new([]);
    let client = client(&[first.endpoint(), second.endpoint()]);
    client.get("k").await.unwrap();
    assert!(!first.asked().is_empty() && !second.asked().is_empty());
}

#[tokio::test(crate = "simulated")]
async fn via_sends_every_attempt_to_the_given_endpoint() {
    let first = Coordinator::new([]);
    let second = Coordinator::new([no_quorum(WriteOutcome::NotApplied)]);
    let client = client(&[first.endpoint(), second.endpoint()]);
    let endpoint = client.endpoints()[1].clone();
    client.get("k").via(&endpoint).await.unwrap();
    assert_eq!((first.asked().len(), second.asked().len()), (0, 2));
    let other = quorate_client::Endpoint::parse("127.0.0.1:1").unwrap();
    let error = client.get("k").via(&other).await.unwrap_err();
    assert_eq!(error.field(), "via");
}

#[test]
fn invalid_endpoints_are_rejected() {
    for wrong in ["", "host", ":1", "host:", "host:0", "host:70000", "a/b:1", "https://h:1"] {
        let error: Error = quorate_client::Endpoint::parse(wrong).unwrap_err();
        assert_eq!((error.kind(), error.field()), (ErrorKind::Rejected, "endpoints"), "{wrong}");
    }
    for right in ["localhost:7101", "http://127.0.0.1:7101/", "[::1]:7101"] {
        quorate_client::Endpoint::parse(right).unwrap();
    }
    let error = quorate_client::Client::new(ClientConfig::new(Vec::<String>::new())).unwrap_err();
    assert_eq!(error.rule(), "must not be empty");
}
