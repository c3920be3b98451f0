//! Two sides that connect: who trusts whom, and what each is told otherwise.

mod binding;
mod issuers;
mod validity;

use std::{fs, path::Path, time::Duration};

use http::Uri;
use hyper_util::client::legacy::connect::HttpConnector;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
};
use tower::Service as _;

use crate::{
    Accepted, Acceptor, Authority, Certificates, Connector, Expected, Files, Issued, Mode, Purpose,
    Secret, TlsError,
};

const DAY: Duration = Duration::from_secs(86_400);

fn authority(name: &str) -> Authority {
    Authority::new(name, DAY * 10).unwrap()
}

/// Writes what somebody has.
fn write(dir: &Path, name: &str, trusts: &[&Authority], own: &Issued) -> Files {
    let at = |end: &str| dir.join(format!("{name}.{end}"));
    let trusted: String = trusts.iter().map(|it| it.issued().certificate).collect();
    fs::write(at("ca"), trusted).unwrap();
    fs::write(at("pem"), &own.certificate).unwrap();
    fs::write(at("key"), &own.key).unwrap();
    Files { ca: at("ca"), own: Some((at("pem"), at("key"))) }
}

fn member(authority: &Authority, name: &str) -> Issued {
    authority.sign(Purpose::Member, name, &["127.0.0.1".into(), "localhost".into()], DAY).unwrap()
}

fn client(authority: &Authority, name: &str) -> Issued {
    authority.sign(Purpose::Client, name, &[], DAY).unwrap()
}

fn connector(certificates: &Certificates, expected: &Expected) -> Connector {
    let handshake_max = Duration::from_secs(10);
    let tcp = HttpConnector::new();
    Connector::secured(tcp, certificates.clone(), expected, handshake_max).unwrap().monitored()
}

/// What comes of a connection on both sides, after a byte went each way.
async fn meet(
    acceptor: &Acceptor,
    connector: &Connector,
    host: &str,
) -> (Result<Accepted, TlsError>, Result<(), String>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let uri: Uri =
        format!("http://{host}:{}", listener.local_addr().unwrap().port()).parse().unwrap();
    let accept = async {
        let (tcp, _) = listener.accept().await.unwrap();
        let mut accepted = acceptor.accept(tcp).await?;
        accepted.stream.write_all(b"?").await.unwrap();
        accepted.stream.flush().await.unwrap();
        Ok(accepted)
    };
    let connect = async {
        let mut connector = connector.clone();
        std::future::poll_fn(|context| connector.poll_ready(context)).await.unwrap();
        let connected = connector.call(uri).await.map_err(|error| error.to_string())?;
        let mut stream = connected.into_inner();
        // Only then does a client of TLS 1.3 know whether its certificate was taken.
        stream.read_exact(&mut [0]).await.map(drop).map_err(|error| error.to_string())
    };
    tokio::join!(accept, connect)
}

#[tokio::test]
async fn two_sides_of_one_authority_know_each_other_by_name() {
    let dir = tempfile::tempdir().unwrap();
    let ca = authority("cluster");
    let node =
        Certificates::open(write(dir.path(), "node", &[&ca], &member(&ca, "node1"))).unwrap();
    let user =
        Certificates::open(write(dir.path(), "user", &[&ca], &client(&ca, "alice"))).unwrap();
    let acceptor = Acceptor::of_anybody(Mode::Tls, node.clone()).unwrap();
    for host in ["127.0.0.1", "localhost"] {
        let (accepted, connected) = meet(&acceptor, &connector(&user, &Expected::Host), host).await;
        assert_eq!(accepted.unwrap().certificate.unwrap().holder(), Some("alice"));
        connected.unwrap();
    }
    let nobody = Files { own: None, ..write(dir.path(), "nobody", &[&ca], &client(&ca, "x")) };
    let nobody = connector(&Certificates::open(nobody).unwrap(), &Expected::Host);
    let (accepted, connected) = meet(&acceptor, &nobody, "127.0.0.1").await;
    assert_eq!(accepted.unwrap().certificate, None);
    connected.unwrap();

    let members = Acceptor::of(Mode::Tls, node.clone(), &["node1".into(), "node2".into()]).unwrap();
    let expected = Expected::AnyOf(vec!["node2".into(), "node1".into()]);
    let (accepted, connected) = meet(&members, &connector(&node, &expected), "127.0.0.1").await;
    assert_eq!(accepted.unwrap().certificate.unwrap().holder(), Some("node1"));
    connected.unwrap();
    let (accepted, connected) = meet(&members, &nobody, "127.0.0.1").await;
    assert_eq!(accepted.unwrap_err().to_string(), "the peer presented no certificate");
    assert!(connected.unwrap_err().contains("requires a client certificate"));
    let (accepted, connected) =
        meet(&members, &connector(&user, &Expected::Host), "127.0.0.1").await;
    assert!(connected.unwrap_err().contains("none of its names is in security.members"));
    let refused = accepted.unwrap_err().to_string();
    assert!(refused.contains("security.members") && refused.contains("alice"), "{refused}");
}

