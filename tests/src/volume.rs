//! A small file system in a mount namespace of its own, for a disk that gets full.
//!
//! Needs `unshare`, `nsenter` and `mount`, and either root or user namespaces: where it cannot be
//! had, [`Volume::mount`] says why, and the test is to be skipped with that. ext4 also needs root
//! and a loop device.

use std::{
    fs::File,
    io::{BufRead, BufReader, ErrorKind, Write},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use anyhow::{Context, Result, ensure};

/// Mounts, says so, and keeps the namespace until its standard input ends.
const KEEPER: &str = "mount -t tmpfs -o size=$1 tmpfs \"$0\" && echo mounted && exec cat";
/// The same with an ext4 image. The loop device is released with the namespace.
const EXT4_KEEPER: &str = "truncate -s $1 \"$0.img\" && PATH=$PATH:/usr/sbin:/sbin mkfs.ext4 -q \"$0.img\" \
    && mount -o loop \"$0.img\" \"$0\" && echo mounted && exec cat";

/// See the module. It is gone, with what is on it, when it is dropped.
#[derive(Debug)]
pub struct Volume {
    path: PathBuf,
    keeper: Child,
    user_namespace: bool,
}

impl Volume {
    /// Mounts a file system of this size (as `tmpfs` takes it: `16m`) on a folder, which is made.
    /// Only processes started by [`Volume::entering`] see it.
    ///
    /// # Errors
    /// Why there can be none here.
    pub fn mount(path: &Path, size: &str) -> Result<Self> {
        Self::keep(KEEPER, path, size)
    }

    /// As [`Volume::mount`], with ext4 in the file `PATH.img`.
    ///
    /// # Errors
    /// Why there can be none here.
    pub fn mount_ext4(path: &Path, size: &str) -> Result<Self> {
        Self::keep(EXT4_KEEPER, path, size)
    }

    fn keep(script: &str, path: &Path, size: &str) -> Result<Self> {
        std::fs::create_dir_all(path)?;
        let user_namespace = !rustix::process::geteuid().is_root();
        let mut command = Command::new("unshare");
        command.args(if user_namespace { &["-Urm"][..] } else { &["-m"] });
        command.args(["sh", "-c", script]).arg(path).arg(size);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        let keeper = command.spawn().context("unshare")?;
        let mut volume = Self { path: path.to_path_buf(), keeper, user_namespace };
        let said = volume.keeper.stdout.take().context("it is piped")?;
        let mut line = String::new();
        BufReader::new(said).read_line(&mut line)?;
        ensure!(line == "mounted\n", "unshare and mount are not permitted, or not there");
        Ok(volume)
    }

    /// The command that becomes the one after it, where the file system is seen.
    #[must_use]
    pub fn entering(&self) -> Vec<String> {
        let mut command = vec!["nsenter".to_owned(), "-m".into()];
        if self.user_namespace {
            command.extend(["-U".into(), "--preserve-credentials".into()]);
        }
        command.extend(["-t".into(), self.keeper.id().to_string(), "--".into()]);
        command
    }

    /// The path at which this process sees it.
    #[must_use]
    pub fn root(&self) -> PathBuf {
        format!("/proc/{}/root{}", self.keeper.id(), self.path.display()).into()
    }

    /// Takes all free space with a file, as another program would, and returns the file's path.
    ///
    /// # Errors
    /// When a write fails for another reason than the full disk.
    pub fn fill(&self) -> Result<PathBuf> {
        let path = self.root().join("foreign");
        let mut file = File::options().create(true).append(true).open(&path)?;
        loop {
            match file.write_all(&[1; 1 << 14]) {
                Err(error) if error.kind() == ErrorKind::StorageFull => return Ok(path),
                written => written?,
            }
        }
    }

    /// The free space, in bytes.
    ///
    /// # Errors
    /// When it is gone.
    pub fn free_bytes(&self) -> Result<u64> {
        let space = rustix::fs::statvfs(self.root())?;
        Ok(space.f_bavail * space.f_frsize)
    }

    /// Resizes a `tmpfs`.
    ///
    /// # Errors
    /// When it cannot be done.
    pub fn resize(&self, size: &str) -> Result<()> {
        let entering = self.entering();
        let mut command = Command::new(&entering[0]);
        // Without a source, `mount` repeats the old options, whose uid does not exist in a user namespace.
        let options = format!("remount,size={size}");
        command.args(&entering[1..]).args(["mount", "-t", "tmpfs", "-o", &options, "tmpfs"]);
        let done = command.arg(&self.path).status().context("nsenter")?;
        ensure!(done.success(), "{} cannot be resized: {done}", self.path.display());
        Ok(())
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        // Nothing can be done about a child that has ended already.
        let _ = self.keeper.kill();
        let _ = self.keeper.wait();
    }
}
