//! Configuration values that must not be logged: inline, from a file, or from the environment.

use std::{
    env, fmt,
    fs::File,
    io::Read as _,
    path::{Path, PathBuf},
};

use serde::Deserialize;

use crate::OptionsError;

const FILE_BYTES_MAX: u64 = 64 << 10;

/// A value written as `"text"`, `{ file = "PATH" }` or `{ env = "NAME" }`.
#[derive(Clone, PartialEq, Eq, Deserialize)]
#[serde(transparent)]
pub struct Secret(Source);

#[derive(Clone, PartialEq, Eq, Deserialize)]
#[serde(untagged, deny_unknown_fields)]
#[serde(expecting = "expected a string, or a table with either `file` or `env`")]
enum Source {
    Inline(String),
    File { file: PathBuf },
    Environment { env: String },
}

impl Secret {
    /// Returns the current value. Strips trailing line breaks from a file or variable. Blocks while
    /// it reads a file.
    ///
    /// # Errors
    /// Fails if the file or variable is missing, empty or not text, or if the file is too large.
    pub fn read(&self) -> Result<String, OptionsError> {
        let (place, text) = match &self.0 {
            Source::Inline(text) => return Ok(text.clone()),
            Source::Environment { env } => {
                let text = env::var(env).map_err(|_| "not set, or not UTF-8".to_owned());
                (format!("environment variable {env}"), text)
            }
            Source::File { file } => (file.display().to_string(), read_file(file)),
        };
        let error = |why: &str| OptionsError(format!("{place}: {why}"));
        let text = text.map_err(|why| error(&why))?;
        match text.trim_end_matches(['\r', '\n']) {
            "" => Err(error("empty")),
            value => Ok(value.to_owned()),
        }
    }

    /// Returns the path of the file that holds the value, so that the caller can resolve it.
    pub fn path_mut(&mut self) -> Option<&mut PathBuf> {
        match &mut self.0 {
            Source::File { file } => Some(file),
            Source::Inline(_) | Source::Environment { .. } => None,
        }
    }

    pub(crate) fn is_file(&self) -> bool {
        matches!(self.0, Source::File { .. })
    }
}

fn read_file(path: &Path) -> Result<String, String> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|it| it.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes));
    if read.map_err(|error| error.to_string())? as u64 > FILE_BYTES_MAX {
        return Err("larger than 64 KiB".to_owned());
    }

    let (text, _, is_malformed) = encoding_rs::UTF_8.decode(&bytes);
    if is_malformed { Err("not UTF-8".to_owned()) } else { Ok(text.into_owned()) }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("<redacted>")
    }
}
