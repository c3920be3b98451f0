//! How a client's connections are secured.

use std::{path::PathBuf, sync::Arc, time::Duration};

use hyper_util::client::legacy::connect::HttpConnector;
use quorate_tls::{Certificates, Connector, Expected};
pub use quorate_tls::{Files, TlsError};

use crate::token_file::TokenFile;

/// Whom a client trusts, and what it shows of itself. Nothing, unless it is told otherwise: then it connects without
/// TLS. Files are read again when they change. A clone shares what was read.
///
/// ```no_run
/// use quorate_client::{Client, ClientConfig, security::{Files, Security}};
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
    /// Reads certificates, and connects only with TLS. Blocks.
    ///
    /// # Errors
    /// What is wrong with which file.
    pub fn read(files: Files) -> Result<Self, TlsError> {
        Ok(Self { certificates: Some(Certificates::open(files)?), token: None })
    }

    /// The same, with the token in a file, which says whose account this client has. Blocks.
    ///
    /// # Errors
    /// When the file has no token, or connections are not made with TLS: others could read it.
    pub fn with_token_file(self, file: impl Into<PathBuf>) -> Result<Self, TlsError> {
        if !self.is_secured() {
            return Err(TlsError::Invalid("a token requires TLS: provide a CA file".into()));
        }
        Ok(Self { token: Some(Arc::new(TokenFile::open(file.into())?)), ..self })
    }

    /// Whether connections are made with TLS.
    #[must_use]
    pub fn is_secured(&self) -> bool {
        self.certificates.is_some()
    }

    /// Whom it trusts, and what it shows. None: connections are made without TLS.
    #[must_use]
    pub fn certificates(&self) -> Option<&Certificates> {
        self.certificates.as_ref()
    }

    /// The token that requests show.
    pub(crate) fn token(&self) -> Option<Arc<TokenFile>> {
        self.token.clone()
    }

    /// Connects through this connector of TCP.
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
