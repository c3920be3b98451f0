//! What the coordinators log when the leader and the quorum are lost.

use std::fs::{self, File};

use quorate_testkit::internal::until_blocking;

use super::seeds::Site;
use crate::harness::{Running, run};

#[test]
#[ignore = "slow"]
fn a_failover_is_logged_and_recorded_and_no_slow_request_hides_the_loss_of_the_quorum() {
    let site = Site::new();
    let log = |machine: usize| site.data(machine).with_extension("log");
    let mut running = [0, 1, 2].map(|machine| {
        let mut serve = site.command(machine);
        serve.args(["--log", "info"]).stderr(File::create(log(machine)).unwrap());
        Some(Running::start(&mut serve))
    });
    site.await_members(3, 0, 3);
    let leader_row = |machine: usize| {
        let rows = site.json(machine, &["status"])?;
        rows.into_iter().find(|row| row["role"] == "leader" && row["level"] == row["level_known"])
    };
    let machine_of = |row: &serde_json::Value| {
        let port = |at: &usize| format!(":{}", site.clients[*at].address().port());
        (0..3).find(|at| row["endpoint"].as_str().unwrap().ends_with(&port(at))).unwrap()
    };

    let first = until_blocking("a leader", || leader_row(0));
    until_blocking("all to follow it", || {
        let rows = site.json(0, &["status"])?;
        rows.iter().all(|row| row["leader_id"] == first["member_id"]).then_some(())
    });
    let survivor = (machine_of(&first) + 1) % 3;
    running[machine_of(&first)] = None;
    let second = until_blocking("another leader", || leader_row(survivor));
    let new_leader = format!("member {} is the leader in term", second["member_id"]);
    let has_logged = |machine: usize, parts: &[&str]| {
        let text = fs::read_to_string(log(machine)).unwrap();
        text.lines().any(|line| parts.iter().all(|part| line.contains(part)))
    };
    until_blocking("the new leader in the log", || has_logged(survivor, &[&new_leader]));
    until_blocking("the event", || {
        let events = site.json(survivor, &["events", "--type", "leader_elected"])?;
        let after = format!("after member {}", first["member_id"]);
        events.iter().any(|event| event.to_string().contains(&after)).then_some(())
    });
    let last = machine_of(&second);
    until_blocking("the alert as an error", || has_logged(last, &["ERROR", "member_unheard"]));

    running[3 - last - machine_of(&first)] = None;
    until_blocking("the cause", || has_logged(last, &["WARN", "no leader with a quorum"]));
    let endpoint = site.clients[last].address().to_string();
    for request in [&["kv", "get", "without-quorum"][..], &["kv", "put", "without-quorum", "1"]] {
        assert_ne!(run(&endpoint, &[request, &["--timeout", "2s"]].concat(), b"").code, Some(0));
    }
    assert!(!has_logged(last, &["slow request", "without-quorum"]));
}
