//! Why a certificate is refused: a sentence for this side, and a TLS alert for the other.

use std::time::{SystemTime, UNIX_EPOCH};

use rustls::{CertificateError, pki_types::CertificateDer};
use webpki::Error;
use x509_parser::{certificate::X509Certificate, public_key::PublicKey, time::ASN1Time};

use crate::{
    certificate::{Certificate, parse},
    trust::Usage,
};

/// The algorithms that ring supports, for error messages.
pub(crate) const SUPPORTED: &str = "supported are ECDSA P-256 and P-384 with SHA-256 or SHA-384, Ed25519, and RSA of 2048 \
     to 4096 bits with SHA-2";

/// A refused certificate.
#[derive(Debug, Clone)]
pub(crate) struct Refusal {
    /// Completes "the certificate ...".
    pub(crate) why: String,
    /// Selects the alert.
    pub(crate) kind: CertificateError,
}

impl Refusal {
    /// Explains why `chain` could not be verified against `cas`.
    pub(crate) fn of(
        error: &Error,
        chain: &[CertificateDer<'_>],
        cas: &[CertificateDer<'_>],
        usage: Usage,
    ) -> Self {
        let parsed: Vec<_> = chain.iter().filter_map(|it| parse(it)).collect();
        let (kind, why) = match error {
            Error::CertExpired { not_after, .. } => {
                let seconds = not_after.as_secs().cast_signed();
                let at =
                    parsed.iter().position(|it| it.validity().not_after.timestamp() == seconds);
                let why = format!("expired at {}", utc_of(seconds));
                (CertificateError::Expired, in_chain(&parsed, at, &why))
            }
            Error::CertNotValidYet { not_before, .. } => {
                let seconds = not_before.as_secs().cast_signed();
                let at =
                    parsed.iter().position(|it| it.validity().not_before.timestamp() == seconds);
                let why = format!("is not valid yet, until {}: check the clocks", utc_of(seconds));
                (CertificateError::NotValidYet, in_chain(&parsed, at, &why))
            }
            Error::RequiredEkuNotFoundContext(_) | Error::EmptyEkuExtension => {
                let needed = if usage == Usage::Server { "serverAuth" } else { "clientAuth" };
                let why =
                    format!("lacks the extended key usage {needed}, or an intermediate CA does");
                (CertificateError::InvalidPurpose, why)
            }
            Error::UnknownIssuer => (CertificateError::UnknownIssuer, unknown_issuer(&parsed)),
            Error::InvalidSignatureForPublicKey
            | Error::UnsupportedSignatureAlgorithmContext(_)
            | Error::UnsupportedSignatureAlgorithmForPublicKeyContext(_) => {
                bad_signature(error, &parsed, cas)
            }
            error => (CertificateError::BadEncoding, malformed(error)),
        };
        Self { why, kind }
    }

    /// Creates the refusal for a chain that leads to an expired trusted CA.
    pub(crate) fn expired_ca(ca: &Certificate) -> Self {
        let name = ca.common_name.as_deref().unwrap_or_default();
        let why =
            format!("was issued by the CA {name:?}, which expired at {}", utc(ca.valid_until));
        Self { why, kind: CertificateError::Expired }
    }

    /// Returns whether the certificate lacks the extended key usage for its role, client or server.
    pub(crate) fn is_about_usage(&self) -> bool {
        self.kind == CertificateError::InvalidPurpose
    }

    /// Formats the refusal as a sentence about the peer's certificate.
    pub(crate) fn of_peer(&self) -> String {
        format!("the peer's certificate {}", self.why)
    }
}

/// Formats a time in UTC, for messages.
#[must_use]
pub fn utc(time: SystemTime) -> String {
    utc_of(time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs().cast_signed())
}

fn utc_of(seconds: i64) -> String {
    let Ok(time) = ASN1Time::from_timestamp(seconds) else { return format!("Unix time {seconds}") };
    let time = time.to_datetime();
    format!("{} {:02}:{:02}:{:02} UTC", time.date(), time.hour(), time.minute(), time.second())
}

/// Attributes a fault to the certificate at this position of the chain.
fn in_chain(chain: &[X509Certificate<'_>], at: Option<usize>, why: &str) -> String {
    match at {
        Some(at @ 1..) => format!("depends on the CA \"{}\", which {why}", chain[at].subject()),
        _ => why.to_owned(),
    }
}

fn unknown_issuer(chain: &[X509Certificate<'_>]) -> String {
    let is_present = |it: &&X509Certificate<'_>| chain.iter().any(|by| by.subject() == it.issuer());
    let top = chain.iter().find(|it| !is_present(it)).or(chain.last());
    let issuer = top.map(|it| it.issuer().to_string()).unwrap_or_default();
    format!(
        "was issued by \"{issuer}\", which is not in the CA file: wrong CA, or an intermediate \
         certificate is missing from the certificate file"
    )
}

/// Explains a signature error. ring also reports a short RSA key as a bad signature.
fn bad_signature(
    error: &Error,
    chain: &[X509Certificate<'_>],
    cas: &[CertificateDer<'_>],
) -> (CertificateError, String) {
    let cas: Vec<_> = cas.iter().filter_map(|it| parse(it)).collect();
    let issuers = chain.iter().skip(1).chain(&cas);
    let mut issuers = issuers.filter(|by| chain.iter().any(|it| it.issuer() == by.subject()));
    let key = issuers.find_map(|by| Some((by.subject(), unsupported_key(by)?)));
    let what = match key {
        Some((issuer, key)) => format!("the CA \"{issuer}\" has {key}"),
        None if *error == Error::InvalidSignatureForPublicKey => {
            let why =
                "was not signed by the trusted CA, but by another of the same name (wrong CA)";
            return (CertificateError::UnknownIssuer, why.to_owned());
        }
        None => chain.iter().find_map(weak_hash).unwrap_or("its key and hash").to_owned(),
    };
    let why = format!("is signed with an unsupported algorithm ({what}); {SUPPORTED}");
    (CertificateError::BadSignature, why)
}

/// Describes the certificate's key if it is one of the common unsupported kinds.
pub(crate) fn unsupported_key(certificate: &X509Certificate<'_>) -> Option<String> {
    let key = certificate.public_key();
    if let Ok(PublicKey::RSA(rsa)) = key.parsed() {
        let bits = rsa.modulus.iter().skip_while(|byte| **byte == 0).count() * 8;
        return (bits < 2048).then(|| format!("an RSA key of {bits} bits"));
    }
    let curve = key.algorithm.parameters.as_ref().and_then(|it| it.as_oid().ok());
    let name = match curve.as_ref().unwrap_or(&key.algorithm.algorithm).to_id_string().as_str() {
        "1.3.132.0.35" => "a P-521",
        "1.3.132.0.33" => "a P-224",
        "1.3.132.0.10" => "a secp256k1",
        "1.3.101.113" => "an Ed448",
        _ => return None,
    };
    Some(format!("{name} key"))
}

fn weak_hash(certificate: &X509Certificate<'_>) -> Option<&'static str> {
    match certificate.signature_algorithm.algorithm.to_id_string().as_str() {
        "1.2.840.113549.1.1.4" => Some("MD5"),
        "1.2.840.113549.1.1.5" | "1.2.840.10045.4.1" => Some("SHA-1"),
        "1.2.840.10045.4.3.4" => Some("ECDSA with SHA-512"),
        _ => None,
    }
}

fn malformed(error: &Error) -> String {
    let why = match error {
        Error::UnsupportedCertVersion => {
            "is X.509 version 1, which is not supported: issue it with an extension, such as \
             extendedKeyUsage or subjectAltName"
        }
        Error::CaUsedAsEndEntity => {
            "is a CA certificate (CA:TRUE): the holder's own certificate must come first in its file"
        }
        Error::EndEntityUsedAsCa => "was issued by a certificate that is not a CA (CA:FALSE)",
        Error::PathLenConstraintViolated => "has more intermediates than a CA's pathlen allows",
        Error::NameConstraintViolation => "has a name that a CA's name constraints do not allow",
        Error::UnsupportedCriticalExtension => "has an unsupported critical extension",
        Error::InvalidCertValidity => "expires before it becomes valid",
        error => return format!("is malformed: {error}"),
    };
    why.to_owned()
}
