//! Who may post to an HTTP source: TLS, tokens, and the refusal of foreign web pages.
//!
//! The source has its own tokens, separate from those of accounts: a worker must never see a token
//! that coordinators accept.
//!
//! Invariant: no body is read before its request is authenticated. If the tokens cannot be read,
//! all requests are rejected.

use std::{hint::black_box, io, net::SocketAddr, path::PathBuf, sync::Arc, time::Duration};

use axum::{
    extract::connect_info::Connected,
    http::{
        HeaderMap, StatusCode, Uri,
        header::{AUTHORIZATION, WWW_AUTHENTICATE},
    },
    response::{IntoResponse as _, Response},
    serve::{IncomingStream, Listener},
};
use futures::{StreamExt as _, TryStreamExt as _, stream::BoxStream};
use quorate_client::access::security::Security;
use quorate_http::Secret;
use quorate_tls::{
    Accepted, Acceptor, Certificates, Files, Mode, Stream,
    internal::{Foreign, Site},
};
use serde::Deserialize;
use tokio::{net::TcpListener, sync::Mutex, task::spawn_blocking, time::Instant};
use tokio_stream::wrappers::TcpListenerStream;

use crate::{host::needs_authentication, link::can_serve, process::Failure};

/// How long tokens are cached.
const TOKENS_FRESH: Duration = Duration::from_secs(1);
/// Maximum number of pending TLS handshakes. Beyond it, the oldest is closed.
const HANDSHAKES_MAX: usize = 1_024;

/// The table `server` of a component.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(in super::super) struct ServerTable {
    tls: Option<TlsTable>,
    /// One token on each line.
    bearer_token: Option<Secret>,
    /// The user's choice to do without a token or TLS, wherever the source listens.
    #[serde(default)]
    plain: bool,
    /// The host names under which a source without a token is reached.
    #[serde(default)]
    names: Vec<String>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(untagged, deny_unknown_fields)]
#[serde(expecting = "expected true, or a table with `certificate`, `key` and optionally `ca_file`")]
enum TlsTable {
    OfWorker(bool),
    Files { certificate: PathBuf, key: PathBuf, ca_file: Option<PathBuf> },
}

impl ServerTable {
    /// Returns the paths of all files that the table names.
    pub(in super::super) fn paths_mut(&mut self) -> Vec<&mut PathBuf> {
        let mut paths = Vec::from_iter(self.bearer_token.as_mut().and_then(Secret::path_mut));
        if let Some(TlsTable::Files { certificate, key, ca_file }) = &mut self.tls {
            paths.extend([certificate, key]);
            paths.extend(ca_file);
        }
        paths
    }
}

/// A [`ServerTable`] whose files were checked.
#[derive(Debug, Clone, Default)]
pub(crate) struct ServerOptions {
    tls: Tls,
    tokens: Option<Arc<Tokens>>,
    is_plain: bool,
    names: Vec<String>,
}

#[derive(Debug, Clone, Default)]
enum Tls {
    #[default]
    Off,
    OfWorker,
    Own(Certificates),
}

#[derive(Debug)]
struct Tokens {
    secret: Secret,
    /// The time of the last read, and its lines; `None` if it failed.
    read: Mutex<(Instant, Option<String>)>,
}

