//! The layout of a local cluster: its directory, ports and configuration files.
//!
//! Owns `DIR/nodeN.toml` and `DIR/nodeN`. An existing cluster keeps its ports, because members
//! address each other by them. Must not know how coordinators run.

use std::{
    fs, io,
    net::{Ipv4Addr, SocketAddr, TcpListener},
    path::{Path, PathBuf},
};

use anyhow::{Context, Result};
use quorate_core::MemberId;
use quorate_node::config::{Config, Listen, ReservedPort, Security};
use tempfile::TempDir;

use super::secured::Certificates;
use crate::failure::Failure;

/// How many coordinators a local cluster has.
pub(super) const MEMBERS: u16 = 3;
/// The default base port.
pub(super) const BASE_PORT: u16 = 7_100;

/// A local cluster on disk.
#[derive(Debug)]
pub(super) struct Layout {
    /// Its directory.
    pub(super) dir: PathBuf,
    /// Its members, by id.
    pub(super) members: Vec<Member>,
    /// Removes a temporary directory when dropped.
    temporary: Option<TempDir>,
    /// Its certificates, if it has TLS.
    pub(super) secured: Option<Certificates>,
    /// The client profile for commands, if the cluster has TLS.
    pub(super) profile: Option<PathBuf>,
    /// The automatically chosen ports, reserved so that no other process takes them while a
    /// coordinator is down.
    _reserved: Vec<ReservedPort>,
}

/// The features that a new cluster gets, and that an existing one must already have.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Features {
    /// Mutual TLS.
    pub(super) tls: bool,
    /// etcd's v3 API.
    pub(super) etcd: bool,
}

/// One coordinator of a local cluster.
#[derive(Debug)]
pub(super) struct Member {
    /// Its configuration.
    pub(super) config: Config,
    /// Its configuration file.
    pub(super) file: PathBuf,
}

impl Layout {
    /// Opens the cluster in `dir`, or lays out a new one there, or in a temporary directory.
    ///
    /// # Errors
    /// Fails with a [`Failure`] if a port is in use, or the directory's cluster has other ports or
    /// lacks a feature.
    pub(super) fn open(
        dir: Option<&Path>,
        base_port: Option<u16>,
        features: Features,
    ) -> Result<Self> {
        let Features { tls, etcd } = features;
        let (dir, temporary) = match dir {
            Some(dir) => {
                fs::create_dir_all(dir)
                    .with_context(|| format!("cannot create {}", dir.display()))?;
                (fs::canonicalize(dir)?, None)
            }
            None => {
                let temporary = tempfile::Builder::new().prefix("quorate-dev-").tempdir()?;
                (temporary.path().to_owned(), Some(temporary))
            }
        };
        let (mut reserved, secured) = (Vec::new(), Certificates::of(&dir));
        if file(&dir, 1).exists() {
            check_same_ports(&dir, base_port)?;
        } else {
            let ports = match base_port.unwrap_or(BASE_PORT) {
                0 => free_ports(&mut reserved)?,
                base => ports(base).into(),
            };
            if tls {
                secured.make(MEMBERS)?;
            }
            for (id, listen) in (1..).zip(&ports) {
                let mut text = text(id, &dir.join(format!("node{id}")), listen, &ports, etcd);
                if tls {
                    text += &security_text(&secured.server(id, MEMBERS));
                }
                fs::write(file(&dir, id), text)
                    .with_context(|| format!("cannot write {}", file(&dir, id).display()))?;
            }
        }
        let members = (1..=MEMBERS).map(|id| Member::load(&dir, id)).collect::<Result<Vec<_>>>()?;
        members.iter().try_for_each(|member| check_free(&member.config.listen))?;
        if members.iter().any(|member| member.config.log != Default::default()) {
            crate::output::note(
                "warning: `dev` ignores log.filter and log.format: use --log and --log-format",
            );
        }
        let has_tls = members.iter().any(|member| member.config.security.files().is_some());
        if tls && !has_tls {
            let message = format!("the cluster in {} has no TLS", dir.display());
            return Err(Failure::usage(message).hint("start it without --tls").into());
        }
        if etcd && !members.iter().all(|member| member.config.etcd) {
            let message = format!("the cluster in {} does not serve etcd's API", dir.display());
            let hint = "add the line `etcd = true` below [listen] in its three configuration files";
            return Err(Failure::usage(message).hint(hint).into());
        }
        let secured = has_tls.then_some(secured);
        let mut layout =
            Self { dir, members, temporary, secured, profile: None, _reserved: reserved };
        let written = layout.secured.as_ref().map(|it| it.write_profile(&layout.endpoints()));
        layout.profile = written.transpose()?;
        Ok(layout)
    }

