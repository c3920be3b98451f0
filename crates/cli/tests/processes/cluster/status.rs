//! `status` and `health` of clusters that form, lose members and lose their majority.

use std::{fs, path::Path, time::Instant};

use quorate_node::config::ReservedPort;
use quorate_testkit::internal::{DEADLINE, until_blocking};
use rustix::process::Signal;
use serde_json::Value;

use crate::harness::{Cluster, Running, command, pid, run, signal};

/// The process of a member, and its address.
fn member(cluster: &Cluster, id: u64) -> (u32, String) {
    let member = cluster.member(id);
    (pid(member), member["endpoint"].as_str().unwrap().to_owned())
}

/// Exit code and rows.
fn status(endpoints: &str, args: &[&str]) -> (Option<i32>, Vec<Value>, String) {
    let ran = run(endpoints, &[&["--output", "json", "status"], args].concat(), b"");
    let text = std::str::from_utf8(&ran.stdout).unwrap();
    let rows = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    (ran.code, rows, ran.stderr)
}

fn roles(rows: &[Value]) -> Vec<(u64, &str)> {
    let role = |row: &Value| row["member_id"].as_u64().unwrap_or(0);
    rows.iter().map(|row| (role(row), row["role"].as_str().unwrap())).collect()
}

#[test]
#[ignore = "slow"]
fn status_health_and_reads_report_a_lost_quorum() {
    let mut cluster = Cluster::start_with(&["--base-port", "0", "--processes"]);
    let leader = cluster.ready["leader_id"].as_u64().unwrap();
    let others: Vec<u64> = (1..=3).filter(|id| *id != leader).collect();
    let (_, address) = member(&cluster, leader);

    let (code, rows, _) = status(&address, &[]);
    assert_eq!((code, rows.len()), (Some(0), 3), "one address is enough: {rows:?}");
    assert_eq!(cluster.run(&["health"]).text(0), "healthy\n");

    signal(member(&cluster, others[0]).0, Signal::KILL);
    let health = cluster.run(&["health", "--output", "json"]);
    let alert: Value = serde_json::from_str(health.text(1).trim()).unwrap();
    let subject = others[0].to_string();
    assert_eq!((&alert["check"], &alert["subject"]), (&"member_unheard".into(), &subject.into()));
    let (code, rows, _) = status(&address, &[]);
    assert_eq!(code, Some(0), "a leader has a majority: {rows:?}");
    assert!(roles(&rows).contains(&(others[0], "unreachable")), "{rows:?}");

    signal(member(&cluster, others[1]).0, Signal::KILL);
    let (rows, said) = until_blocking("the survivor has noticed", || {
        let (code, rows, said) = status(&cluster.endpoints, &[]);
        (code == Some(4)).then_some((rows, said))
    });
    // It becomes a follower when it has stepped down.
    let has_role = |role| roles(&rows).contains(&(leader, role));
    assert!(has_role("candidate") || has_role("follower"), "{rows:?}");
    assert_eq!(rows.iter().filter(|row| row["leader_id"] != Value::Null).count(), 0, "{rows:?}");
    assert!(said.contains("1 of 3 voters are reachable, and 2 are needed"), "{said}");
    for first in [leader, others[0]] {
        let mut endpoints: Vec<String> = (1..=3).map(|id| member(&cluster, id).1).collect();
        endpoints.sort_by_key(|endpoint| *endpoint != member(&cluster, first).1);
        let get = run(&endpoints.join(","), &["--timeout", "5s", "kv", "get", "k"], b"");
        get.fails(4, &["[NO_QUORUM]"]);
        assert!(get.stderr.lines().next().unwrap().contains(&address), "{get:?}");
    }
    cluster.running.stop();
}

/// The configuration of a member on these addresses.
fn config(dir: &Path, id: usize, addresses: &[[String; 3]]) -> String {
    let row = |(id, [client, peer, _]): (usize, &[String; 3])| {
        format!("{{ id = {id}, client = {client:?}, peer = {peer:?} }}")
    };
    let rows: Vec<String> = (1..).zip(addresses).map(row).collect();
    let [client, peer, metrics] = &addresses[id - 1];
    let text = format!(
        "[node]\nid = {id}\ndata_dir = {:?}\n[listen]\nclient = {client:?}\npeer = {peer:?}\n\
         metrics = {metrics:?}\n[cluster]\nname = \"forming\"\ninitial_members = [{}]\n",
        dir.join(id.to_string()),
        rows.join(", ")
    );
    let file = dir.join(format!("{id}.toml"));
    fs::write(&file, text).unwrap();
    file.to_str().unwrap().to_owned()
}

#[test]
#[ignore = "slow"]
fn a_forming_cluster_names_the_members_that_it_waits_for() {
    let dir = tempfile::tempdir().unwrap();
    let free: Vec<_> = (0..9).map(|_| ReservedPort::new().unwrap()).collect();
    let at = |at: usize| free[at].address().to_string();
    let addresses: Vec<_> = (0..3).map(|id| [0, 1, 2].map(|kind| at(3 * id + kind))).collect();
    let serve = |id| {
        let file = config(dir.path(), id, &addresses);
        Running::start(command().args(["serve", "--config", &file]))
    };
    let _first = serve(1);
    let endpoint = &addresses[0][0];
    let (code, rows, said) = until_blocking("it says that it waits", || {
        let (code, rows, said) = status(endpoint, &[]);
        (rows[0]["role"] == "forming").then_some((code, rows, said))
    });
    assert_eq!(code, Some(4));
    let missing = format!("member 2 at {} and member 3 at {}", addresses[1][1], addresses[2][1]);
    assert_eq!(
        (&rows[0]["member_id"], &rows[0]["waits_for"]),
        (&1.into(), &missing.clone().into())
    );
    assert!(said.contains(&missing), "{said}");
    run(endpoint, &["--timeout", "1s", "kv", "get", "k"], b"").fails(4, &["NO_QUORUM", &missing]);

    let began = Instant::now();
    assert_eq!(status(endpoint, &["--wait", "500ms"]).0, Some(4));
    assert!(began.elapsed() < DEADLINE / 2, "the duration after --wait is ignored");
    let _others = [serve(2), serve(3)];
    let (code, rows, said) = status(endpoint, &["--wait"]);
    assert_eq!(code, Some(0), "{said}");
    assert!(rows.iter().any(|row| row["role"] == "leader"), "{rows:?}");
}
