//! Mutual TLS between the members of a cluster.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use hyper_util::client::legacy::connect::HttpConnector;

use crate::{
    accept::{Acceptor, Mode},
    allowlist::{Allowlist, server_name},
    connect::Connector,
    credentials::{Credentials, Files},
    error::TlsError,
    naming::Naming,
    refusal::Refusal,
    reload::{Certificates, lock},
    trust::Usage,
};

/// One member's credentials, and the names of all members. Clones share the credentials.
#[derive(Debug, Clone)]
pub struct Members {
    certificates: Certificates,
    allowlist: Allowlist,
}

impl Members {
    /// Returns whether `name` is valid in the list of members under the rule `naming`.
    #[must_use]
    pub fn is_name(name: &str, naming: Naming) -> bool {
        allowlist(&[name.to_owned()], naming).is_ok()
    }

    /// Loads credentials that the other members would accept; reloads must pass the same check.
    /// Unless `has_peers` is set, the certificate need not allow client authentication. Blocks.
    ///
    /// # Errors
    /// Fails if a name or a file is invalid, or the other members would reject the certificate.
    pub fn open(
        files: Files,
        (names, naming): (&[String], Naming),
        has_peers: bool,
    ) -> Result<Self, TlsError> {
        let allowlist = Allowlist::Reloadable(Arc::new(Mutex::new(allowlist(names, naming)?)));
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

    /// Replaces the names of the members. Connections of a name that is no longer listed end within seconds.
    ///
    /// # Errors
    /// Fails, and changes nothing, if a name is invalid or none is this member's.
    pub fn set_names(&self, names: &[String], naming: Naming) -> Result<(), TlsError> {
        let (listed, own) = (allowlist(names, naming)?, self.certificates.now());
        let refused =
            |it: Refusal| TlsError::Invalid(format!("this coordinator's certificate {}", it.why));
        admit(&own, &listed, &own, &[]).map_err(refused)?;
        if let Allowlist::Reloadable(current) = &self.allowlist {
            *lock(current) = listed;
        }
        Ok(())
    }

    /// Returns this member's credentials.
    #[must_use]
    pub fn certificates(&self) -> &Certificates {
        &self.certificates
    }

    /// Returns an acceptor for connections from the other members.
    ///
    /// # Errors
    /// Fails if there is no certificate to present.
    pub fn acceptor(&self, mode: Mode) -> Result<Acceptor, TlsError> {
        Acceptor::new(mode, self.certificates.clone(), true, self.allowlist.clone())
    }

    /// Returns a connector to the other members, with the handshake timeout `handshake_max`.
    #[must_use]
    pub fn connector(&self, tcp: HttpConnector, handshake_max: Duration) -> Connector {
        Connector::of(tcp, self.certificates.clone(), Some(self.allowlist.clone()), handshake_max)
            .monitored()
    }

    /// Checks that this member would accept `other`, in both directions.
    ///
    /// # Errors
    /// Fails with the reason why the certificate of `other` would be rejected.
    pub fn accepts(&self, other: &Self) -> Result<(), TlsError> {
        let (own, other) = (self.certificates.now(), other.certificates.now());
        admit(&own, &self.allowlist, &other, &[Usage::Server, Usage::Client])
            .map_err(|refusal| TlsError::Refused(format!("the certificate {}", refusal.why)))
    }

    /// Returns whether this member's certificate is valid for `host`, a host name or IP address.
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
