//! Recognizes HTTP requests that a foreign web page has caused. No IO.
//!
//! A browser sends requests on behalf of any page it shows, even to addresses that only its own
//! machine can reach. So servers reject cross-origin requests, and requests for an unknown host
//! name (DNS rebinding).

use http::{HeaderMap, Uri, uri::Authority};

/// How an HTTP server is reached.
#[derive(Debug, Clone, Copy)]
pub struct Site<'a> {
    /// Its host names. IP addresses and `localhost` need not be listed.
    pub names: &'a [String],
    /// Whether the request has arrived over TLS.
    pub is_secured: bool,
}

/// Why a request may come from a foreign page.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Foreign<'a> {
    /// It is for this unknown host, which is empty if it names none.
    Host(&'a str),
    /// The browser reports that another site has caused it.
    Site,
    /// It comes from a page of another origin.
    Origin {
        /// The value of the header `Origin`.
        origin: &'a str,
        /// The host that the request is for.
        host: &'a str,
    },
}

impl Site<'_> {
    /// Checks that no foreign page has caused a request.
    ///
    /// # Errors
    /// Fails with the evidence that one may have.
    pub fn check<'a>(&self, uri: &'a Uri, headers: &'a HeaderMap) -> Result<(), Foreign<'a>> {
        // HTTP/2 has the host in the URI, and no Host header.
        let host = uri.authority().map(Authority::as_str).or_else(|| text(headers, "host"));
        let host = host.unwrap_or_default();
        // With TLS, the browser has compared the name with the certificate.
        if !self.is_secured && !self.is_own(host) {
            return Err(Foreign::Host(host));
        }

        // Other sites request images and scripts without an Origin header.
        let is_foreign = text(headers, "sec-fetch-site") == Some("cross-site");
        if is_foreign && text(headers, "sec-fetch-mode") != Some("navigate") {
            return Err(Foreign::Site);
        }
        match headers.get("origin").map(|origin| origin.to_str().unwrap_or_default()) {
            Some(origin) if !self.is_same_origin(origin, host, headers) => {
                Err(Foreign::Origin { origin, host })
            }
            _ => Ok(()),
        }
    }

    /// Returns whether the browser sent the request to `origin` itself, which may be a proxy.
    ///
    /// A foreign page cannot forge the headers used here: `Sec-Fetch-Site` is the browser's own, and the others need a
    /// CORS preflight, which is never granted.
    fn is_same_origin(&self, origin: &str, host: &str, headers: &HeaderMap) -> bool {
        let Some((scheme, authority)) = origin.split_once("://") else { return false };
        // This also holds behind a proxy that drops the port or rewrites the host.
        if text(headers, "sec-fetch-site") == Some("same-origin")
            && (self.is_own(authority) || name_of(authority) == name_of(host))
        {
            return true;
        }
        // Each proxy of a chain appends its value.
        let forwarded = |name: &str| Some(text(headers, name)?.split(',').next()?.trim());
        let own_scheme = if self.is_secured { "https" } else { "http" };
        let default_port = if scheme == "https" { ":443" } else { ":80" };
        let is_it = |host: &str| {
            host.strip_suffix(default_port).unwrap_or(host).eq_ignore_ascii_case(authority)
        };
        let forwarded_host = forwarded("x-forwarded-host").filter(|it| self.is_own(it));
        scheme == forwarded("x-forwarded-proto").unwrap_or(own_scheme)
            && (is_it(host) || forwarded_host.is_some_and(is_it))
    }

    fn is_own(&self, host: &str) -> bool {
        let Some(name) = name_of(host) else { return false };
        let is_address = name.trim_matches(['[', ']']).parse::<std::net::IpAddr>().is_ok();
        is_address
            || name == "localhost"
            || self.names.iter().any(|it| it.eq_ignore_ascii_case(&name))
    }
}

/// Returns the lowercase host name without the port.
#[must_use]
pub fn name_of(host: &str) -> Option<String> {
    let authority: Authority = host.parse().ok()?;
    Some(authority.host().to_ascii_lowercase())
}

fn text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}
