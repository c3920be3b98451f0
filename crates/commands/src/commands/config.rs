//! `config`: validates configuration files and prints a sample, without contacting a cluster.

use std::{iter, path::Path};

use anyhow::Result;
use quorate_node::{
    config::{ConfigError, ServerConfig},
    internal::{open_certificates, why_unusable},
};
use quorate_tls::internal::Members;
use serde_json::json;

use super::Context;
use crate::{args::ConfigCommand, failure::Failure, output::note};

/// The complete, commented sample configuration.
const DEFAULT: &str = include_str!("../../samples/full.toml");

/// Runs a `config` subcommand.
pub(super) fn run(context: &Context, command: ConfigCommand) -> Result<()> {
    match command {
        ConfigCommand::Check { files } => {
            let mut checked = Vec::new();
            files.iter().try_for_each(|file| check(context, file, &mut checked))
        }
        ConfigCommand::Default => context.output.text(DEFAULT),
    }
}

/// Loads a coordinator's configuration, with overrides from the environment.
///
/// # Errors
/// Fails with a usage [`Failure`] that names the file.
pub(super) fn load(file: &Path) -> Result<ServerConfig, Failure> {
    let server = ServerConfig::load(file).map_err(|error| match error {
        ConfigError::Read { .. } => Failure::usage(error.to_string()),
        _ => Failure::usage(format!("{}: {error}", file.display())),
    })?;
    for (check, action) in &server.health_actions {
        if let Some(why) = why_unusable(check, action) {
            return Err(Failure::usage(format!(
                "{}: health.actions.{check}: {why}",
                file.display()
            )));
        }
    }
    Ok(server)
}

/// Loads a configuration for a command that needs `node.id`. `instead` is the hint to show if the
/// file uses seeds.
///
/// # Errors
/// Fails with a usage [`Failure`] that names the file.
pub(super) fn load_with_id(file: &Path, instead: &str) -> Result<ServerConfig, Failure> {
    let server = load(file)?;
    if server.seeds.is_some() {
        let message = format!("{}: this command needs node.id, not cluster.seeds", file.display());
        return Err(Failure::usage(message).hint(instead));
    }
    Ok(server)
}

/// A file whose certificates were checked.
struct Checked {
    name: String,
    server: ServerConfig,
    members: Members,
}

/// Checks the certificates if they are on this machine, also against the files of the same cluster in `checked`.
fn check_certificates(name: &str, server: &ServerConfig, checked: &mut Vec<Checked>) -> Result<()> {
    let Some(files) = server.security.files() else { return Ok(()) };
    let own = files.own.iter().flat_map(|(certificate, key)| [certificate, key]);
    if let Some(missing) = iter::once(&files.ca).chain(own).find(|file| !file.exists()) {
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
fn are_peers(one: &ServerConfig, other: &ServerConfig) -> bool {
    let has_seeds = one.seeds.as_ref().is_some_and(|seeds| seeds.addresses.len() > 1);
    (&one.config.cluster, &one.seeds) == (&other.config.cluster, &other.seeds)
        && (has_seeds || one.config.node.id != other.config.node.id)
}

fn check(context: &Context, file: &Path, checked: &mut Vec<Checked>) -> Result<()> {
    let (name, server) = (file.display(), load(file)?);
    let config = &server.config;
    check_certificates(&name.to_string(), &server, checked)?;
    let (member, cluster) = (config.node.id, &config.cluster.name);
    let mut row = json!({
        "file": name.to_string(), "member_id": member.get(), "cluster": cluster.to_string(),
    });
    let whom = match &server.seeds {
        Some(seeds) => {
            (row["member_id"], row["seeds"]) = (json!(null), json!(seeds.addresses));
            format!("any member of cluster {cluster}, with seeds [{}]", seeds.addresses.join(", "))
        }
        None => format!("member {member} of cluster {cluster}"),
    };
    let line = format!("{name}: valid, for {whom}");
    context.output.one(&line, &row)
}