    /// Loads the TLS credentials of the cluster's user. Empty without TLS.
    ///
    /// # Errors
    /// Fails if the certificates are no longer valid.
    pub(super) fn security(&self) -> Result<quorate_client::access::security::Security> {
        self.secured.as_ref().map_or_else(|| Ok(Default::default()), Certificates::client)
    }

    /// Returns whether the data is deleted when the cluster stops.
    pub(super) fn is_temporary(&self) -> bool {
        self.temporary.is_some()
    }

    /// Returns the members' client addresses.
    pub(super) fn endpoints(&self) -> Vec<String> {
        self.members.iter().map(|member| member.config.listen.client.to_string()).collect()
    }

    /// Returns the URLs at which members serve etcd's API.
    pub(super) fn etcd_endpoints(&self) -> Vec<String> {
        let serving = self.members.iter().filter(|member| member.config.etcd);
        serving
            .map(|member| format!("{}://{}", self.scheme(), member.config.listen.client))
            .collect()
    }

    /// Returns the URL scheme: `https` with TLS, otherwise `http`.
    pub(super) fn scheme(&self) -> &'static str {
        if self.secured.is_some() { "https" } else { "http" }
    }

    /// Removes the directory if it is temporary.
    ///
    /// # Errors
    /// Fails if the directory cannot be removed.
    pub(super) fn close(self) -> io::Result<()> {
        self.temporary.map_or(Ok(()), TempDir::close)
    }
}

impl Member {
    fn load(dir: &Path, id: u16) -> Result<Self> {
        let file = file(dir, id);
        let text =
            fs::read_to_string(&file).with_context(|| format!("cannot read {}", file.display()))?;
        let read = Config::from_toml_with(&text, []);
        let mut config = read.with_context(|| file.display().to_string())?;
        // The directory may have been moved since the file was written.
        config.node.data_dir = dir.join(format!("node{id}"));
        if config.security.files().is_some() {
            let (here, set) = (Certificates::of(dir).server(id, MEMBERS), &mut config.security);
            for (path, here) in [
                (&mut set.ca, here.ca),
                (&mut set.certificate, here.certificate),
                (&mut set.key, here.key),
            ] {
                if !path.exists() {
                    *path = here;
                }
            }
        }
        Ok(Self { config, file })
    }

    pub(super) fn id(&self) -> MemberId {
        self.config.node.id
    }
}

pub(super) fn file(dir: &Path, id: u16) -> PathBuf {
    dir.join(format!("node{id}.toml"))
}

/// Returns every member's addresses, at fixed offsets from `base`.
fn ports(base: u16) -> [Listen; MEMBERS as usize] {
    let at = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    [1, 2, 3].map(|id| Listen {
        client: at(base + id),
        peer: at(base + 100 + id),
        metrics: at(base + 200 + id),
    })
}

/// Returns every member's addresses on free ports, and adds their reservations to `reserved`.
fn free_ports(reserved: &mut Vec<ReservedPort>) -> io::Result<Vec<Listen>> {
    let mut free = || {
        let port = ReservedPort::new()?;
        let address = port.address();
        reserved.push(port);
        io::Result::Ok(address)
    };
    (0..MEMBERS).map(|_| Ok(Listen { client: free()?, peer: free()?, metrics: free()? })).collect()
}

/// Renders the configuration file of one member.
fn text(id: u16, data_dir: &Path, listen: &Listen, all: &[Listen], etcd: bool) -> String {
    let etcd = if etcd { "etcd = true\n" } else { "" };
    let data_dir = toml::Value::from(data_dir.display().to_string());
    let Listen { client, peer, metrics } = listen;
    let members: String = (1..)
        .zip(all)
        .map(|(id, listen): (u16, _)| {
            let Listen { client, peer, .. } = listen;
            format!("  {{ id = {id}, peer = \"{peer}\", client = \"{client}\" }},\n")
        })
        .collect();
    format!(
        "# Coordinator {id} of a local cluster, written by `quorate dev`.\n\n\
         [node]\nid = {id}\ndata_dir = {data_dir}\n\n\
         [listen]\nclient = \"{client}\"\npeer = \"{peer}\"\nmetrics = \"{metrics}\"\n{etcd}\n\
         [cluster]\nname = \"dev\"\ninitial_members = [\n{members}]\n"
    )
}

/// Renders a member's `[security]` section.
fn security_text(security: &Security) -> String {
    let path = |path: &Path| toml::Value::from(path.display().to_string());
    let Security { ca, certificate, key, members, admin, .. } = security;
    let (ca, certificate, key) = (path(ca), path(certificate), path(key));
    format!(
        "\n[security]\nmode = \"tls\"\nca = {ca}\ncertificate = {certificate}\nkey = {key}\n\
         members = {members:?}\nadmin = {admin:?}\n"
    )
}

