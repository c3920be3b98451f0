//! `[security]`: TLS and authentication.
//!
//! Invariant: other machines can connect without authentication only if the user wrote a mode that allows it.

use std::{net::SocketAddr, path::PathBuf};

use quorate_core::AccountName;
use quorate_tls::{
    Files, Mode, TlsError,
    internal::{Members, Naming},
};
use serde::Deserialize;

use super::{Config, Listen, validate::Check};

/// `[security]`: TLS and authentication. Without this section, all connections are plaintext, and
/// the coordinator listens only on loopback addresses.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct Security {
    /// Which connections are accepted. `None` (not configured) is plaintext, and is valid only on
    /// loopback addresses and without the other fields.
    pub mode: Option<SecurityMode>,
    /// PEM file with the trusted CA certificates.
    pub ca: PathBuf,
    /// PEM file with this coordinator's certificate.
    pub certificate: PathBuf,
    /// PEM file with the private key of that certificate.
    pub key: PathBuf,
    /// The certificate names of all coordinators. Only these may connect as peers.
    pub members: Vec<String>,
    /// The superuser account, which has all permissions regardless of its roles and assigns roles
    /// to others. Empty: none.
    pub admin: String,
    /// Which field of a client's certificate is its account name.
    pub name_from: NameSource,
    /// Whether etcd's `MemberList` needs no authentication, as in etcd 3.5. It reveals the members' ids and addresses.
    #[serde(deserialize_with = "super::http::bool_or_string")]
    pub open_member_list: bool,
}

/// The field of a certificate that names its holder.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum NameSource {
    /// The common name if it is also a subject alternative name (SAN), else the first SAN that is not an IP address,
    /// a wildcard or `localhost`, else the common name. An existing account named after the first SAN still matches.
    #[default]
    Auto,
    /// The subject's common name. `members` then also match common names.
    CommonName,
    /// The first DNS SAN other than `localhost` or a wildcard.
    Dns,
    /// The first URI SAN, such as a SPIFFE id.
    Uri,
    /// The first email SAN.
    Email,
}

/// Which connections a coordinator accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum SecurityMode {
    /// Plaintext only, on any address: whoever can connect may do everything.
    Plain,
    /// Both TLS and plaintext, for migrating a cluster from one to the other.
    Both,
    /// TLS only.
    Tls,
}

impl Security {
    /// Returns which connections are accepted.
    #[must_use]
    pub fn mode(&self) -> Mode {
        match self.mode {
            None | Some(SecurityMode::Plain) => Mode::Plain,
            Some(SecurityMode::Both) => Mode::Both,
            Some(SecurityMode::Tls) => Mode::Tls,
        }
    }

    /// Returns the superuser account, if one is configured.
    #[must_use]
    pub fn admin(&self) -> Option<AccountName> {
        AccountName::new(&self.admin).ok()
    }

    /// Returns the paths of the CA, certificate and key files, or `None` in plaintext mode.
    #[must_use]
    pub fn files(&self) -> Option<Files> {
        let own = Some((self.certificate.clone(), self.key.clone()));
        (self.mode() != Mode::Plain).then(|| Files { ca: self.ca.clone(), own })
    }

    pub(crate) fn naming(&self) -> Naming {
        match self.name_from {
            NameSource::Auto => Naming::Auto,
            NameSource::CommonName => Naming::CommonName,
            NameSource::Dns => Naming::Dns,
            NameSource::Uri => Naming::Uri,
            NameSource::Email => Naming::Email,
        }
    }

    /// Refuses listen addresses that the mode does not allow. One choice covers all, so it names only the first.
    pub(super) fn check_listen(&self, listen: &Listen, check: &mut Check) {
        let listeners =
            [("client", listen.client), ("peer", listen.peer), ("metrics", listen.metrics)];
        let open = listeners.into_iter().find(|(_, address)| is_unprotected(self, *address));
        // With a half-filled section, `check_mode` says what to do.
        if let Some((name, address)) = open
            && *self == Self::default()
        {
            let rule = "a loopback address, or anyone who reaches it would get in without authentication. \
                        Either turn on TLS (`quorate config default --minimal` shows how), or, if only \
                        trusted machines can reach it, set security.mode = \"plain\"";
            check.require(false, format!("listen.{name}"), rule, address);
        }
    }

