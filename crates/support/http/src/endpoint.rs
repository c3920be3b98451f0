//! One attempt to POST to a URL.
//!
//! Only the redirects 307 and 308 are followed, because the others turn a POST into a GET without a body. Configured
//! headers such as `X-Api-Key` are not forwarded to other hosts.

use std::{
    fmt,
    time::{Duration, SystemTime},
};

use bytes::Bytes;
use http::{
    header::{CONTENT_TYPE, HeaderMap, LOCATION},
    response::Parts,
};
use tokio::{task::spawn_blocking, time::timeout};
use url::Url;

use crate::{
    OptionsError, PostError, RequestOptions, retry, tls::tls_config, transport::Transport,
};

const REDIRECTS_MAX: usize = 10;

/// A URL with its options and its connection pool.
pub struct Endpoint {
    transport: Transport,
    url: Url,
    options: RequestOptions,
    timeout: Duration,
}

impl Endpoint {
    /// Checks the URL and reads every secret once. `timeout` limits an attempt unless the options set their own.
    ///
    /// # Errors
    /// Fails if the URL, a secret or the CA file is unusable.
    pub fn new(
        url: &str,
        options: RequestOptions,
        timeout: Duration,
    ) -> Result<Self, OptionsError> {
        let rule = || OptionsError("must be a URL that begins with http:// or https://".into());
        let url = Url::parse(url).ok().filter(is_http).ok_or_else(rule)?;
        options.headers(&url)?;
        let transport = Transport::new(tls_config(options.ca_file.as_deref(), None)?);
        let timeout = options.timeout_ms.map_or(timeout, |ms| Duration::from_millis(ms.get()));
        Ok(Self { transport, url, options, timeout })
    }

    /// Posts once, following 307 and 308. Configured headers replace those in `headers`.
    ///
    /// # Errors
    /// Fails unless a 2xx response arrives within the timeout.
    pub async fn post(&self, headers: HeaderMap, body: Bytes) -> Result<(), PostError> {
        let late = || format!("no response within {} ms", self.timeout.as_millis());
        let result = timeout(self.timeout, self.follow(headers, body)).await;
        result.unwrap_or_else(|_| Err(PostError::transient(late()))).map_err(|error| PostError {
            why: format!("POST to {}: {}", redact_url(self.url.as_str()), error.why),
            ..error
        })
    }

    async fn follow(&self, mut headers: HeaderMap, body: Bytes) -> Result<(), PostError> {
        let mut private = self.configured_headers().await?;
        headers.extend(private.remove(CONTENT_TYPE).map(|value| (CONTENT_TYPE, value)));
        let mut url = self.url.clone();
        for _ in 0..=REDIRECTS_MAX {
            // Credentials travel as a header. These calls fail only for URLs without a host.
            let _ = (url.set_username(""), url.set_password(None));
            let mut all = headers.clone();
            all.extend(private.clone());
            let response = self.transport.post(&url, all, body.clone()).await;
            let response = response.map_err(PostError::transient)?;
            if !matches!(response.status.as_u16(), 307 | 308) {
                return self.judge(&response);
            }
            let next = redirect_target(&url, &response.headers).map_err(PostError::permanent)?;
            if !keeps_credentials(&url, &next) {
                private.clear();
            }
            url = next;
        }
        Err(PostError::permanent(format!("more than {REDIRECTS_MAX} redirects")))
    }

    /// Returns the configured headers. They are read for each attempt, so that a rotated token
    /// takes effect without a restart.
    async fn configured_headers(&self) -> Result<HeaderMap, PostError> {
        let headers = if self.options.reads_files() {
            let (options, url) = (self.options.clone(), self.url.clone());
            spawn_blocking(move || options.headers(&url)).await.map_err(PostError::transient)?
        } else {
            self.options.headers(&self.url)
        };
        headers.map_err(PostError::transient)
    }

    fn judge(&self, response: &Parts) -> Result<(), PostError> {
        let status = response.status;
        if status.is_success() {
            return Ok(());
        }
        let hint = if status.is_redirection() { " (only 307 and 308 are followed)" } else { "" };
        Err(PostError {
            why: format!("the response is {status}{hint}"),
            attempts_max: retry::attempts_max(&self.options, status),
            retry_after: retry::retry_after(&response.headers, SystemTime::now()),
        })
    }
}

impl fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Endpoint").field(&redact_url(self.url.as_str())).finish()
    }
}

/// Returns the part of a URL that is safe to log: scheme, host and port.
#[must_use]
pub fn redact_url(url: &str) -> String {
    match Url::parse(url) {
        Ok(url) if is_http(&url) => url.origin().ascii_serialization(),
        _ if url.is_empty() => String::new(),
        _ => "<redacted>".to_owned(),
    }
}

fn is_http(url: &Url) -> bool {
    matches!(url.scheme(), "http" | "https")
}

fn redirect_target(from: &Url, headers: &HeaderMap) -> Result<Url, &'static str> {
    let location = headers.get(LOCATION).and_then(|it| str::from_utf8(it.as_bytes()).ok());
    match location.and_then(|it| from.join(it).ok()).filter(is_http) {
        None => Err("redirect without a valid Location"),
        Some(to) if (from.scheme(), to.scheme()) == ("https", "http") => {
            Err("refused a redirect from HTTPS to HTTP")
        }
        Some(to) => Ok(to),
    }
}

/// Returns whether a redirect may carry credentials: to the same origin, or to the same host
/// upgraded to HTTPS on the default ports.
fn keeps_credentials(from: &Url, to: &Url) -> bool {
    from.host() == to.host() && from.port() == to.port()
}
