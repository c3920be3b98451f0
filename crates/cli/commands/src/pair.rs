//! The files of a certificate and its key.

use std::{
    fs::{self, File, OpenOptions, Permissions},
    io::{self, Write as _},
    os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown},
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};
use quorate_tls::Issued;

/// The paths of a certificate and its private key.
pub(crate) struct Pair {
    /// The certificate.
    pub(crate) certificate: PathBuf,
    /// Its key.
    pub(crate) key: PathBuf,
}

impl Pair {
    /// Returns the paths `NAME.pem` and `NAME.key` in `dir`.
    pub(crate) fn of(dir: &Path, name: &str) -> Self {
        Self { certificate: dir.join(format!("{name}.pem")), key: dir.join(format!("{name}.key")) }
    }

    /// Writes both under temporary names, then renames them. A new key is private to its owner.
    ///
    /// # Errors
    /// Fails if the files cannot be written.
    pub(crate) fn write(&self, made: &Issued) -> Result<()> {
        let files = [(&self.key, &made.key, 0o600), (&self.certificate, &made.certificate, 0o644)];
        let staged = |file: &Path| PathBuf::from(format!("{}.new", file.display()));
        let written = files.iter().try_for_each(|(file, text, mode)| {
            stage(file, &staged(file), text, *mode).with_context(|| file.display().to_string())
        });
        let renamed = written.and_then(|()| {
            files.iter().try_for_each(|(file, ..)| {
                fs::rename(staged(file), file).with_context(|| file.display().to_string())
            })
        });
        if renamed.is_err() {
            for (file, ..) in files {
                drop(fs::remove_file(staged(file)));
            }
        }
        renamed?;
        let dir = self.key.parent().filter(|dir| !dir.as_os_str().is_empty());
        Ok(File::open(dir.unwrap_or(Path::new(".")))?.sync_all()?)
    }
}

/// Writes the replacement of `file`. It keeps the owner and the group's access, so that a service can still read it.
fn stage(file: &Path, staged: &Path, text: &str, mode: u32) -> io::Result<()> {
    drop(fs::remove_file(staged));
    let mut new = OpenOptions::new().write(true).create_new(true).mode(mode).open(staged)?;
    // Only root may change a file's owner, so a failure is tolerated.
    if let Ok(old) = fs::metadata(file)
        && fchown(&new, Some(old.uid()), Some(old.gid())).is_ok()
    {
        new.set_permissions(Permissions::from_mode(mode | (old.mode() & 0o040)))?;
    }
    new.write_all(text.as_bytes())?;
    new.sync_all()
}
