//! A short partition test of real coordinators, as in docs/start/faults.md.

use std::process::{Command, Stdio};

/// The exit code of a run that this machine cannot make.
const CANNOT_RUN: i32 = 3;

#[test]
fn a_register_is_linearizable_under_network_partitions() {
    let store = tempfile::tempdir().unwrap();
    let mut run = Command::new(env!("CARGO_BIN_EXE_quorate-jepsen"));
    run.args("run --workload register --nemesis partition --time 30 --nodes 3 --seed 1".split(' '));
    run.env("QUORATE_BIN", quorate_tests::cluster::binary().unwrap());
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
