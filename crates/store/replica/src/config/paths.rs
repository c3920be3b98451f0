//! Resolves the paths of a configuration.
//!
//! A relative path in a file starts at that file's directory, so a coordinator finds its data from any working
//! directory. One from a flag or a variable starts at the working directory, as a shell's user expects.

use std::path::{Path, PathBuf};

use quorate_platform::path::PathReader;
use quorate_storage::internal::holds_member;

use super::{Config, ConfigError, Problem};

pub(super) const DATA_DIR: &str = "node.data_dir";

/// Resolves every path of `config`. `overridden` lists the fields whose values are not from the file.
pub(super) fn resolve(
    config: &mut Config,
    in_file: &PathReader,
    overridden: &[String],
) -> Result<(), ConfigError> {
    let outside_file = PathReader { base: PathBuf::new(), ..in_file.clone() };
    let mut paths = vec![
        (DATA_DIR, &mut config.node.data_dir),
        ("security.ca", &mut config.security.ca),
        ("security.certificate", &mut config.security.certificate),
        ("security.key", &mut config.security.key),
    ];
    for path in config.health.webhook_request.paths_mut() {
        paths.push(("health.webhook_request", path));
    }

    for (field, path) in paths {
        let is_overridden = overridden.iter().any(|name| name == field);
        *path = read(if is_overridden { &outside_file } else { in_file }, field, path)?;
    }
    Ok(())
}

pub(super) fn read(reader: &PathReader, field: &str, path: &Path) -> Result<PathBuf, ConfigError> {
    reader.read(path).map_err(|rule| invalid(field, path, rule.to_string()))
}

/// Fails if `written`, taken literally and from the working directory, is another directory than `resolved` and holds
/// a coordinator's data. Earlier releases kept the data there, and a start without it could found an empty cluster.
pub(super) fn check_no_data_is_left(written: &Path, resolved: &Path) -> Result<(), ConfigError> {
    let Ok(literal) = written.canonicalize() else { return Ok(()) };
    let is_same = resolved.canonicalize().is_ok_and(|resolved| resolved == literal);
    // A directory that this user cannot list has not been their data directory.
    if is_same || !holds_member(&literal).unwrap_or(false) {
        return Ok(());
    }

    let (resolved, literal) = (resolved.display(), literal.display());
    let rule = format!(
        "an absolute path: it means {resolved}, but there is a coordinator's data in {literal}. \
         Write the directory that you want, or move the data"
    );
    Err(invalid(DATA_DIR, written, rule))
}

pub(super) fn invalid(field: &str, path: &Path, rule: String) -> ConfigError {
    ConfigError::Invalid(vec![Problem {
        field: field.to_owned(),
        rule,
        value: format!("{path:?}"),
    }])
}
