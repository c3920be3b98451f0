//! Parses the names and validity period of an X.509 certificate.

use std::{
    net::IpAddr,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use rustls::pki_types::{CertificateDer, pem::PemObject as _};
use x509_parser::{certificate::X509Certificate, extensions::GeneralName, prelude::FromDer as _};

/// The names and validity period in a certificate. Parsing does not establish trust.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Certificate {
    /// The subject alternative names, in order: host names, email addresses, IP addresses and URIs.
    pub names: Vec<String>,
    /// The common name of its subject.
    pub common_name: Option<String>,
    /// The start of the validity period.
    pub valid_from: SystemTime,
    /// The end of the validity period.
    pub valid_until: SystemTime,
    /// Whether the extended key usage allows server authentication.
    pub is_server: bool,
}

impl Certificate {
    /// Parses a DER certificate. Returns `None` if it is malformed.
    #[must_use]
    pub fn read(der: &CertificateDer<'_>) -> Option<Self> {
        let read = parse(der)?;
        Some(Self {
            names: alt_names(&read)?.into_iter().map(|name| name.text).collect(),
            common_name: common_name(&read),
            valid_from: time(read.validity().not_before.timestamp()),
            valid_until: time(read.validity().not_after.timestamp()),
            is_server: read.extended_key_usage().ok()?.is_none_or(|usage| usage.value.server_auth),
        })
    }

    /// Parses the first certificate in `pem`. Returns `None` if it is missing or malformed.
    #[must_use]
    pub fn read_pem(pem: &[u8]) -> Option<Self> {
        Self::read(&CertificateDer::from_pem_slice(pem).ok()?)
    }

    /// Returns the first alternative name, or else the common name. Coordinators derive account
    /// names from `security.name_from` instead.
    #[must_use]
    pub fn holder(&self) -> Option<&str> {
        self.names.first().or(self.common_name.as_ref()).map(String::as_str)
    }
}

/// A subject alternative name (SAN).
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct AltName {
    pub(crate) kind: NameKind,
    pub(crate) text: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NameKind {
    Dns,
    Email,
    Uri,
    Ip,
}

pub(crate) fn parse(der: &[u8]) -> Option<X509Certificate<'_>> {
    X509Certificate::from_der(der).ok().map(|(_, certificate)| certificate)
}

pub(crate) fn common_name(certificate: &X509Certificate<'_>) -> Option<String> {
    let name = certificate.subject().iter_common_name().next()?.as_str().ok()?;
    (!name.is_empty()).then(|| name.to_owned())
}

/// Returns the SANs, or `None` if the extension is malformed. Skips empty ones, which cfssl writes
/// for `"hosts": [""]`.
pub(crate) fn alt_names(certificate: &X509Certificate<'_>) -> Option<Vec<AltName>> {
    let extension = certificate.subject_alternative_name().ok()?;
    let names = extension.iter().flat_map(|it| &it.value.general_names).filter_map(alt_name);
    Some(names.filter(|name| !name.text.is_empty()).collect())
}

fn alt_name(name: &GeneralName<'_>) -> Option<AltName> {
    let (kind, text) = match name {
        GeneralName::DNSName(name) => (NameKind::Dns, (*name).to_owned()),
        GeneralName::RFC822Name(name) => (NameKind::Email, (*name).to_owned()),
        GeneralName::URI(name) => (NameKind::Uri, (*name).to_owned()),
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
            let address = v4.or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from));
            (NameKind::Ip, address.ok()?.to_string())
        }
        _ => return None,
    };
    Some(AltName { kind, text })
}

/// Converts seconds since the Unix epoch.
fn time(seconds: i64) -> SystemTime {
    let since = Duration::from_secs(seconds.unsigned_abs());
    if seconds < 0 { UNIX_EPOCH - since } else { UNIX_EPOCH + since }
}
