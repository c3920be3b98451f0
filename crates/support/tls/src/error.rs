//! Errors of certificates and TLS connections.

use std::{io, path::Path};

/// Why credentials cannot be loaded, or a connection cannot be established.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TlsError {
    /// A file is unreadable or invalid.
    #[error("{file}: {why}")]
    File {
        /// The file's path.
        file: String,
        /// What is wrong with the file.
        why: String,
    },
    /// A name, validity period or key is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The peer does not speak TLS.
    #[error("{0}")]
    Plain(String),
    /// One side rejected the other, or the handshake failed.
    #[error("{0}")]
    Refused(String),
    /// The peer closed the connection without sending anything, as health probes do.
    #[error("the peer closed the connection without sending anything")]
    Left,
}

impl TlsError {
    pub(crate) fn file(file: &Path, why: impl ToString) -> Self {
        Self::File { file: file.display().to_string(), why: why.to_string() }
    }

    /// Creates the error for a server whose credentials have no certificate.
    pub(crate) fn no_certificate() -> Self {
        Self::Invalid("no server certificate is configured".into())
    }

    /// Converts a handshake error into a message that says which side rejected the other.
    pub(crate) fn handshake(error: &io::Error) -> Self {
        match error.get_ref().and_then(|it| it.downcast_ref::<rustls::Error>()) {
            Some(rustls::Error::InvalidMessage(_)) => Self::Plain(
                "the peer does not use TLS on this port: its security.mode may be plain".into(),
            ),
            Some(error) => Self::Refused(explain(error)),
            None if ended(error.kind()) => Self::Plain(
                "the peer closed the connection during the TLS handshake: it may not use TLS on \
                 this port"
                    .into(),
            ),
            None => Self::Refused(format!("the TLS handshake failed: {error}")),
        }
    }
}

/// Returns whether the peer closed or reset the connection.
pub(crate) fn ended(kind: io::ErrorKind) -> bool {
    matches!(kind, io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset)
}

/// Explains a failed handshake to an operator.
fn explain(error: &rustls::Error) -> String {
    use rustls::{AlertDescription as Alert, Error};
    let alert = match error {
        Error::AlertReceived(alert) => alert,
        Error::NoCertificatesPresented => return "the peer presented no certificate".into(),
        error => return format!("the TLS handshake failed: {error}"),
    };
    let why = match alert {
        Alert::UnknownCA => {
            "it does not trust the issuer (wrong CA, or an intermediate certificate is missing)"
        }
        Alert::CertificateExpired => {
            "by its clock, the certificate or one of its CAs has expired or is not valid yet"
        }
        Alert::UnsupportedCertificate => {
            "its extended key usage lacks clientAuth (for a client) or serverAuth (for a server)"
        }
        Alert::AccessDenied => "none of its names is in security.members there",
        Alert::BadCertificate => "it is for another name, malformed, or not X.509 version 3",
        Alert::DecryptError => "its signature is invalid or uses an unsupported algorithm",
        Alert::CertificateRequired => {
            return "the peer requires a client certificate (mutual TLS), but none is configured"
                .into();
        }
        alert => return format!("the peer ended the TLS handshake with the alert {alert:?}"),
    };
    format!("the peer refused this side's certificate: {why}")
}
