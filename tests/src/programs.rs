//! Finds the `quorate` command, and makes sure that it is current.
//!
//! Cargo builds only the binaries of the package under test, so one of another package may be stale.

use std::{
    env,
    path::{Path, PathBuf},
    process::Command,
    sync::OnceLock,
};

use anyhow::{Context as _, Result, anyhow, ensure};

/// The binaries of other packages that tests run.
const PROGRAMS: [&str; 3] = ["quorate", "example_carts", "example_limiter"];
/// What Cargo sets for a test. Build scripts watch some of these, and would run again.
const TEST_VARIABLES: [&str; 3] = ["CARGO_MANIFEST_", "CARGO_PKG_", "OUT_DIR"];

/// Returns `QUORATE_BIN`, or the binary beside this program. Under Cargo, it builds that first.
///
/// # Errors
/// Fails if the binary is missing, or does not build.
pub fn binary() -> Result<PathBuf> {
    static BUILD: OnceLock<Result<()>> = OnceLock::new();

    if let Some(path) = env::var_os("QUORATE_BIN").map(PathBuf::from) {
        ensure!(path.is_file(), "QUORATE_BIN names no file: {}", path.display());
        return Ok(path);
    }

    let this = env::current_exe()?;
    // Cargo keeps a binary in the folder of its profile, and a test in `build/PACKAGE/HASH/out` below that.
    let is_test = this.ancestors().nth(4).is_some_and(|folder| folder.ends_with("build"))
        && this.parent().is_some_and(|folder| folder.ends_with("out"));
    let output = this.ancestors().nth(if is_test { 5 } else { 1 });
    let output = output.context("this program is in no folder")?;
    BUILD.get_or_init(|| build(output)).as_ref().map_err(|error| anyhow!("{error:#}"))?;

    let path = output.join("quorate");
    ensure!(path.is_file(), "there is no {}: build it, or set QUORATE_BIN", path.display());
    Ok(path)
}

/// Builds the programs into `output`, the folder of a profile, if Cargo has started this process.
fn build(output: &Path) -> Result<()> {
    let Some(cargo) = env::var_os("CARGO") else { return Ok(()) };
    let (target, profile) =
        output.parent().zip(output.file_name()).context("no target directory")?;

    let mut command = Command::new(cargo);
    command.args(["build", "--quiet", "--workspace", "--target-dir"]).arg(target);
    command.args(PROGRAMS.map(|name| format!("--bin={name}")));
    if profile != "debug" {
        command.arg("--profile").arg(profile);
    }
    for (name, _) in env::vars_os() {
        if TEST_VARIABLES.iter().any(|start| name.to_string_lossy().starts_with(start)) {
            command.env_remove(name);
        }
    }

    ensure!(command.status()?.success(), "cannot build {}", PROGRAMS.join(", "));
    Ok(())
}
