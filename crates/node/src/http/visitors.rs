//! Who may use more than metrics and probes.
//!
//! A browser sends requests for whichever page it shows, also to addresses that only its own machine reaches. So a
//! request is refused that comes from the page of somebody else, or by a name that is not this coordinator's: a foreign
//! name may have been made to lead here ("DNS rebinding").

use axum::http::{HeaderMap, Uri};
use quorate_proto::{ErrorDetails, Reason};
use tonic::Status;

use crate::identity::Visitor;

/// What the configuration says of visitors.
#[derive(Debug, Clone, Default)]
pub(crate) struct Rules {
    /// Whether only this machine reaches the address.
    pub(crate) is_local: bool,
    /// Whether who reaches the address may use everything.
    pub(crate) is_open: bool,
    /// Names by which this coordinator is reached.
    pub(crate) names: Vec<String>,
}

impl Rules {
    /// Whether a request may be answered. Who sent it, and what that one may do, is checked later.
    ///
    /// # Errors
    /// Says why not, and what to do about it.
    pub(super) fn check(&self, visitor: &Visitor, headers: &HeaderMap) -> Result<(), Status> {
        let is_known = !visitor.gate.is_open || visitor.account().is_some();
        if !is_known && !self.is_local && !self.is_open {
            return Err(refused(
                "this address serves only metrics and probes: secure the cluster (docs/security.md), or set \
                 listen.http_data = true if only trusted machines reach it",
            ));
        }
        let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
        let host = text("host").unwrap_or_default();
        // With TLS, the browser has compared the name with the certificate.
        if !visitor.is_secured && !self.is_own(host) {
            return Err(refused(&format!(
                "this coordinator is not known as {host:?}: use its address, or add the name to listen.http_names"
            )));
        }
        // Pictures and scripts of other pages are asked for without an origin.
        let is_foreign = text("sec-fetch-site") == Some("cross-site");
        if is_foreign && text("sec-fetch-mode") != Some("navigate") {
            return Err(refused("a page of another site asks: only pages of this coordinator may"));
        }
        match text("origin").or_else(|| headers.get("origin").map(|_| "")) {
            Some(origin) if !is_of(origin, host, visitor.is_secured) => Err(refused(&format!(
                "a page of {origin:?} asks: only pages of this coordinator may"
            ))),
            _ => Ok(()),
        }
    }

    fn is_own(&self, host: &str) -> bool {
        let Some(name) = name_of(host) else { return false };
        let is_address = name.trim_matches(['[', ']']).parse::<std::net::IpAddr>().is_ok();
        is_address
            || name == "localhost"
            || self.names.iter().any(|it| it.eq_ignore_ascii_case(&name))
    }
}

/// The name in a host with or without its port.
pub(crate) fn name_of(host: &str) -> Option<String> {
    let authority: axum::http::uri::Authority = host.parse().ok()?;
    Some(authority.host().to_ascii_lowercase())
}

/// Whether an origin is that of the host that is asked.
fn is_of(origin: &str, host: &str, is_secured: bool) -> bool {
    let Ok(uri) = origin.parse::<Uri>() else { return false };
    let scheme = if is_secured { "https" } else { "http" };
    uri.scheme_str() == Some(scheme)
        && uri.authority().is_some_and(|it| it.as_str().eq_ignore_ascii_case(host))
}

fn refused(message: &str) -> Status {
    ErrorDetails::new(Reason::PermissionDenied, message).into()
}

#[cfg(test)]
mod tests {
    use axum::http::header;

    use super::*;
    use crate::security::Gate;

    fn check(
        rules: &Rules,
        is_secured: bool,
        headers: &[(header::HeaderName, &str)],
    ) -> Result<(), String> {
        let gate = Gate { is_open: !is_secured, ..Gate::open() };
        let visitor = Visitor { holder: None, is_secured, gate, from: None };
        let headers = headers.iter().map(|(name, value)| (name.clone(), value.parse().unwrap()));
        rules.check(&visitor, &headers.collect()).map_err(|status| status.message().to_owned())
    }

    #[test]
    fn only_this_machine_may_unless_the_configuration_says_otherwise() {
        let (local, open) = (
            Rules { is_local: true, ..Rules::default() },
            Rules { is_open: true, ..Rules::default() },
        );
        let host = [(header::HOST, "10.0.0.1:7301")];
        assert_eq!((check(&local, false, &host), check(&open, false, &host)), (Ok(()), Ok(())));
        assert_eq!(check(&Rules::default(), true, &host), Ok(()), "who it is is asked later");
        assert!(check(&Rules::default(), false, &host).unwrap_err().contains("http_data"));
    }

    #[test]
    fn foreign_names_and_pages_are_refused() {
        let rules =
            Rules { is_local: true, names: vec!["node1.example".into()], ..Rules::default() };
        let host = |name| check(&rules, false, &[(header::HOST, name)]);
        for name in
            ["127.0.0.1:7301", "[::1]:7301", "localhost:7301", "localhost", "Node1.Example:7301"]
        {
            assert_eq!(host(name), Ok(()), "{name}");
        }
        for name in ["evil.example:7301", "localhost.evil.example", "", "127.0.0.1.evil.example"] {
            assert!(host(name).unwrap_err().contains("http_names"), "{name}");
        }
        let from = |origin| {
            check(&rules, false, &[(header::HOST, "localhost:7301"), (header::ORIGIN, origin)])
        };
        assert_eq!(from("http://localhost:7301"), Ok(()));
        for origin in
            ["http://evil.example", "null", "http://localhost:7302", "https://localhost:7301"]
        {
            assert!(from(origin).unwrap_err().contains("a page of"), "{origin}");
        }
        let fetched = |mode| {
            let name = header::HeaderName::from_static;
            let sent = [(name("sec-fetch-site"), "cross-site"), (name("sec-fetch-mode"), mode)];
            check(&rules, false, &[&[(header::HOST, "localhost:7301")], &sent[..]].concat())
        };
        assert_eq!(fetched("navigate"), Ok(()), "a link");
        assert!(fetched("no-cors").unwrap_err().contains("another site"), "a picture");
    }
}
