//! Mutual TLS between the members of a cluster.

use std::time::Duration;

use hyper_util::client::legacy::connect::HttpConnector;

use crate::{
    accept::{Acceptor, Mode},
    allowlist::{Allowlist, server_name},
    connect::Connector,
    credentials::{Credentials, Files},
    error::TlsError,
    naming::Naming,
    refusal::Refusal,
    reload::Certificates,
    trust::Usage,
};

/// One member's credentials, and the names of all members. A clone is a handle to the same.
#[derive(Debug, Clone)]
pub struct Members {
    certificates: Certificates,
    allowlist: Allowlist,
}

impl Members {
    /// Whether a certificate can match this name.
    #[must_use]
    pub fn is_name(name: &str, naming: Naming) -> bool {
        allowlist(&[name.to_owned()], naming).is_ok()
    }

    /// Reads credentials that the other members accept, and later reloads only such. Without `has_peers`, the
    /// certificate need not be usable by a client. Blocks.
    ///
    /// # Errors
    /// What is wrong with the names or the files.
    pub fn open(
        files: Files,
        (names, naming): (&[String], Naming),
        has_peers: bool,
    ) -> Result<Self, TlsError> {
        let allowlist = allowlist(names, naming)?;
        let file = files.own.as_ref().ok_or_else(TlsError::no_certificate)?.0.clone();
        let usages: &[_] =
            if has_peers { &[Usage::Server, Usage::Client] } else { &[Usage::Server] };
        let listed = allowlist.clone();
        let requirement = move |own: &Credentials| {
            admit(own, &listed, own, usages).map_err(|Refusal { why, .. }| {
                let what = "this coordinator cannot be one of security.members";
                TlsError::file(&file, format!("{what}: its certificate {why}"))
            })
        };
        Ok(Self { certificates: Certificates::open_with(files, Box::new(requirement))?, allowlist })
    }

    /// This member's credentials.
    #[must_use]
    pub fn certificates(&self) -> &Certificates {
        &self.certificates
    }

    /// Accepts the other members.
    ///
    /// # Errors
    /// When there is no certificate to present.
    pub fn acceptor(&self, mode: Mode) -> Result<Acceptor, TlsError> {
        Acceptor::new(mode, self.certificates.clone(), true, self.allowlist.clone())
            .map(Acceptor::monitored)
    }

    /// Connects to the other members. A handshake may take this long.
    #[must_use]
    pub fn connector(&self, tcp: HttpConnector, handshake_max: Duration) -> Connector {
        Connector::of(tcp, self.certificates.clone(), Some(self.allowlist.clone()), handshake_max)
            .monitored()
    }

    /// Checks that this member would accept `other`, in both directions.
    ///
    /// # Errors
    /// Why not.
    pub fn accepts(&self, other: &Self) -> Result<(), TlsError> {
        let (own, other) = (self.certificates.now(), other.certificates.now());
        admit(&own, &self.allowlist, &other, &[Usage::Server, Usage::Client])
            .map_err(|refusal| TlsError::Refused(format!("the certificate {}", refusal.why)))
    }

    /// Whether a client that connects to this host name or IP address accepts this member's certificate.
    #[must_use]
    pub fn is_valid_for(&self, host: &str) -> bool {
        let own = self.certificates.now();
        let check = |host| own.presented().first().map(|leaf| Allowlist::Host(host).check(leaf));
        matches!(server_name(host).map(check), Ok(Some(Ok(()))))
    }
}

fn allowlist(names: &[String], naming: Naming) -> Result<Allowlist, TlsError> {
    match naming {
        Naming::CommonName => Ok(Allowlist::with_common_names(names)),
        _ => Allowlist::of(names),
    }
}

fn admit(
    own: &Credentials,
    allowlist: &Allowlist,
    other: &Credentials,
    usages: &[Usage],
) -> Result<(), Refusal> {
    let chain = other.presented();
    usages.iter().try_for_each(|usage| own.trust().verify(chain, *usage).map(drop))?;
    chain.first().map_or(Ok(()), |leaf| allowlist.check(leaf))
}
