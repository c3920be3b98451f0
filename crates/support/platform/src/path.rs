//! The one reader for paths in configuration files, which no shell expands for us.
//!
//! Invariant: a path that only a shell would understand is expanded or refused. It never names a folder `~` or `${HOME}`.

use std::{
    env, fmt, io,
    path::{self, Path, PathBuf},
};

/// Reads the paths of one file.
#[derive(Debug, Clone, Default)]
pub struct PathReader {
    /// What a leading `~` stands for.
    pub home: Option<PathBuf>,
    /// Where relative paths start. If it is empty, they stay relative to the working directory.
    pub base: PathBuf,
}

/// Why a path is refused. Displays as a rule that follows "must be".
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PathError {
    /// It has `$NAME` or `${NAME}`.
    Variable,
    /// It begins with `~NAME`.
    HomeOfUser,
    /// It begins with `~`, and the home directory is unknown.
    NoHome,
}

/// Returns the directory of a configuration file. It is empty for a pipe or an inherited descriptor, which have none.
///
/// Does not follow a symbolic link to the file: the target's directory may change with each deploy.
///
/// # Errors
/// Fails if the working directory is needed and unknown.
pub fn directory_of(file: &Path) -> io::Result<PathBuf> {
    let file = path::absolute(file)?;
    let is_descriptor = ["/dev/stdin", "/dev/fd", "/proc"].iter().any(|dir| file.starts_with(dir));
    let directory = file.parent().filter(|_| file.is_file() && !is_descriptor);
    Ok(directory.map(Path::to_owned).unwrap_or_default())
}

impl PathReader {
    /// Returns a reader with the home directory of this process.
    #[must_use]
    pub fn new(base: impl Into<PathBuf>) -> Self {
        Self { home: env::var_os("HOME").map(PathBuf::from), base: base.into() }
    }

    /// Returns the path that `written` means. An empty path, which stands for an unset option, stays empty.
    /// `./~` names a folder `~`.
    ///
    /// # Errors
    /// Fails if the path uses a shell's syntax other than a leading `~/`.
    pub fn read(&self, written: &Path) -> Result<PathBuf, PathError> {
        let text = written.to_string_lossy();
        if text.is_empty() {
            return Ok(PathBuf::new());
        }
        if has_variable(&text) {
            return Err(PathError::Variable);
        }

        if let Ok(rest) = written.strip_prefix("~") {
            let home = self.home.as_ref().filter(|home| !home.as_os_str().is_empty());
            Ok(home.ok_or(PathError::NoHome)?.join(rest))
        } else if text.starts_with('~') {
            Err(PathError::HomeOfUser)
        } else {
            Ok(self.base.join(written))
        }
    }
}

impl fmt::Display for PathError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Variable => "a path without variables; ~/ stands for the home directory",
            Self::HomeOfUser => "a path without ~NAME; only ~/ is expanded",
            Self::NoHome => "a path without ~, because HOME is not set",
        })
    }
}

impl std::error::Error for PathError {}

fn has_variable(text: &str) -> bool {
    let begins_name = |next: char| next.is_ascii_alphabetic() || matches!(next, '_' | '{' | '(');
    text.split('$').skip(1).any(|rest| rest.starts_with(begins_name))
}

#[test]
fn a_path_is_expanded_resolved_or_refused() {
    let reader = PathReader { home: Some("/home/ada".into()), base: "/etc/quorate".into() };
    for (written, expected) in [
        ("", Ok("")),
        ("/data", Ok("/data")),
        ("data", Ok("/etc/quorate/data")),
        ("~", Ok("/home/ada")),
        ("~/data", Ok("/home/ada/data")),
        ("./~/data", Ok("/etc/quorate/~/data")),
        ("/mnt/c$/data~", Ok("/mnt/c$/data~")),
        ("~bob/data", Err(PathError::HomeOfUser)),
        ("${HOME}/data", Err(PathError::Variable)),
        ("$HOME/data", Err(PathError::Variable)),
        ("/data/node-$(POD_NAME)", Err(PathError::Variable)),
    ] {
        assert_eq!(reader.read(written.as_ref()), expected.map(PathBuf::from), "{written}");
    }
    assert_eq!(PathReader::default().read("~/data".as_ref()), Err(PathError::NoHome));
}
