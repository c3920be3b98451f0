//! Sessions: keep-alives over one stream, failover, and the end of a lease (guarantees 13 and 18).

pub(crate) mod once;

use std::time::Duration;

use quorate_client::{Client, Error, Session, SessionLoss, SessionOptions};
use quorate_proto::v1;
use quorate_testkit::internal::{simulated, until};
use tokio::time::Instant;

use crate::scripted::{
    endpoints::{client, without_deduplication},
    server::{Asked, Behaviour, Coordinator},
};

/// The default.
const TTL: Duration = Duration::from_secs(10);

async fn open(client: &Client) -> Result<Session, Error> {
    client.open_session(SessionOptions::default()).await
}

#[tokio::test(crate = "simulated")]
async fn a_session_is_opened_kept_alive_and_closed() {
    let one = Coordinator::new([]);
    let client = without_deduplication(&[one.endpoint()]);
    let options = SessionOptions { label: Some("me".into()), ..SessionOptions::default() };
    let session = client.open_session(options).await.unwrap();
    let Some(Asked::Open(request)) = one.asked().pop() else { panic!("no open") };
    assert_eq!((request.ttl_ms, request.label.as_str()), (10_000, "me"));
    let started = Instant::now();
    until("keep-alives arrive", async || one.keep_alives().len() >= 5).await;
    assert!(started.elapsed() > TTL, "it has outlived its TTL");
    assert!(session.is_valid() && session.remaining() <= TTL);
    let sent = v1::SessionId::from(session.id());
    assert!(one.keep_alives().iter().all(|(_, request)| request.sessions == [sent]));
    client.put("k", "v").bound_to(&session).await.unwrap();
    let Some(Asked::Put(put)) = one.asked().pop() else { panic!("no put") };
    assert_eq!(put.session, Some(sent));
    session.close().await.unwrap();
    assert_eq!((session.is_valid(), session.lost().await), (false, SessionLoss::Closed));
    assert_eq!(one.closed(), [sent]);
    let after = one.keep_alives().len();
    tokio::time::sleep(TTL).await;
    assert_eq!(one.keep_alives().len(), after, "no keep-alive follows the close");
}

#[tokio::test(crate = "simulated")]
async fn a_session_that_was_slow_to_open_is_renewed_before_its_lease_ends() {
    let one = Coordinator::new([]);
    one.delay_opening(Duration::from_millis(1_800));
    let client = without_deduplication(&[one.endpoint()]);
    let session = client.open_session(SessionOptions::new(Duration::from_secs(3))).await.unwrap();
    tokio::time::sleep(TTL).await;
    assert!(session.is_valid());
}

#[tokio::test(crate = "simulated")]
async fn the_keep_alives_of_many_sessions_are_batched() {
    let one = Coordinator::new([]);
    let client = client(&[one.endpoint()]);
    let opening = (0..50).map(|_| open(&client));
    let sessions = futures::future::try_join_all(opening).await.unwrap();
    until("keep-alives arrive", async || {
        one.keep_alives().last().is_some_and(|(_, request)| request.sessions.len() == 50)
    })
    .await;
    assert!(sessions.iter().all(Session::is_valid));
}

#[tokio::test(crate = "simulated")]
async fn keep_alives_fail_over_when_their_stream_breaks_or_gets_no_response() {
    for behaviour in [Behaviour::Break, Behaviour::Silent] {
        let first = Coordinator::new([]);
        let second = Coordinator::new([]);
        let client = client(&[first.endpoint(), second.endpoint()]);
        first.behave(behaviour);
        let session = open(&client).await.unwrap();
        until("the second keeps it alive", async || second.keep_alives().len() >= 4).await;
        assert!(session.is_valid(), "{behaviour:?}");
        assert!(!first.keep_alives().is_empty());
    }
}

