//! Accepts incoming connections, and authenticates their clients.

use std::{io, sync::Arc, time::Duration};

use rustls::pki_types::CertificateDer;
use tokio::{
    io::{AsyncWriteExt as _, Interest, copy, sink},
    net::TcpStream,
    time::timeout,
};
use tokio_rustls::{TlsAcceptor, server::TlsStream};

use crate::{
    allowlist::Allowlist,
    certificate::Certificate,
    clients::ClientCertificates,
    error::{TlsError, ended},
    handshake::{Handshake, Peer},
    monitored::Monitored,
    reload::Certificates,
    renewal::{self, server::Connections},
    stream::Stream,
    trust::Usage,
};

/// ALPN protocols, in order of preference. gRPC needs HTTP/2; browsers and Prometheus may use
/// either version.
const PROTOCOLS: [&[u8]; 4] = [renewal::HTTP_2, b"h2", b"http/1.1", renewal::PROTOCOL];

/// How long a refused client has to read the alert.
const LINGER_MAX: Duration = Duration::from_secs(1);

/// Timeout for a client to send its first byte and complete the handshake. A client that gives up sooner and
/// dials again only adds to the load of a server that is short of CPU.
pub const HANDSHAKE_MAX: Duration = Duration::from_secs(10);

/// The first byte of a TLS connection: the handshake content type (RFC 8446, section 5.1). The
/// plaintext protocols served here begin with a letter.
const HANDSHAKE: u8 = 22;

/// Which kinds of connection a listener accepts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Mode {
    /// Connections without TLS.
    #[default]
    Plain,
    /// Connections with or without TLS, distinguished by their first byte.
    Both,
    /// Connections with TLS.
    Tls,
}

/// Accepts incoming connections, and runs their TLS handshakes. Clones share state.
#[derive(Debug, Clone)]
pub struct Acceptor {
    mode: Mode,
    pub(crate) certificates: Option<Certificates>,
    /// Whether clients must present a certificate.
    requires: bool,
    pub(crate) allowlist: Allowlist,
    /// The open connections, whose certificates are checked for as long as they last.
    connections: Connections,
}

/// An accepted connection.
#[derive(Debug)]
pub struct Accepted {
    /// The connection.
    pub stream: Stream,
    /// The client's certificate, if it presented one.
    pub certificate: Option<Certificate>,
    /// Whether the client used plaintext although TLS is required. The caller must report that to
    /// the client, and serve nothing else.
    pub is_refused: bool,
}

impl Acceptor {
    /// Creates an acceptor for plaintext connections from any client.
    #[must_use]
    pub fn plain() -> Self {
        let allowlist = Allowlist::Any;
        Self {
            mode: Mode::Plain,
            certificates: None,
            requires: false,
            allowlist,
            connections: Connections::default(),
        }
    }

    /// Creates an acceptor for which client certificates are optional. A client that presents one
    /// is identified by it.
    ///
    /// # Errors
    /// Fails if `certificates` has no certificate to present.
    pub fn of_anybody(mode: Mode, certificates: Certificates) -> Result<Self, TlsError> {
        Self::new(mode, certificates, false, Allowlist::Any)
    }

    /// Creates an acceptor whose TLS clients must present a certificate (mutual TLS).
    ///
    /// # Errors
    /// Fails if `certificates` has no certificate to present.
    pub fn of_known(mode: Mode, certificates: Certificates) -> Result<Self, TlsError> {
        Self::new(mode, certificates, true, Allowlist::Any)
    }

    /// Creates an acceptor whose TLS clients must present a certificate for one of `names`: host
    /// names, IP addresses, wildcards (`*.example.org`) or URIs. An empty list allows any name.
    ///
    /// # Errors
    /// Fails if `certificates` has no certificate to present, or a name is invalid.
    pub fn of(mode: Mode, certificates: Certificates, names: &[String]) -> Result<Self, TlsError> {
        let allowlist = if names.is_empty() { Allowlist::Any } else { Allowlist::of(names)? };
        Self::new(mode, certificates, true, allowlist)
    }

    pub(crate) fn new(
        mode: Mode,
        certificates: Certificates,
        requires: bool,
        allowlist: Allowlist,
    ) -> Result<Self, TlsError> {
        certificates.now().key().ok_or_else(TlsError::no_certificate)?;
        Ok(Self {
            mode,
            certificates: Some(certificates),
            requires,
            allowlist,
            connections: Connections::default(),
        })
    }

    /// Records the certificates of this acceptor's clients in `clients`. Call it before the first connection.
    #[doc(hidden)]
    #[must_use]
    pub fn recording(self, clients: ClientCertificates) -> Self {
        Self { connections: Connections::recording(clients), ..self }
    }

