//! The connecting side: monitors the server of an open connection, and starts renewals.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use quorate_platform::backoff::Backoff;
use rustls::{AlertDescription, pki_types::ServerName};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::{Instant, sleep, timeout},
};

use super::{Binding, OTHER_HOLDER, PROTOCOL, RENEWED, SLEEP_MAX};
use crate::{
    allowlist::Allowlist,
    connect::start,
    credentials::Credentials,
    error::TlsError,
    handshake::{Handshake, Peer},
    refusal::Refusal,
    reload::Certificates,
};

/// Timeout of a renewal, and therefore the longest that a connection outlives the server's
/// certificate.
const RENEWAL_MAX: Duration = Duration::from_secs(2);
/// The initial and maximum backoff after a failed renewal.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(30));

/// The client-side monitor of an open connection.
pub(crate) struct Monitor {
    pub(crate) certificates: Certificates,
    pub(crate) allowlist: Allowlist,
    pub(crate) host: ServerName<'static>,
    pub(crate) address: SocketAddr,
    pub(crate) binding: Binding,
    pub(crate) server: Peer,
    /// The credentials that were last presented to the server.
    pub(crate) presented: Arc<Credentials>,
}

/// Why a renewal failed.
enum Failure {
    Transient(String),
    /// Another attempt with the same certificate would fail too.
    Permanent(&'static str),
}

impl Monitor {
    /// Monitors the connection, and returns when the server's certificate is no longer valid.
    pub(crate) async fn run(mut self) -> Refusal {
        let (mut backoff, mut retry_at) = (Backoff::new(BACKOFF.0, BACKOFF.1), Instant::now());
        // Up to half a second, so that many connections do not renew at the same moment.
        let jitter = Duration::from_millis(2) * self.binding[0].into();
        loop {
            let now = self.certificates.now();
            let mut pause = match self.server.remaining(&now) {
                Ok(remaining) => remaining.min(SLEEP_MAX),
                Err(refusal) => match self.renew(&now).await {
                    Ok(()) => continue,
                    Err(_) => return refusal,
                },
            };
            if now.presented() == self.presented.presented() {
                backoff.reset();
                retry_at = Instant::now();
            } else if retry_at > Instant::now() {
                pause = pause.min(retry_at - Instant::now());
            } else {
                if let Err(failure) = self.renew(&now).await {
                    self.failed(failure, now);
                    retry_at = Instant::now() + backoff.next_delay();
                }
                continue;
            }
            tokio::select! {
                () = sleep(pause) => {}
                () = self.certificates.replaced(&now) => retry_at = Instant::now() + jitter,
            }
        }
    }

    fn failed(&mut self, failure: Failure, credentials: Arc<Credentials>) {
        let reason = match &failure {
            Failure::Transient(reason) => reason.as_str(),
            Failure::Permanent(reason) => {
                self.presented = credentials;
                reason
            }
        };
        let peer = self.address;
        tracing::info!(target: "quorate_tls::renewal::client", %peer, reason, "an open connection still uses the previous certificate");
    }

    async fn renew(&mut self, credentials: &Arc<Credentials>) -> Result<(), Failure> {
        let handshake = Handshake::new(credentials.clone(), self.allowlist.clone(), true);
        let reply = timeout(RENEWAL_MAX, self.exchange(&handshake)).await;
        match (reply.unwrap_or_else(|late| Err(late.into())), handshake.peer()) {
            (Ok(Some(RENEWED)), Some(server)) => {
                (self.server, self.presented) = (server, credentials.clone());
                Ok(())
            }
            (Ok(Some(OTHER_HOLDER)), _) => Err(Failure::Permanent("the new one has other names")),
            (Ok(Some(_)), _) => Err(Failure::Transient("another server has the address".into())),
            (Err(error), _) if !is_unknown_protocol(&error) => {
                Err(Failure::Transient(match handshake.explain(&error) {
                    TlsError::Refused(reason) => reason,
                    _ => error.to_string(),
                }))
            }
            _ => Err(Failure::Permanent("the server does not support renewal")),
        }
    }

    /// Sends the binding on a new connection. Returns the server's reply, or `None` if it ignored
    /// the ALPN protocol.
    async fn exchange(&self, handshake: &Arc<Handshake>) -> io::Result<Option<u8>> {
        let tcp = TcpStream::connect(self.address).await?;
        tcp.set_nodelay(true)?;
        let mut stream = start(handshake, &[PROTOCOL], self.host.clone(), tcp).await?;
        if stream.get_ref().1.alpn_protocol() != Some(PROTOCOL) {
            return Ok(None);
        }
        stream.write_all(&self.binding).await?;
        stream.flush().await?;
        stream.read_u8().await.map(Some)
    }
}

fn is_unknown_protocol(error: &io::Error) -> bool {
    let alert = rustls::Error::AlertReceived(AlertDescription::NoApplicationProtocol);
    error.get_ref().and_then(|it| it.downcast_ref()) == Some(&alert)
}
