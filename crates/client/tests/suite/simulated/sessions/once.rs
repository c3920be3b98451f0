//! Each write is applied exactly once, despite lost responses and leader changes (guarantees 5 and 6).

use std::{collections::BTreeMap, time::Duration};

use futures::future::join_all;
use quorate_client::{
    Client, Error, ErrorKind, FoundRecord, Response, SessionOptions, Start, WatchEvent,
    WatchOptions,
};
use quorate_core::{Filter, Key, Kind, MemberId, Name, Record, Revision};
use quorate_proto::v1::{self, store_service_client::StoreServiceClient};
use quorate_testkit::{
    SimCluster,
    internal::{SimProgram, simulated, until},
};
use tokio::{task::JoinHandle, time::sleep};

const IN_FLIGHT: u64 = 1_000;

/// Returns how many writes of the key "counter" were applied.
async fn applied(client: &Client) -> u64 {
    client.get("counter").await.unwrap().value.map_or(0, |found| found.version)
}

/// Returns the first `count` values of the key "counter" by revision.
async fn history(client: &Client, from: Revision, count: usize) -> BTreeMap<Revision, u64> {
    let filter =
        Filter { kinds: vec![Kind::Entry], key_prefix: "counter".into(), ..Filter::default() };
    let start = Start::From(from);
    let mut watch = client.watch(WatchOptions { start, filter, ..WatchOptions::default() });
    let mut values = BTreeMap::new();
    while values.len() < count {
        let WatchEvent::Changes { revision, changes, .. } = watch.next().await.unwrap() else {
            continue;
        };
        let Record::Entry(entry) = &changes[0].current.as_ref().unwrap().value else { panic!() };
        values.insert(revision, std::str::from_utf8(&entry.value).unwrap().parse().unwrap());
    }
    values
}

#[tokio::test(crate = "simulated")]
async fn writes_are_applied_exactly_once_despite_lost_responses_and_leader_changes() {
    let mut cluster = SimCluster::serving(3).await;
    let (program, operator) = (cluster.program(), cluster.client());
    let client = program.client();
    let (mut responses, mut lost) = (BTreeMap::new(), 0);
    for round in 0..4 {
        // A client moves to the leader in the background, and must not leave the connection that is about to be cut.
        let connected = cluster.leader(Duration::from_secs(10)).await.unwrap();
        let responder = async || client.put("other", "v").await.unwrap().header.member_id;
        until("the client has moved to the leader", async || responder().await == connected).await;
        cluster.network().cut_one_way(connected, program.id());
        let numbers = round * IN_FLIGHT..(round + 1) * IN_FLIGHT;
        let puts = numbers.clone().map(|it| client.put("counter", it.to_string()).into_future());
        let writing = program.spawn(join_all(puts));

        // The leader changes at a later stage of the writes in each round.
        sleep(Duration::from_millis(4 * round)).await;
        let leader = cluster.leader(Duration::ZERO).await.unwrap();
        let successor = MemberId(leader.get() % 3 + 1);
        assert_eq!(operator.transfer_leader(Some(successor)).await.unwrap().value, successor);
        let unacknowledged = applied(&operator).await - numbers.start;
        assert!(!writing.is_finished(), "the responses are lost");
        lost += unacknowledged;
        match round {
            // These also reset the client's connection.
            1 => cluster.restart(connected).await.unwrap(),
            3 => cluster.crash(connected),
            _ => {}
        }
        for (response, number) in writing.await.unwrap().into_iter().zip(numbers) {
            let header = response.unwrap().header;
            assert_ne!(header.member_id, connected, "the write was retried on another member");
            responses.insert(header.revision, number);
        }
        program.heal();
    }
    assert!(lost >= IN_FLIGHT, "only {lost} writes were applied before they were retried");
    assert_eq!(responses.len() as u64, 4 * IN_FLIGHT, "each response has its own revision");
    assert_eq!(applied(&operator).await, 4 * IN_FLIGHT);
    let history = history(&operator, *responses.keys().next().unwrap(), responses.len()).await;
    assert_eq!(history, responses, "each write was applied at the revision of its response");
}

#[tokio::test(crate = "simulated")]
async fn a_retry_gets_the_cached_response_even_if_it_exceeds_a_new_limit() {
    let cluster = SimCluster::serving(3).await;
    let client = cluster.client();
    let session = client.open_session(SessionOptions::default()).await.unwrap();
    let mut store = StoreServiceClient::new(cluster.channel(MemberId(1)));
    let put = v1::PutRequest {
        key: Some(Key::entry("large").into()),
        value: vec![0; 2_000].into(),
        context: Some(v1::WriteContext {
            session: Some(session.id().into()),
            serial: 1,
            ..v1::WriteContext::default()
        }),
        ..v1::PutRequest::default()
    };
    let first = store.put(put.clone()).await.unwrap().into_inner();
    client.put_setting(&Name::new("value_bytes_max").unwrap(), "1024").await.unwrap();
    let retry = store.put(put.clone()).await.unwrap().into_inner();
    assert_eq!(retry.header.unwrap().revision, first.header.unwrap().revision);
    let mut other = put;
    other.context.as_mut().unwrap().serial = 2;
    store.put(other).await.unwrap_err();
}

