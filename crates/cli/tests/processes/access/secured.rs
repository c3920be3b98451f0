//! `dev --tls`: a secured cluster, its workers and their links, and who has no certificate.

use std::{collections::BTreeSet, fs};

use quorate_testkit::internal::until_blocking;
use rustix::process::Signal;

use crate::{
    dataflow::messages::TALLY,
    harness::{Cluster, Ran, Running, command, pid, signal},
};

/// A secured cluster, and what its user shows.
struct Secured {
    cluster: Cluster,
    ca: String,
    shown: [String; 4],
}

impl Secured {
    fn start_with(args: &[&str]) -> Self {
        let cluster = Cluster::start_with(&[&["--base-port", "0", "--tls"], args].concat());
        let file = |name| cluster.dir().join("certificates").join(name).display().to_string();
        let shown = ["--cert".into(), file("dev.pem"), "--key".into(), file("dev.key")];
        Self { ca: file("ca.pem"), cluster, shown }
    }

    fn run(&self, args: &[&str]) -> Ran {
        self.run_as(&self.shown.each_ref().map(String::as_str), args)
    }

    fn run_as(&self, shown: &[&str], args: &[&str]) -> Ran {
        self.cluster.run(&[&["--ca", &self.ca], shown, args].concat())
    }

    fn stop(mut self) {
        assert!(self.cluster.running.stop().success());
    }

    fn json(&self, args: &[&str]) -> Vec<serde_json::Value> {
        self.run(&[&["--output", "json"], args].concat()).json()
    }
}

#[test]
#[ignore = "slow"]
fn the_demo_runs_on_a_secured_cluster() {
    let secured = Secured::start_with(&["--workers", "2"]);
    secured.cluster.running.json_where(|line| line["event"] == "counted");
    secured.stop();
}

#[test]
#[ignore = "slow"]
fn workers_of_a_secured_cluster_secure_their_links() {
    let secured = Secured::start_with(&[]);
    let file = |name| secured.cluster.dir().join("certificates").join(name);
    let _workers = ["w1", "w2"].map(|name| {
        let mut worker = command();
        worker.env("QUORATE_ENDPOINTS", &secured.cluster.endpoints).args(["--ca", &secured.ca]);
        worker.arg("--cert").arg(file("worker.pem")).arg("--key").arg(file("worker.key"));
        Running::start(worker.args([
            "worker",
            "run",
            "--sample",
            "--listen",
            "127.0.0.1:0",
            "--name",
            name,
        ]))
    });
    until_blocking("both have registered", || secured.json(&["worker", "list"]).len() == 2);
    for worker in secured.json(&["worker", "list"]) {
        assert!(worker["address"].as_str().unwrap().starts_with("https://"), "{worker}");
    }

    let sample = concat!(env!("CARGO_MANIFEST_DIR"), "/../../config/networks/visits.toml");
    secured.run(&["network", "apply", sample]).text(0);
    let owners = || -> BTreeSet<_> {
        let partitions = secured.json(&["partition", "list"]);
        partitions.iter().filter_map(|it| it["owner"].as_str().map(str::to_owned)).collect()
    };
    until_blocking("each worker has a part", || owners().len() == 2);
    // Each visit goes through all parts before it is counted.
    until_blocking("visits are counted", || {
        !secured.json(&["kv", "list", "networks/visits/state/count/"]).is_empty()
    });
    secured.stop();
}

#[test]
#[ignore = "slow"]
fn a_worker_with_a_token_has_the_names_that_its_role_allows() {
    let secured = Secured::start_with(&[]);
    let dir = tempfile::tempdir().unwrap();
    let file = |name: &str| dir.path().join(name).display().to_string();
    let allowed = ["--allow", "write workers:batch-*", "--allow", "read workers"];
    secured.run(&[&["role", "set", "batch"], &allowed[..]].concat()).text(0);
    secured.run(&["account", "set", "batch", "--role", "batch"]).text(0);
    let token = file("token");
    secured.run(&["account", "token", "batch", "--file", &token]).text(0);

    let shown = ["--token-file", token.as_str()];
    let other = secured.run_as(&shown, &["worker", "register", "--name", "other"]);
    other.fails(1, &["account batch", "lacks the permission \"write workers:other\""]);
    let mut worker = command();
    worker.env("QUORATE_ENDPOINTS", &secured.cluster.endpoints).args(["--ca", &secured.ca]);
    let mut worker =
        Running::start(worker.args(shown).args(["worker", "register", "--name", "batch-1"]));
    until_blocking("it is registered", || {
        let workers = secured.json(&["worker", "list"]);
        workers.iter().any(|it| it["name"] == "batch-1")
    });
    assert!(worker.stop().success());

    let backup = file("backup");
    secured.run(&["snapshot", "save", &backup]).text(0);
    let config = secured.cluster.members()[0]["config"].as_str().unwrap();
    let restored = ["snapshot", "restore", &backup, "--config", config, "--data-dir", &file("new")];
    let told = secured.run(&restored);
    assert!(told.text(0).contains("account batch: roles batch; tokens default"), "{told:?}");
    secured.stop();
}

