//! Deduplicated writes (guarantees 5 and 6): sequence numbers, acknowledgements and session expiry.

use std::time::Duration;

use quorate_client::{ErrorKind, Reason, WriteOutcome};
use quorate_core::Rejection;
use quorate_proto::{ErrorDetails, v1};
use quorate_testkit::internal::{simulated, until};
use tonic::{Code, Status};

use crate::scripted::{
    endpoints::{client, client_with},
    server::{Asked, Coordinator, Step, header},
};

/// Shorter than an attempt, so that a call which hangs is not retried.
const SHORT: Duration = Duration::from_millis(300);

fn no_quorum(outcome: WriteOutcome) -> Step {
    let details = ErrorDetails::new(Reason::NoQuorum, "no leader").with_outcome(outcome);
    Step::Fail(details.into())
}

fn session_ended(outcome: WriteOutcome) -> Step {
    let details = ErrorDetails::new(Reason::SessionExpired, "session 0.1 has ended");
    Step::Fail(details.with_field("call.session", "").with_outcome(outcome).into())
}

fn repeat(step: impl Fn() -> Step) -> impl Iterator<Item = Step> {
    (0..200).map(move |_| step())
}

/// The session, sequence number and acknowledged sequence number of each put.
pub(crate) fn calls(coordinator: &Coordinator) -> Vec<(u64, u64, u64)> {
    let call = |context: v1::WriteContext| {
        (context.session.unwrap().revision, context.serial, context.acknowledged)
    };
    coordinator.contexts().into_iter().map(call).collect()
}

#[tokio::test(crate = "simulated")]
async fn the_first_write_opens_a_session_and_reads_do_not() {
    let one = Coordinator::new([]);
    let client = client(&[one.endpoint()]);
    client.get("k").await.unwrap();
    assert_eq!(one.opened(), 0);
    let puts = (0..20).map(|_| client.put("k", "v").into_future());
    futures::future::try_join_all(puts).await.unwrap();
    client.put("k", "v").await.unwrap();
    assert_eq!(one.opened(), 1);
    let mut calls = calls(&one);
    assert_eq!(calls.last(), Some(&(1, 21, 20)), "all before it are acknowledged");
    calls.sort_unstable_by_key(|call| call.1);
    assert_eq!(calls.iter().map(|call| call.1).collect::<Vec<_>>(), (1..=21).collect::<Vec<_>>());
}

#[tokio::test(crate = "simulated")]
async fn a_write_with_an_unknown_outcome_is_retried_with_the_same_sequence_number() {
    let first = Coordinator::new([no_quorum(WriteOutcome::Unknown)]);
    let second = Coordinator::new([Step::Answer(header(8))]);
    let client = client(&[first.endpoint(), second.endpoint()]);
    let written = client.put("k", "v").await.unwrap();
    assert_eq!(written.revision().get(), 8);
    assert_eq!((calls(&first), calls(&second)), (vec![(1, 1, 0)], vec![(1, 1, 0)]));
}

#[tokio::test(crate = "simulated")]
async fn a_write_without_a_response_is_retried_on_another_coordinator() {
    let first = Coordinator::new([Step::Hang]);
    let second = Coordinator::new([]);
    let client = client(&[first.endpoint(), second.endpoint()]);
    client.put("k", "v").await.unwrap();
    assert_eq!((calls(&first), calls(&second)), (vec![(1, 1, 0)], vec![(1, 1, 0)]));
}

#[tokio::test(crate = "simulated")]
async fn a_rejection_of_a_retry_by_the_state_machine_means_not_applied() {
    let rejection = Rejection::invalid("put.value", "at most 5 bytes");
    let rejected = Step::Fail(ErrorDetails::from(rejection).into());
    let one = Coordinator::new([no_quorum(WriteOutcome::Unknown), rejected]);
    let error = client(&[one.endpoint()]).put("k", "v").await.unwrap_err();
    assert_eq!((error.kind(), error.outcome()), (ErrorKind::Rejected, WriteOutcome::NotApplied));
}

