//! Tilde expansion for configured paths, which no shell expands for us.

use std::path::{Path, PathBuf};

use super::{ConfigError, Problem};

/// Replaces a leading `~/` with `home`. Use `./~/data` for a directory literally named `~`.
pub(super) fn expand(field: &str, path: &Path, home: Option<&str>) -> Result<PathBuf, ConfigError> {
    let Ok(rest) = path.strip_prefix("~") else { return Ok(path.to_owned()) };
    match home.filter(|home| !home.is_empty()) {
        Some(home) => Ok(Path::new(home).join(rest)),
        None => {
            let rule = "must not begin with ~ where HOME is not set".to_owned();
            let (field, value) = (field.to_owned(), path.display().to_string());
            Err(ConfigError::Invalid(vec![Problem { field, rule, value }]))
        }
    }
}
