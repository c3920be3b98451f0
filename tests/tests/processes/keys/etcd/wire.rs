//! What etcd's clients do at the level of HTTP/2 frames, and tonic's client never does.

use std::net::SocketAddr;

use anyhow::{Result, bail, ensure};
use prost::Message;
use quorate_etcd_api::etcdserverpb as pb;
use quorate_proto::v1;
use quorate_testkit::internal::DEADLINE;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::timeout,
};

use crate::keys::etcd::start;

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RESET: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GO_AWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;
const END_STREAM: u8 = 1;
const ACK: u8 = 1;
const END_HEADERS: u8 = 4;

/// A connection that carries one call.
pub(crate) struct Wire(pub(crate) TcpStream);

fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
    let (length, stream) = ((payload.len() as u64).to_be_bytes(), u8::from(kind <= HEADERS));
    [&length[5..], &[kind, flags, 0, 0, 0, stream], payload].concat()
}

fn message(flags: u8, message: &impl Message) -> Vec<u8> {
    let prefix = (message.encoded_len() as u64).to_be_bytes();
    frame(DATA, flags, &[&prefix[3..], &message.encode_to_vec()].concat())
}

impl Wire {
    /// Sends the client's handshake, with windows of 16 MiB.
    pub(crate) async fn connect(address: SocketAddr) -> Result<Self> {
        let mut stream = TcpStream::connect(address).await?;
        stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await?;
        stream.write_all(&frame(SETTINGS, 0, &[0, 4, 1, 0, 0, 0])).await?;
        stream.write_all(&frame(WINDOW_UPDATE, 0, &[1, 0, 0, 0])).await?;
        Ok(Self(stream))
    }

    async fn call(&mut self, authority: &str, path: &str, frames: &[u8]) -> Result<()> {
        // POST and http, then literals whose names are in the static table.
        let mut block = vec![0x83, 0x86];
        for (name, value) in [(1, authority), (4, path), (31, "application/grpc")] {
            block.extend([0x40 | name, value.len().try_into()?].into_iter().chain(value.bytes()));
        }
        Ok(self.0.write_all(&[&frame(HEADERS, END_HEADERS, &block), frames].concat()).await?)
    }

    pub(crate) async fn put(&mut self, authority: &str, key: &'static str) -> Result<()> {
        let put = pb::PutRequest { key: key.into(), ..Default::default() };
        self.call(authority, "/etcdserverpb.KV/Put", &message(END_STREAM, &put)).await
    }

    /// Returns the payload of the next frame of this kind.
    async fn next(&mut self, wanted: u8) -> Result<Vec<u8>> {
        loop {
            let mut head = [0; 9];
            timeout(DEADLINE, self.0.read_exact(&mut head)).await??;
            let mut payload = vec![0; u16::from_be_bytes([head[1], head[2]]).into()];
            timeout(DEADLINE, self.0.read_exact(&mut payload)).await??;
            match (head[3], head[4]) {
                (kind, _) if kind == wanted => return Ok(payload),
                (SETTINGS, 0) => self.0.write_all(&frame(SETTINGS, ACK, &[])).await?,
                (PING, 0) => self.0.write_all(&frame(PING, ACK, &payload)).await?,
                (HEADERS, flags) => ensure!(flags & END_STREAM == 0, "the call has ended"),
                (RESET, _) => bail!("the stream was reset"),
                _ => {}
            }
        }
    }

    pub(crate) async fn handshake(&mut self) -> Result<()> {
        self.next(WINDOW_UPDATE).await.map(drop)
    }

    pub(crate) async fn responses(&mut self, count: usize) -> Result<()> {
        let mut bytes = Vec::new();
        for _ in 0..count {
            // Each is shorter than 256 bytes.
            while bytes.get(4).is_none_or(|length| bytes.len() < 5 + usize::from(*length)) {
                bytes.extend(self.next(DATA).await?);
            }
            bytes.drain(..5 + usize::from(bytes[4]));
        }
        Ok(())
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn an_endpoint_list_as_the_authority_is_served_but_is_no_known_host() -> Result<()> {
    let (cluster, id, _) = start(1, "").await?;
    for authority in ["127.0.0.1:1,127.0.0.1:2", "#initially=[http://localhost:1;localhost:2]"] {
        let mut wire = Wire::connect(cluster.endpoint(id)).await?;
        wire.put(authority, "key").await?;
        wire.responses(1).await?;

        let mut wire = Wire::connect(cluster.endpoint(id)).await?;
        wire.call(authority, "/v3/kv/put", &frame(DATA, END_STREAM, br#"{"key":"YQ=="}"#)).await?;
        let refusal = String::from_utf8(wire.next(DATA).await?)?;
        assert!(refusal.contains("listen.http_names"), "{refusal}");
    }
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn a_burst_of_renewals_with_a_frame_for_each_is_served() -> Result<()> {
    let (cluster, id, api) = start(1, "").await?;
    let lease = pb::LeaseKeepAliveRequest { id: api.grant(0, 600).await? };
    for (path, renewal) in [
        ("/etcdserverpb.Lease/LeaseKeepAlive", message(0, &lease)),
        ("/quorate.v1.SessionService/KeepAlive", message(0, &v1::KeepAliveRequest::default())),
    ] {
        let mut wire = Wire::connect(cluster.endpoint(id)).await?;
        wire.handshake().await?;
        wire.call("localhost", path, &renewal.repeat(6_000)).await?;
        wire.responses(6_000).await?;
    }
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn too_many_unread_frames_close_their_connection() -> Result<()> {
    // The call waits for the cluster, so nothing reads its frames.
    let (cluster, id) = crate::keys::etcd::restarts::alone().await?;
    let mut wire = Wire::connect(cluster.endpoint(id)).await?;
    let frames = frame(DATA, 0, &[0]).repeat(40_000);
    let closed = async {
        wire.call("localhost", "/etcdserverpb.Lease/LeaseKeepAlive", &frames).await?;
        wire.next(GO_AWAY).await
    };
    match closed.await {
        Ok(reason) => assert!(reason.ends_with(b"too_many_data_frames"), "{reason:?}"),
        // A TCP reset may overtake the reason.
        Err(error) => assert!(error.is::<std::io::Error>(), "{error}"),
    }
    Ok(())
}