/// Starts a new client's first write, and returns once that has reached a coordinator, but no response can come back.
async fn first_write_without_response(
    cluster: &SimCluster,
    program: &SimProgram,
    client: &Client,
) -> JoinHandle<Result<Response<Option<FoundRecord>>, Error>> {
    let writing = program.spawn(client.put("counter", "first").into_future());
    // The response to its status has arrived when the client has seen a revision.
    while client.seen_revision() == Revision(0) {
        sleep(Duration::from_millis(1)).await;
    }
    program.lose_responses();
    while applied(&cluster.client()).await == 0 {}
    writing
}

#[tokio::test(crate = "simulated")]
async fn a_first_write_is_applied_once_in_one_session_despite_a_lost_response_and_a_new_leader() {
    let mut cluster = SimCluster::serving(3).await;
    let (program, operator) = (cluster.program(), cluster.client());
    operator.put("other", "v").await.unwrap();
    let client = program.client();
    let writing = first_write_without_response(&cluster, &program, &client).await;
    let joining = program.spawn(client.put("second", "v").into_future());

    cluster.crash(cluster.leader(Duration::ZERO).await.unwrap());
    sleep(Duration::from_secs(1)).await;
    program.heal();
    writing.await.unwrap().unwrap();
    joining.await.unwrap().unwrap();

    sleep(3 * client.config().exactly_once_ttl).await;
    assert_eq!(applied(&operator).await, 1);
    let sessions = operator.list_sessions().await.unwrap().value;
    assert_eq!(
        sessions.len(),
        2,
        "the operator's and the program's, which is renewed: {sessions:?}"
    );
}

#[tokio::test(crate = "simulated")]
async fn a_first_write_that_is_retried_after_its_session_has_expired_is_not_applied_again() {
    let cluster = SimCluster::serving(3).await;
    let (program, operator) = (cluster.program(), cluster.client());
    operator.put("other", "v").await.unwrap();
    let client = program.client_with(|config| config.timeout = Duration::from_secs(120));
    let writing = first_write_without_response(&cluster, &program, &client).await;

    sleep(2 * client.config().exactly_once_ttl).await;
    program.heal();
    assert_eq!(writing.await.unwrap().unwrap_err().kind(), ErrorKind::OutcomeUnknown);
    assert_eq!(applied(&operator).await, 1);
    client.put("counter", "second").await.unwrap();
    assert_eq!(applied(&operator).await, 2);
}

#[tokio::test(crate = "simulated")]
async fn a_cancelled_write_is_not_applied_after_the_next_one_while_an_earlier_one_is_in_flight() {
    // The cancelled write either arrives after the next one, or has been applied when it is cancelled.
    for is_request_delayed in [true, false] {
        let cluster = SimCluster::serving(3).await;
        let program = cluster.program();
        let client = program.client();
        let members: Vec<_> = cluster.members().collect();
        let via = |id| {
            let mut endpoints = client.endpoints().iter();
            endpoints.find(|it| it.to_string().ends_with(&cluster.endpoint(id))).unwrap()
        };
        let (slow, quick) = (via(members[0]), via(members[1]));
        client.put("k", "first").via(slow).await.unwrap();

        match is_request_delayed {
            true => cluster.network().cut_one_way(program.id(), members[0]),
            false => cluster.network().cut_one_way(members[0], program.id()),
        }
        let earlier = tokio::spawn(client.put("other", "").via(slow).into_future());
        sleep(Duration::from_millis(10)).await;
        let cancelled = client.put("k", "cancelled").via(slow).into_future();
        tokio::time::timeout(Duration::from_millis(50), cancelled).await.unwrap_err();
        client.put("k", "last").via(quick).await.unwrap();
        assert!(!earlier.is_finished(), "the last write has not waited for the earlier one");

        cluster.network().heal();
        earlier.await.unwrap().unwrap();
        sleep(Duration::from_secs(1)).await;
        let found = client.get("k").await.unwrap().value.unwrap();
        assert_eq!(found.value, Record::Entry(bytes::Bytes::from("last").into()));
        assert_eq!(found.version, if is_request_delayed { 2 } else { 3 });
    }
}
