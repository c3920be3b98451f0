//! The TLS configuration of one handshake, and the peer identity that it verifies.
//!
//! Invariant: sessions are never resumed, because a resumed handshake verifies no certificate.

use std::{
    io, iter,
    sync::{Arc, OnceLock},
    time::{Duration, SystemTime},
};

use rustls::{
    ClientConfig, DigitallySignedStruct, DistinguishedName, ServerConfig, SignatureScheme,
    client::{
        Resumption,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    },
    crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature},
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::{
        NoServerSessionStorage,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
    sign::SingleCertAndKey,
};

use crate::{
    allowlist::Allowlist,
    credentials::{Credentials, provider},
    error::TlsError,
    refusal::Refusal,
    trust::{Usage, valid_until},
};

/// The verified certificate chain of the other side.
#[derive(Debug, Clone)]
pub(crate) struct Peer {
    /// Invariant: not empty.
    chain: Vec<CertificateDer<'static>>,
    usage: Usage,
    valid_until: SystemTime,
    verified_with: Arc<Credentials>,
    allowlist: Allowlist,
}

impl Peer {
    /// Returns the peer's own certificate.
    pub(crate) fn leaf(&self) -> &CertificateDer<'static> {
        &self.chain[0]
    }

    /// Returns how much longer the chain is valid under the current credentials, `now`. Fails if it
    /// is no longer valid.
    pub(crate) fn remaining(&mut self, now: &Arc<Credentials>) -> Result<Duration, Refusal> {
        if let Allowlist::Reloadable(_) = self.allowlist {
            self.allowlist.check(self.leaf())?;
        }
        if !Arc::ptr_eq(now, &self.verified_with) || self.valid_until <= SystemTime::now() {
            self.valid_until = valid_until(&now.trust().verify(&self.chain, self.usage)?);
            self.verified_with = now.clone();
        }
        Ok(self.valid_until.duration_since(SystemTime::now()).unwrap_or_default())
    }
}

/// One handshake, of a client or a server.
#[derive(Debug)]
pub(crate) struct Handshake {
    credentials: Arc<Credentials>,
    allowlist: Allowlist,
    requires_certificate: bool,
    algorithms: WebPkiSupportedAlgorithms,
    outcome: OnceLock<Result<Peer, Refusal>>,
}

impl Handshake {
    pub(crate) fn new(
        credentials: Arc<Credentials>,
        allowlist: Allowlist,
        requires_certificate: bool,
    ) -> Arc<Self> {
        let (algorithms, outcome) = (provider().signature_verification_algorithms, OnceLock::new());
        Arc::new(Self { credentials, allowlist, requires_certificate, algorithms, outcome })
    }

    /// Builds the server configuration, with these ALPN protocols.
    pub(crate) fn server(self: &Arc<Self>, protocols: &[&[u8]]) -> Result<ServerConfig, TlsError> {
        let key = self.credentials.key().ok_or_else(TlsError::no_certificate)?.clone();
        let mut config = ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .map_err(|error| TlsError::Invalid(error.to_string()))?
            .with_client_cert_verifier(self.clone())
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(key)));
        config.alpn_protocols = protocols.iter().map(|it| it.to_vec()).collect();
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(config)
    }

    /// Builds the client configuration, with these ALPN protocols.
    pub(crate) fn client(
        self: &Arc<Self>,
        protocols: &[&[u8]],
    ) -> Result<ClientConfig, rustls::Error> {
        let builder = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()?
            .dangerous()
            .with_custom_certificate_verifier(self.clone());
        let mut config = match self.credentials.key() {
            Some(key) => {
                builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key.clone())))
            }
            None => builder.with_no_client_auth(),
        };
        config.alpn_protocols = protocols.iter().map(|it| it.to_vec()).collect();
        config.resumption = Resumption::disabled();
        Ok(config)
    }

    /// Returns the verified peer after a successful handshake, or `None` if it presented no
    /// certificate.
    pub(crate) fn peer(&self) -> Option<Peer> {
        self.outcome.get()?.clone().ok()
    }

    /// Explains the error that ended the handshake.
    pub(crate) fn explain(&self, error: &io::Error) -> TlsError {
        match self.outcome.get() {
            Some(Err(refusal)) => TlsError::Refused(refusal.of_peer()),
            _ => TlsError::handshake(error),
        }
    }

    fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        usage: Usage,
    ) -> Result<(), rustls::Error> {
        let chain = iter::once(leaf).chain(intermediates);
        let chain: Vec<_> = chain.map(|it| it.clone().into_owned()).collect();
        let outcome = self.credentials.trust().verify(&chain, usage).and_then(|path| {
            self.allowlist.check(leaf)?;
            let (verified_with, allowlist) = (self.credentials.clone(), self.allowlist.clone());
            Ok(Peer { chain, usage, valid_until: valid_until(&path), verified_with, allowlist })
        });
        let verdict = outcome.as_ref().map(drop).map_err(|refusal| refusal.kind.clone().into());
        let reused = |_| rustls::Error::General("a second certificate in one handshake".into());
        self.outcome.set(outcome).map_err(reused).and(verdict)
    }
}

/// The methods that both verifier traits have.
macro_rules! verify_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, rustls::Error> {
            verify_tls12_signature(message, certificate, signature, &self.algorithms)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, rustls::Error> {
            verify_tls13_signature(message, certificate, signature, &self.algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.algorithms.supported_schemes()
        }
    };
}

impl ServerCertVerifier for Handshake {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        self.verify(leaf, intermediates, Usage::Server).map(|()| ServerCertVerified::assertion())
    }

    verify_signatures!();
}

impl ClientCertVerifier for Handshake {
    fn client_auth_mandatory(&self) -> bool {
        self.requires_certificate
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.credentials.trust().subjects()
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        self.verify(leaf, intermediates, Usage::Client).map(|()| ClientCertVerified::assertion())
    }

    verify_signatures!();
}
