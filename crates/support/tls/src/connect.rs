//! Opens outgoing connections, and authenticates their servers.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    pin::Pin,
    sync::{Arc, Mutex, PoisonError},
    task::{Context, Poll},
    time::Duration,
};

use futures::{StreamExt as _, stream::FuturesUnordered};
use http::Uri;
use hyper_util::{client::legacy::connect::HttpConnector, rt::TokioIo};
use rustls::pki_types::ServerName;
use tokio::{net::TcpStream, time::timeout};
use tokio_rustls::{TlsConnector, client::TlsStream};
use tower::Service;

use crate::{
    allowlist::{Allowlist, server_name},
    credentials::Files,
    error::TlsError,
    handshake::Handshake,
    monitored::Monitored,
    names::Name,
    reload::Certificates,
    renewal::{self, client::Monitor},
    stream::Stream,
};

/// ALPN protocols: HTTP/2 for coordinators and workers, HTTP/1.1 for other servers.
const HTTP_2: &[u8] = b"h2";
const HTTP_1: &[u8] = b"http/1.1";

/// How long one address of a name may take to accept a connection before the next is dialed too.
const NEXT_ADDRESS_AFTER: Duration = Duration::from_millis(250);

/// The name that the server's certificate must have.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Expected {
    /// The host that is dialed.
    #[default]
    Host,
    /// Any of these names, regardless of the host that is dialed.
    AnyOf(Vec<String>),
}

/// Opens connections for HTTP and gRPC clients, with or without TLS. Clones share their
/// credentials.
#[derive(Debug, Clone)]
pub struct Connector {
    tcp: HttpConnector,
    handshake_max: Duration,
    tls: Option<Secured>,
    or_plain: bool,
    /// `None`: every connection begins with a name's first address.
    rotation: Option<Arc<Rotation>>,
}

/// The address that accepted the last connection.
#[derive(Debug, Default)]
struct Rotation(Mutex<Option<IpAddr>>);

#[derive(Debug, Clone)]
struct Secured {
    certificates: Certificates,
    /// `None`: the certificate must match the host that is dialed.
    allowlist: Option<Allowlist>,
    protocol: &'static [u8],
    is_monitored: bool,
}

impl Connector {
    /// Creates a connector that opens plaintext connections through `tcp`.
    #[must_use]
    pub fn plain(mut tcp: HttpConnector) -> Self {
        tcp.enforce_http(false);
        Self { tcp, handshake_max: Duration::MAX, tls: None, or_plain: false, rotation: None }
    }

    /// Falls back to plaintext if the server does not speak TLS. For a cluster that is migrating
    /// between the two.
    #[must_use]
    pub fn or_plain(self) -> Self {
        Self { or_plain: true, ..self }
    }

    /// Makes the connector return [`Stream::Monitored`], for connections between coordinators, which
    /// last longer than their certificates.
    #[must_use]
    pub fn monitored(self) -> Self {
        Self { tls: self.tls.map(|tls| Secured { is_monitored: true, ..tls }), ..self }
    }

    /// Creates a TLS connector with the handshake timeout `handshake_max`. After `monitored`, a
    /// connection survives the renewal of either side's certificate, and is closed when the server
    /// has no valid one.
    ///
    /// # Errors
    /// Fails if one of the expected names is invalid.
    pub fn secured(
        tcp: HttpConnector,
        certificates: Certificates,
        expected: &Expected,
        handshake_max: Duration,
    ) -> Result<Self, TlsError> {
        let allowlist = match expected {
            Expected::Host => None,
            Expected::AnyOf(names) => Some(Allowlist::of(names)?),
        };
        Ok(Self::of(tcp, certificates, allowlist, handshake_max))
    }

    pub(crate) fn of(
        tcp: HttpConnector,
        certificates: Certificates,
        allowlist: Option<Allowlist>,
        handshake_max: Duration,
    ) -> Self {
        let tls = Secured { certificates, allowlist, protocol: HTTP_2, is_monitored: false };
        Self { handshake_max, tls: Some(tls), ..Self::plain(tcp) }
    }

    /// Creates a TLS connector for external HTTP/1.1 servers, verified against the system's trusted
    /// CAs. `handshake_max` is the handshake timeout.
    ///
    /// # Errors
    /// Fails if the system has no trusted CA certificates.
    pub fn of_system(tcp: HttpConnector, handshake_max: Duration) -> Result<Self, TlsError> {
        let certificates = Certificates::open(Files { ca: PathBuf::new(), own: None })?;
        let tls = Secured { certificates, allowlist: None, protocol: HTTP_1, is_monitored: false };
        Ok(Self { handshake_max, tls: Some(tls), ..Self::plain(tcp) })
    }
}

/// Makes each connection begin with the address after that of the last one. So a client that reconnects reaches every
/// server of a name, also if the first accepts connections and cannot serve them.
#[must_use]
pub fn rotating(connector: Connector) -> Connector {
    Connector { rotation: Some(Arc::default()), ..connector }
}

impl Rotation {
    /// Orders a name's addresses for the next connection. The first keeps the resolver's order.
    fn order(&self, addresses: &mut [IpAddr]) {
        if let Some(last) = *self.0.lock().unwrap_or_else(PoisonError::into_inner) {
            // A name server may shuffle its answers.
            addresses.sort_by_key(|address| (*address <= last, *address));
        }
    }

    fn accepted(&self, address: IpAddr) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(address);
    }
}

