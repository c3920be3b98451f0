//! Access rules for the web UI and the API. They do not apply to metrics and probes.

use axum::http::{HeaderMap, Uri};
use quorate_grpc::identity::PeerIdentity;
use quorate_proto::{ErrorDetails, Reason};
pub(crate) use quorate_tls::internal::name_of;
use quorate_tls::internal::{Foreign, Site};
use tonic::Status;

/// The configured HTTP access rules.
#[derive(Debug, Clone, Default)]
pub(crate) struct Rules {
    /// Whether the address is reachable only from this machine.
    pub(crate) is_local: bool,
    /// Whether any client that reaches the address may use the web UI and the API.
    pub(crate) is_open: bool,
    /// Host names under which this coordinator is reached.
    pub(crate) names: Vec<String>,
}

impl Rules {
    /// Checks whether a request may be served. Authentication and permissions are checked later.
    ///
    /// # Errors
    /// Fails with a status that gives the reason and the remedy.
    pub(super) fn check(
        &self,
        peer_identity: &PeerIdentity,
        uri: &Uri,
        headers: &HeaderMap,
    ) -> Result<(), Status> {
        let is_authenticated =
            !peer_identity.auth_policy.is_open || peer_identity.account().is_some();
        if !is_authenticated && !self.is_local && !self.is_open {
            return Err(refused(
                "this address serves only metrics and probes: enable TLS (docs/operations/security.md), or \
                 set listen.http_data = true if only trusted machines reach it",
            ));
        }
        let site = Site { names: &self.names, is_secured: peer_identity.is_secured };
        site.check(uri, headers).map_err(|foreign| match foreign {
            Foreign::Host(host) => refused(&format!(
                "this coordinator is not known as {host:?}: use its address, or add the name to listen.http_names"
            )),
            Foreign::Site => refused("cross-site requests are refused"),
            Foreign::Origin { origin, host } => refused(&format!(
                "cross-origin request from {origin:?} to {host:?} refused. Behind a proxy, pass on the Host header and \
                 set X-Forwarded-Proto (docs/guides/http.md)"
            )),
        })
    }
}

fn refused(message: &str) -> Status {
    ErrorDetails::new(Reason::PermissionDenied, message).into()
}

#[cfg(test)]
mod tests {
    use axum::http::header;

    use super::*;
    use quorate_replica::security::AuthPolicy;

    fn check(
        rules: &Rules,
        is_secured: bool,
        headers: &[(header::HeaderName, &str)],
    ) -> Result<(), String> {
        let mut auth_policy = AuthPolicy::open();
        auth_policy.is_open = !is_secured;
        let peer_identity = PeerIdentity::without_certificate(is_secured, auth_policy);
        let headers = headers.iter().map(|(name, value)| (name.clone(), value.parse().unwrap()));
        rules
            .check(&peer_identity, &Uri::default(), &headers.collect())
            .map_err(|status| status.message().to_owned())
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
            assert!(from(origin).unwrap_err().contains("cross-origin"), "{origin}");
        }
        let fetched = |mode| {
            let name = header::HeaderName::from_static;
            let sent = [(name("sec-fetch-site"), "cross-site"), (name("sec-fetch-mode"), mode)];
            check(&rules, false, &[&[(header::HOST, "localhost:7301")], &sent[..]].concat())
        };
        assert_eq!(fetched("navigate"), Ok(()), "a link");
        assert!(fetched("no-cors").unwrap_err().contains("cross-site"), "a picture");
    }

    #[test]
    fn a_proxy_may_change_scheme_port_and_host_but_admits_no_foreign_origin() {
        let rules = Rules { is_local: true, names: vec!["ops.test".into()], ..Rules::default() };
        let allows = |headers: &str| {
            let pairs = headers.split(' ').map(|pair| pair.split_once('=').unwrap());
            let pairs: Vec<_> = pairs.map(|(name, value)| (name.parse().unwrap(), value)).collect();
            check(&rules, false, &pairs).is_ok()
        };
        for headers in [
            "origin=https://ops.test host=ops.test x-forwarded-proto=https",
            "origin=https://ops.test host=ops.test:443 x-forwarded-proto=https,http",
            "origin=http://ops.test:8080 host=127.0.0.1:7301 x-forwarded-host=ops.test:8080",
            "origin=https://ops.test:8443 host=ops.test sec-fetch-site=same-origin",
            "origin=https://ops.test host=127.0.0.1:7301 sec-fetch-site=same-origin",
        ] {
            assert!(allows(headers), "{headers}");
        }
        for headers in [
            "origin=http://ops.test host=ops.test x-forwarded-proto=https",
            "origin=https://ops.test:8443 host=ops.test x-forwarded-proto=https sec-fetch-site=same-site",
            "origin=https://other.test host=ops.test x-forwarded-proto=https",
            "origin=http://other.test host=127.0.0.1:7301 x-forwarded-host=other.test",
            "origin=http://other.test host=other.test x-forwarded-host=ops.test",
            "origin=https://other.test host=127.0.0.1:7301 sec-fetch-site=same-origin",
        ] {
            assert!(!allows(headers), "{headers}");
        }
    }
}
