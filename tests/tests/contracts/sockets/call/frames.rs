//! What proxies do on a connection, written as raw HTTP/2 frames.

use std::net::SocketAddr;

use prost::Message as _;
use quorate_proto::v1::{self, watch_request::Start};
use quorate_testkit::internal::soon;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

use crate::sockets::cluster::start_cluster;

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;
const MAX_CONCURRENT_STREAMS: [u8; 2] = [0, 3];

struct Frame {
    kind: u8,
    flags: u8,
    stream: u32,
    payload: Vec<u8>,
}

struct Connection {
    socket: TcpStream,
    calls: u32,
    /// The limit that the coordinator has announced.
    streams_max: u32,
}

impl Connection {
    async fn open(address: SocketAddr) -> Self {
        let mut socket = TcpStream::connect(address).await.unwrap();
        socket.set_nodelay(true).unwrap();
        socket.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();
        let mut connection = Self { socket, calls: 0, streams_max: 0 };
        connection.send(SETTINGS, 0, 0, &[]).await;
        connection.send(WINDOW_UPDATE, 0, 0, &(1_u32 << 30).to_be_bytes()).await;

        let settings = connection.receive().await.payload;
        let setting = settings.chunks(6).find_map(|it| it.strip_prefix(&MAX_CONCURRENT_STREAMS));
        connection.streams_max = u32::from_be_bytes(setting.unwrap().try_into().unwrap());
        connection
    }

    async fn send(&mut self, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
        let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
        let frame = [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat();
        self.socket.write_all(&frame).await.unwrap();
    }

    async fn receive(&mut self) -> Frame {
        let mut head = [0; 9];
        soon("a frame arrives", self.socket.read_exact(&mut head)).await.unwrap();
        let [high, middle, low, kind, flags, stream @ ..] = head;
        let mut payload = vec![0; u32::from_be_bytes([0, high, middle, low]) as usize];
        self.socket.read_exact(&mut payload).await.unwrap();
        assert!(![GOAWAY, RST_STREAM].contains(&kind), "{}", String::from_utf8_lossy(&payload));
        Frame { kind, flags, stream: u32::from_be_bytes(stream), payload }
    }

    /// Makes a call, with `empty_frames` after its message. Returns when the response's first message has arrived.
    async fn call(&mut self, path: &str, message: &[u8], empty_frames: usize) {
        let stream = 2 * self.calls + 1;
        self.calls += 1;
        let mut headers = Vec::new();
        for (name, value) in [
            (":method", "POST"),
            (":scheme", "http"),
            (":path", path),
            (":authority", "localhost"),
            ("content-type", "application/grpc"),
        ] {
            // A literal header that is not indexed.
            headers.push(0);
            for text in [name, value] {
                headers.push(u8::try_from(text.len()).unwrap());
                headers.extend(text.bytes());
            }
        }
        self.send(HEADERS, END_HEADERS, stream, &headers).await;
        let prefix = [0, 0, 0, 0, u8::try_from(message.len()).unwrap()];
        self.send(DATA, 0, stream, &[&prefix, message].concat()).await;
        for _ in 0..empty_frames {
            self.send(DATA, 0, stream, &[]).await;
        }
        self.send(DATA, END_STREAM, stream, &[]).await;

        loop {
            let frame = self.receive().await;
            if frame.stream == stream && frame.kind == DATA {
                return;
            }
            let has_ended = frame.stream == stream && frame.flags & END_STREAM != 0;
            assert!(!has_ended, "call {} has failed", self.calls);
        }
    }
}

/// Traefik and Envoy fill a connection up to the announced limit, with the calls of all their clients.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_last_announced_stream_serves_a_write_while_watches_hold_all_others() {
    let cluster = start_cluster(1).await;
    let mut connection = Connection::open(cluster.node(1).client_address()).await;
    let watch = v1::WatchRequest { start: Some(Start::Now(true)), ..Default::default() };
    for _ in 1..connection.streams_max {
        connection.call("/quorate.v1.WatchService/Watch", &watch.encode_to_vec(), 0).await;
    }

    let key = Some(v1::Key { kind: v1::Kind::Entry.into(), key: "key".into() });
    let put = v1::PutRequest { key, ..Default::default() };
    connection.call("/quorate.v1.StoreService/Put", &put.encode_to_vec(), 0).await;
    drop(connection);
    cluster.shutdown().await;
}

/// Some load balancers follow each DATA frame with an empty one. h2 0.4.20 tolerated 100 on a connection.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn an_empty_frame_in_every_call_does_not_close_the_connection() {
    let cluster = start_cluster(1).await;
    let mut connection = Connection::open(cluster.node(1).client_address()).await;
    for _ in 0..300 {
        connection.call("/quorate.v1.ClusterService/Members", &[], 1).await;
    }
    drop(connection);
    cluster.shutdown().await;
}
