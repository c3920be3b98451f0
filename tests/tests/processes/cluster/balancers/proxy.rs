//! Runs nginx or HAProxy in front of a cluster, from a configuration in `config/balancers`.

use std::{
    fs::{self, File},
    net::TcpStream,
    path::Path,
    process::{Child, Command},
};

use anyhow::{Result, ensure};
use quorate_client::{Client, ClientConfig, access::security::Security};
use quorate_node::config::ReservedPort;
use quorate_tests::{
    cluster::Cluster,
    wait::{NotYet, try_until_blocking},
};
use tempfile::TempDir;

/// A way to reach the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    HaproxyTcp,
    /// The shipped HAProxy, changed to `mode http`.
    HaproxyGrpc,
    Nginx,
}

/// A running proxy. It is killed when it is dropped.
pub(super) struct Proxy {
    pub(super) address: String,
    process: Child,
    folder: TempDir,
    _port: ReservedPort,
}

impl Proxy {
    /// Starts it as it is shipped, with only the addresses replaced.
    pub(super) fn start(kind: Kind, cluster: &Cluster) -> Result<Self> {
        Self::start_with(kind, cluster, |text| text)
    }

    /// Like [`Proxy::start`], after `edit` has changed the shipped text.
    pub(super) fn start_with(
        kind: Kind,
        cluster: &Cluster,
        edit: impl FnOnce(String) -> String,
    ) -> Result<Self> {
        let name = if kind == Kind::Nginx { "nginx.conf" } else { "haproxy.cfg" };
        let shipped = Path::new(env!("CARGO_MANIFEST_DIR")).join("../config/balancers").join(name);
        let port = ReservedPort::new()?;
        let address = port.address().to_string();
        let mut text = edit(fs::read_to_string(shipped)?);
        if kind == Kind::HaproxyGrpc {
            text =
                text.replace("mode tcp", "mode http\n    default-server proto h2 check-proto h1");
            text = text.replace(":7100", ":7100 proto h2");
        }
        text = text.replace("127.0.0.1:7100", &address);
        for id in cluster.ids() {
            let client = cluster.endpoint(id).to_string();
            let check = format!("port {}", cluster.metrics_address(id).port());
            text = text.replace(&format!("127.0.0.1:710{id}"), &client);
            text = text.replace(&format!("port 730{id}"), &check);
        }

        let folder = tempfile::tempdir()?;
        let path = folder.path().join(name);
        fs::write(&path, text)?;
        let mut command = match kind {
            Kind::Nginx => nginx(folder.path(), &path)?,
            Kind::HaproxyTcp | Kind::HaproxyGrpc => haproxy(&path),
        };
        let log = File::create(folder.path().join("log"))?;
        let process = command.stdout(log.try_clone()?).stderr(log).spawn()?;

        let proxy = Self { address, process, folder, _port: port };
        try_until_blocking(|| {
            ensure!(TcpStream::connect(&proxy.address).is_ok(), NotYet(proxy.log()));
            Ok(())
        })?;
        Ok(proxy)
    }

    /// A client with the default configuration that knows only this proxy.
    pub(super) fn client(&self) -> Result<Client> {
        Ok(Client::secured(ClientConfig::new([&self.address]), Security::default())?)
    }

    pub(super) fn log(&self) -> String {
        fs::read_to_string(self.folder.path().join("log")).unwrap_or_default()
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.log());
        }
        // Nothing can be done about a child that has ended already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn haproxy(config: &Path) -> Command {
    let mut command = Command::new("haproxy");
    command.args(["-db", "-f"]).arg(config);
    command
}

/// One process that writes only to `folder`.
fn nginx(folder: &Path, included: &Path) -> Result<Command> {
    let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
    let temporary = temporary.map(|name| format!("{name}_temp_path {name};")).join(" ");
    let main = format!(
        "daemon off; master_process off; pid nginx.pid; error_log stderr warn;\n\
         events {{ worker_connections 1024; }}\n\
         http {{ {temporary} access_log off; include {}; }}\n",
        included.display()
    );
    fs::write(folder.join("main.conf"), main)?;
    let mut command = Command::new("nginx");
    command.args(["-e", "stderr", "-c", "main.conf", "-p"]).arg(folder);
    Ok(command)
}
