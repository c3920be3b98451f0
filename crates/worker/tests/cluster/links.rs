//! Links: what both ends report, and their HTTP/2 frames.

use quorate_core::{ConnectionState, KeyRange, Kind, Link, LinkState, RecordValue as _};
use quorate_testkit::internal::until;
use quorate_worker::Components;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

use crate::{Cluster, requests::Answer};

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GO_AWAY: u8 = 7;
const ACK: u8 = 1;
const END_HEADERS: u8 = 4;

fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
    let (length, stream) = (payload.len().try_into().unwrap(), u8::from(kind <= HEADERS));
    [&[0, 0, length, kind, flags, 0, 0, 0, stream], payload].concat()
}

#[tokio::test]
#[ignore = "slow"]
async fn both_ends_report_a_link_and_its_connections_follow() {
    let mut cluster = Cluster::start().await;
    for (worker, component) in [("w1", "first"), ("w2", "second")] {
        cluster.worker(worker, Components::default().process(component, || Answer));
    }
    cluster.apply("net", &[("a", "first"), ("b", "second")], &[("a", "b")]).await;
    until("both ends report", async || {
        let links = cluster.client.range(KeyRange::all(Kind::Link)).all().await.unwrap().value;
        let link = links
            .iter()
            .find(|(key, _)| key.text() == "w1/w2")
            .and_then(|(_, it)| Link::of(&it.value));
        link.is_some_and(|it| {
            [&it.from, &it.to].iter().all(|end| end.is_direct() && end.state == LinkState::Up)
        })
    })
    .await;
    let connections = cluster.client.list_connections(None).await.unwrap().value;
    assert_eq!(connections[0].status.as_ref().unwrap().state, ConnectionState::Up);
    cluster.end().await;
}

/// A worker that was paused finds everything that was sent meanwhile in its socket, a frame for each message.
#[tokio::test]
#[ignore = "slow"]
async fn a_backlog_of_small_frames_does_not_close_a_link() {
    let mut cluster = Cluster::start().await;
    cluster.worker("w1", Components::default());
    let workers = async || cluster.client.list_workers().await.unwrap().value;
    until("w1 is registered", async || !workers().await.is_empty()).await;
    let address = workers().await[0].worker.value.address.replace("http://", "");

    // POST and http, then literals whose names are in the static table.
    let mut head = vec![0x83, 0x86];
    for (name, value) in [(1, "w1"), (4, "/quorate.v1.LinkService/Link"), (31, "application/grpc")]
    {
        head.extend([0x40 | name, value.len().try_into().unwrap()]);
        head.extend(value.bytes());
    }
    let backlog = [
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(),
        frame(SETTINGS, 0, &[]),
        frame(HEADERS, END_HEADERS, &head),
        frame(DATA, 0, &[0; 5]).repeat(12_000),
        frame(PING, 0, &[0; 8]),
    ];
    let mut link = TcpStream::connect(address).await.unwrap();
    link.write_all(&backlog.concat()).await.unwrap();
    loop {
        let mut head = [0; 9];
        link.read_exact(&mut head).await.unwrap();
        let mut payload = vec![0; u16::from_be_bytes([head[1], head[2]]).into()];
        link.read_exact(&mut payload).await.unwrap();
        assert_ne!(head[3], GO_AWAY, "{}", payload.escape_ascii());
        if (head[3], head[4]) == (PING, ACK) {
            break;
        }
    }
    cluster.end().await;
}
