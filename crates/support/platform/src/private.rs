//! Creates files and directories that only their owner can access. Existing ones keep their modes.

use std::{
    env,
    fs::{self, DirBuilder, File, OpenOptions},
    io,
    os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
};

/// Like [`fs::create_dir`], with mode 0700.
///
/// # Errors
/// Same as [`fs::create_dir`].
pub fn create_dir(path: &Path) -> io::Result<()> {
    DirBuilder::new().mode(0o700).create(path)
}

/// Like [`fs::create_dir_all`], with mode 0700. Missing parents get the default mode, because other users'
/// directories may go there too.
///
/// # Errors
/// Same as [`fs::create_dir_all`].
pub fn create_dir_all(path: &Path) -> io::Result<()> {
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    // Strip a trailing `/.`, which mkdir rejects.
    DirBuilder::new().recursive(true).mode(0o700).create(path.components().as_path())
}

/// Returns this user's directory for files that matter only until a reboot, and creates it: `QUORATE_RUN_DIR`, or one
/// in `XDG_RUNTIME_DIR` or the temporary directory. Returns `None` if `QUORATE_RUN_DIR` is empty.
///
/// # Errors
/// Fails if it cannot be created, or if other users can write to it.
pub fn run_dir() -> io::Result<Option<PathBuf>> {
    let user = rustix::process::geteuid().as_raw();
    let dir = match env::var_os("QUORATE_RUN_DIR") {
        Some(dir) if dir.is_empty() => return Ok(None),
        Some(dir) => PathBuf::from(dir),
        None => {
            let runtime =
                env::var_os("XDG_RUNTIME_DIR").map(PathBuf::from).filter(|it| it.is_dir());
            runtime.unwrap_or_else(env::temp_dir).join(format!("quorate-{user}"))
        }
    };
    let named =
        |error: io::Error| io::Error::new(error.kind(), format!("{}: {error}", dir.display()));
    let found = create_dir_all(&dir).and_then(|()| fs::symlink_metadata(&dir)).map_err(named)?;
    match found.is_dir() && found.uid() == user && found.mode() & 0o022 == 0 {
        true => Ok(Some(dir)),
        false => Err(named(io::Error::other("not a directory that only this user can write to"))),
    }
}

/// Like [`File::create`], with mode 0600.
///
/// # Errors
/// Same as [`File::create`].
pub fn create_file(path: &Path) -> io::Result<File> {
    options().truncate(true).open(path)
}

/// Returns options that open a file for writing, and create it with mode 0600 if it is missing.
#[must_use]
pub fn options() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(false).mode(0o600);
    options
}
