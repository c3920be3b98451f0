//! Open connections end with their certificates, unless those are renewed.

use std::{io, net::SocketAddr, os::unix::fs::symlink, sync::Arc, time::SystemTime};

use futures::{StreamExt as _, stream};
use rustls::{ClientConfig, HandshakeKind, RootCertStore, sign::SingleCertAndKey};
use tokio::time::{sleep, timeout};

use super::*;
use crate::{
    Stream,
    allowlist::server_name,
    credentials::{certificates, provider},
    trust::valid_until,
};

pub(super) const PATIENCE: Duration = Duration::from_secs(60);
/// For certificates that expire during a test. The longer ones are tried if the machine is too slow for the shorter.
const LIFETIMES: [Duration; 3] =
    [Duration::from_secs(4), Duration::from_secs(15), Duration::from_secs(45)];

/// Starts an echo server, which ends with the test's runtime.
pub(super) async fn serve(certificates: &Certificates) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let incoming =
        stream::unfold(listener, |listener| async { Some((listener.accept().await, listener)) });
    let acceptor = Acceptor::of_anybody(Mode::Tls, certificates.clone()).unwrap();
    tokio::spawn(acceptor.accept_all(incoming, 16).for_each(|accepted| async {
        let (mut from, mut to) = tokio::io::split(accepted.unwrap().0.stream);
        tokio::spawn(async move { tokio::io::copy(&mut from, &mut to).await });
    }));
    address
}

pub(super) async fn echo(stream: &mut Stream) -> io::Result<u8> {
    stream.write_u8(1).await?;
    stream.read_u8().await
}

pub(super) async fn connect(files: Files, address: SocketAddr) -> io::Result<Stream> {
    let certificates = Certificates::open(files).map_err(io::Error::other)?;
    let uri = format!("http://{address}").parse().unwrap();
    let connected = connector(&certificates, &Expected::Host).call(uri).await;
    let mut stream = connected.map_err(io::Error::other)?.into_inner();
    echo(&mut stream).await.map(|_| stream)
}

/// Waits for the end of an idle connection.
async fn closed(stream: &mut Stream) -> String {
    timeout(PATIENCE, stream.read_u8()).await.expect("it is closed").unwrap_err().to_string()
}

fn short(ca: &Authority, name: &str, lifetime: Duration) -> Issued {
    ca.sign(Purpose::Member, name, &["127.0.0.1".into()], lifetime).unwrap()
}

#[tokio::test]
async fn a_connection_ends_when_a_certificate_of_either_chain_expires() {
    for lifetime in LIFETIMES {
        let (dir, started) = (tempfile::tempdir().unwrap(), SystemTime::now());
        let (ca, brief) = (authority("cluster"), Authority::new("brief", lifetime).unwrap());
        let files = |name, own: Issued| write(dir.path(), name, &[&ca, &brief], &own);
        let connected = async {
            let lasting = serve(&Certificates::open(files("a", member(&ca, "a"))).ok()?).await;
            let expiring =
                serve(&Certificates::open(files("b", short(&ca, "b", lifetime))).ok()?).await;
            Some([
                connect(files("c", short(&ca, "c", lifetime)), lasting).await.ok()?,
                connect(files("d", client(&brief, "d")), lasting).await.ok()?,
                connect(files("e", client(&ca, "e")), expiring).await.ok()?,
                connect(files("f", client(&ca, "f")), lasting).await.ok()?,
            ])
        };
        let Some([mut by_leaf, mut by_ca, mut by_server, mut valid]) = connected.await else {
            continue;
        };
        closed(&mut by_leaf).await;
        assert!(started.elapsed().unwrap() + Duration::from_secs(1) >= lifetime, "not earlier");
        closed(&mut by_ca).await;
        let why = closed(&mut by_server).await;
        assert!(why.contains("the peer's certificate expired at"), "{why}");
        echo(&mut valid).await.unwrap();
        return;
    }
    panic!("no connection was made in time");
}