#[tokio::test(crate = "simulated")]
async fn a_refusal_of_a_retry_outside_the_state_machine_leaves_the_outcome_unknown() {
    for refused in [
        Status::new(Code::PermissionDenied, "a proxy says no"),
        ErrorDetails::new(Reason::StalePlan, "planned anew too often").into(),
        ErrorDetails::new(Reason::SerialTooOld, "acknowledged").into(),
    ] {
        let steps = [no_quorum(WriteOutcome::Unknown), Step::Fail(refused)];
        let one = Coordinator::new(steps);
        let error = client(&[one.endpoint()]).put("k", "v").await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::OutcomeUnknown, "{error:?}");
        assert_eq!(one.contexts().len(), 2, "it is not retried");
    }
}

#[tokio::test(crate = "simulated")]
async fn a_write_that_misses_its_deadline_is_unknown_and_its_sequence_number_is_acknowledged() {
    let one = Coordinator::new([Step::Hang]);
    let client = client(&[one.endpoint()]);
    let waiting = client.put("k", "v").timeout(SHORT).into_future();
    let waiting = tokio::spawn(waiting);
    until("it is sent", async || one.contexts().len() == 1).await;
    client.put("k", "second").await.unwrap();
    let error = waiting.await.unwrap().unwrap_err();
    assert_eq!((error.kind(), error.outcome()), (ErrorKind::OutcomeUnknown, WriteOutcome::Unknown));
    client.put("k", "third").await.unwrap();
    assert_eq!(
        calls(&one),
        [(1, 1, 0), (1, 2, 0), (1, 3, 2)],
        "acknowledged stays below a serial in use, and passes it when its call has ended"
    );
}

#[tokio::test(crate = "simulated")]
async fn the_sequence_number_of_a_cancelled_write_is_acknowledged() {
    let one = Coordinator::new([Step::Hang]);
    let client = client(&[one.endpoint()]);
    let dropped = tokio::time::timeout(SHORT, client.put("k", "v").into_future()).await;
    dropped.unwrap_err();
    client.put("k", "v").await.unwrap();
    assert_eq!(calls(&one), [(1, 1, 0), (1, 2, 1)]);
}

#[tokio::test(crate = "simulated")]
async fn a_write_that_was_not_applied_is_retried_under_a_new_session_after_an_expiry() {
    let steps = [session_ended(WriteOutcome::NotApplied), Step::Answer(header(9))];
    let one = Coordinator::new(steps);
    let written = client(&[one.endpoint()]).put("k", "v").await.unwrap();
    assert_eq!(written.revision().get(), 9);
    assert_eq!(calls(&one), [(1, 1, 0), (2, 1, 0)]);
}

#[tokio::test(crate = "simulated")]
async fn a_write_with_an_unknown_outcome_is_never_retried_under_a_new_session() {
    for steps in [
        vec![no_quorum(WriteOutcome::Unknown), session_ended(WriteOutcome::NotApplied)],
        vec![session_ended(WriteOutcome::Unknown)],
    ] {
        let sent = steps.len();
        let one = Coordinator::new(steps);
        let client = client(&[one.endpoint()]);
        let error = client.put("k", "v").await.unwrap_err();
        assert_eq!((error.kind(), error.reason()), {
            (ErrorKind::OutcomeUnknown, Some(Reason::SessionExpired))
        });
        assert!(calls(&one).iter().all(|call| call.0 == 1), "{:?}", calls(&one));
        assert_eq!(calls(&one).len(), sent);
        client.put("k", "v").await.unwrap();
        assert_eq!(calls(&one).last(), Some(&(2, 1, 0)), "the next one has a new session");
    }
}

#[tokio::test(crate = "simulated")]
async fn an_expired_fencing_session_does_not_replace_the_deduplication_session() {
    let guard = ErrorDetails::new(Reason::SessionExpired, "session 0.7 has ended");
    let one = Coordinator::new([Step::Fail(guard.into())]);
    let client = client(&[one.endpoint()]);
    let error = client.transaction().put("k", "v").commit().await.unwrap_err();
    let actual = (error.kind(), error.reason(), error.outcome());
    let expected = (ErrorKind::Rejected, Some(Reason::SessionExpired), WriteOutcome::NotApplied);
    assert_eq!(actual, expected);
    client.put("k", "v").await.unwrap();
    assert_eq!(one.opened(), 1);
}

#[tokio::test(crate = "simulated")]
async fn a_write_is_retried_while_the_session_window_is_full() {
    let full = || {
        let rejection = Rejection::limit("call.serial", "session_window_max", 2, 1);
        Step::Fail(ErrorDetails::from(rejection).into())
    };
    let one = Coordinator::new([full(), full(), Step::Answer(header(3))]);
    let written = client(&[one.endpoint()]).put("k", "v").await.unwrap();
    assert_eq!(written.revision().get(), 3);
    assert_eq!(calls(&one), [(1, 1, 0); 3]);
}

