//! File sources, the file sink and `network send` on a real worker.

use std::{fs, path::Path};

use quorate_testkit::internal::until_blocking;
use rustix::process::Signal;

use crate::harness::{Cluster, NETWORK, Running, command, signal};

const COMPONENTS: &str = "[log]\nsource = { follow = 'in.log' }\n[test]\nsink = { file = 'out' }\n";

fn worker(cluster: &Cluster, directory: &Path) -> Running {
    let mut command = command();
    command.current_dir(directory).env("QUORATE_ENDPOINTS", &cluster.endpoints);
    command.args(["worker", "run", "--name", "w1", "--listen", "127.0.0.1:0"]);
    Running::start(command.args(["--components", "components.toml"]))
}

#[test]
#[ignore = "slow"]
fn file_lines_survive_rotation_sighup_and_bad_lines() {
    let (cluster, directory) = (Cluster::start(), tempfile::tempdir().unwrap());
    let path = |name: &str| directory.path().join(name);
    let output_is = |expected: &str| {
        until_blocking(expected, || {
            fs::read_to_string(path("out")).ok().filter(|it| it == expected)
        });
    };
    let long = "x".repeat(17 << 20);
    fs::write(path("components.toml"), COMPONENTS).unwrap();
    fs::write(path("net.toml"), NETWORK.replacen("test", "log", 1)).unwrap();
    fs::write(path("in.log"), format!("1\n{long}\n2\n")).unwrap();
    let mut first = worker(&cluster, directory.path());
    cluster.json(&["network", "apply", path("net.toml").to_str().unwrap(), "--partitions", "1"]);
    output_is("1\n2\n");
    let failed =
        until_blocking("a dead letter", || cluster.json(&["network", "failed", "net"]).pop());
    assert!(failed.to_string().contains("in.log: the line at offset 2 has"), "{failed}");

    fs::rename(path("out"), path("out.1")).unwrap();
    signal(first.child.id(), Signal::HUP);
    let send = ["network", "send", "net", "b", "--keyed"];
    let sent = cluster.run_with(&send, format!("k\t3\n{long}\nk\t4").as_bytes());
    assert_eq!(sent.text(1), "3 messages finished, 1 failed\n");
    assert!(sent.stderr.contains("standard input: the line at offset 4 has"), "{sent:?}");
    let sent = cluster.run_with(&send, b"k\t5\nno tab\nk\tunsent\n");
    sent.text(2);
    assert!(sent.stderr.contains("1 message finished before the error"), "{sent:?}");
    output_is("3\n4\n5\n");

    assert!(first.stop().success());
    fs::write(path("in.log.1"), format!("1\n{long}\n2\n6\n")).unwrap();
    fs::write(path("in.log"), "7\n").unwrap();
    let _second = worker(&cluster, directory.path());
    output_is("3\n4\n5\n6\n7\n");
}
