//! `config`: files, without a cluster.

use std::{iter, path::Path};

use anyhow::Result;
use quorate_node::config::{Config, ConfigError, Security, ServerConfig};
use quorate_tls::{Certificates, TlsError};
use serde_json::json;

use super::Context;
use crate::{args::ConfigCommand, failure::Failure};

/// A complete file, in which everything is explained.
const DEFAULT: &str = include_str!("../../../../config/full.toml");

/// Runs a command on configuration files.
pub(super) fn run(context: &Context, command: ConfigCommand) -> Result<()> {
    match command {
        ConfigCommand::Check { files } => files.iter().try_for_each(|file| check(context, file)),
        ConfigCommand::Default => context.output.text(DEFAULT),
    }
}

/// Reads a coordinator's configuration, with the environment.
///
/// # Errors
/// A usage [`Failure`] that names the file.
pub(super) fn load(file: &Path) -> Result<ServerConfig, Failure> {
    ServerConfig::load(file).map_err(|error| match error {
        ConfigError::Read { .. } => Failure::usage(error.to_string()),
        _ => Failure::usage(format!("{}: {error}", file.display())),
    })
}

/// Reads a configuration for a command that needs `node.id`. `instead`: what to do with seeds.
///
/// # Errors
/// A usage [`Failure`] that names the file.
pub(super) fn load_with_id(file: &Path, instead: &str) -> Result<Config, Failure> {
    let server = load(file)?;
    if server.seeds.is_some() {
        let message = format!("{}: this command needs node.id, not cluster.seeds", file.display());
        return Err(Failure::usage(message).hint(instead));
    }
    Ok(server.config)
}

/// Checks them if they are on this machine.
fn check_certificates(security: &Security) -> Result<(), TlsError> {
    let Some(files) = security.files() else { return Ok(()) };
    let own = files.own.iter().flat_map(|(certificate, key)| [certificate, key]);
    if iter::once(&files.ca).chain(own).any(|file| !file.exists()) {
        return Ok(());
    }
    Certificates::open(files).map(drop)
}

fn check(context: &Context, file: &Path) -> Result<()> {
    let (name, server) = (file.display(), load(file)?);
    let config = &server.config;
    check_certificates(&server.security)
        .map_err(|why| Failure::usage(format!("{name}: security: {why}")))?;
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
