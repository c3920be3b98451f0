//! A client's TLS settings and credentials.

use std::{path::PathBuf, sync::Arc, time::Duration};

use hyper_util::client::legacy::connect::HttpConnector;
pub use quorate_tls::{Certificate, Certificates, Credentials, Files, TlsError};
use quorate_tls::{Connector, Expected};

use crate::access::token_file::TokenFile;

/// A client's trusted certificate authority (CA) and its own credentials. The default has neither,
/// and connects without TLS. Files are reloaded when they change. Clones share the loaded data.
///
/// ```no_run
/// use quorate_client::{Client, ClientConfig, access::security::{Files, Security}};
///
/// # fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let own = Some(("alice.pem".into(), "alice.key".into()));
/// let security = Security::read(Files { ca: "ca.pem".into(), own })?;
/// let client = Client::secured(ClientConfig::new(["node1.example:7101"]), security)?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, Default)]
pub struct Security {
    certificates: Option<Certificates>,
    token: Option<Arc<TokenFile>>,
}

impl Security {
    /// Loads certificates, and requires TLS for all connections. Does blocking IO.
    ///
    /// # Errors
    /// Fails if a file is unreadable or invalid. The error names the file.
    pub fn read(files: Files) -> Result<Self, TlsError> {
        Ok(Self { certificates: Some(Certificates::open(files)?), token: None })
    }

    /// Adds a token, read from `file`, that authenticates the client's account. Does blocking IO.
    ///
    /// # Errors
    /// Fails if the file has no token, or if TLS is off, which would expose the token.
    pub fn with_token_file(self, file: impl Into<PathBuf>) -> Result<Self, TlsError> {
        if !self.is_secured() {
            return Err(TlsError::Invalid("a token requires TLS: provide a CA file".into()));
        }
        Ok(Self { token: Some(Arc::new(TokenFile::open(file.into())?)), ..self })
    }

    /// Returns whether connections use TLS.
    #[must_use]
    pub fn is_secured(&self) -> bool {
        self.certificates.is_some()
    }

    /// Returns the trusted CA and the client's own certificate, or `None` without TLS.
    #[must_use]
    pub fn certificates(&self) -> Option<&Certificates> {
        self.certificates.as_ref()
    }

    /// Returns the token that requests carry.
    pub(crate) fn token(&self) -> Option<Arc<TokenFile>> {
        self.token.clone()
    }

    /// Wraps a TCP connector, adding TLS if it is configured.
    pub(crate) fn connector(
        &self,
        tcp: HttpConnector,
        handshake_max: Duration,
    ) -> Result<Connector, TlsError> {
        match &self.certificates {
            None => Ok(Connector::plain(tcp)),
            Some(it) => Connector::secured(tcp, it.clone(), &Expected::Host, handshake_max)
                .map(Connector::monitored),
        }
    }
}
