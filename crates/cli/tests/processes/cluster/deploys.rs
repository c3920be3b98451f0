//! Deploys of `quorate serve` with seeds, by an operator who waits only for `/ready`.

use std::{
    fs,
    io::{Read as _, Write as _},
    net::TcpStream,
};

use quorate_testkit::internal::until_blocking;

use crate::{
    cluster::seeds::Site,
    harness::{Running, run},
};

fn is_ready(site: &Site, machine: usize) -> Option<()> {
    let mut stream = TcpStream::connect(site.http[machine].address()).ok()?;
    stream.write_all(b"GET /ready HTTP/1.0\r\nHost: localhost\r\n\r\n").ok()?;
    let mut response = String::new();
    stream.read_to_string(&mut response).ok()?;
    response.lines().next()?.contains(" 200 ").then_some(())
}

fn start(site: &Site, machine: usize, variables: &[(&str, &str)]) -> Running {
    let running = site.serve_with(machine, variables);
    until_blocking("readiness", || is_ready(site, machine));
    running
}

/// Three seeds with one key.
fn form(site: &Site, variables: &[(&str, &str)]) -> [Running; 3] {
    let running = [0, 1, 2].map(|machine| site.serve_with(machine, variables));
    (0..3).for_each(|machine| until_blocking("readiness", || is_ready(site, machine)));
    site.run(0, &["kv", "put", "orders", "7"]).text(0);
    running
}

fn id_of(site: &Site, machine: usize) -> String {
    let rows = site.json(machine, &["member", "list"]).unwrap();
    let address = site.clients[machine].address().to_string();
    rows.iter().rfind(|row| row["client_address"] == address).unwrap()["member_id"].to_string()
}

#[test]
#[ignore = "slow"]
fn a_rolling_restart_on_empty_disks_keeps_the_quorum() {
    let site = Site::new();
    let mut running = form(&site, &[]);
    for (machine, running) in running.iter_mut().enumerate() {
        if machine == 1 {
            running.child.kill().unwrap();
            running.ended();
        } else {
            assert!(running.stop().success());
        }
        fs::remove_dir_all(site.data(machine)).unwrap();
        *running = start(&site, machine, &[]);
    }
    assert_eq!(site.run(2, &["kv", "get", "orders"]).text(0), "7\n");
    site.await_members(3, 0, 6);
}

#[test]
#[ignore = "slow"]
fn a_stopping_voter_passes_its_vote_on_and_raises_no_alert() {
    let site = Site::new();
    // Frequent health checks, so that a false alert would be raised during the test.
    let mut running = form(&site, &[("QUORATE_HEALTH_HEALTH_INTERVAL_MS", "100")]);
    let _learner = start(&site, 3, &[]);
    assert!(running[1].stop().success());
    let members = site.json(0, &["member", "list"]).unwrap();
    assert_eq!(members[3]["state"], "voter", "{members:?}");
    // The leader's own check runs meanwhile, too.
    for _ in 0..6 {
        std::thread::sleep(std::time::Duration::from_millis(400));
        let health = site.run(0, &["health"]);
        assert_eq!(health.text(0), "healthy\n");
        assert!(health.stderr.contains("tolerates 1 failure"), "{health:?}");
    }

    assert!(running[2].stop().success());
    site.run(3, &["kv", "put", "orders", "8"]).text(0);
    assert_eq!(site.json(0, &["status"]).unwrap()[0]["failures_tolerated"], 0);
}

#[test]
#[ignore = "slow"]
fn members_removed_by_a_shrink_rejoin_only_after_a_wipe() {
    let site = Site::new();
    let mut running = form(&site, &[]);
    let ids = [0, 1, 2].map(|machine| id_of(&site, machine));
    site.run(0, &["member", "shrink", &ids[1], "9"]).fails(3, &["no member 9"]);
    site.run(0, &["member", "shrink", &ids[0], &ids[1], &ids[2]]).fails(1, &["no voter"]);

    let shrunk = site.run(0, &["member", "shrink", &ids[2]]);
    shrunk.text(0);
    assert!(shrunk.stderr.contains("warning") && shrunk.stderr.contains("third"), "{shrunk:?}");
    assert!(site.run(0, &["health"]).text(0).contains("fault_tolerance"));
    assert_eq!(running[2].ended().code(), Some(1));
    for _ in 0..2 {
        running[2] = site.serve(2);
        until_blocking("the refusal", || site.run(2, &["status"]).stderr.contains("shrink"));
        assert_eq!(is_ready(&site, 2), None);
        assert!(running[2].stop().success());
    }
    assert_eq!(site.json(0, &["member", "list"]).unwrap().len(), 2);

    fs::remove_dir_all(site.data(2)).unwrap();
    running[2] = start(&site, 2, &[]);
    site.await_members(3, 0, 4);
}

#[test]
#[ignore = "slow"]
fn a_small_learner_lowers_no_quota_and_leaves_when_the_data_outgrows_it() {
    let site = Site::new();
    let mut running = form(&site, &[]);
    // Its share would be a quota of 2 MiB.
    let small = [("QUORATE_NODE_MEMORY_BYTES", "67108864")];
    let mut learner = start(&site, 3, &small);
    let has_reported = || site.json(0, &["quota", "list"])?[0]["bytes_max"].as_u64();
    until_blocking("the default quota", has_reported);
    assert!(running[2].stop().success());
    assert_eq!(site.json(0, &["member", "list"]).unwrap()[3]["state"], "learner");
    running[2] = start(&site, 2, &[]);
    let (endpoint, value) = (site.clients[0].address().to_string(), vec![b'x'; 500_000]);
    for key in 0..6 {
        run(&endpoint, &["kv", "put", &format!("large/{key}"), "-"], &value).text(0);
    }
    assert_eq!(learner.ended().code(), Some(1));

    fs::remove_dir_all(site.data(3)).unwrap();
    let _refused = site.serve_with(3, &small);
    until_blocking("the refusal", || site.run(3, &["status"]).stderr.contains("memory"));
    site.await_members(3, 1, 4);
    run(&endpoint, &["kv", "put", "after", "-"], &value).text(0);
}

#[test]
#[ignore = "slow"]
fn status_and_health_work_through_one_follower() {
    let site = Site::new();
    // Clients are told of an address at which nothing listens.
    let mut running = form(&site, &[("QUORATE_ADVERTISE_CLIENT", crate::harness::NOWHERE)]);
    let through = (0..3).find(|machine| {
        let rows = site.json(*machine, &["status"]).unwrap();
        assert_eq!(rows.iter().filter(|row| row["role"] == "follower").count(), 2, "{rows:?}");
        rows.iter().any(|row| row["role"] == "follower" && row["error"].is_null())
    });
    let through = through.unwrap();
    assert_eq!(site.run(through, &["health"]).text(0), "healthy\n");

    running[(through + 1) % 3].stop();
    assert!(site.run(through, &["health"]).text(1).contains("member_unheard"));
    let status = site.run(through, &["status", "--wait"]);
    assert!(status.text(0).contains("unreachable"), "{status:?}");
    assert!(status.stderr.contains("tolerates no failure"), "{status:?}");
}
