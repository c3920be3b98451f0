//! Creates files and directories that only their owner can access. Existing ones keep their modes.

use std::{
    fs::{self, DirBuilder, File, OpenOptions},
    io,
    os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _},
    path::Path,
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