    /// Refuses a section that looks like protection and gives none. Assuming `tls` instead would cut an upgraded
    /// coordinator off from its plaintext peers.
    fn check_mode(&self, check: &mut Check) {
        let files = [&self.ca, &self.certificate, &self.key];
        let has_files = files.iter().any(|path| !path.as_os_str().is_empty());
        let choices = "\"tls\", or \"both\" while a running cluster changes over to TLS";
        match self.mode {
            None => {
                let rule = format!("{choices}: without it, the rest of [security] has no effect");
                check.require(*self == Self::default(), "security.mode", rule, "(not set)");
            }
            Some(SecurityMode::Plain) => {
                let rule = format!("{choices}. To run without TLS, remove ca, certificate and key");
                check.require(!has_files, "security.mode", rule, "\"plain\"");
            }
            Some(SecurityMode::Both | SecurityMode::Tls) => {}
        }
    }

    pub(super) fn check(&self, check: &mut Check) {
        self.check_mode(check);
        let is_name = self.admin.is_empty() || self.admin().is_some();
        check.require(is_name, "security.admin", AccountName::RULE, &self.admin);
        if self.mode() == Mode::Plain {
            return;
        }
        let files = [("ca", &self.ca), ("certificate", &self.certificate), ("key", &self.key)];
        for (field, path) in files {
            let given = !path.as_os_str().is_empty();
            let rule = "a PEM file, unless security.mode is plain";
            check.require(given, format!("security.{field}"), rule, "\"\"");
        }
        let rule =
            "the names in the certificates of all coordinators, unless security.mode is plain";
        check.require(!self.members.is_empty(), "security.members", rule, "[]");
        let rule = "a host name, an IP address, a wildcard (*.example.org) or a complete URI";
        for (at, name) in self.members.iter().enumerate() {
            let is_valid = Members::is_name(name, self.naming());
            check.require(is_valid, format!("security.members[{at}]"), rule, name);
        }
    }
}

/// Returns whether a listener at `address` would let other machines in without authentication, although the user did
/// not choose that. Such a listener must not serve.
#[must_use]
pub fn is_unprotected(security: &Security, address: SocketAddr) -> bool {
    security.mode.is_none() && !address.ip().to_canonical().is_loopback()
}

/// Loads the certificate files and checks that a cluster can form with them. Also returns
/// warnings. Returns `None` without TLS. Does blocking I/O.
pub fn open_certificates(server: &Config) -> Result<Option<(Members, Vec<String>)>, TlsError> {
    let Some(files) = server.security.files() else { return Ok(None) };
    let names = (&server.security.members[..], server.security.naming());
    let members = Members::open(files, names, server.has_peers())?;
    let mut warnings = Vec::new();
    if let Err(error) = members.accepts(&members) {
        warnings.push(format!("no second coordinator can join this one: {error}"));
    }
    if let Some(address) = server.own_address().client
        && let Some((host, _)) = address.rsplit_once(':')
        && !members.is_valid_for(host)
    {
        warnings.push(format!(
            "clients cannot connect to {address}: the certificate has no subject alternative name for {host}"
        ));
    }
    Ok(Some((members, warnings)))
}

impl Config {
    fn has_peers(&self) -> bool {
        let (cluster, me) = (&self.cluster, self.node.id);
        let mut seeds = self.seeds.iter().flat_map(|seeds| &seeds.addresses);
        seeds.any(|seed| *seed != self.peer_address())
            || cluster.peers().iter().any(|(id, _)| *id != Some(me))
    }
}
