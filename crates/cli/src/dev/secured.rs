//! A local cluster with TLS: its certificates, and the profile that lets its user in.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result};
use quorate_client::{
    Client, Error, Reason,
    security::{Files, Security},
};
use quorate_core::{AccountName, Area, Name, Permission, Right, Role};
use quorate_node::config::{self, SecurityMode};
use quorate_tls::{Authority, Purpose};
use tokio::time::{Instant, sleep};

use crate::{pair::Pair, profile};

/// Who may do everything.
const ADMIN: &str = "dev";
/// What its workers are.
const WORKER: &str = "worker";
/// How long certificates are valid.
const PERIOD: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// How often a cluster is asked that is not ready.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// Where the certificates of a local cluster are.
#[derive(Debug, Clone)]
pub(super) struct Secured {
    dir: PathBuf,
}

impl Secured {
    /// In a cluster's directory.
    pub(super) fn of(dir: &Path) -> Self {
        Self { dir: dir.join("certificates") }
    }

    /// Makes an authority, and a certificate for each member, for the user and for the workers.
    ///
    /// # Errors
    /// When they cannot be written.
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

    /// How a member is secured.
    pub(super) fn server(&self, id: u16, members: u16) -> config::Security {
        let Pair { certificate, key } = Pair::of(&self.dir, &member(id));
        let mut security = config::Security::default();
        security.mode = Some(SecurityMode::Tls);
        (security.ca, security.certificate, security.key) = (self.ca(), certificate, key);
        security.members = (1..=members).map(member).collect();
        security.admin = ADMIN.to_owned();
        security
    }

    /// What the user shows.
    ///
    /// # Errors
    /// When the certificates are not valid any more.
    pub(super) fn client(&self) -> Result<Security> {
        let Pair { certificate, key } = Pair::of(&self.dir, ADMIN);
        Ok(Security::read(Files { ca: self.ca(), own: Some((certificate, key)) })?)
    }

    /// The options with which etcdctl connects as the user.
    pub(super) fn etcdctl_options(&self) -> String {
        let (ca, Pair { certificate, key }) = (self.ca(), Pair::of(&self.dir, ADMIN));
        format!(
            "--cacert {} --cert {} --key {}",
            ca.display(),
            certificate.display(),
            key.display()
        )
    }

    /// What a worker is started with.
    pub(super) fn worker_arguments(&self) -> Vec<PathBuf> {
        let Pair { certificate, key } = Pair::of(&self.dir, WORKER);
        let (ca, cert) = (self.ca(), certificate);
        vec!["--ca".into(), ca, "--cert".into(), cert, "--key".into(), key]
    }

    /// Writes the profile with which commands reach the cluster, and says where it is.
    ///
    /// # Errors
    /// When it cannot be written.
    pub(super) fn write_profile(&self, endpoints: &[String]) -> Result<PathBuf> {
        profile::write(&self.dir, ADMIN, endpoints).context("cannot write the profile")
    }

    fn ca(&self) -> PathBuf {
        Pair::of(&self.dir, "ca").certificate
    }
}

/// Lets workers run all networks. Waits until the new cluster knows of accounts.
///
/// # Errors
/// When the cluster does not answer.
pub(super) async fn admit_workers(client: &Client, patience: Duration) -> Result<(), Error> {
    let name = |text: &str| Name::new(text).expect("the constant is a valid name");
    let account = AccountName::new(WORKER).expect("the constant is a valid name");
    let areas = [Area::Networks, Area::Workers, Area::Pools];
    let permission = |area| Permission { right: Right::Write, area, names: String::new() };
    let role = Role { permissions: areas.map(permission).into() };
    let until = Instant::now() + patience;
    while let Err(error) = client.put_role(&name(WORKER), role.clone()).timeout(patience).await {
        if error.reason() != Some(Reason::LevelTooLow) || Instant::now() >= until {
            return Err(error);
        }
        sleep(LOOK_EVERY).await;
    }
    client.put_account(&account, [name(WORKER)]).timeout(patience).await.map(drop)
}

fn member(id: u16) -> String {
    format!("node{id}")
}