fn check_same_ports(dir: &Path, base_port: Option<u16>) -> Result<()> {
    let listen = Member::load(dir, 1)?.config.listen;
    match base_port {
        Some(base) if base == 0 || base + 1 != listen.client.port() => {
            Err(Failure::usage(format!(
                "the cluster in {} already has fixed ports; clients connect to {}",
                dir.display(),
                listen.client
            ))
            .hint("start it without --base-port")
            .into())
        }
        _ => Ok(()),
    }
}

fn check_free(listen: &Listen) -> Result<()> {
    for address in [listen.client, listen.peer, listen.metrics] {
        match TcpListener::bind(address) {
            Ok(_) => {}
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
                return Err(Failure::rejected(format!("address {address} is already in use"))
                    .hint("`quorate status` shows whether a cluster is running here")
                    .hint("choose other ports with --base-port 8100, or any free ports with --base-port 0")
                    .hint("a --dir keeps its ports: stop what uses them, or choose a new directory too")
                    .into());
            }
            Err(error) => return Err(error).with_context(|| format!("cannot listen on {address}")),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const TLS: Features = Features { tls: true, etcd: false };

    #[test]
    fn a_directory_keeps_whether_it_serves_etcds_api() {
        let (etcd, plain) = (Features { tls: false, etcd: true }, Features::default());
        let [with, without] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        Layout::open(Some(with.path()), Some(0), etcd).unwrap().close().unwrap();
        let layout = Layout::open(Some(with.path()), None, plain).unwrap();
        assert!(layout.members.iter().all(|member| member.config.etcd));
        Layout::open(Some(without.path()), Some(0), plain).unwrap().close().unwrap();
        let error = Layout::open(Some(without.path()), None, etcd).unwrap_err();
        assert!(error.to_string().ends_with("does not serve etcd's API"), "{error}");
    }

    #[test]
    fn a_directory_keeps_its_cluster() {
        let dir = tempfile::tempdir().unwrap();
        let first = Layout::open(Some(dir.path()), Some(0), Features::default()).unwrap();
        assert_eq!(first.members.len(), 3);
        assert!(!first.is_temporary());
        let endpoints = first.endpoints();
        first.close().unwrap();
        assert!(dir.path().join("node1.toml").exists());

        let second = Layout::open(Some(dir.path()), None, Features::default()).unwrap();
        assert_eq!(second.endpoints(), endpoints);
        for member in &second.members {
            assert!(member.config.node.data_dir.ends_with(format!("node{}", member.id())));
            assert_eq!(member.config.cluster.initial_members.len(), 3);
        }
        let error = Layout::open(Some(dir.path()), Some(0), Features::default()).unwrap_err();
        assert!(error.to_string().contains("already has fixed ports"), "{error}");
    }

    #[test]
    fn a_secured_cluster_keeps_its_certificates_wherever_its_directory_is() {
        let parent = tempfile::tempdir().unwrap();
        let [before, after] = ["before", "after"].map(|name| parent.path().join(name));
        Layout::open(Some(&before), Some(0), TLS).unwrap().close().unwrap();
        fs::rename(&before, &after).unwrap();
        for tls in [true, false] {
            let layout = Layout::open(Some(&after), None, Features { tls, ..TLS }).unwrap();
            assert!(layout.security().unwrap().is_secured());
            let server = layout.members[2].config.clone();
            assert!(server.security.certificate.ends_with("after/certificates/node3.pem"));
            layout.close().unwrap();
        }
        let plain = parent.path().join("plain");
        Layout::open(Some(&plain), Some(0), Features::default()).unwrap().close().unwrap();
        let error = Layout::open(Some(&plain), None, TLS).unwrap_err();
        assert!(error.to_string().ends_with("has no TLS"), "{error}");
    }

    #[test]
    fn a_temporary_directory_goes_at_the_end() {
        let layout = Layout::open(None, Some(0), Features::default()).unwrap();
        let dir = layout.dir.clone();
        assert!(dir.join("node3.toml").exists());
        layout.close().unwrap();
        assert!(!dir.exists());
    }

    #[test]
    fn a_port_in_use_is_a_clear_error() {
        let dir = tempfile::tempdir().unwrap();
        let layout = Layout::open(Some(dir.path()), Some(0), Features::default()).unwrap();
        let taken = layout.members[1].config.listen.peer;
        let _held = TcpListener::bind(taken).unwrap();
        let error = Layout::open(Some(dir.path()), None, Features::default()).unwrap_err();
        assert_eq!(error.to_string(), format!("address {taken} is already in use"));
    }
}
