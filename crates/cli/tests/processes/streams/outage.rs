//! The commands that follow the cluster outlast an outage, and say so.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
};

use quorate_node::config::ReservedPort;
use quorate_testkit::internal::until_blocking;

use crate::harness::{Running, command, run};

/// A command that follows the cluster, and the file with its standard error.
struct Follower {
    running: Running,
    notes: PathBuf,
}

impl Follower {
    /// Returns once it has printed a line, which shows that it has reached the cluster.
    fn start(dir: &Path, endpoint: &str, line: &str) -> Self {
        let notes = dir.join(line);
        let mut command = command();
        command.args(["--endpoints", endpoint, "--output", "json"]).args(line.split(' '));
        let running = Running::start(command.stderr(File::create(&notes).unwrap()));
        running.json_where(|_| true);
        Self { running, notes }
    }

    fn await_note(&self, note: &str) {
        until_blocking(note, || fs::read_to_string(&self.notes).unwrap().contains(note));
    }
}

#[test]
#[ignore = "slow"]
fn followers_report_an_outage_and_continue_after_it() {
    let dir = tempfile::tempdir().unwrap();
    let ports = [(); 2].map(|()| ReservedPort::new().unwrap());
    let [client, peer] = ports.each_ref().map(|port| port.address().to_string());
    let config = dir.path().join("node.toml");
    let listen = format!("client = '{client}', peer = '{peer}', metrics = '127.0.0.1:0'");
    fs::write(&config, format!("listen = {{ {listen} }}\ncluster.seeds = []\n")).unwrap();
    let serve = || Running::start(command().args(["serve", "--config"]).arg(&config));
    let succeed = |args: &[&str]| run(&client, args, b"").text(0).to_owned();

    let mut coordinator = serve();
    succeed(&["status", "--wait", "20s"]);
    succeed(&["kv", "put", "before", "1"]);
    succeed(&["shards", "create", "s", "--named"]);
    let followers = ["kv list --watch", "watch", "member list --watch", "events --follow"]
        .map(|line| Follower::start(dir.path(), &client, line));

    assert!(coordinator.stop().success());
    for follower in &followers {
        follower.await_note("lost contact with the cluster");
    }

    let _coordinator = serve();
    for follower in &followers {
        follower.await_note("available again");
    }
    succeed(&["kv", "put", "after", "2"]);
    let [list, watch, ..] = &followers;
    assert_eq!(list.running.json_where(|_| true)["key"], "after");
    watch.running.json_where(|line| line["changes"][0]["key"] == "after");
}
