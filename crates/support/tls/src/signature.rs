//! Signed statements between holders of allowlisted certificates, which need no shared secret.
//!
//! Invariant: a signature verifies only while its signer would be accepted in a handshake.

use rustls::pki_types::CertificateDer;
use x509_parser::{certificate::X509Certificate, prelude::FromDer as _};

use crate::{accept::Acceptor, allowlist::Allowlist, credentials::provider, error::TlsError};

/// A domain-separation prefix, so that a signed statement is never valid in a TLS handshake.
const CONTEXT: &[u8] = b"Quorate signed statement\0";

/// For coordinators only.
#[doc(hidden)]
impl Acceptor {
    /// Signs a statement with this side's key. Returns the signature and the certificate chain, in DER.
    ///
    /// # Errors
    /// Fails if this side has no key.
    pub fn sign(&self, statement: &[u8]) -> Result<(Vec<u8>, Vec<Vec<u8>>), TlsError> {
        let no_key = TlsError::no_certificate;
        let credentials = self.certificates.as_ref().ok_or_else(no_key)?.now();
        let own = credentials.key().ok_or_else(no_key)?;
        let schemes = provider().signature_verification_algorithms.supported_schemes();
        let signer = own.key.choose_scheme(&schemes).ok_or_else(no_key)?;
        let signature = signer.sign(&[CONTEXT, statement].concat());
        let signature = signature.map_err(|error| TlsError::Invalid(error.to_string()))?;
        Ok((signature, own.cert.iter().map(|it| it.to_vec()).collect()))
    }

    /// Returns whether the holder of a trusted, allowlisted certificate signed `statement`.
    #[must_use]
    pub fn verifies(&self, statement: &[u8], signature: &[u8], chain: &[Vec<u8>]) -> bool {
        let chain: Vec<_> = chain.iter().map(|der| CertificateDer::from(&der[..])).collect();
        let Some(leaf) = chain.first() else { return false };
        let Ok((_, parsed)) = X509Certificate::from_der(leaf) else { return false };
        let key = &parsed.public_key().subject_public_key.data;
        let message = [CONTEXT, statement].concat();
        let algorithms = provider().signature_verification_algorithms.all;
        self.lists(leaf)
            && self.verify_peer(&chain).is_ok()
            && algorithms.iter().any(|it| it.verify_signature(key, &message, signature).is_ok())
    }

    /// Returns whether a DER certificate has one of the allowlisted names. Does not check that it
    /// is trusted.
    #[must_use]
    pub fn lists(&self, certificate: &[u8]) -> bool {
        matches!(self.allowlist, Allowlist::Names(_) | Allowlist::Reloadable(_))
            && self.allowlist.check(&CertificateDer::from(certificate)).is_ok()
    }
}
