//! The trusted certificate authorities (CAs), and the verification of a certificate chain against them.
//!
//! Invariant: a chain is valid only while every certificate in it is, including the CA's own. webpki alone ignores the
//! expiry of a trust anchor.

use std::{
    cell::{Cell, RefCell},
    iter, ptr,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use rustls::{
    DistinguishedName, RootCertStore,
    pki_types::{CertificateDer, UnixTime},
};
use webpki::{EndEntityCert, KeyUsage, VerifiedPath};

use crate::{certificate::Certificate, credentials::provider, refusal::Refusal};

/// The side of a connection that a certificate is presented for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Usage {
    Server,
    Client,
}

/// The CAs of a CA file.
#[derive(Debug)]
pub(crate) struct Trust {
    roots: RootCertStore,
    /// Invariant: in the order of `roots`.
    certificates: Vec<CertificateDer<'static>>,
    subjects: Vec<DistinguishedName>,
}

impl Trust {
    /// Creates a set that trusts no CA.
    pub(crate) fn empty() -> Self {
        Self { roots: RootCertStore::empty(), certificates: Vec::new(), subjects: Vec::new() }
    }

    /// Adds a trusted CA.
    pub(crate) fn add(&mut self, ca: CertificateDer<'static>) -> Result<(), rustls::Error> {
        self.roots.add(ca.clone())?;
        let added = self.roots.roots.last().map(|root| root.subject.as_ref());
        self.subjects.extend(added.map(DistinguishedName::in_sequence));
        self.certificates.push(ca);
        Ok(())
    }

    /// Returns the CAs' subject names, which a client uses to choose its certificate.
    pub(crate) fn subjects(&self) -> &[DistinguishedName] {
        &self.subjects
    }

    /// Verifies a chain that starts with the holder's certificate. Returns the path from it to a CA; of several paths,
    /// the one that expires last.
    pub(crate) fn verify(
        &self,
        chain: &[CertificateDer<'_>],
        usage: Usage,
    ) -> Result<Vec<Certificate>, Refusal> {
        let refusal = |error| Refusal::of(&error, chain, &self.certificates, usage);
        let (leaf, intermediates) =
            chain.split_first().ok_or(webpki::Error::BadDer).map_err(refusal)?;
        let parsed = EndEntityCert::try_from(leaf).map_err(refusal)?;
        let holder = Certificate::read(leaf).ok_or(webpki::Error::BadDer).map_err(refusal)?;
        let now = SystemTime::now();
        let (paths, expired_ca) = (RefCell::new(Vec::new()), Cell::new(None));
        // Reject every path, so that webpki continues to search for the others.
        let collect = |path: &VerifiedPath<'_>| {
            let path: Vec<_> = iter::once(holder.clone()).chain(self.issuers(path)).collect();
            match valid_until(&path) > now {
                true => paths.borrow_mut().push(path),
                false => expired_ca.set(path.last().cloned()),
            }
            Err(webpki::Error::UnknownIssuer)
        };
        // webpki accepts a certificate throughout its last second.
        let time = now.duration_since(UNIX_EPOCH).unwrap_or_default() + Duration::from_secs(1);
        let searched = parsed.verify_for_usage(
            provider().signature_verification_algorithms.all,
            &self.roots.roots,
            intermediates,
            UnixTime::since_unix_epoch(time),
            if usage == Usage::Server { KeyUsage::server_auth() } else { KeyUsage::client_auth() },
            None,
            Some(&collect),
        );
        let error = searched.err().unwrap_or(webpki::Error::UnknownIssuer);
        let longest = paths.take().into_iter().max_by_key(|path| valid_until(path));
        longest.ok_or_else(|| match expired_ca.take() {
            Some(ca) => Refusal::expired_ca(&ca),
            None => refusal(error),
        })
    }

    /// Like [`Self::verify`], for a certificate that may be a server's or a client's.
    pub(crate) fn verify_any(
        &self,
        chain: &[CertificateDer<'_>],
    ) -> Result<Vec<Certificate>, Refusal> {
        self.verify(chain, Usage::Client).or_else(|as_client| match as_client.is_about_usage() {
            true => self.verify(chain, Usage::Server),
            false => Err(as_client),
        })
    }

    fn issuers(&self, path: &VerifiedPath<'_>) -> Vec<Certificate> {
        let at = self.roots.roots.iter().position(|root| ptr::eq(root, path.anchor()));
        let ca = at.and_then(|at| Certificate::read(&self.certificates[at]));
        let intermediates = path.intermediate_certificates();
        intermediates.filter_map(|it| Certificate::read(&it.der())).chain(ca).collect()
    }
}

/// Returns the earliest expiry of the certificates in `path`.
pub(crate) fn valid_until(path: &[Certificate]) -> SystemTime {
    path.iter().map(|it| it.valid_until).min().unwrap_or(UNIX_EPOCH)
}
