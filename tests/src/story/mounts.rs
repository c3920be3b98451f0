//! Data directories as production has them: mount points with an unreadable `lost+found`, below a read-only parent.
//!
//! Each command gets bind mounts in a mount namespace of its own, and then drops all capabilities, so that modes bind root too.

use std::{
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::Result;

/// Mounts every directory in `$0` on itself, and becomes the command in `$@`.
const ENTER: &str = "for dir in \"$0\"/*; do mount --bind \"$dir\" \"$dir\" || exit; done; \
                     exec setpriv --bounding-set=-all --inh-caps=-all \"$@\"";

/// The data directories `1` to `4` below one parent.
#[derive(Debug)]
pub struct MountPoints {
    parent: PathBuf,
    is_isolated: bool,
}

impl MountPoints {
    /// Creates them. If this machine cannot mount or drop capabilities, it calls `skip` with the reason, and commands see
    /// ordinary directories.
    ///
    /// # Errors
    /// When they cannot be created.
    pub fn create(parent: &Path, skip: impl FnOnce(&'static str)) -> Result<Self> {
        let mut mounts = Self { parent: parent.to_owned(), is_isolated: true };
        for dir in mounts.lost_and_found() {
            fs::create_dir_all(&dir)?;
            fs::set_permissions(dir, Permissions::from_mode(0o000))?;
        }
        fs::set_permissions(parent, Permissions::from_mode(0o555))?;
        let tried = mounts.command(Path::new("true")).stderr(Stdio::null()).status();
        mounts.is_isolated = tried.is_ok_and(|status| status.success());
        if !mounts.is_isolated {
            skip("data directories are not mount points: needs unshare, mount and setpriv");
        }
        Ok(mounts)
    }

    /// A program that sees the mount points and has no privileges. It keeps the process id.
    #[must_use]
    pub fn command(&self, program: &Path) -> Command {
        if !self.is_isolated {
            return Command::new(program);
        }
        let mut command = Command::new("unshare");
        command.arg(if rustix::process::geteuid().is_root() { "-m" } else { "-Urm" });
        command.args(["sh", "-c", ENTER]).arg(&self.parent).arg(program);
        command
    }

    fn lost_and_found(&self) -> Vec<PathBuf> {
        (1..=4).map(|number| self.parent.join(format!("{number}/lost+found"))).collect()
    }
}

impl Drop for MountPoints {
    fn drop(&mut self) {
        for dir in self.lost_and_found().iter().chain([&self.parent]) {
            // At worst a temporary directory stays.
            let _ = fs::set_permissions(dir, Permissions::from_mode(0o700));
        }
    }
}