#[tokio::test]
async fn a_client_that_has_given_up_gets_no_signature() {
    let (dir, ca) = (tempfile::tempdir().unwrap(), authority("cluster"));
    let node = Certificates::open(write(dir.path(), "node", &[&ca], &member(&ca, "n"))).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let uri = format!("http://{}", listener.local_addr().unwrap()).parse().unwrap();
    let hello = async {
        let (tcp, _) = listener.accept().await.unwrap();
        tcp.peek(&mut [0]).await.unwrap();
        tcp
    };
    let tcp = tokio::select! {
        tcp = hello => tcp,
        connected = connector(&node, &Expected::Host).call(uri) => panic!("{connected:?}"),
    };
    while !tcp.ready(tokio::io::Interest::READABLE).await.unwrap().is_read_closed() {
        tokio::task::yield_now().await;
    }
    let accepted = Acceptor::of_anybody(Mode::Tls, node).unwrap().accept(tcp).await;
    assert!(matches!(accepted, Err(TlsError::Left)), "{accepted:?}");
}

#[tokio::test]
async fn who_is_refused_is_told_why() {
    let dir = tempfile::tempdir().unwrap();
    let (ca, other) = (authority("cluster"), authority("other"));
    let node =
        Certificates::open(write(dir.path(), "node", &[&ca], &member(&ca, "node1"))).unwrap();
    let acceptor = Acceptor::of_anybody(Mode::Tls, node).unwrap();
    let stranger = write(dir.path(), "stranger", &[&other], &client(&other, "eve"));
    let stranger = connector(&Certificates::open(stranger).unwrap(), &Expected::Host);
    let (accepted, connected) = meet(&acceptor, &stranger, "127.0.0.1").await;
    let (accepted, connected) = (accepted.unwrap_err().to_string(), connected.unwrap_err());
    assert!(accepted.contains("does not trust the issuer"), "{accepted}");
    assert!(connected.contains(r#"by "CN=cluster", which is not in the CA"#), "{connected}");

    let user = Certificates::open(write(dir.path(), "user", &[&ca], &client(&ca, "bob"))).unwrap();
    let elsewhere = Acceptor::of_anybody(
        Mode::Tls,
        Certificates::open(write(
            dir.path(),
            "far",
            &[&ca],
            &ca.sign(Purpose::Member, "node9", &["10.0.0.9".into()], DAY).unwrap(),
        ))
        .unwrap(),
    );
    let user = connector(&user, &Expected::Host);
    let (_, connected) = meet(&elsewhere.unwrap(), &user, "127.0.0.1").await;
    let connected = connected.unwrap_err();
    assert!(
        connected.contains("for another name") && connected.contains("127.0.0.1"),
        "{connected}"
    );

    let (accepted, connected) = meet(&Acceptor::plain(), &user, "127.0.0.1").await;
    assert!(!accepted.unwrap().is_refused, "it cannot know");
    let connected = connected.unwrap_err();
    assert!(connected.contains("security.mode may be plain"), "{connected}");
}

#[tokio::test]
async fn each_connection_is_told_by_its_first_byte() {
    let dir = tempfile::tempdir().unwrap();
    let ca = authority("cluster");
    let node =
        Certificates::open(write(dir.path(), "node", &[&ca], &member(&ca, "node1"))).unwrap();
    let secured = connector(&node, &Expected::Host);
    for (mode, refused) in [(Mode::Both, false), (Mode::Tls, true)] {
        let acceptor = Acceptor::of_anybody(mode, node.clone()).unwrap();
        let (accepted, connected) = meet(&acceptor, &secured, "127.0.0.1").await;
        assert!(!accepted.unwrap().is_refused);
        connected.unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut plain = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        plain.write_all(b"PRI * HTTP/2.0\r\n").await.unwrap();
        let mut accepted = acceptor.accept(listener.accept().await.unwrap().0).await.unwrap();
        assert_eq!((accepted.is_refused, accepted.certificate), (refused, None));
        let mut first = [0; 3];
        accepted.stream.read_exact(&mut first).await.unwrap();
        assert_eq!(&first, b"PRI", "nothing was taken from it");
    }
}

#[test]
fn credentials_are_replaced_as_a_whole_that_is_valid() {
    let dir = tempfile::tempdir().unwrap();
    let (ca, next) = (authority("cluster"), authority("next"));
    let first = member(&ca, "node1");
    let held = Certificates::open(write(dir.path(), "node", &[&ca], &first)).unwrap();
    assert!(!held.read_again().unwrap(), "nothing has changed");
    let before = held.now();

    let new = member(&next, "node1");
    write(dir.path(), "node", &[&ca], &new);
    let refused = held.read_again().unwrap_err().to_string();
    assert!(refused.contains("which is not in the CA file"), "{refused}");
    let mixed = Issued { certificate: member(&ca, "node1").certificate, key: first.key.clone() };
    write(dir.path(), "node", &[&ca], &mixed);
    let refused = held.read_again().unwrap_err().to_string();
    assert!(refused.contains("node.key: it is not the key of the certificate"), "{refused}");
    assert!(std::sync::Arc::ptr_eq(&before, &held.now()), "those in force stay");

    write(dir.path(), "node", &[&ca, &next], &new);
    assert!(held.read_again().unwrap());
    assert_eq!(held.now().certificate().unwrap().holder(), Some("node1"));
}

#[test]
fn files_that_are_not_what_they_should_be_are_named() {
    let dir = tempfile::tempdir().unwrap();
    let ca = authority("cluster");
    let good = write(dir.path(), "node", &[&ca], &member(&ca, "node1"));
    let (certificate, key) = good.own.clone().unwrap();
    let why = |files: &Files| Certificates::open(files.clone()).unwrap_err().to_string();
    let exchanged = Files { own: Some((key.clone(), certificate.clone())), ..good.clone() };
    assert!(
        why(&exchanged).contains("node.key: it contains no PEM certificate"),
        "{}",
        why(&exchanged)
    );
    let absent = Files { ca: dir.path().join("absent"), ..good.clone() };
    assert!(why(&absent).contains("absent: No such file"), "{}", why(&absent));
    let old = ca.sign(Purpose::Member, "node1", &[], Duration::ZERO).unwrap();
    let old = write(dir.path(), "old", &[&ca], &old);
    assert!(why(&old).contains("its certificate expired at 20"), "{}", why(&old));
    for name in ["", "a b", "x\n", "ä"] {
        let refused = ca.sign(Purpose::Client, name, &[], DAY).err().unwrap().to_string();
        assert!(refused.contains("is not a valid certificate name"), "{refused}");
    }
}

#[test]
fn an_authority_goes_on_from_its_files() {
    let ca = authority("cluster");
    let other = authority("other").issued();
    let mixed = Authority::of(Issued { key: other.key, ..ca.issued() });
    assert!(mixed.err().unwrap().to_string().contains("belongs to no certificate"));
    let certificate = other.certificate + &ca.issued().certificate;
    let again = Authority::of(Issued { certificate, ..ca.issued() }).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let files = write(dir.path(), "user", &[&ca], &client(&again, "alice@example.org"));
    let held = Certificates::open(files).unwrap();
    assert_eq!(held.now().certificate().unwrap().holder(), Some("alice@example.org"));
}

#[test]
fn a_token_is_read_as_it_is_shown_and_is_in_no_message() {
    let secret = Secret::generate("spiffe://example.org/web").unwrap();
    let text = secret.reveal();
    let read: Secret = text.parse().unwrap();
    assert_eq!((read.account(), read.sha256()), (secret.account(), secret.sha256()));
    assert_ne!(Secret::generate("a").unwrap().sha256(), Secret::generate("a").unwrap().sha256());
    let digits = text.rsplit_once(':').unwrap().1;
    assert!(!format!("{secret:?}").contains(&digits[..8]));
    for wrong in ["", "alice", &text[..text.len() - 1], &format!(":{digits}"), &format!("{text}0")]
    {
        let refused = wrong.parse::<Secret>().unwrap_err().to_string();
        assert!(!refused.contains(&digits[..8]), "{refused}");
    }
}
