//! A program that keeps its own connections.

use quorate_testkit::internal::until_blocking;
use serde_json::{Value, json};

use super::rig::Scripted;
use crate::harness::Cluster;

const NETWORK: &str = r#"
policy = { partitions = 2 }
processes = [
    { id = "a", component = "a", requires = { role = "a" }, anti_affinity = "ends" },
    { id = "b", component = "b", requires = { role = "b" }, anti_affinity = "ends" },
]
connections = [{ from = "a", to = "b" }]
"#;

fn program(cluster: &Cluster, role: &str, address: &str) -> Scripted {
    let started = json!({"type": "started", "address": address, "links": true});
    let program =
        Scripted::start_with(cluster, &format!("net --name {role} --labels role={role}"), started);
    program.ping();
    program
}

/// Skips the events about partitions.
fn next(program: &Scripted) -> Value {
    std::iter::repeat_with(|| program.next()).find(|it| it["partition"].is_null()).unwrap()
}

#[test]
#[ignore = "slow"]
fn a_program_is_told_whom_to_dial_and_its_reports_reach_the_map() {
    let cluster = Cluster::start();
    let file = cluster.dir().join("net.toml");
    std::fs::write(&file, NETWORK).unwrap();
    cluster.json(&["network", "apply", file.to_str().unwrap()]);
    let (a, b) = (program(&cluster, "a", "a.example:1"), program(&cluster, "b", "b.example:1"));
    let shows = |from: &str, to: &str, connection: &str| {
        until_blocking("the map shows the reports", || {
            let link = cluster.json(&["connection", "matrix"]).pop().unwrap();
            [&link["from"]["state"], &link["to"]["state"]] == [from, to]
        });
        assert_eq!(cluster.json(&["connection", "list"])[0]["state"], connection);
    };
    let mut dial = next(&a);
    assert_eq!([&dial["type"], &dial["to"], &dial["address"]], ["dial", "b", "b.example:1"]);
    a.reply("link", dial.clone());
    assert!(next(&a)["message"].as_str().unwrap().contains("missing field `up`"));
    dial["up"] = true.into();
    a.reply("link", dial.clone());
    shows("up", "unknown", "up");
    b.send(br#"{"type":"link","from":"a","up":false,"error":"nothing\narrives"}"#);
    shows("up", "broken", "broken");
    let matrix = cluster.run(&["connection", "matrix", "--worker", "b"]).stdout;
    let matrix = String::from_utf8(matrix).unwrap();
    assert!(
        matrix.contains("1 broken (X)") && matrix.contains("the receiver reports: nothing arrives"),
        "{matrix}"
    );
    cluster.run(&["connection", "matrix", "--worker", "c"]).fails(3, &["no worker c"]);

    b.sidecar.signal(rustix::process::Signal::TERM);
    b.reply(
        "released",
        std::iter::repeat_with(|| b.next()).find(|it| it["type"] == "leaving").unwrap(),
    );
    assert_eq!(next(&a), json!({"type": "hang_up", "to": "b"}));
    let _b = program(&cluster, "b", "b.example:2");
    assert_eq!(next(&a)["address"], "b.example:2");
    a.reply("link", dial);
    a.ping();
    shows("unknown", "unknown", "connecting");
}
