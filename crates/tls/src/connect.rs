//! Connections to others: that they are who they should be.

use std::{
    io,
    path::PathBuf,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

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
    reload::Certificates,
    renewal::{self, client::Monitor},
    stream::Stream,
};

/// The ALPN protocols: of coordinators and workers, and of other servers.
const HTTP_2: &[u8] = b"h2";
const HTTP_1: &[u8] = b"http/1.1";

/// Who the other side should be.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Expected {
    /// Who is named as the host that is connected to.
    #[default]
    Host,
    /// One of these, wherever it is.
    AnyOf(Vec<String>),
}

/// Makes connections, for whatever speaks HTTP. A clone is a handle to the same.
#[derive(Debug, Clone)]
pub struct Connector {
    tcp: HttpConnector,
    handshake_max: Duration,
    tls: Option<Secured>,
    or_plain: bool,
}

#[derive(Debug, Clone)]
struct Secured {
    certificates: Certificates,
    /// None: the host that is dialed.
    allowlist: Option<Allowlist>,
    protocol: &'static [u8],
    is_monitored: bool,
}

impl Connector {
    /// Connects without TLS, by this connector of TCP.
    #[must_use]
    pub fn plain(mut tcp: HttpConnector) -> Self {
        tcp.enforce_http(false);
        Self { tcp, handshake_max: Duration::MAX, tls: None, or_plain: false }
    }

    /// Connects without TLS to who does not speak it: while a cluster changes from one to the other.
    #[must_use]
    pub fn or_plain(self) -> Self {
        Self { or_plain: true, ..self }
    }

    /// Gives [`Stream::Monitored`] instead of [`Stream::Tls`], on which released programs may match.
    #[doc(hidden)]
    #[must_use]
    pub fn monitored(self) -> Self {
        Self { tls: self.tls.map(|tls| Secured { is_monitored: true, ..tls }), ..self }
    }

    /// Connects with TLS. A handshake may take this long. A connection survives the renewal of either side's
    /// certificate, and is closed when the server has no valid one.
    ///
    /// # Errors
    /// When one of the expected names is none.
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

    /// Connects with TLS to others than coordinators and workers, who speak HTTP/1.1 and are trusted by the authorities
    /// of this system. A handshake may take this long.
    ///
    /// # Errors
    /// When the system trusts no authority.
    pub fn of_system(tcp: HttpConnector, handshake_max: Duration) -> Result<Self, TlsError> {
        let certificates = Certificates::open(Files { ca: PathBuf::new(), own: None })?;
        let tls = Secured { certificates, allowlist: None, protocol: HTTP_1, is_monitored: false };
        Ok(Self { handshake_max, tls: Some(tls), ..Self::plain(tcp) })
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

/// An error of a connector.
type Error = Box<dyn std::error::Error + Send + Sync>;

impl Service<Uri> for Connector {
    type Response = TokioIo<Stream>;
    type Error = Error;
    type Future = Pin<Box<dyn Future<Output = Result<TokioIo<Stream>, Error>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Error>> {
        self.tcp.poll_ready(context).map_err(Error::from)
    }

    fn call(&mut self, to: Uri) -> Self::Future {
        let host = to.host().unwrap_or_default().to_owned();
        let mut this = self.clone();
        let connecting = self.tcp.call(to.clone());
        Box::pin(async move {
            let tcp = connecting.await?.into_inner();
            let Some(tls) = &this.tls else { return Ok(TokioIo::new(Stream::Plain(tcp))) };
            let late = || TlsError::Refused("the TLS handshake timed out".into());
            let secured = timeout(this.handshake_max, tls.secure(tcp, &host)).await;
            match secured.unwrap_or_else(|_| Err(late())) {
                Err(TlsError::Plain(_)) if this.or_plain => {
                    let tcp = this.tcp.call(to).await?.into_inner();
                    Ok(TokioIo::new(Stream::Plain(tcp)))
                }
                secured => Ok(TokioIo::new(secured?)),
            }
        })
    }
}
