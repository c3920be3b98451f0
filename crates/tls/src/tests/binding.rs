//! Which binding renews a connection, between peers of this release and with those of 0.2.0.

use std::{net::SocketAddr, sync::Arc};

use rustls::ConnectionCommon;
use tokio::time::timeout;
use tokio_rustls::{TlsAcceptor, TlsStream, client};

use super::{
    validity::{PATIENCE, connect, echo, serve},
    *,
};
use crate::{
    Stream,
    allowlist::{Allowlist, server_name},
    connect::start,
    handshake::Handshake,
    renewal::binding,
};

/// The wire format of 0.2.0, spelled out so that it cannot change with the code under test.
const RENEWAL: &[u8] = b"quorate-renewal/1";
const RELEASED_PROTOCOLS: [&[u8]; 3] = [b"h2", b"http/1.1", RENEWAL];
const RENEWED: u8 = 0;
const UNKNOWN_CONNECTION: u8 = 1;

fn channel_binding<Side>(connection: &ConnectionCommon<Side>) -> [u8; 32] {
    connection.export_keying_material([0; 32], b"EXPORTER-Channel-Binding", None).unwrap()
}

async fn open(own: &Certificates, to: SocketAddr, protocol: &[u8]) -> client::TlsStream<TcpStream> {
    let handshake = Handshake::new(own.now(), Allowlist::Any, true);
    let tcp = TcpStream::connect(to).await.unwrap();
    start(&handshake, &[protocol], server_name("localhost").unwrap(), tcp).await.unwrap()
}

async fn renew(own: &Certificates, to: SocketAddr, binding: [u8; 32]) -> u8 {
    let mut stream = open(own, to, RENEWAL).await;
    stream.write_all(&binding).await.unwrap();
    stream.read_u8().await.unwrap()
}

#[tokio::test]
async fn the_channel_binding_renews_only_connections_of_released_clients() {
    let (dir, ca) = (tempfile::tempdir().unwrap(), authority("cluster"));
    let files = write(dir.path(), "node", &[&ca], &member(&ca, "node"));
    let own = Certificates::open(files.clone()).unwrap();
    let address = serve(&own).await;

    let Stream::Monitored(new) = connect(files, address).await.unwrap() else { panic!() };
    let TlsStream::Client(tls) = &new.tls else { panic!() };
    assert_eq!(renew(&own, address, channel_binding(tls.get_ref().1)).await, UNKNOWN_CONNECTION);
    assert_eq!(renew(&own, address, binding(tls.get_ref().1).unwrap()).await, RENEWED);

    let released = open(&own, address, b"h2").await;
    let public = channel_binding(released.get_ref().1);
    let mut released = Stream::Tls(Box::new(released.into()));
    echo(&mut released).await.unwrap();
    assert_eq!(renew(&own, address, public).await, RENEWED);
}

#[tokio::test]
async fn a_released_server_is_sent_the_channel_binding() {
    let (dir, ca) = (tempfile::tempdir().unwrap(), authority("cluster"));
    let own = Certificates::open(write(dir.path(), "node", &[&ca], &member(&ca, "node"))).unwrap();
    let alice = || write(dir.path(), "alice", &[&ca], &client(&ca, "alice"));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let accept = async || {
        let config = Handshake::new(own.now(), Allowlist::Any, true).server(&RELEASED_PROTOCOLS);
        let tcp = listener.accept().await.unwrap().0;
        TlsAcceptor::from(Arc::new(config.unwrap())).accept(tcp).await.unwrap()
    };
    let echoing = async {
        let mut open = accept().await;
        let byte = open.read_u8().await.unwrap();
        open.write_u8(byte).await.unwrap();
        open
    };
    let (connected, open) = tokio::join!(connect(alice(), listener.local_addr().unwrap()), echoing);
    let _connected = connected.unwrap();
    assert_eq!(open.get_ref().1.alpn_protocol(), Some(&b"h2"[..]));

    alice();
    let (mut renewal, mut sent) = (timeout(PATIENCE, accept()).await.unwrap(), [0; 32]);
    renewal.read_exact(&mut sent).await.unwrap();
    assert_eq!(renewal.get_ref().1.alpn_protocol(), Some(RENEWAL));
    assert_eq!(sent, channel_binding(open.get_ref().1));
}