#[tokio::test(crate = "simulated")]
async fn five_thousand_concurrent_writes_stay_within_the_session_window() {
    let one = Coordinator::new([]);
    let client = client(&[one.endpoint()]);
    let puts = (0..5_000).map(|_| client.put("k", "v").into_future());
    futures::future::try_join_all(puts).await.unwrap();
    let calls = calls(&one);
    assert_eq!(calls.len(), 5_000);
    assert!(calls.iter().all(|(_, serial, acknowledged)| serial - acknowledged <= 4_096));
}

#[tokio::test(crate = "simulated")]
async fn no_write_is_sent_until_its_session_is_open() {
    let one = Coordinator::new([]);
    one.refuse_to_open([ErrorDetails::new(Reason::NoQuorum, "no leader").into()]);
    client(&[one.endpoint()]).put("k", "v").await.unwrap();
    assert_eq!(one.opened(), 1, "opening the session was retried");

    let limit = Rejection::limit("sessions", "sessions_max", 11, 10);
    let two = Coordinator::new([]);
    two.refuse_to_open([ErrorDetails::from(limit).into()]);
    let error = client(&[two.endpoint()]).put("k", "v").await.unwrap_err();
    assert_eq!((error.kind(), error.reason()), (ErrorKind::Rejected, Some(Reason::LimitExceeded)));
    let unknown = || {
        let details = ErrorDetails::new(Reason::NoQuorum, "no leader");
        Status::from(details.with_outcome(WriteOutcome::Unknown))
    };
    two.refuse_to_open((0..200).map(|_| unknown()));
    let error = client(&[two.endpoint()]).put("k", "v").await.unwrap_err();
    assert_eq!((error.kind(), error.outcome()), (ErrorKind::Unavailable, WriteOutcome::NotApplied));
    assert_eq!(two.contexts().len(), 0);
}

/// The default label is the name of the program.
#[tokio::test(crate = "simulated")]
async fn a_write_carries_its_audit_label_and_reason() {
    let one = Coordinator::new([]);
    let labelled = client_with(&[one.endpoint()], |config| {
        // The label must also be sent without a session.
        (config.exactly_once, config.label) = (false, "billing".to_owned());
    });
    labelled.put("k", "v").reason("because").await.unwrap();
    let context = one.contexts().pop().unwrap();
    assert_eq!((context.label.as_str(), context.reason.as_str()), ("billing", "because"));
    assert_eq!((context.session, context.serial), (None, 0));
    let named = client(&[one.endpoint()]);
    named.put("k", "v").await.unwrap();
    let program = std::env::current_exe().unwrap();
    assert_eq!(one.contexts().pop().unwrap().label, program.file_name().unwrap().to_str().unwrap());
}

#[tokio::test(crate = "simulated")]
async fn closing_or_dropping_a_client_closes_its_session() {
    let one = Coordinator::new([]);
    let client = client(&[one.endpoint()]);
    client.put("k", "v").await.unwrap();
    client.close().await;
    assert_eq!(one.closed(), [v1::SessionId { restore: 0, revision: 1 }]);
    client.put("k", "v").await.unwrap();
    assert_eq!(calls(&one).last(), Some(&(2, 1, 0)));
    let clone = client.clone();
    drop(client);
    clone.put("k", "v").await.unwrap();
    drop(clone);
    until("it is closed", async || one.closed().len() == 2).await;
}

#[tokio::test(crate = "simulated")]
async fn an_unknown_outcome_stays_unknown_although_no_retry_is_applied() {
    let steps = std::iter::once(no_quorum(WriteOutcome::Unknown))
        .chain(repeat(|| no_quorum(WriteOutcome::NotApplied)));
    let one = Coordinator::new(steps);
    let error = client(&[one.endpoint()]).put("k", "v").await.unwrap_err();
    assert_eq!((error.kind(), error.outcome()), (ErrorKind::OutcomeUnknown, WriteOutcome::Unknown));
    assert!(calls(&one).len() > 1 && calls(&one).iter().all(|call| *call == (1, 1, 0)));
    assert!(one.asked().iter().all(|asked| matches!(asked, Asked::Put(_) | Asked::Open(_))));
}
