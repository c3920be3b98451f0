//! `config`: validates configuration files and prints a sample, without contacting a cluster.

use std::path::Path;

use anyhow::Result;
use quorate_node::{
    config::{Config, ConfigError},
    internal::{open_certificates, why_unusable},
};
use quorate_tls::internal::Members;
use serde_json::json;

use super::Context;
use crate::{args::ConfigCommand, failure::Failure, output::note};

/// The complete, commented sample configuration.
const DEFAULT: &str = include_str!("../../samples/full.toml");

/// What three machines need. Everything else has a default.
const MINIMAL: &str = r#"# The same file on all three machines.
node.data_dir = "/var/lib/quorate"
listen.client = "[::]:7101"
listen.peer = "[::]:7201"
# The web UI, metrics and health checks.
listen.metrics = "[::]:7301"
# The three machines, each with the port of listen.peer.
cluster.seeds = ["10.0.0.1:7201", "10.0.0.2:7201", "10.0.0.3:7201"]
# `quorate certificate init --coordinators HOST,HOST,HOST` creates these files. Put them next to this one.
security.mode = "tls"
security.ca = "ca.pem"
security.certificate = "coordinator.pem"
security.key = "coordinator.key"
security.members = ["coordinator"]
security.admin = "admin"
"#;

/// Runs a `config` subcommand.
pub(super) fn run(context: &Context, command: ConfigCommand) -> Result<()> {
    match command {
        ConfigCommand::Check { files } => {
            let mut checked = Vec::new();
            let mut servers = Vec::new();
            for file in &files {
                servers.push((file.as_path(), check(context, file, &mut checked)?));
            }
            warn_of_client_seeds(&servers);
            Ok(check_ids(&servers)?)
        }
        ConfigCommand::Default { minimal: true } => context.output.text(MINIMAL),
        ConfigCommand::Default { minimal: false } => context.output.text(DEFAULT),
    }
}

/// Loads a coordinator's configuration, with overrides from the environment and from `--data-dir`.
///
/// # Errors
/// Fails with a usage [`Failure`] that names the file.
pub(super) fn load(file: &Path, data_dir: Option<&Path>) -> Result<Config, Failure> {
    let server = Config::load_with_data_dir(file, data_dir).map_err(|error| match error {
        ConfigError::Read { .. } => Failure::usage(error.to_string()),
        _ => Failure::usage(format!("{}: {error}", file.display())),
    })?;
    for (check, action) in &server.health.actions {
        if let Some(why) = why_unusable(check, action) {
            return Err(Failure::usage(format!(
                "{}: health.actions.{check}: {why}",
                file.display()
            )));
        }
    }
    Ok(server)
}

/// Returns a file that `[security]` needs and that is not on this machine.
pub(super) fn missing_certificate(server: &Config) -> Option<&Path> {
    let security = &server.security;
    security.files()?;
    let files = [&security.ca, &security.certificate, &security.key];
    files.into_iter().find(|file| !file.exists()).map(|file| file.as_path())
}

/// A file whose certificates were checked.
struct Checked {
    name: String,
    server: Config,
    members: Members,
}

/// Checks the certificates if they are on this machine, also against the files of the same cluster in `checked`.
fn check_certificates(name: &str, server: &Config, checked: &mut Vec<Checked>) -> Result<()> {
    if let Some(missing) = missing_certificate(server) {
        note(&format!(
            "warning: {name}: certificates not checked: {} does not exist",
            missing.display()
        ));
        return Ok(());
    }
    let opened = open_certificates(server);
    let opened = opened.map_err(|why| Failure::usage(format!("{name}: security: {why}")))?;
    let Some((members, warnings)) = opened else { return Ok(()) };
    for warning in warnings {
        note(&format!("warning: {name}: {warning}"));
    }
    let this = Checked { name: name.to_owned(), server: server.clone(), members };
    for other in checked.iter().filter(|other| are_peers(&other.server, server)) {
        for (one, other) in [(&this, other), (other, &this)] {
            one.members.accepts(&other.members).map_err(|why| {
                Failure::usage(format!("{} would refuse {}: {why}", one.name, other.name))
            })?;
        }
    }
    checked.push(this);
    Ok(())
}

/// Whether two files are for different members of one cluster.
fn are_peers(one: &Config, other: &Config) -> bool {
    let has_seeds = one.seeds.as_ref().is_some_and(|seeds| seeds.addresses.len() > 1);
    (&one.cluster, &one.seeds) == (&other.cluster, &other.seeds)
        && (has_seeds || one.node.id != other.node.id)
}

fn check(context: &Context, file: &Path, checked: &mut Vec<Checked>) -> Result<Config> {
    let (name, config) = (file.display(), load(file, None)?);
    check_certificates(&name.to_string(), &config, checked)?;
    let (member, cluster) = (config.node.id, &config.cluster.name);
    let mut row = json!({
        "file": name.to_string(), "member_id": member.get(), "cluster": cluster.to_string(),
    });
    let whom = match &config.seeds {
        Some(seeds) => {
            (row["member_id"], row["seeds"]) = (json!(null), json!(seeds.addresses));
            format!(
                "any coordinator of cluster {cluster}, with seeds [{}]",
                seeds.addresses.join(", ")
            )
        }
        None => format!("coordinator {member} of cluster {cluster}"),
    };
    let line = format!("{name}: valid, for {whom}");
    context.output.one(&line, &row)?;
    Ok(config)
}

/// Warns of seeds with the port for clients.
fn warn_of_client_seeds(servers: &[(&Path, Config)]) {
    let listens = || servers.iter().map(|(_, server)| &server.listen);
    let is_for_clients = |seed: &&String| {
        let port = seed.rsplit(':').next().and_then(|port| port.parse().ok());
        listens().any(|listen| Some(listen.client.port()) == port)
            && listens().all(|listen| Some(listen.peer.port()) != port)
    };
    for (file, server) in servers {
        let mut seeds = server.seeds.iter().flat_map(|seeds| &seeds.addresses);
        if let Some(seed) = seeds.find(is_for_clients) {
            note(&format!(
                "warning: {}: the seed {seed} has the port of listen.client; seeds need the port of listen.peer",
                file.display()
            ));
        }
    }
}

/// Finds two files of one cluster with the same id. They may also be two versions of one member's file, so that is an error
/// only if they listen at different addresses, or if there is one file for each initial member.
fn check_ids(servers: &[(&Path, Config)]) -> Result<(), Failure> {
    for (index, (file, config)) in servers.iter().enumerate() {
        let is_of_cluster = |other: &Config| other.cluster == config.cluster;
        let same = servers[..index].iter().find(|(other_file, other)| {
            other_file != file && is_of_cluster(other) && other.node.id == config.node.id
        });
        let Some((other_file, other)) = same.filter(|_| config.seeds.is_none()) else { continue };

        let message = format!(
            "{} and {} both have node.id = {}",
            other_file.display(),
            file.display(),
            config.node.id
        );
        let files = servers.iter().filter(|(_, other)| is_of_cluster(other)).count();
        if other.listen.peer != config.listen.peer || files == config.cluster.initial_members.len()
        {
            return Err(Failure::usage(message).hint("give each coordinator its own id"));
        }
        note(&format!("warning: {message}"));
    }
    Ok(())
}
