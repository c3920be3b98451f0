//! A CA, and accounts with certificates and tokens.

use std::{
    fs,
    path::PathBuf,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use quorate_client::{
    Client, ClientConfig,
    access::security::{Files, Security},
};
use quorate_core::{AccountName, Role, Token};
use quorate_node::config::{self, SecurityMode};
use quorate_tls::{Authority, Purpose, Secret};

use crate::{Cluster, name};

pub(crate) const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// What it takes to send into the network `net`.
pub(crate) const SENDER: [&str; 2] = ["write networks:net", "read workers"];

pub(crate) struct Pki {
    folder: PathBuf,
    authority: Authority,
}

impl Pki {
    pub(crate) fn new(folder: PathBuf) -> Self {
        let authority = Authority::new("test", DAY).unwrap();
        fs::write(folder.join("ca.pem"), authority.issued().certificate).unwrap();
        Self { folder, authority }
    }

    /// Writes a certificate for 127.0.0.1 and `alias`, replacing the holder's last one.
    pub(crate) fn issue(&self, holder: &str, alias: &str, valid: Duration) -> Files {
        let addresses = ["127.0.0.1".into(), alias.into()];
        let issued = self.authority.sign(Purpose::Member, holder, &addresses, valid).unwrap();
        let [certificate, key] =
            ["pem", "key"].map(|it| self.folder.join(format!("{holder}.{it}")));
        fs::write(&certificate, issued.certificate).unwrap();
        fs::write(&key, issued.key).unwrap();
        Files { own: Some((certificate, key)), ..self.ca_only() }
    }

    pub(crate) fn ca_only(&self) -> Files {
        Files { ca: self.folder.join("ca.pem"), own: None }
    }

    pub(crate) fn certificate(&self, holder: &str) -> Security {
        Security::read(self.issue(holder, "localhost", DAY)).unwrap()
    }

    pub(crate) fn coordinator(&self) -> config::Security {
        let Files { ca, own } = self.issue("node1", "localhost", DAY);
        let mut security = config::Security::default();
        (security.mode, security.ca) = (Some(SecurityMode::Tls), ca);
        (security.certificate, security.key) = own.unwrap();
        (security.members, security.admin) = (vec!["node1".into()], "admin".into());
        security
    }
}

impl Cluster {
    pub(crate) fn client_with(&self, security: Security) -> Client {
        Client::secured(ClientConfig::clone(self.client.config()), security).unwrap()
    }

    /// Creates an account with these permissions, or changes them.
    pub(crate) async fn allow(&self, account: &str, permissions: &[&str]) {
        let role = Role { permissions: permissions.iter().map(|it| it.parse().unwrap()).collect() };
        self.client.put_role(&name(account), role).await.unwrap();
        self.client.put_account(&account_name(account), [name(account)]).await.unwrap();
    }

    /// Gives an account the token `default`, and returns credentials without a certificate.
    pub(crate) async fn token(&self, account: &str, valid: Duration) -> Security {
        let secret = Secret::generate(account).unwrap();
        let ends = (SystemTime::now() + valid).duration_since(UNIX_EPOCH).unwrap();
        let token =
            Token { sha256: secret.sha256(), ends_ms: ends.as_millis().try_into().unwrap() };
        self.client.add_token(&account_name(account), &name("default"), token).await.unwrap();
        let file = self.pki.folder.join(format!("{account}.token"));
        fs::write(&file, secret.reveal()).unwrap();
        Security::read(self.pki.ca_only()).unwrap().with_token_file(file).unwrap()
    }
}

pub(crate) fn account_name(text: &str) -> AccountName {
    AccountName::new(text).unwrap()
}