#[test]
#[ignore = "slow"]
fn an_account_that_may_read_only_a_prefix_lists_more_than_one_page_of_it() {
    let secured = Secured::start_with(&[]);
    let keys: Vec<_> = (0..1_001).map(|number| format!("mine/{number:04}")).collect();
    let puts: Vec<_> = keys.iter().map(|key| format!("then put {key} v")).collect();
    let mut txn = vec!["kv", "txn", "then put other v"];
    txn.extend(puts.iter().map(String::as_str));
    secured.run(&txn).text(0);
    let token = secured.cluster.dir().join("token").display().to_string();
    secured.run(&["role", "set", "reader", "--allow", "read keys:mine/*"]).text(0);
    secured.run(&["account", "set", "reader", "--role", "reader"]).text(0);
    secured.run(&["account", "set", "reader"]).fails(2, &["keeps its roles: reader", "--no-roles"]);
    secured.run(&["account", "token", "reader", "--file", &token]).text(0);

    for flags in [&["--keys-only"][..], &[]] {
        let list = [&["--output", "json", "kv", "list", "mine/"], flags].concat();
        let rows = secured.run_as(&["--token-file", &token], &list).json();
        let listed: Vec<_> = rows.iter().map(|row| row["key"].as_str().unwrap()).collect();
        assert_eq!(listed, keys, "{flags:?}");
    }
    secured.stop();
}

const PIPELINE: &str = r#"
policy = { partitions = 1 }
processes = [
  { id = "log", component = "log" },
  { id = "cat", component = "cat" },
  { id = "tally", component = "tally" },
]
connections = [{ from = "log", to = "cat" }, { from = "cat", to = "tally" }]
"#;

#[test]
#[ignore = "slow"]
fn a_least_privilege_pipeline_counts_once_when_its_worker_and_the_leader_are_killed() {
    let secured = Secured::start_with(&["--processes"]);
    let file = |name: &str| secured.cluster.dir().join(name).display().to_string();
    let components =
        format!("[log]\nsource.follow = 'in'\n[cat]\ncommand = ['cat']\nbatch = {{}}\n{TALLY}");
    for (name, text) in
        [("c.toml", &*components), ("n.toml", PIPELINE), ("in", "1\n2\n3\n4\n5\n"), ("broken", "")]
    {
        fs::write(file(name), text).unwrap();
    }
    let allowed =
        ["write workers:w*", "read workers", "write networks:n"].map(|it| ["--allow", it]);
    secured.run(&[&["role", "set", "job"], allowed.as_flattened()].concat()).text(0);
    secured.run(&["account", "set", "job", "--role", "job"]).text(0);
    secured.run(&["account", "token", "job", "--file", &file("token")]).text(0);
    secured.run(&["network", "apply", &file("n.toml")]).text(0);
    // A short TTL for a quick takeover after the kill, and a dead-letter queue that two messages fill.
    let worker = |name| {
        let mut run = command();
        run.current_dir(secured.cluster.dir()).env("QUORATE_ENDPOINTS", &secured.cluster.endpoints);
        run.args(["--ca", &secured.ca, "--token-file", "token", "worker", "run", "--name", name]);
        run.args(["--plain", "messages"]);
        Running::start(
            run.args(
                "--listen 127.0.0.1:0 --ttl 5s --components c.toml --limits failed_messages_max=2"
                    .split(' '),
            ),
        )
    };
    let shows = |args: &[&str], text: &str| {
        until_blocking(text, || String::from_utf8_lossy(&secured.run(args).stdout).contains(text));
    };

    // Two messages are dead letters. The full queue holds the others, and their batch, in flight.
    let first = worker("w1");
    shows(&["--output", "json", "health"], "dead-letter queue is full");
    drop(first);
    let leader = until_blocking("a leader", || {
        secured.json(&["status"]).into_iter().find(|it| it["role"] == "leader")
    });
    signal(pid(secured.cluster.member(leader["member_id"].as_u64().unwrap())), Signal::KILL);

    fs::remove_file(file("broken")).unwrap();
    let mut second = worker("w2");
    let state = ["kv", "get", "networks/n/state/tally/"];
    shows(&state, "345");
    secured.run(&["network", "failed", "n", "--retry"]).text(0);
    assert_eq!(secured.run(&state).text(0).trim_end(), "34512");
    assert!(secured.json(&["network", "failed", "n"]).is_empty());
    assert!(second.stop().success());
    secured.stop();
}
