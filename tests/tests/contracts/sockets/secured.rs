//! Certificates for test clusters, and clients that connect with or without them.

use std::{fs, net::SocketAddr, path::Path, time::Duration};

use hyper_util::client::legacy::connect::HttpConnector;
use quorate_client::{
    Client, ClientConfig,
    access::security::{Files, Security},
};
use quorate_core::{AccountName, MemberId, Name, Role};
use quorate_node::{
    Node,
    config::{self, SecurityMode},
};
use quorate_testkit::{
    TestCluster,
    internal::{Channel, DEADLINE},
};
use quorate_tls::{Authority, Certificates, Connector, Expected, Purpose};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tonic::{codegen::Service as _, transport::Endpoint};

use crate::sockets::cluster::{restart_all, start_cluster};

pub(crate) const DAY: Duration = Duration::from_secs(24 * 60 * 60);
pub(crate) const MEMBERS: [&str; 3] = ["node1", "node2", "node3"];

/// Writes the certificate of a member or client, and whom it trusts.
pub(crate) fn issue(
    dir: &Path,
    authority: &Authority,
    purpose: Purpose,
    name: &str,
    trusted: &[&Authority],
) {
    let made = authority.sign(purpose, name, &["127.0.0.1".into()], DAY).unwrap();
    let trusted: String = trusted.iter().map(|it| it.issued().certificate).collect();
    for (end, text) in [("ca", trusted), ("key", made.key), ("pem", made.certificate)] {
        let (new, file) = (dir.join("new"), dir.join(format!("{name}.{end}")));
        fs::write(&new, text).unwrap();
        fs::rename(new, file).unwrap();
    }
}

/// How a member is secured. `alice` may do everything.
pub(crate) fn of_member(dir: &Path, id: u64, mode: SecurityMode) -> config::Security {
    let file = |end: &str| dir.join(format!("node{id}.{end}"));
    let mut security = config::Security::default();
    security.mode = Some(mode);
    (security.ca, security.certificate, security.key) = (file("ca"), file("pem"), file("key"));
    security.members = MEMBERS.map(str::to_owned).into();
    security.admin = "alice".into();
    security
}

/// The files of a client that authenticates with a certificate.
pub(crate) fn files_of(dir: &Path, name: &str) -> Files {
    let file = |end: &str| dir.join(format!("{name}.{end}"));
    Files { ca: file("ca"), own: Some((file("pem"), file("key"))) }
}

pub(crate) fn of_client(dir: &Path, name: &str) -> Security {
    Security::read(files_of(dir, name)).unwrap()
}

pub(crate) fn client(cluster: &TestCluster, security: Security) -> Client {
    let endpoints = cluster.nodes().map(|node| node.client_address().to_string());
    Client::secured(ClientConfig::new(endpoints).with_timeout(DEADLINE), security).unwrap()
}

/// Gives an account a role of the same name, with exactly these permissions.
pub(crate) async fn grant(admin: &Client, account: &str, permissions: &[&str]) {
    let role = Name::new(account).unwrap();
    let permissions = permissions.iter().map(|text| text.parse().unwrap()).collect();
    admin.put_role(&role, Role { permissions }).await.unwrap();
    admin.put_account(&AccountName::new(account).unwrap(), [role]).await.unwrap();
}

/// Gets a path from a coordinator's HTTP server; the status code and the body.
pub(crate) async fn get(
    node: &Node,
    path: &str,
    security: &Security,
    token: &str,
) -> (u16, String) {
    let host = format!("Host: {}", node.metrics_address());
    let token = format!("Authorization: Bearer {token}");
    let headers = [host.as_str(), token.as_str()];
    let sent = if token.ends_with(' ') { &headers[..1] } else { &headers[..] };
    ask(node, security, &format!("GET {path}"), sent, "").await
}

