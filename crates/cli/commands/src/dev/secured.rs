//! TLS for a local cluster: its certificates, and the client profile of its user.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result};
use quorate_client::{
    Client, Error,
    access::security::{Files, Security},
};
use quorate_core::{AccountName, Area, Name, Permission, Right, Role};
use quorate_node::config::{self, SecurityMode};
use quorate_tls::{Authority, Purpose};

use super::demo::VISITS;
use crate::{pair::Pair, profile};

/// The administrator's account.
const ADMIN: &str = "dev";
/// The name of the workers' certificate, account and role.
const WORKER: &str = "worker";
/// How long certificates are valid.
const PERIOD: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// The certificate directory of a local cluster.
#[derive(Debug, Clone)]
pub(super) struct Certificates {
    dir: PathBuf,
}

impl Certificates {
    /// Locates the certificates within the cluster's directory `dir`.
    pub(super) fn of(dir: &Path) -> Self {
        Self { dir: dir.join("certificates") }
    }

    /// Creates a CA, and a certificate for each member, for the user and for the workers.
    ///
    /// # Errors
    /// Fails if the files cannot be written.
    pub(super) fn make(&self, members: u16) -> Result<()> {
        fs::create_dir_all(&self.dir)?;
        let authority = Authority::new("quorate-dev", PERIOD)?;
        Pair::of(&self.dir, "ca").write(&authority.issued())?;
        let here = ["127.0.0.1".to_owned(), "localhost".to_owned()];
        let served = (1..=members).map(member).chain([WORKER.to_owned()]);
        for name in served {
            let made = authority.sign(Purpose::Member, &name, &here, PERIOD)?;
            Pair::of(&self.dir, &name).write(&made)?;
        }
        let made = authority.sign(Purpose::Client, ADMIN, &[], PERIOD)?;
        Pair::of(&self.dir, ADMIN).write(&made)
    }

    /// Returns the TLS configuration of member `id`.
    pub(super) fn server(&self, id: u16, members: u16) -> config::Security {
        let Pair { certificate, key } = Pair::of(&self.dir, &member(id));
        let mut security = config::Security::default();
        security.mode = Some(SecurityMode::Tls);
        (security.ca, security.certificate, security.key) = (self.ca(), certificate, key);
        security.members = (1..=members).map(member).collect();
        security.admin = ADMIN.to_owned();
        security
    }

    /// Loads the user's TLS credentials.
    ///
    /// # Errors
    /// Fails if the certificates are no longer valid.
    pub(super) fn client(&self) -> Result<Security> {
        let Pair { certificate, key } = Pair::of(&self.dir, ADMIN);
        Ok(Security::read(Files { ca: self.ca(), own: Some((certificate, key)) })?)
    }

    /// Returns the options with which etcdctl authenticates as the user.
    pub(super) fn etcdctl_options(&self) -> String {
        let (ca, Pair { certificate, key }) = (self.ca(), Pair::of(&self.dir, ADMIN));
        format!(
            "--cacert {} --cert {} --key {}",
            ca.display(),
            certificate.display(),
            key.display()
        )
    }

    /// Returns a worker's TLS command-line arguments.
    pub(super) fn worker_arguments(&self) -> Vec<PathBuf> {
        let Pair { certificate, key } = Pair::of(&self.dir, WORKER);
        let (ca, cert) = (self.ca(), certificate);
        vec!["--ca".into(), ca, "--cert".into(), cert, "--key".into(), key]
    }

    /// Writes the profile with which commands reach the cluster, and returns its path.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub(super) fn write_profile(&self, endpoints: &[String]) -> Result<PathBuf> {
        profile::write(&self.dir, ADMIN, endpoints).context("cannot write the profile")
    }

    fn ca(&self) -> PathBuf {
        Pair::of(&self.dir, "ca").certificate
    }
}

/// Creates the role and account that let workers serve all sets and networks, and write the counts of the demo.
///
/// # Errors
/// Fails if the cluster is unreachable or rejects the change.
pub(super) async fn admit_workers(client: &Client, timeout: Duration) -> Result<(), Error> {
    let name = |text: &str| Name::new(text).expect("the constant is a valid name");
    let account = AccountName::new(WORKER).expect("the constant is a valid name");
    let counts = format!("{VISITS}*");
    let areas = [
        (Area::Networks, ""),
        (Area::Workers, ""),
        (Area::Pools, ""),
        (Area::Keys, counts.as_str()),
    ];
    let permission = |(area, names): (Area, &str)| Permission {
        right: Right::Write,
        area,
        names: names.to_owned(),
    };
    let role = Role { permissions: areas.map(permission).into() };
    client.put_role(&name(WORKER), role).timeout(timeout).await?;
    client.put_account(&account, [name(WORKER)]).timeout(timeout).await.map(drop)
}

fn member(id: u16) -> String {
    format!("node{id}")
}
