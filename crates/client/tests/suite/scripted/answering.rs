//! Attempts that have all the time there is go to a coordinator that answers.

use std::time::Duration;

use quorate_client::{Client, ClientConfig, ErrorKind, SessionOptions, WriteOutcome};
use quorate_core::{ConnectionPolicy, Name, NetworkSpec, PartitionPolicy};

use crate::scripted::server::{Asked, Coordinator, Step, client, config, frozen, once};

/// Longer than any attempt of these tests may take.
const PAUSE: Duration = Duration::from_millis(300);

#[tokio::test]
async fn a_frozen_coordinator_holds_no_call_up() {
    let (address, _listener) = frozen().await;
    let second = Coordinator::start([]).await;
    let endpoints = [address, second.endpoint()];
    client(&endpoints).put("k", "v").await.unwrap();
    client(&endpoints).transaction().put("k", "v").commit().await.unwrap();
    client(&endpoints).open_session(SessionOptions::default()).await.unwrap();
    once(&endpoints).put("k", "v").await.unwrap();
    client(&endpoints).plan_balance().await.unwrap();
}

/// An attempt may take all the time that the call has: it ends when another coordinator answers.
#[tokio::test]
async fn a_silent_coordinator_is_left_when_another_one_answers() {
    let (address, _listener) = frozen().await;
    let second = Coordinator::start([]).await;
    let all = Duration::from_secs(4);
    let config = config(&[address, second.endpoint()]);
    let config = ClientConfig { attempt_timeout: all, timeout: all, ..config };
    Client::new(config).unwrap().get("k").await.unwrap();
}

#[tokio::test]
async fn a_write_that_nobody_would_answer_is_not_sent() {
    let (address, _listener) = frozen().await;
    let error = client(&[address]).put("k", "v").timeout(PAUSE).await.unwrap_err();
    assert_eq!((error.kind(), error.outcome()), (ErrorKind::Unavailable, WriteOutcome::NotApplied));
}

#[tokio::test]
async fn who_answered_lately_is_not_asked_whether_it_answers() {
    let one = Coordinator::start([]).await;
    let client = client(&[one.endpoint()]);
    client.put("k", "v").await.unwrap();
    assert_eq!(one.greeted(), 1);
    client.get("k").await.unwrap();
    client.put("k", "v").await.unwrap();
    // One more only if this machine stood still for a second.
    assert!(one.greeted() <= 2, "{}", one.greeted());
}

fn impatient(endpoints: &[String]) -> Client {
    let attempt_timeout = PAUSE / 6;
    Client::new(ClientConfig { attempt_timeout, timeout: PAUSE * 100, ..config(endpoints) })
        .unwrap()
}

#[tokio::test]
async fn a_plan_may_take_as_long_as_its_call() {
    let one = Coordinator::start([Step::AnswerAfter(PAUSE)]).await;
    impatient(&[one.endpoint()]).plan_balance().await.unwrap();
    assert_eq!(one.asked().len(), 1);

    let one = Coordinator::start([Step::AnswerAfter(PAUSE)]).await;
    let spec = NetworkSpec {
        processes: vec![],
        connections: vec![],
        policy: PartitionPolicy::default(),
        connection: ConnectionPolicy::default(),
    };
    let name = Name::new("net").unwrap();
    impatient(&[one.endpoint()]).apply_network(&name, spec).await.unwrap();
    let applied = one.asked().into_iter().filter(|asked| matches!(asked, Asked::Other));
    assert_eq!(applied.count(), 1);
}

#[tokio::test]
async fn attempts_get_longer_until_a_slow_coordinator_can_answer() {
    let slow = (0..100).map(|_| Step::AnswerAfter(PAUSE));
    let one = Coordinator::start(slow).await;
    impatient(&[one.endpoint()]).get("k").await.unwrap();
    assert!(one.asked().len() > 1);
}
