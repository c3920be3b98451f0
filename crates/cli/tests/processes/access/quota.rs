//! `quota`: the default, a full store that restarts, and prefixes.

use std::{fs, path::Path, thread};

use quorate_node::config::ReservedPort;
use quorate_testkit::internal::until_blocking;

use crate::harness::{Running, command, run};

/// A cluster of one coordinator that may use 64 MiB.
/// That makes the default quota small enough to fill. Frequent health checks raise its alert soon.
fn serve(dir: &Path, client: &str, peer: &str) -> Running {
    let text = format!(
        "[node]\nid = 1\nmemory_bytes = 67108864\n\
         [listen]\nclient = '{client}'\npeer = '{peer}'\nmetrics = '127.0.0.1:0'\n\
         [cluster]\ninitial_members = [{{ id = 1, peer = '{peer}', client = '{client}' }}]\n\
         [health]\nhealth_interval_ms = 100\n"
    );
    fs::write(dir.join("node.toml"), text).unwrap();
    Running::start(command().current_dir(dir).args(["serve", "--config", "node.toml"]))
}

#[test]
#[ignore = "slow"]
fn a_full_store_rejects_growth_alerts_and_recovers() {
    let (dir, ports) =
        (tempfile::tempdir().unwrap(), [(); 2].map(|()| ReservedPort::new().unwrap()));
    let [client, peer] = ports.each_ref().map(|port| port.address().to_string());
    let serving = serve(dir.path(), &client, &peer);
    let run = |args: &[&str]| run(&client, args, b"");
    let json = |args: &[&str]| run(&[&["--output", "json"], args].concat()).json();
    let store = || json(&["quota", "list"]).remove(0);
    until_blocking("the default quota", || store()["bytes_max"] == 2 << 20);
    let above = run(&["quota", "set", "1GiB"]);
    assert!(above.stderr.contains("memory of member 1 holds only 2.0 MiB"));
    assert!(run(&["quota", "set", "100KiB"]).text(0).contains("100.0 KiB"));

    let value = "v".repeat(10_000);
    let put = |key: &str| run(&["--exactly-once", "kv", "put", key, &value]);
    let put_plain = |key: &str| run(&["kv", "put", key, &value]);
    let accepted = thread::scope(|scope| {
        let writers: Vec<_> =
            (0..12).map(|at| scope.spawn(move || put_plain(&format!("k/{at}")))).collect();
        let results = writers.into_iter().map(|writer| writer.join().unwrap());
        results.filter(|ran| ran.code == Some(0)).count()
    });
    assert_eq!(accepted, 9, "concurrent writers do not overshoot");
    drop(serving);
    let _serving = serve(dir.path(), &client, &peer);
    run(&["status", "--wait", "60s"]).text(0);
    put("more").fails(1, &["store quota exceeded", "QUOTA_EXCEEDED", "quorate quota set"]);
    assert!(run(&["status"]).text(0).contains("90%"));
    let has_alert = || {
        let health = run(&["health"]);
        String::from_utf8_lossy(&health.stdout).contains("store_quota")
    };
    until_blocking("the alert", has_alert);
    run(&["lock", "job", "--", "true"]).text(0);

    run(&["--exactly-once", "kv", "delete", "--prefix", "k/"]).text(0);
    put("more").text(0);
    until_blocking("the alert clears", || !has_alert());
    assert_eq!(json(&["quota", "reset"])[0]["bytes_max"], 2 << 20);

    run(&["quota", "set", "1KiB", "--network", "net"]).text(0);
    put("networks/net/a").fails(1, &["quota of prefix networks/net/"]);
    for area in ["spilled", "suspend"] {
        put(&format!("networks/net/{area}/a")).fails(1, &["quota of prefix networks/net/"]);
    }
    put("networks/net2/a").text(0);
    let reset = || run(&["quota", "reset", "--prefix", "networks/net/"]);
    reset().text(0);
    reset().fails(3, &["has no quota"]);
    put("networks/net/a").text(0);
    assert_eq!(run(&["quota", "set", "0"]).code, Some(2));
}