/// Sends a request to a coordinator's HTTP server; the status code and the body.
pub(crate) async fn ask(
    node: &Node,
    security: &Security,
    what: &str,
    headers: &[&str],
    body: &str,
) -> (u16, String) {
    ask_at(node.metrics_address(), security, what, headers, body).await
}

/// [`ask`] for any of its addresses.
pub(crate) async fn ask_at(
    address: SocketAddr,
    security: &Security,
    what: &str,
    headers: &[&str],
    body: &str,
) -> (u16, String) {
    let mut stream = send_request(address, security, what, headers, body).await;
    let mut answer = String::new();
    // A stream does not end, so reading stops after its first data.
    while !has_event(&answer) && !has_result(&answer) {
        let mut bytes = vec![0; 1 << 16];
        match stream.read(&mut bytes).await.unwrap() {
            0 => break,
            count => answer += &String::from_utf8_lossy(&bytes[..count]),
        }
    }
    let (head, body) = answer.split_once("\r\n\r\n").unwrap();
    (head.split(' ').nth(1).unwrap().parse().unwrap(), body.to_owned())
}

/// Sends a request, and returns the connection, from which its response can be read.
pub(crate) async fn send_request(
    address: SocketAddr,
    security: &Security,
    what: &str,
    headers: &[&str],
    body: &str,
) -> impl tokio::io::AsyncRead + Unpin + use<> {
    let mut tcp = HttpConnector::new();
    tcp.set_nodelay(true);
    let mut connector = match security.certificates() {
        None => Connector::plain(tcp),
        Some(it) => Connector::secured(tcp, it.clone(), &Expected::Host, DEADLINE).unwrap(),
    };
    let stream = connector.call(format!("http://{address}").parse().unwrap()).await.unwrap();
    let headers: String = headers.iter().map(|header| format!("{header}\r\n")).collect();
    let length = body.len();
    let request = format!(
        "{what} HTTP/1.1\r\n{headers}Connection: close\r\nContent-Length: {length}\r\n\r\n{body}"
    );
    let mut stream = stream.into_inner();
    stream.write_all(request.as_bytes()).await.unwrap();
    stream
}

fn has_event(response: &str) -> bool {
    let first = ["\ndata:", "\nid:"].iter().filter_map(|field| response.find(field)).min();
    response.contains("text/event-stream")
        && first.is_some_and(|at| response[at..].contains("\n\n"))
}

/// Whether it has a message of a stream of etcd's gateway.
fn has_result(response: &str) -> bool {
    response.split_once("\n{\"result\":").is_some_and(|(_, rest)| rest.contains('\n'))
}

/// A cluster of so many members in one mode, with certificates for them and these clients.
pub(crate) async fn secured_cluster(
    dir: &Path,
    size: u64,
    mode: SecurityMode,
    clients: &[&str],
) -> TestCluster {
    secure(start_cluster(size).await, dir, mode, clients).await
}

/// Like [`secured_cluster`], for a cluster that runs already.
pub(crate) async fn secure(
    mut cluster: TestCluster,
    dir: &Path,
    mode: SecurityMode,
    clients: &[&str],
) -> TestCluster {
    let ca = Authority::new("cluster", DAY).unwrap();
    MEMBERS.iter().for_each(|name| issue(dir, &ca, Purpose::Member, name, &[&ca]));
    clients.iter().for_each(|name| issue(dir, &ca, Purpose::Client, name, &[&ca]));
    let size = cluster.nodes().count() as u64;
    for id in 1..=size {
        cluster.stop(MemberId(id)).await.unwrap();
        cluster.secure(id, of_member(dir, id, mode));
    }
    restart_all(&mut cluster).await;
    cluster
}

/// Opens a gRPC connection with TLS.
pub(crate) async fn channel(address: String, files: Files) -> Channel {
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    let certificates = Certificates::open(files).unwrap();
    let connector = Connector::secured(tcp, certificates, &Expected::Host, DEADLINE).unwrap();
    let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap();
    endpoint.timeout(DEADLINE).connect_with_connector(connector).await.unwrap().into()
}
