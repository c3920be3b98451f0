//! One HTTP/1.1 exchange over a pool of connections. Uses no proxy and follows no redirect.

use std::{error::Error, time::Duration};

use bytes::Bytes;
use http::{
    HeaderMap, HeaderValue, Request,
    header::{ACCEPT, CONTENT_LENGTH, USER_AGENT},
    response::Parts,
};
use http_body_util::{BodyExt, Full};
use hyper_rustls::HttpsConnector;
use hyper_util::{
    client::legacy::{Client, connect::HttpConnector},
    rt::{TokioExecutor, TokioTimer},
};
use rustls::ClientConfig;
use tokio::time::timeout;
use url::Url;

const AGENT: &str = concat!("quorate/", env!("CARGO_PKG_VERSION"));
/// Limits for draining a response body, which is read only so that the connection can be reused.
const DRAIN_BYTES_MAX: usize = 64 << 10;
const DRAIN_TIME_MAX: Duration = Duration::from_millis(5);
/// Idle timeout of pooled connections. Below the 5 s after which many servers close them.
const IDLE_MAX: Duration = Duration::from_secs(4);
/// TCP keep-alive, which detects a dead server during an attempt with a long timeout.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);
const KEEPALIVE_PROBES: u32 = 3;

/// A pool of HTTP and HTTPS connections.
pub(crate) struct Transport(Client<HttpsConnector<HttpConnector>, Full<Bytes>>);

impl Transport {
    pub(crate) fn new(mut tls: ClientConfig) -> Self {
        tls.alpn_protocols = vec![b"http/1.1".to_vec()];
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_keepalive(Some(KEEPALIVE_INTERVAL));
        tcp.set_keepalive_interval(Some(KEEPALIVE_INTERVAL));
        tcp.set_keepalive_retries(Some(KEEPALIVE_PROBES));
        #[cfg(target_os = "linux")]
        tcp.set_tcp_user_timeout(Some(2 * KEEPALIVE_INTERVAL));
        let client = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_MAX)
            .build(HttpsConnector::from((tcp, tls)));
        Self(client)
    }

    /// Posts `body`, and returns the head of the response. `url` must have no credentials. The
    /// caller limits the time.
    pub(crate) async fn post(
        &self,
        url: &Url,
        mut headers: HeaderMap,
        body: Bytes,
    ) -> Result<Parts, String> {
        // hyper omits the length of an empty body, which some servers refuse with 411.
        headers.insert(CONTENT_LENGTH, body.len().into());
        headers.entry(ACCEPT).or_insert(HeaderValue::from_static("*/*"));
        headers.entry(USER_AGENT).or_insert(HeaderValue::from_static(AGENT));
        let request = Request::post(url.as_str()).body(Full::new(body));
        let mut request = request.map_err(|error| format!("invalid URL: {error}"))?;
        *request.headers_mut() = headers;
        let response = self.0.request(request).await.map_err(|error| root_cause(&error))?;
        let (head, body) = response.into_parts();
        // Only the head matters, so errors in the body are ignored.
        let _ = timeout(DRAIN_TIME_MAX, drain(body)).await;
        Ok(head)
    }
}

async fn drain(mut body: impl BodyExt<Data = Bytes> + Unpin) {
    let mut bytes = 0;
    while bytes < DRAIN_BYTES_MAX
        && let Some(Ok(frame)) = body.frame().await
    {
        bytes += frame.data_ref().map_or(0, Bytes::len);
    }
}

/// Returns the innermost cause, since the outer errors only say that a request failed.
fn root_cause(mut error: &dyn Error) -> String {
    while let Some(source) = error.source() {
        error = source;
    }
    error.to_string()
}
