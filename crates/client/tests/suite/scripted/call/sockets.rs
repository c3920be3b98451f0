//! How the client classifies failures of real connections: refused, reset, or never served.

use std::time::Duration;

use quorate_client::{Client, ClientConfig, ErrorKind, Reason, SessionOptions, WriteOutcome};
use quorate_node::config::ReservedPort;
use quorate_proto::ErrorDetails;
use quorate_testkit::internal::soon;
use tokio::{io::AsyncReadExt as _, net::TcpListener};
use tonic::transport::{Server, server::TcpIncoming};

use crate::scripted::{
    server::{Coordinator, Step, header},
    sessions::once::calls,
};

/// The timeout of calls that can only end at their deadline, which passes in real time here.
const SHORT: Duration = Duration::from_secs(1);

/// Serves a coordinator on loopback until the test ends. Returns its address.
fn listen(coordinator: &Coordinator) -> String {
    let incoming = TcpIncoming::bind(([127, 0, 0, 1], 0).into()).unwrap();
    let address = incoming.local_addr().unwrap().to_string();
    tokio::spawn(Server::builder().add_routes(coordinator.routes()).serve_with_incoming(incoming));
    address
}

/// Returns the address of a listener that closes each connection once it has read the key "key".
async fn resetting() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        while let Ok((mut socket, _)) = listener.accept().await {
            let mut received = Vec::new();
            while !received.windows(3).any(|bytes| bytes == b"key")
                && socket.read_buf(&mut received).await.is_ok_and(|read| read > 0)
            {}
        }
    });
    address
}

/// A value that is too large for the pipelining stream, so it is sent as a unary RPC.
fn large() -> Vec<u8> {
    vec![b'x'; 100_000]
}

fn client(endpoints: &[String]) -> Client {
    Client::new(ClientConfig::new(endpoints)).unwrap()
}

/// A client whose first request is the write under test, and which cannot retry an unknown outcome.
fn without_deduplication(endpoints: &[String]) -> Client {
    Client::new(ClientConfig::new(endpoints).without_exactly_once()).unwrap()
}

/// Guarantee 6.
#[tokio::test]
#[ignore = "slow"]
async fn a_refused_connection_means_that_a_write_was_not_applied() {
    let ports = [(); 2].map(|()| ReservedPort::new().unwrap());
    let refusing = ports.each_ref().map(|port| port.address().to_string());
    let second = Coordinator::new([Step::Answer(header(9))]);
    let client = without_deduplication(&[refusing[0].clone(), listen(&second)]);
    assert_eq!(client.put("k", "v").await.unwrap().revision().get(), 9);

    let write = without_deduplication(&refusing).put("k", "v").timeout(SHORT);
    let error = soon("the write fails", write).await.unwrap_err();
    assert_eq!((error.kind(), error.outcome()), (ErrorKind::Unavailable, WriteOutcome::NotApplied));
    assert!(error.to_string().contains("cannot connect"), "{error}");
}

#[tokio::test]
#[ignore = "slow"]
async fn a_write_without_a_quorum_reports_that_cause_and_not_a_refused_connection() {
    let survivor = Coordinator::new([]);
    // With this retry delay, the last failure is a refused connection.
    let delay = ClientConfig::default().timeout;
    survivor.refuse_probes(
        ErrorDetails::new(Reason::NoQuorum, "no leader").with_retry_after(delay).into(),
    );
    let ports = [(); 2].map(|()| ReservedPort::new().unwrap());
    let [second, third] = ports.each_ref().map(|port| port.address().to_string());
    let client = without_deduplication(&[listen(&survivor), second, third]);
    let error = client.put("k", "v").await.unwrap_err();
    assert_eq!(error.reason(), Some(Reason::NoQuorum), "{error}");
    assert_eq!((error.kind(), error.outcome()), (ErrorKind::Unavailable, WriteOutcome::NotApplied));
}

/// Guarantee 6.
#[tokio::test]
#[ignore = "slow"]
async fn a_reset_connection_makes_the_outcome_of_a_write_unknown() {
    let second = Coordinator::new([]);
    let client = without_deduplication(&[resetting().await, listen(&second)]);
    let error = client.put("key", large()).via(&client.endpoints()[0]).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::OutcomeUnknown, "{error}");
    assert_eq!(second.asked().len(), 0);
    client.get("key").await.unwrap();
}

#[tokio::test]
#[ignore = "slow"]
async fn a_session_continues_after_a_write_was_lost_on_a_reset_connection() {
    let first = Coordinator::new([Step::Answer(header(8))]);
    let client = client(&[listen(&first), resetting().await]);
    client.put("other", "v").await.unwrap();
    let write = client.put("key", large()).via(&client.endpoints()[1]).timeout(SHORT);
    let error = write.await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::OutcomeUnknown, "{error}");
    client.put("key", "v").await.unwrap();
    assert_eq!(calls(&first), [(1, 1, 0), (1, 3, 2)], "the lost write is acknowledged");
}

/// The kernel accepts the connections of a frozen process, but HTTP/2's handshake never ends.
#[tokio::test]
#[ignore = "slow"]
async fn calls_fail_over_from_a_listener_that_never_responds() {
    let frozen = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let second = Coordinator::new([]);
    let endpoints = [frozen.local_addr().unwrap().to_string(), listen(&second)];
    without_deduplication(&endpoints).put("k", "v").await.unwrap();
    client(&endpoints).get("k").await.unwrap();
    client(&endpoints).open_session(SessionOptions::default()).await.unwrap();
}