#[tokio::test(crate = "simulated")]
async fn a_session_outlasts_an_overload_that_delays_every_response() {
    for count in 1..=3 {
        let all: Vec<_> = (0..count).map(|_| Coordinator::new([])).collect();
        let endpoints: Vec<_> = all.iter().map(Coordinator::endpoint).collect();
        let session = open(&without_deduplication(&endpoints)).await.unwrap();
        for coordinator in &all {
            coordinator.behave(Behaviour::AnswerAfter(TTL * 4 / 10));
        }
        tokio::time::sleep(6 * TTL).await;
        assert!(session.is_valid(), "with {count} endpoints");
    }
}

#[tokio::test(crate = "simulated")]
async fn the_slow_coordinators_of_a_cluster_are_not_asked_again_while_a_keep_alive_waits() {
    let all = [(); 3].map(|()| Coordinator::new([]));
    let client = without_deduplication(&all.each_ref().map(Coordinator::endpoint));
    let session = open(&client).await.unwrap();
    for coordinator in &all {
        coordinator.behave(Behaviour::Silent);
    }
    assert_eq!(session.lost().await, SessionLoss::Unheard);
    assert_eq!(all.each_ref().map(|it| it.keep_alives().len()), [1; 3]);
}

#[tokio::test(crate = "simulated")]
async fn a_short_session_does_not_wait_for_the_keep_alive_of_a_long_one() {
    let (first, second) = (Coordinator::new([]), Coordinator::new([]));
    let client = without_deduplication(&[first.endpoint(), second.endpoint()]);
    let long = client.open_session(SessionOptions::new(60 * TTL)).await.unwrap();
    first.behave(Behaviour::Silent);
    tokio::time::sleep(20 * TTL + TTL / 10).await;
    assert_eq!((first.keep_alives().len(), second.keep_alives().len()), (1, 0));

    let short = open(&client).await.unwrap();
    tokio::time::sleep(2 * TTL).await;
    assert!(long.is_valid() && short.is_valid());
}

#[tokio::test(crate = "simulated")]
async fn without_responses_a_lease_ends_before_the_cluster_may_expire_it() {
    let one = Coordinator::new([]);
    let client = client(&[one.endpoint()]);
    let session = open(&client).await.unwrap();
    until("keep-alives arrive", async || one.keep_alives().len() >= 2).await;
    one.behave(Behaviour::Silent);
    let acknowledged = one.keep_alives().len();
    session.expires_within(TTL / 4).await;
    assert!(session.is_valid(), "there is a warning before the loss");
    assert_eq!(session.lost().await, SessionLoss::Unheard);
    // 99% of the TTL, less the default margin of 10%.
    let valid_for = one.keep_alives()[acknowledged - 1].0.elapsed();
    assert!(
        valid_for <= TTL * 89 / 100,
        "lost {valid_for:?} after the last acknowledged keep-alive"
    );
    one.behave(Behaviour::Answer);
    tokio::time::sleep(TTL).await;
    assert_eq!(
        (session.is_valid(), session.lost().await),
        (false, SessionLoss::Unheard),
        "the loss is permanent"
    );
}

#[tokio::test(crate = "simulated")]
async fn a_keep_alive_response_ends_only_the_session_that_it_reports_as_ended() {
    let one = Coordinator::new([]);
    let client = client(&[one.endpoint()]);
    let (ends, stays) = (open(&client).await.unwrap(), open(&client).await.unwrap());
    one.end_session(ends.id().into());
    assert_eq!(ends.lost().await, SessionLoss::Ended);
    assert!(stays.is_valid());
}

#[tokio::test(crate = "simulated")]
async fn dropping_the_last_clone_of_a_session_closes_it() {
    let one = Coordinator::new([]);
    let client = client(&[one.endpoint()]);
    let session = open(&client).await.unwrap();
    let (id, clone) = (session.id(), session.clone());
    drop(session);
    assert!(clone.is_valid());
    drop(clone);
    until("it is closed", async || one.closed() == [v1::SessionId::from(id)]).await;
}
