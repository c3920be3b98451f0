//! `serve`: bad configurations, a graceful end, and the warning of a debug build.

use std::{fs, path::Path};

use quorate_testkit::internal::until_blocking;

use crate::harness::{Cluster, NOT_OPTIMISED, NOWHERE, Ran, Running, command, run};

fn config(dir: &Path, text: &str) -> String {
    let file = dir.join("node.toml");
    fs::write(&file, text).unwrap();
    file.to_str().unwrap().to_owned()
}

/// One member of three; the others are not there.
const CONFIG: &str = r#"
[node]
id = 1

[listen]
client = "127.0.0.1:0"
peer = "127.0.0.1:0"
metrics = "127.0.0.1:0"

[cluster]
name = "test"
initial_members = [
  { id = 1, peer = "127.0.0.1:1", client = "127.0.0.1:4" },
  { id = 2, peer = "127.0.0.1:2", client = "127.0.0.1:5" },
  { id = 3, peer = "127.0.0.1:3", client = "127.0.0.1:6" },
]
"#;

/// A cluster of one, with the default data directory.
const ALONE: &str = r#"
listen = { client = "127.0.0.1:0", peer = "127.0.0.1:0", metrics = "127.0.0.1:0" }
cluster.seeds = []
"#;

fn serve(file: &str) -> Ran {
    run(NOWHERE, &["serve", "--config", file], b"")
}

#[test]
#[ignore = "slow"]
fn bad_configurations_are_usage_errors_that_name_the_field() {
    let dir = tempfile::tempdir().unwrap();
    serve("/no/such/file.toml").fails(2, &["/no/such/file.toml"]);
    let file = config(dir.path(), &CONFIG.replace("[listen]", "[listen]\ncolour = 1"));
    serve(&file).fails(2, &["colour", "node.toml"]);
    let file = config(dir.path(), &CONFIG.replace("127.0.0.1:2", "127.0.0.1:1"));
    serve(&file).fails(2, &["initial_members", "duplicate addresses"]);
    let file = config(dir.path(), CONFIG);
    run(NOWHERE, &["serve", "--config", &file, "--log", "quorate=shout"], b"")
        .fails(2, &["log filter"]);
}

#[test]
#[ignore = "slow"]
fn a_relative_data_directory_starts_at_the_file_and_data_at_the_working_directory_is_not_left() {
    let (dir, elsewhere) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let file = config(dir.path(), ALONE);
    let serve_in = |working: &Path| {
        let mut serve = command();
        serve.current_dir(working).args(["serve", "--config", &file]);
        serve
    };
    let serving = Running::start(&mut serve_in(elsewhere.path()));
    until_blocking("data next to the file", || dir.path().join("data/node1/identity").exists());
    drop(serving);

    // This is where the last release kept it.
    fs::rename(dir.path().join("data"), elsewhere.path().join("data")).unwrap();
    let refused = serve_in(elsewhere.path()).output().unwrap();
    let said = String::from_utf8_lossy(&refused.stderr);
    assert_eq!(refused.status.code(), Some(2), "{said}");
    assert!(said.contains(elsewhere.path().join("data/node1").to_str().unwrap()), "{said}");
    assert!(!dir.path().join("data").exists());

    let mut check = command();
    check.current_dir(elsewhere.path()).env("QUORATE_DATA_DIR", "data/node1");
    assert!(check.args(["config", "check", &file]).output().unwrap().status.success());
}

#[test]
#[ignore = "slow"]
fn serve_stops_gracefully_before_the_cluster_has_formed() {
    let dir = tempfile::tempdir().unwrap();
    let file = config(dir.path(), CONFIG);
    let data = dir.path().join("data");
    let mut serving =
        Running::start(command().args(["serve", "--config", &file]).arg("--data-dir").arg(&data));
    until_blocking("the flag's directory is used", || data.exists());
    assert!(serving.stop().success());
}

#[test]
#[ignore = "slow"]
fn a_corrupt_store_is_an_error_and_is_not_treated_as_empty() {
    let dir = tempfile::tempdir().unwrap();
    let file = config(dir.path(), CONFIG);
    // The data directory cannot be one, because a file has its name.
    let data = dir.path().join("data");
    fs::write(&data, "no directory").unwrap();
    let path = data.to_str().unwrap();
    let ran = run(NOWHERE, &["serve", "--config", &file, "--data-dir", path], b"");
    ran.fails(1, &["cannot start", path]);
}

#[test]
#[ignore = "slow"]
fn one_file_serves_every_member() {
    let dir = tempfile::tempdir().unwrap();
    let file = config(dir.path(), &CONFIG.replace("[node]\nid = 1", ""));
    serve(&file).fails(2, &["QUORATE_NODE_ID"]);
    for id in ["1", "3"] {
        let mut check = command();
        let checked = check.env("QUORATE_NODE_ID", id).args(["config", "check", &file]).output();
        let said = String::from_utf8(checked.unwrap().stdout).unwrap();
        assert!(said.contains(&format!("valid, for coordinator {id} ")), "{said}");
    }
}

#[test]
#[ignore = "slow"]
fn serve_and_bench_warn_once_in_a_debug_build() {
    let dir = tempfile::tempdir().unwrap();
    let file = config(dir.path(), CONFIG);
    // Both fail after the warning: the data directory is a file, and there is no cluster.
    let serve = ["serve", "--config", &file, "--data-dir", &file];
    let bench = ["--output", "json", "bench", "put", "--timeout", "300ms"];
    for (args, code, level) in [(&serve[..], 1, " WARN "), (&bench[..], 4, "warning: ")] {
        let ran = run(NOWHERE, args, b"");
        assert_eq!(ran.text(code), "");
        let warnings: Vec<_> = ran.stderr.lines().filter(|it| it.contains(NOT_OPTIMISED)).collect();
        assert_eq!(warnings.len(), usize::from(cfg!(debug_assertions)), "{ran:?}");
        for line in warnings {
            assert!(line.contains(level) && line.contains("`cargo build --release`"), "{line}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn the_coordinators_of_dev_do_not_warn_about_a_debug_build() {
    let log = tempfile::NamedTempFile::new().unwrap();
    let mut dev = command();
    dev.stderr(log.reopen().unwrap());
    let mut cluster = Cluster::start_from(dev, &["--base-port", "0", "--processes"]);
    assert!(cluster.running.stop().success());
    let log = fs::read_to_string(log.path()).unwrap();
    assert!(!log.contains(NOT_OPTIMISED), "{log}");
}
