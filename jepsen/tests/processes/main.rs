//! Tests of the `quorate-jepsen` command.

mod check;
mod cleanup;
mod http;
mod partition;

use std::process::{Command, Stdio};

/// The exit code of a run that this machine cannot make.
const CANNOT_RUN: i32 = 3;

/// Makes a run with real coordinators. Returns its exit code and its output, unless the test is skipped.
#[expect(clippy::unwrap_used, reason = "a test that cannot set itself up fails")]
fn run(arguments: &[&str]) -> Option<(Option<i32>, String)> {
    let store = tempfile::tempdir().unwrap();
    let mut run = Command::new(env!("CARGO_BIN_EXE_quorate-jepsen"));
    run.env("QUORATE_BIN", quorate_tests::cluster::binary().unwrap());
    run.args(["run", "--store"]).arg(store.path().join("run")).args(arguments);
    let ran = run.stdin(Stdio::null()).output().unwrap();

    let output = String::from_utf8_lossy(&[ran.stdout, ran.stderr].concat()).into_owned();
    match ran.status.code() {
        Some(CANNOT_RUN) if output.contains("are not permitted here") => {
            quorate_skip::platform(output);
        }
        Some(CANNOT_RUN) => quorate_skip::dependency(output),
        code => return Some((code, output)),
    }
    None
}
