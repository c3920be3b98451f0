//! Connections of a run, which may be secured: all of them, or none.
//!
//! Owns the certificates of a run. Must not know what is sent.

use std::{fs, io, path::Path, sync::OnceLock, time::Duration};

use anyhow::Context as _;
use hyper_util::client::legacy::connect::HttpConnector;
use quorate_client::access::security::{Files, Security};
use quorate_core::MemberId;
use quorate_tls::{Authority, Connector, Expected, Purpose, Stream};
use tonic::{
    codegen::Service as _,
    transport::{Channel, Endpoint},
};

use super::{HOSTS_MAX, Host, dns};

/// How long certificates are valid: longer than any run.
const PERIOD: Duration = Duration::from_secs(30 * 24 * 60 * 60);
/// The account of all clients.
const CLIENTS: &str = "jepsen";
/// How long a connection may take to come about.
const CONNECT_WITHIN: Duration = Duration::from_secs(1);

/// What secures the connections of this run.
static SECURED: OnceLock<Secured> = OnceLock::new();

#[derive(Debug)]
struct Secured {
    security: Security,
    /// The folder of the certificates.
    dir: String,
}

/// From now on all connections are secured, by certificates in this folder.
pub(crate) fn secure(dir: &Path) -> anyhow::Result<()> {
    let dir = dir.join("certificates");
    fs::create_dir_all(&dir)?;
    let authority = Authority::new("jepsen", PERIOD)?;
    let write = |name: &str, made: quorate_tls::Issued| {
        fs::write(dir.join(format!("{name}.pem")), made.certificate)?;
        fs::write(dir.join(format!("{name}.key")), made.key)
    };
    write("ca", authority.issued())?;
    for host in (1..=HOSTS_MAX).map(MemberId) {
        let balancer = Host::Clients.address().to_string();
        let addresses = [Host::Node(host).address().to_string(), dns::name(host), balancer];
        write(&name(host), authority.sign(Purpose::Member, &name(host), &addresses, PERIOD)?)?;
    }
    write(CLIENTS, authority.sign(Purpose::Client, CLIENTS, &[], PERIOD)?)?;
    let file = |end: &str| dir.join(format!("{CLIENTS}.{end}"));
    let security =
        Security::read(Files { ca: dir.join("ca.pem"), own: Some((file("pem"), file("key"))) })?;
    let secured = Secured { security, dir: dir.display().to_string() };
    SECURED.set(secured).ok().context("a program secures one run")
}

/// The section of a coordinator's configuration that says so. Plain mode is safe in the run's own namespaces.
pub(crate) fn section(host: MemberId) -> String {
    let Some(Secured { dir, .. }) = SECURED.get() else {
        return "\n[security]\nmode = \"plain\"\n".to_owned();
    };
    let members: Vec<_> = (1..=HOSTS_MAX).map(|host| name(MemberId(host))).collect();
    format!(
        "\n[security]\nmode = \"tls\"\nca = \"{dir}/ca.pem\"\ncertificate = \"{dir}/{host}.pem\"\n\
         key = \"{dir}/{host}.key\"\nmembers = {members:?}\nadmin = \"{CLIENTS}\"\n",
        host = name(host)
    )
}

fn name(host: MemberId) -> String {
    format!("node{host}")
}

/// For the client library.
pub(crate) fn security() -> Security {
    SECURED.get().map(|secured| secured.security.clone()).unwrap_or_default()
}

/// For the `quorate` command.
pub(crate) fn options() -> Vec<String> {
    let Some(Secured { dir, .. }) = SECURED.get() else { return Vec::new() };
    vec![
        format!("--ca={dir}/ca.pem"),
        format!("--cert={dir}/{CLIENTS}.pem"),
        format!("--key={dir}/{CLIENTS}.key"),
    ]
}

fn connector() -> anyhow::Result<Connector> {
    let mut tcp = HttpConnector::new();
    tcp.set_nodelay(true);
    tcp.set_connect_timeout(Some(CONNECT_WITHIN));
    Ok(match security().certificates() {
        None => Connector::plain(tcp),
        Some(it) => Connector::secured(tcp, it.clone(), &Expected::Host, CONNECT_WITHIN)?,
    })
}

/// Connects to `host:port`.
pub(crate) async fn connect(address: &str) -> anyhow::Result<Channel> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"))?;
    Ok(endpoint.connect_with_connector(connector()?).await?)
}

/// The same, when it is first needed.
pub(crate) fn connect_lazily(address: &str) -> anyhow::Result<Channel> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"))?;
    Ok(endpoint.connect_with_connector_lazy(connector()?))
}

/// The same, for something else than gRPC.
pub(crate) async fn open(address: &str) -> io::Result<Stream> {
    let uri = format!("http://{address}").parse().map_err(io::Error::other)?;
    let mut connector = connector().map_err(io::Error::other)?;
    Ok(connector.call(uri).await.map_err(io::Error::other)?.into_inner())
}
