//! TLS settings for connections to servers outside the cluster.
//!
//! Invariant: the cryptography provider is explicit. rustls's process-wide default belongs to the host, and is neither
//! read nor installed.

use std::{path::Path, sync::Arc};

use rustls::{
    ClientConfig, RootCertStore,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
};

use crate::OptionsError;

const NO_CERTIFICATE: &str = "contains no PEM certificate";

/// Builds a configuration that trusts `ca_file`, or else the system's CAs. A system without any can
/// still connect without TLS. `own` has the files of a client certificate and its key. Blocks while
/// it reads files.
///
/// # Errors
/// Fails if a file is unreadable or invalid.
pub fn tls_config(
    ca_file: Option<&Path>,
    own: Option<(&Path, &Path)>,
) -> Result<ClientConfig, OptionsError> {
    #[expect(deprecated, reason = "ring is the only provider in this workspace")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| OptionsError(error.to_string()))?
        .with_root_certificates(roots(ca_file)?);
    let Some((certificate, key)) = own else { return Ok(builder.with_no_client_auth()) };
    let chain =
        certificates(certificate).map_err(|why| invalid("certificate", certificate, &why))?;
    // The parser's error is dropped, since it may quote the key.
    let der = PrivateKeyDer::from_pem_file(key)
        .map_err(|_| invalid("key", key, "contains no PEM private key"))?;
    builder.with_client_auth_cert(chain, der).map_err(|why| invalid("key", key, &why.to_string()))
}

fn roots(ca_file: Option<&Path>) -> Result<RootCertStore, OptionsError> {
    let mut roots = RootCertStore::empty();
    if let Some(file) = ca_file {
        let error = |why: &str| invalid("ca_file", file, why);
        roots.add_parsable_certificates(certificates(file).map_err(|why| error(&why))?);
        if roots.is_empty() {
            return Err(error(NO_CERTIFICATE));
        }
    } else {
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    }
    Ok(roots)
}

fn certificates(file: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_file_iter(file).and_then(Iterator::collect);
    let found = found.map_err(|error| error.to_string())?;
    if found.is_empty() { Err(NO_CERTIFICATE.to_owned()) } else { Ok(found) }
}

fn invalid(option: &str, file: &Path, why: &str) -> OptionsError {
    OptionsError(format!("{option} {}: {why}", file.display()))
}
