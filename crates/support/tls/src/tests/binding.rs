//! Which binding renews a connection.

use std::net::SocketAddr;

use rustls::ConnectionCommon;
use tokio_rustls::{TlsStream, client};

use super::{
    validity::{connect, serve},
    *,
};
use crate::{
    Stream,
    allowlist::{Allowlist, server_name},
    connect::start,
    handshake::Handshake,
    renewal::binding,
};

/// The wire format, spelled out so that it cannot change with the code under test.
const RENEWAL: &[u8] = b"quorate-renewal/1";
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
async fn the_secret_binding_renews_a_connection_and_the_public_channel_binding_does_not() {
    let (dir, ca) = (tempfile::tempdir().unwrap(), authority("cluster"));
    let files = write(dir.path(), "node", &[&ca], &member(&ca, "node"));
    let own = Certificates::open(files.clone()).unwrap();
    let address = serve(&own).await;

    let Stream::Monitored(new) = connect(files, address).await.unwrap() else { panic!() };
    let TlsStream::Client(tls) = &new.tls else { panic!() };
    assert_eq!(renew(&own, address, channel_binding(tls.get_ref().1)).await, UNKNOWN_CONNECTION);
    assert_eq!(renew(&own, address, binding(tls.get_ref().1).unwrap()).await, RENEWED);
}