/// The accepted connections of a source.
pub(super) struct Incoming(BoxStream<'static, io::Result<(Accepted, ())>>);

/// Per-connection information for request handlers.
#[derive(Debug, Clone, Copy)]
pub(super) struct Transport {
    lacks_tls: bool,
}

impl ServerOptions {
    /// Validates `table` and reads the files that it names. Blocks.
    pub(in super::super) fn new(table: ServerTable) -> Result<Self, String> {
        let tls = match table.tls {
            None | Some(TlsTable::OfWorker(false)) => Tls::Off,
            Some(TlsTable::OfWorker(true)) => Tls::OfWorker,
            Some(TlsTable::Files { certificate, key, ca_file }) => {
                let files =
                    Files { ca: ca_file.unwrap_or_default(), own: Some((certificate, key)) };
                Tls::Own(Certificates::open(files).map_err(|it| format!("server.tls: {it}"))?)
            }
        };
        let tokens = table.bearer_token.map(|secret| {
            let lines = secret.read().map_err(|it| format!("server.bearer_token: {it}"))?;
            if lines.trim().is_empty() {
                return Err("server.bearer_token: empty".to_owned());
            }
            Ok(Arc::new(Tokens { secret, read: Mutex::new((Instant::now(), Some(lines))) }))
        });
        Ok(Self { tls, tokens: tokens.transpose()?, is_plain: table.plain, names: table.names })
    }

    /// Fails if the source would be unprotected at `address`, and the user has not chosen that.
    pub(crate) fn check(&self, address: SocketAddr, security: &Security) -> Result<(), String> {
        let (harm, remedy) = match (&self.tokens, &self.tls) {
            _ if self.is_plain => return Ok(()),
            (None, _) if needs_authentication(address, security) => {
                ("accepts anyone, without authentication", "server.bearer_token and server.tls")
            }
            (Some(_), Tls::Off) if !address.ip().to_canonical().is_loopback() => {
                ("receives its token unencrypted", "server.tls")
            }
            _ => return Ok(()),
        };
        Err(format!(
            "the HTTP source {address} {harm}: set {remedy}, or, if only trusted machines can reach it, server.plain = true"
        ))
    }

    pub(super) fn accept(
        &self,
        listener: TcpListener,
        security: &Security,
    ) -> Result<Incoming, Failure> {
        let certificates = match &self.tls {
            Tls::Off => None,
            Tls::Own(certificates) => Some(certificates),
            Tls::OfWorker => {
                Some(security.certificates().filter(|it| can_serve(it)).ok_or_else(|| {
                    Failure::retry("server.tls = true needs a worker with a server certificate")
                })?)
            }
        };
        let acceptor = match certificates {
            None => Acceptor::plain(),
            Some(it) => Acceptor::of_anybody(Mode::Tls, it.clone()).map_err(Failure::retry)?,
        };
        let sockets = TcpListenerStream::new(listener).map_ok(|socket| (socket, ()));
        Ok(Incoming(acceptor.accept_all(sockets, HANDSHAKES_MAX).boxed()))
    }

    /// Returns the error response if a request lacks TLS or a token, or comes from a foreign web page.
    pub(super) async fn refusal(
        &self,
        transport: Transport,
        uri: &Uri,
        headers: &HeaderMap,
    ) -> Option<Response> {
        if transport.lacks_tls {
            return Some((StatusCode::BAD_REQUEST, "this port requires HTTPS\n").into_response());
        }
        // A foreign page has no token, so a source that needs one may be reached under any name.
        let Some(tokens) = &self.tokens else { return self.foreign_page(uri, headers) };
        let Some(lines) = tokens.current().await else {
            let why = "the source cannot read its tokens\n";
            return Some((StatusCode::SERVICE_UNAVAILABLE, why).into_response());
        };
        let header = headers.get(AUTHORIZATION).and_then(|it| it.to_str().ok()?.split_once(' '));
        let shown = header.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"));
        let mut tokens = lines.lines().map(str::trim).filter(|token| !token.is_empty());
        if shown.is_some_and(|(_, shown)| tokens.any(|token| is_equal(token, shown.trim()))) {
            return None;
        }
        let why = "a valid token is required in the header `Authorization: Bearer TOKEN`\n";
        Some((StatusCode::UNAUTHORIZED, [(WWW_AUTHENTICATE, "Bearer")], why).into_response())
    }

    fn foreign_page(&self, uri: &Uri, headers: &HeaderMap) -> Option<Response> {
        let site = Site { names: &self.names, is_secured: !matches!(self.tls, Tls::Off) };
        let why = match site.check(uri, headers).err()? {
            // A browser always names the host.
            Foreign::Host("") if !headers.contains_key("origin") => return None,
            Foreign::Host(host) => format!(
                "this source is not known as {host:?}: use its address, or add the name to server.names\n"
            ),
            Foreign::Site | Foreign::Origin { .. } => {
                "posts from web pages of other origins are refused\n".to_owned()
            }
        };
        Some((StatusCode::FORBIDDEN, why).into_response())
    }
}

impl Tokens {
    async fn current(&self) -> Option<String> {
        let mut read = self.read.lock().await;
        if read.0.elapsed() >= TOKENS_FRESH {
            let secret = self.secret.clone();
            let lines = spawn_blocking(move || secret.read()).await.ok()?;
            if let (Err(error), Some(_)) = (&lines, &read.1) {
                tracing::warn!(%error, "an HTTP source cannot read its tokens and refuses all posts");
            }
            *read = (Instant::now(), lines.ok());
        }
        read.1.clone()
    }
}

impl Listener for Incoming {
    type Io = Stream;
    type Addr = Transport;

    async fn accept(&mut self) -> (Stream, Transport) {
        while let Some(next) = self.0.next().await {
            // The acceptor logs failures.
            if let Ok((accepted, ())) = next {
                return (accepted.stream, Transport { lacks_tls: accepted.is_refused });
            }
        }
        std::future::pending().await
    }

    fn local_addr(&self) -> io::Result<Transport> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

impl Connected<IncomingStream<'_, Incoming>> for Transport {
    fn connect_info(stream: IncomingStream<'_, Incoming>) -> Self {
        *stream.remote_addr()
    }
}

/// Compares in constant time, regardless of where the strings differ.
fn is_equal(a: &str, b: &str) -> bool {
    let differences = a.bytes().zip(b.bytes()).fold(0, |all, (a, b)| black_box(all | (a ^ b)));
    a.len() == b.len() && differences == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(text: &str) -> ServerOptions {
        ServerOptions::new(toml::from_str(text).unwrap()).unwrap()
    }

    #[test]
    fn an_unprotected_source_beyond_loopback_needs_the_choice_to_be_plain() {
        for (text, address, is_allowed) in [
            ("", "127.0.0.1:1", true),
            ("", "0.0.0.0:1", false),
            ("plain = true", "0.0.0.0:1", true),
            ("tls = true", "[::]:1", false),
            ("bearer_token = 't'", "127.0.0.1:1", true),
            ("bearer_token = 't'", "0.0.0.0:1", false),
            ("bearer_token = 't'\ntls = true", "0.0.0.0:1", true),
        ] {
            let checked = options(text).check(address.parse().unwrap(), &Security::default());
            assert_eq!(checked.is_ok(), is_allowed, "{text} {address}");
        }
    }

    #[tokio::test]
    async fn a_foreign_page_or_host_name_is_refused_unless_it_has_the_token() {
        for (text, sent, expected) in [
            ("", "host=127.0.0.1:1", None),
            ("", "accept=*/*", None),
            ("", "host=127.0.0.1:1,origin=http://other.test", Some(403)),
            ("", "host=127.0.0.1:1,origin=null", Some(403)),
            ("", "host=other.test:1,origin=http://other.test:1", Some(403)),
            ("names = ['orders.test']", "host=orders.test:1", None),
            ("bearer_token = 't'", "host=orders.test,authorization=Bearer t", None),
        ] {
            let pairs = sent.split(',').map(|pair| pair.split_once('=').unwrap());
            let headers: HeaderMap = pairs
                .map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()))
                .collect();
            let transport = Transport { lacks_tls: false };
            let refusal = options(text).refusal(transport, &Uri::default(), &headers).await;
            assert_eq!(refusal.map(|it| it.status().as_u16()), expected, "{sent}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn tokens_are_rotated_and_fail_closed() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "old").unwrap();
        let options = options(&format!("bearer_token.file = {:?}", file.path()));
        for (lines, header, expected) in [
            ("old", "Bearer old", None),
            ("old", "Bearer ol", Some(401)),
            ("old", "Basic old", Some(401)),
            ("old\n\nnew\n", "bearer new", None),
            ("old\n\nnew\n", "Bearer ", Some(401)),
            ("new", "Bearer old", Some(401)),
            ("", "Bearer new", Some(503)),
        ] {
            std::fs::write(&file, lines).unwrap();
            tokio::time::advance(TOKENS_FRESH).await;
            let headers = HeaderMap::from_iter([(AUTHORIZATION, header.parse().unwrap())]);
            let refusal =
                options.refusal(Transport { lacks_tls: false }, &Uri::default(), &headers).await;
            assert_eq!(refusal.map(|it| it.status().as_u16()), expected, "{lines:?} {header}");
        }
    }
}