    /// Returns whether connections are accepted as plaintext, without waiting for their first byte.
    #[must_use]
    pub fn is_plain(&self) -> bool {
        self.mode == Mode::Plain
    }

    /// Checks that peers with the same allowlist would accept this side's certificate.
    ///
    /// # Errors
    /// Fails if none of the certificate's names is in the allowlist.
    pub fn check_own(&self) -> Result<(), TlsError> {
        let Some(now) = self.certificates.as_ref().map(Certificates::now) else { return Ok(()) };
        let checked = now.presented().first().map_or(Ok(()), |own| self.allowlist.check(own));
        checked.map_err(|refusal| TlsError::Refused(format!("its certificate {}", refusal.why)))
    }

    /// Checks that the holder of this chain could connect now.
    pub(crate) fn verify_peer(&self, chain: &[CertificateDer<'_>]) -> Result<(), TlsError> {
        let now = self.certificates.as_ref().ok_or_else(TlsError::no_certificate)?.now();
        let verified = now.trust().verify(chain, Usage::Client);
        let checked = verified.and_then(|_| self.allowlist.check(&chain[0]));
        checked.map_err(|refusal| TlsError::Refused(refusal.of_peer()))
    }

    /// Detects whether a connection uses TLS, and runs the handshake if so. Times out after 10 s.
    ///
    /// # Errors
    /// Fails if either side rejects the other, or the client sends nothing.
    pub async fn accept(&self, stream: TcpStream) -> Result<Accepted, TlsError> {
        let plain = |stream, is_refused| Accepted {
            stream: Stream::Plain(stream),
            certificate: None,
            is_refused,
        };
        let Some(certificates) = self.certificates.as_ref().filter(|_| !self.is_plain()) else {
            return Ok(plain(stream, false));
        };
        let failed = |error: io::Error| TlsError::handshake(&error);
        let accepted = timeout(HANDSHAKE_MAX, async {
            let mut first = [0];
            match stream.peek(&mut first).await.map_err(failed)? {
                0 => return Err(TlsError::Left),
                _ if first[0] != HANDSHAKE => return Ok(plain(stream, self.mode == Mode::Tls)),
                _ => {}
            }
            let (tls, peer) = self.handshake(stream, certificates).await?;
            if tls.get_ref().1.alpn_protocol() == Some(renewal::PROTOCOL) {
                // The client reports any failure. Either way, there is nothing to serve.
                drop(self.connections.renew(tls, peer).await);
                return Err(TlsError::Left);
            }
            let certificate = peer.as_ref().and_then(|peer| Certificate::read(peer.leaf()));
            let binding = renewal::binding(tls.get_ref().1).map_err(failed)?;
            let monitor = self.connections.monitor(binding, peer, certificates.clone());
            let stream = Stream::Monitored(Box::new(Monitored::new(tls.into(), monitor)));
            Ok(Accepted { stream, certificate, is_refused: false })
        });
        let late = |_| {
            let seconds = HANDSHAKE_MAX.as_secs();
            TlsError::Refused(format!("the peer sent nothing for {seconds} s"))
        };
        accepted.await.map_err(late).and_then(|it| it)
    }

    async fn handshake(
        &self,
        stream: TcpStream,
        certificates: &Certificates,
    ) -> Result<(TlsStream<TcpStream>, Option<Peer>), TlsError> {
        let credentials = certificates.fresh().await;
        // Signing for a client that has given up would make those behind it give up too.
        if stream.ready(Interest::READABLE).await.is_ok_and(|ready| ready.is_read_closed()) {
            return Err(TlsError::Left);
        }
        let handshake = Handshake::new(credentials, self.allowlist.clone(), self.requires);
        let acceptor = TlsAcceptor::from(Arc::new(handshake.server(&PROTOCOLS)?));
        match acceptor.accept(stream).into_fallible().await {
            Ok(tls) => Ok((tls, handshake.peer())),
            Err((error, stream)) => {
                drop(timeout(LINGER_MAX, linger(stream)).await);
                Err(match handshake.explain(&error) {
                    TlsError::Plain(_) if ended(error.kind()) => TlsError::Refused(
                        "the client left during the TLS handshake: it may have timed out, or not \
                         trust this server"
                            .into(),
                    ),
                    error => error,
                })
            }
        }
    }
}

/// Closing a socket with unread data resets the connection, and the client would lose the alert.
async fn linger(mut stream: TcpStream) -> io::Result<u64> {
    stream.shutdown().await?;
    copy(&mut stream, &mut sink()).await
}
