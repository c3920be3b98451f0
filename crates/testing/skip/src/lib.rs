//! Reports tests that cannot run. Internal to the test suite, and only ever a dev-dependency.
//!
//! The script `tests/skip` records each skip and decides whether it is allowed, so that Rust, Python
//! and shell tests follow one policy. Every function here panics if the skip is not allowed.

use std::{env, fmt::Display, panic::Location, path::PathBuf, process::Command, thread};

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../tests/skip");

/// Reports a missing program, library or build flag. Fails the test under CI.
#[track_caller]
pub fn dependency(reason: impl Display) {
    report("dependency", &reason);
}

/// Reports that the kernel or missing privileges prevent the test. Allowed under CI.
#[track_caller]
pub fn platform(reason: impl Display) {
    report("platform", &reason);
}

/// Whether any of these programs is missing from `PATH`, which is reported as a [`dependency`].
#[must_use]
#[track_caller]
pub fn missing_programs(programs: &[&str]) -> bool {
    let path = env::var_os("PATH").unwrap_or_default();
    let installed = |name: &str| env::split_paths(&path).any(|dir| dir.join(name).is_file());
    let missing: Vec<_> = programs.iter().copied().filter(|name| !installed(name)).collect();
    if !missing.is_empty() {
        dependency(format!("{} not found in PATH (see .ci/install-tools)", missing.join(", ")));
    }
    !missing.is_empty()
}

/// The directory of an optional data set, named by an environment variable. An unset variable is
/// reported as a skip, which CI allows. One that names no directory fails the test.
#[must_use]
#[track_caller]
pub fn data_dir(variable: &str) -> Option<PathBuf> {
    let Some(dir) = env::var_os(variable).filter(|dir| !dir.is_empty()).map(PathBuf::from) else {
        report("data", &format!("{variable} is not set"));
        return None;
    };
    assert!(dir.is_dir(), "{variable}: {} is not a directory; use an absolute path", dir.display());
    Some(dir)
}

#[track_caller]
fn report(kind: &str, reason: &dyn Display) {
    // The test harness names each thread after its test.
    let test = format!("{} {}", Location::caller().file(), thread::current().name().unwrap_or(""));
    // The script inherits stderr, so `cargo test` does not capture its message.
    let status = Command::new(SCRIPT).args([kind, &test, &reason.to_string()]).status();
    assert!(status.expect("tests/skip is executable").success(), "cannot skip: {reason}");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_skip_is_listed_and_ci_rejects_missing_dependencies() {
        for (ci, kind, allowed) in [
            ("", "dependency", true),
            ("false", "dependency", true),
            ("true", "dependency", false),
            ("true", "platform", true),
            ("true", "data", true),
        ] {
            let log = tempfile::NamedTempFile::new().unwrap();
            let run = |arguments: &[&str]| {
                let mut script = Command::new(SCRIPT);
                script.args(arguments).env("CI", ci).env("QUORATE_SKIPS", log.path());
                script.output().unwrap()
            };
            assert_eq!(run(&["typo", "a test", "why"]).status.code(), Some(2));
            assert_eq!(run(&["--list"]).stdout, b"no test was skipped\n");
            assert_eq!(run(&[kind, "a test", "two\nlines"]).status.success(), allowed, "{kind}");
            let list = run(&["--list"]);
            assert_eq!(list.status.success(), allowed, "{kind}");
            assert!(list.stdout.ends_with(format!("({kind}): a test: two lines\n").as_bytes()));
        }
    }
}