#[tokio::test]
async fn renewed_certificates_keep_their_own_connection_open_and_no_other() {
    for lifetime in LIFETIMES {
        let (dir, ca) = (tempfile::tempdir().unwrap(), authority("cluster"));
        let files = |name, own: &Issued| write(dir.path(), name, &[&ca], own);
        let attempt = async {
            let server = Certificates::open(files("server", &short(&ca, "node", lifetime))).ok()?;
            let (address, old) = (serve(&server).await, short(&ca, "alice", lifetime));
            let mut renewed = connect(files("renewed", &old), address).await.ok()?;
            let mut copied = connect(files("copied", &old), address).await.ok()?;
            let mut renamed = connect(files("renamed", &old), address).await.ok()?;
            files("server", &member(&ca, "node"));
            files("renewed", &short(&ca, "alice", DAY));
            files("renamed", &short(&ca, "bob", DAY));
            closed(&mut copied).await;
            closed(&mut renamed).await;
            // Longer than a client waits for the server's renewal.
            sleep(Duration::from_millis(2_500)).await;
            echo(&mut renewed).await.ok()
        };
        if attempt.await.is_some() {
            return;
        }
    }
    panic!("the renewed connection was closed");
}

#[tokio::test]
async fn a_connection_ends_when_either_side_removes_the_other_s_ca() {
    let dir = tempfile::tempdir().unwrap();
    let (ca, other) = (authority("cluster"), authority("other"));
    let (node, bob) = (member(&ca, "node"), client(&other, "bob"));
    let files = |name, own: &Issued| write(dir.path(), name, &[&ca, &other], own);
    let address = serve(&Certificates::open(files("node", &node)).unwrap()).await;
    let mut valid = connect(files("alice", &client(&ca, "alice")), address).await.unwrap();
    let mut distrusted = connect(files("eve", &client(&other, "eve")), address).await.unwrap();
    let mut distrusting = connect(files("bob", &bob), address).await.unwrap();

    write(dir.path(), "bob", &[&other], &bob);
    assert!(closed(&mut distrusting).await.contains("not in the CA file"));
    echo(&mut distrusted).await.unwrap();
    write(dir.path(), "node", &[&ca], &node);
    closed(&mut distrusted).await;
    echo(&mut valid).await.unwrap();
}

#[tokio::test]
async fn no_session_is_resumed() {
    let (dir, ca) = (tempfile::tempdir().unwrap(), authority("cluster"));
    let own = Certificates::open(write(dir.path(), "node", &[&ca], &member(&ca, "node"))).unwrap();
    let address = serve(&own).await;
    for version in rustls::ALL_VERSIONS {
        let mut roots = RootCertStore::empty();
        let pem = ca.issued().certificate;
        roots.add_parsable_certificates(certificates(Path::new(""), pem.as_bytes()).unwrap());
        let key = SingleCertAndKey::from(own.now().key().unwrap().clone());
        let config = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&[version])
            .unwrap()
            .with_root_certificates(roots)
            .with_client_cert_resolver(Arc::new(key));
        let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
        for _ in 0..2 {
            let tcp = TcpStream::connect(address).await.unwrap();
            let tls = connector.connect(server_name("localhost").unwrap(), tcp).await.unwrap();
            assert_eq!(tls.get_ref().1.handshake_kind(), Some(HandshakeKind::Full));
            echo(&mut Stream::Tls(Box::new(tls.into()))).await.unwrap();
        }
    }
}

/// Kubernetes updates a mounted Secret by swapping the symlink `..data`.
#[tokio::test]
async fn an_idle_acceptor_follows_a_swapped_symlink() {
    let dir = tempfile::tempdir().unwrap();
    let at = |name: &str| dir.path().join(name);
    let mount = |version: &str, ca: &Authority| {
        fs::create_dir(at(version)).unwrap();
        write(&at(version), "tls", &[ca], &member(ca, "node"));
        symlink(version, at("..next")).unwrap();
        fs::rename(at("..next"), at("..data")).unwrap();
    };
    let (old, new) = (authority("old"), Authority::new("new", DAY / 2).unwrap());
    mount("1", &old);
    let own = Some((at("..data/tls.pem"), at("..data/tls.key")));
    let server = Certificates::open(Files { ca: at("..data/tls.ca"), own }).unwrap();
    let address = serve(&server).await;
    mount("2", &new);
    let files = write(dir.path(), "alice", &[&new], &client(&new, "alice"));
    let connected = async {
        while connect(files.clone(), address).await.is_err() {
            sleep(Duration::from_millis(100)).await;
        }
    };
    timeout(PATIENCE, connected).await.unwrap();
    assert!(valid_until(server.now().chain()) <= SystemTime::now() + DAY / 2, "the CA counts");
}
