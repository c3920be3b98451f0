//! Checks a peer's certificate against the allowed names.

use std::sync::{Arc, Mutex};

use rustls::{
    CertificateError,
    client::verify_server_name,
    pki_types::{CertificateDer, DnsName, ServerName},
    server::ParsedCertificate,
};

use crate::{
    certificate::{NameKind, alt_names, common_name, parse},
    error::TlsError,
    refusal::Refusal,
    reload::lock,
};

/// The allowed names. A peer's certificate must match at least one.
#[derive(Debug, Clone, Default)]
pub(crate) enum Allowlist {
    /// Any name.
    #[default]
    Any,
    /// The host that was dialed.
    Host(ServerName<'static>),
    /// One of these.
    Names(Arc<[Entry]>),
    /// A list that can be replaced while connections are open.
    Reloadable(Arc<Mutex<Allowlist>>),
}

/// One allowed name.
#[derive(Debug)]
pub(crate) enum Entry {
    /// A DNS or IP SAN that is valid for this host.
    Host(ServerName<'static>),
    /// A DNS SAN with one label, or a wildcard, in front of this domain.
    Domain(String),
    /// This URI SAN.
    Uri(String),
    /// This common name.
    CommonName(String),
}

impl Allowlist {
    /// Parses a list of host names, IP addresses, wildcards and URIs.
    pub(crate) fn of(names: &[String]) -> Result<Self, TlsError> {
        names.iter().map(|name| Entry::parse(name)).collect::<Result<_, _>>().map(Self::Names)
    }

    /// Like [`Self::of`], and each name also matches as a common name.
    pub(crate) fn with_common_names(names: &[String]) -> Self {
        let alt_names = names.iter().filter_map(|name| Entry::parse(name).ok());
        Self::Names(alt_names.chain(names.iter().cloned().map(Entry::CommonName)).collect())
    }

    /// Checks that a leaf certificate has an allowed name.
    pub(crate) fn check(&self, leaf: &CertificateDer<'_>) -> Result<(), Refusal> {
        let (kind, why) = match self {
            Self::Any => return Ok(()),
            Self::Reloadable(current) => return lock(current).check(leaf),
            Self::Host(host) if is_valid_for(leaf, host) => return Ok(()),
            Self::Names(entries) if entries.iter().any(|it| it.matches(leaf)) => return Ok(()),
            Self::Host(host) => (
                CertificateError::NotValidForName,
                format!("is for another name than {}", host.to_str()),
            ),
            Self::Names(_) => (
                CertificateError::ApplicationVerificationFailure,
                "has no name that is in security.members".to_owned(),
            ),
        };
        let names = parse(leaf).and_then(|it| alt_names(&it)).unwrap_or_default();
        let names: Vec<_> = names.into_iter().map(|it| it.text).collect();
        let why = format!("{why}: its subject alternative names are {names:?}");
        Err(Refusal { why, kind })
    }
}

impl Entry {
    fn parse(name: &str) -> Result<Self, TlsError> {
        match name.strip_prefix("*.") {
            Some(domain) if DnsName::try_from(domain).is_ok() => Ok(Self::Domain(domain.into())),
            _ if name.contains("://") && !name.contains(['*', ' ']) => Ok(Self::Uri(name.into())),
            _ => server_name(name).map(Self::Host).map_err(|_| {
                TlsError::Invalid(format!(
                    "{name:?} is not a host name, an IP address, a wildcard (*.example.org) or a \
                     complete URI (spiffe://example.org/node)"
                ))
            }),
        }
    }

    fn matches(&self, leaf: &CertificateDer<'_>) -> bool {
        let names = |kind| {
            let all = parse(leaf).and_then(|it| alt_names(&it)).unwrap_or_default();
            all.into_iter().filter(move |it| it.kind == kind).map(|it| it.text)
        };
        match self {
            Self::Host(host) => is_valid_for(leaf, host),
            Self::Domain(domain) => names(NameKind::Dns).any(|name| {
                name.split_once('.').is_some_and(|(_, rest)| rest.eq_ignore_ascii_case(domain))
            }),
            Self::Uri(uri) => names(NameKind::Uri).any(|name| name == *uri),
            Self::CommonName(name) => {
                parse(leaf).and_then(|it| common_name(&it)).as_ref() == Some(name)
            }
        }
    }
}

fn is_valid_for(leaf: &CertificateDer<'_>, host: &ServerName<'_>) -> bool {
    ParsedCertificate::try_from(leaf).is_ok_and(|it| verify_server_name(&it, host).is_ok())
}

/// Parses a host name or an IP address, which may be in brackets.
pub(crate) fn server_name(host: &str) -> Result<ServerName<'static>, TlsError> {
    let invalid =
        |_| TlsError::Invalid(format!("{host:?} is neither a host name nor an IP address"));
    ServerName::try_from(host.trim_matches(['[', ']']).to_owned()).map_err(invalid)
}