impl Secured {
    async fn secure(&self, tcp: TcpStream, host: &str) -> Result<Stream, TlsError> {
        let (host, presented) = (server_name(host)?, self.certificates.fresh().await);
        let allowlist = self.allowlist.clone().unwrap_or_else(|| Allowlist::Host(host.clone()));
        let handshake = Handshake::new(presented.clone(), allowlist.clone(), true);
        let failed = |error| handshake.explain(&error);
        let address = tcp.peer_addr().map_err(failed)?;
        let renewable = [renewal::HTTP_2, HTTP_2];
        let is_renewable = self.is_monitored && self.protocol == HTTP_2;
        let protocols = if is_renewable { &renewable[..] } else { &[self.protocol] };
        let tls = start(&handshake, protocols, host.clone(), tcp).await.map_err(failed)?;
        let Some(server) = handshake.peer().filter(|_| self.is_monitored) else {
            return Ok(Stream::Tls(Box::new(tls.into())));
        };
        let binding = renewal::binding(tls.get_ref().1).map_err(failed)?;
        let certificates = self.certificates.clone();
        let monitor =
            Monitor { certificates, allowlist, host, address, binding, server, presented };
        Ok(Stream::Monitored(Box::new(Monitored::new(tls.into(), monitor.run()))))
    }
}

/// Runs the client's side of a handshake.
pub(crate) async fn start(
    handshake: &Arc<Handshake>,
    protocols: &[&[u8]],
    host: ServerName<'static>,
    tcp: TcpStream,
) -> io::Result<TlsStream<TcpStream>> {
    let config = handshake.client(protocols).map_err(io::Error::other)?;
    TlsConnector::from(Arc::new(config)).connect(host, tcp).await
}

type Error = Box<dyn std::error::Error + Send + Sync>;

impl Service<Uri> for Connector {
    type Response = TokioIo<Stream>;
    type Error = Error;
    type Future = Pin<Box<dyn Future<Output = Result<TokioIo<Stream>, Error>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Error>> {
        self.tcp.poll_ready(context).map_err(Error::from)
    }

    fn call(&mut self, to: Uri) -> Self::Future {
        let this = self.clone();
        Box::pin(async move { Ok(TokioIo::new(dial(&this, &to, &|_| ()).await?.0)) })
    }
}

/// The steps of opening a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Resolving the host name.
    Lookup,
    /// The TCP handshake.
    Tcp,
    /// The TLS handshake.
    Tls,
}

/// Opens a connection, and reports each step as it begins. Also returns the address that accepted it.
///
/// # Errors
/// Fails if a step fails or exceeds its own timeout. That of a lookup is the system's.
pub async fn dial(
    connector: &Connector,
    to: &Uri,
    report: &(dyn Fn(Step) + Sync),
) -> Result<(Stream, IpAddr), Error> {
    let host = to.host().unwrap_or_default();
    let mut targets = vec![to.clone()];
    if let Some(name) = Name::of(host) {
        report(Step::Lookup);
        let port = to.port_u16().unwrap_or(if to.scheme_str() == Some("https") { 443 } else { 80 });
        let target = |ip| format!("http://{}", SocketAddr::new(ip, port)).parse();
        let mut addresses = name.resolve().await?;
        if let Some(rotation) = &connector.rotation {
            rotation.order(&mut addresses);
        }
        targets = addresses.into_iter().map(target).collect::<Result<_, _>>()?;
    }
    report(Step::Tcp);
    let tcp = first_accepted(&connector.tcp, &targets).await?;
    let address = tcp.peer_addr()?.ip();
    if let Some(rotation) = &connector.rotation {
        rotation.accepted(address);
    }
    let Some(tls) = &connector.tls else { return Ok((Stream::Plain(tcp), address)) };
    report(Step::Tls);
    let late = || TlsError::Refused("the TLS handshake timed out".into());
    let secured = timeout(connector.handshake_max, tls.secure(tcp, host)).await;
    match secured.unwrap_or_else(|_| Err(late())) {
        Err(TlsError::Plain(_)) if connector.or_plain => {
            Ok((Stream::Plain(first_accepted(&connector.tcp, &targets).await?), address))
        }
        secured => Ok((secured?, address)),
    }
}

/// Dials the targets in order, each when the one before it has failed or is slow (RFC 8305, section 5).
async fn first_accepted(tcp: &HttpConnector, targets: &[Uri]) -> Result<TcpStream, Error> {
    let (mut targets, mut attempts) = (targets.iter(), FuturesUnordered::new());
    let mut failure = Error::from("there is no address");
    loop {
        attempts.extend(targets.next().map(|target| tcp.clone().call(target.clone())));
        let wait_max = if targets.len() > 0 { NEXT_ADDRESS_AFTER } else { Duration::MAX };
        match timeout(wait_max, attempts.next()).await {
            Ok(Some(Ok(stream))) => return Ok(stream.into_inner()),
            Ok(Some(Err(error))) => failure = error.into(),
            Ok(None) => return Err(failure),
            Err(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_visit_all_addresses_however_the_name_server_orders_them() {
        let rotation = Rotation::default();
        let mut visited = Vec::new();
        for answer in [[2, 1, 3], [2, 3, 1], [3, 2, 1], [1, 3, 2]] {
            let mut addresses = answer.map(|last| IpAddr::from([127, 0, 0, last]));
            rotation.order(&mut addresses);
            rotation.accepted(addresses[0]);
            visited.push(addresses[0]);
        }
        assert_eq!(visited, [2, 3, 1, 2].map(|last| IpAddr::from([127, 0, 0, last])));
    }
}
