//! Mutual TLS for the upgrade test: a CA, and a certificate for each coordinator, worker and the administrator.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Result, ensure};
use quorate_core::MemberId;
use quorate_tls::Files;

use crate::{calls, cluster::Cluster, command::finish};

/// The account of the test's own clients.
pub(super) const ADMIN: &str = "admin";

/// The directory with a cluster's certificates and keys.
pub(super) struct Tls(PathBuf);

impl Tls {
    pub(super) fn of(cluster: &Cluster) -> Self {
        Self(cluster.folder().join("certificates"))
    }

    /// Issues certificates with the cluster's binary, and makes its members require TLS. None may have started yet.
    pub(super) fn enable(&self, cluster: &mut Cluster) -> Result<()> {
        self.issue(cluster.binary(), &["init"])?;
        self.issue(cluster.binary(), &["client", ADMIN])?;
        let members: Vec<String> = cluster.ids().into_iter().map(member_name).collect();
        for (id, name) in cluster.ids().into_iter().zip(&members) {
            let endpoint = cluster.endpoint(id);
            let host = endpoint.ip().to_string();
            self.issue(cluster.binary(), &["member", name, "--address", &host])?;
            let [ca, certificate, key] = self.paths(name).map(|path| path.display().to_string());
            let security = format!(
                "\n[security]\nmode = \"tls\"\nca = {ca:?}\ncertificate = {certificate:?}\n\
                 key = {key:?}\nmembers = {members:?}\nadmin = {ADMIN:?}\n"
            );
            fs::write(cluster.config(id), fs::read_to_string(cluster.config(id))? + &security)?;
            cluster.use_connection(calls::connect_tls(id, endpoint, self.files(ADMIN))?);
        }
        Ok(())
    }

    /// Runs `quorate certificate` with these arguments.
    pub(super) fn issue(&self, binary: &Path, arguments: &[&str]) -> Result<()> {
        let mut command = Command::new(binary);
        let ran = finish(command.arg("certificate").args(arguments).arg("--dir").arg(&self.0))?;
        ensure!(ran.code == 0, "quorate certificate {}: {ran:?}", arguments.join(" "));
        Ok(())
    }

    /// Makes a `quorate` command use the certificate of an account.
    pub(super) fn authenticate(&self, command: &mut Command, account: &str) {
        for (flag, path) in ["--ca", "--cert", "--key"].into_iter().zip(self.paths(account)) {
            command.arg(flag).arg(path);
        }
    }

    /// A member's credentials, which the peer addresses require.
    pub(super) fn member(&self, id: MemberId) -> Files {
        self.files(&member_name(id))
    }

    fn files(&self, name: &str) -> Files {
        let [ca, certificate, key] = self.paths(name);
        Files { ca, own: Some((certificate, key)) }
    }

    /// The CA, the certificate and the key.
    fn paths(&self, name: &str) -> [PathBuf; 3] {
        ["ca.pem", &format!("{name}.pem"), &format!("{name}.key")].map(|file| self.0.join(file))
    }
}

/// Fails if a member of a healthy cluster responds without TLS.
pub(super) async fn check_plaintext_is_refused(cluster: &Cluster) -> Result<()> {
    for id in cluster.ids() {
        let status = calls::connect(id, cluster.endpoint(id))?.status().await;
        ensure!(status.is_err(), "member {id} responds without TLS: {status:?}");
    }
    Ok(())
}

fn member_name(id: MemberId) -> String {
    format!("node{id}")
}
