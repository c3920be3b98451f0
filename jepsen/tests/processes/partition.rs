//! A short partition test of real coordinators, as in docs/start/faults.md.

use std::process::{Command, Stdio};

/// The exit code of a run that this machine cannot make.
const CANNOT_RUN: i32 = 3;

#[test]
#[ignore = "needs a minimum of progress, so it runs alone: see tests/smoke.txt"]
fn a_register_is_linearizable_under_network_partitions() {
    let store = tempfile::tempdir().unwrap();
    let mut run = Command::new(env!("CARGO_BIN_EXE_quorate-jepsen"));
    run.args("run --workload register --nemesis partition --time 30 --nodes 3 --seed 1".split(' '));
    let ran =
        run.arg("--store").arg(store.path().join("run")).stdin(Stdio::null()).output().unwrap();
    let [verdict, log] =
        [&ran.stdout, &ran.stderr].map(|it| String::from_utf8_lossy(it).into_owned());
    match ran.status.code() {
        Some(CANNOT_RUN) if log.contains("are not permitted here") => quorate_skip::platform(log),
        Some(CANNOT_RUN) => quorate_skip::dependency(log),
        code => assert!(code == Some(0) && verdict.contains("verdict=valid"), "{verdict}{log}"),
    }
}
