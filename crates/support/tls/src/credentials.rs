//! One side's certificate, key and trusted CAs: read from files and validated together.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
};

use rustls::{
    crypto::{CryptoProvider, ring},
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
    sign::{CertifiedKey, SigningKey},
};
use rustls_native_certs::load_native_certs;

use crate::{
    certificate::{Certificate, parse},
    error::TlsError,
    refusal::{SUPPORTED, unsupported_key},
    trust::Trust,
};

/// The paths of the credential files.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Files {
    /// The certificates of the trusted CAs, PEM. Empty: those that the system trusts.
    pub ca: PathBuf,
    /// This side's certificate, followed by any intermediates, and its key, PEM. None: it presents no certificate.
    pub own: Option<(PathBuf, PathBuf)>,
}

/// The raw contents of [`Files`].
#[derive(PartialEq, Eq)]
pub(crate) struct Contents {
    ca: Option<Vec<u8>>,
    own: Option<(Vec<u8>, Vec<u8>)>,
}

/// A validated set of trusted CAs, with an optional certificate and key.
pub struct Credentials {
    trust: Trust,
    key: Option<Arc<CertifiedKey>>,
    /// The chain from this side's certificate to its CA.
    path: Vec<Certificate>,
    contents: Contents,
}

impl std::fmt::Debug for Credentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Credentials").field("own", &self.certificate()).finish_non_exhaustive()
    }
}

/// Returns the cryptography provider, ring.
#[expect(
    deprecated,
    reason = "it has no post-quantum exchange of keys yet; the one that has takes a minute to build"
)]
pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

impl Contents {
    pub(crate) fn read(files: &Files) -> Result<Self, TlsError> {
        let read = |file: &PathBuf| fs::read(file).map_err(|error| TlsError::file(file, error));
        let ca = (!files.ca.as_os_str().is_empty()).then(|| read(&files.ca));
        let own = files.own.as_ref().map(|(chain, key)| Ok((read(chain)?, read(key)?)));
        Ok(Self { ca: ca.transpose()?, own: own.transpose()? })
    }
}

impl Credentials {
    /// Reads and validates credentials: the key must match the certificate, whose whole chain must
    /// be valid now and lead to a trusted CA.
    ///
    /// # Errors
    /// [`TlsError::File`] if a file is unreadable or invalid.
    pub fn read(files: &Files) -> Result<Self, TlsError> {
        // A renewal may replace the files between the reads of certificate and key.
        let read = || Self::parse(files, Contents::read(files)?);
        read().or_else(|_| read())
    }

    fn parse(files: &Files, contents: Contents) -> Result<Self, TlsError> {
        let trust = match &contents.ca {
            Some(pem) => trust(&files.ca, pem)?,
            None => system_trust()?,
        };
        let (Some((file, key_file)), Some((chain, key))) = (&files.own, &contents.own) else {
            return Ok(Self { trust, key: None, path: Vec::new(), contents });
        };
        let chain = certificates(file, chain)?;
        let path = trust.verify_any(&chain);
        let path =
            path.map_err(|it| TlsError::file(file, format!("its certificate {}", it.why)))?;
        let key = signing_key(key, &chain[0]).map_err(|why| TlsError::file(key_file, why))?;
        let key = CertifiedKey::new(chain, key);
        match key.keys_match() {
            Ok(()) | Err(rustls::Error::InconsistentKeys(rustls::InconsistentKeys::Unknown)) => {
                Ok(Self { trust, key: Some(Arc::new(key)), path, contents })
            }
            Err(_) => {
                let why = format!("it is not the key of the certificate in {}", file.display());
                Err(TlsError::file(key_file, why))
            }
        }
    }

    /// Returns this side's certificate, if it has one.
    #[must_use]
    pub fn certificate(&self) -> Option<&Certificate> {
        self.path.first()
    }

    /// Returns this side's certificate, its intermediates and its CA. Peers reject the chain once
    /// any of them expires.
    #[must_use]
    pub fn chain(&self) -> &[Certificate] {
        &self.path
    }

    pub(crate) fn key(&self) -> Option<&Arc<CertifiedKey>> {
        self.key.as_ref()
    }

    /// The certificates that this side presents.
    pub(crate) fn presented(&self) -> &[CertificateDer<'static>] {
        self.key.as_ref().map_or(&[], |key| &key.cert)
    }

    pub(crate) fn trust(&self) -> &Trust {
        &self.trust
    }

    pub(crate) fn contents(&self) -> &Contents {
        &self.contents
    }
}

/// Parses the trusted CAs in `pem`. `file` is for error messages.
pub(crate) fn trust(file: &Path, pem: &[u8]) -> Result<Trust, TlsError> {
    let mut trust = Trust::empty();
    for certificate in certificates(file, pem)? {
        trust.add(certificate).map_err(|error| TlsError::file(file, error))?;
    }
    Ok(trust)
}

fn system_trust() -> Result<Trust, TlsError> {
    let mut trust = Trust::empty();
    let added = load_native_certs().certs.into_iter().filter_map(|ca| trust.add(ca).ok()).count();
    let none = || {
        TlsError::Invalid("this system has no trusted CA certificates: see SSL_CERT_FILE".into())
    };
    (added > 0).then_some(trust).ok_or_else(none)
}

/// Parses the certificates in `pem`. Fails if there are none.
pub(crate) fn certificates(
    file: &Path,
    pem: &[u8],
) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    let found = found.map_err(|error| TlsError::file(file, format!("invalid PEM: {error}")))?;
    if found.is_empty() {
        return Err(TlsError::file(file, "it contains no PEM certificate (BEGIN CERTIFICATE)"));
    }
    Ok(found)
}

/// Loads a private key. The parser's errors are dropped, since they may quote the key.
fn signing_key(pem: &[u8], leaf: &CertificateDer<'_>) -> Result<Arc<dyn SigningKey>, String> {
    let key = PrivateKeyDer::from_pem_slice(pem).map_err(|_| {
        match String::from_utf8_lossy(pem).contains("ENCRYPTED") {
            true => "the key is encrypted, which is not supported: decrypt it with `openssl pkey`",
            false => "it contains no PEM private key (PKCS#8, PKCS#1 or SEC1)",
        }
    })?;
    provider().key_provider.load_private_key(key).map_err(|_| {
        let kind = parse(leaf).and_then(|it| unsupported_key(&it));
        format!("{} is not supported; {SUPPORTED}", kind.as_deref().unwrap_or("this kind of key"))
    })
}
