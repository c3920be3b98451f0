//! `kv import`: reserved keys, and the exports of other stores.

use std::fs;

use serde_json::json;

use crate::harness::{Cluster, NETWORK};

const ETCD: &str = r#"{"header":{"cluster_id":14841639068965178418,"revision":4},"kvs":[
{"key":"ZS9h","create_revision":2,"mod_revision":2,"version":1,"value":"/wA="},
{"key":"ZS9i","create_revision":3,"mod_revision":3,"version":1},
{"key":"ZS9j","create_revision":4,"mod_revision":4,"version":1,"value":"eA==","lease":7}],"more":true,"count":9}"#;
const CONSUL: &str = r#"[
  {"key": "c/", "flags": 0, "value": null},
  {"key": "c/a", "flags": 42, "value": "eA=="}
]"#;

#[test]
#[ignore = "slow"]
fn an_import_says_what_it_leaves_out() {
    let cluster = Cluster::start();
    other_stores(&cluster);
    reserved_keys(&cluster);
}

fn other_stores(cluster: &Cluster) {
    let import = |text: &str| cluster.run_with(&["kv", "import"], text.as_bytes());
    import(r#"[{"key":"a","value":"blue"}]"#).fails(2, &["line 1", "jq -c"]);
    import(r#"{"header":{},"kvs":[{"key":"YQ==","mod_revision":2}]}"#).fails(2, &["--keys-only"]);
    import(r#"{"header":{},"count":3}"#).fails(2, &["--count-only"]);
    import(&CONSUL.replace("eA==", "x!")).fails(2, &["entry 2", "base64", "nothing was written"]);
    import("\na\n1\n").fails(2, &["line 2", "etcdctl get -w json"]);
    assert_eq!(import(r#"{"header":{}} []"#).text(0), "imported 0 keys\n");

    import(ETCD).fails(2, &["--limit", "nothing was written"]);
    let etcd = import(&ETCD.replace("true", "false"));
    assert_eq!(etcd.text(0), "imported 2 keys, and skipped 1 bound to a lease\n");
    import(r#"[{"key":"c/b","value":"Ymx1ZQ=="},{"key":"c/c","value":"b25l"}]"#).text(0);
    assert!(import(CONSUL).stderr.contains("flags of 1 key"));
    import(r#"{"key":"q","value":"eA==","expires_at_ms":0}"#).text(0);
    let expected = [
        json!({ "key": "c/", "value": "" }),
        json!({ "key": "c/a", "value": "x" }),
        json!({ "key": "c/b", "value": "blue" }),
        json!({ "key": "c/c", "value": "one" }),
        json!({ "key": "e/a", "value_base64": "/wA=" }),
        json!({ "key": "e/b", "value": "" }),
        json!({ "key": "q", "value": "eA==" }),
    ];
    assert_eq!(cluster.json(&["kv", "export"]), expected);
}

fn reserved_keys(cluster: &Cluster) {
    let network = cluster.dir().join("live.toml");
    fs::write(&network, NETWORK).unwrap();
    cluster.json(&["network", "apply", network.to_str().unwrap()]);
    cluster.json(&["kv", "put", "networks/deleted/state/k", "new"]);
    let line = |name| {
        format!("{}\n", json!({ "key": format!("networks/{name}/state/k"), "value": "old" }))
    };
    let file = ["deleted", "live", "unknown"].map(line).concat();

    let careful = cluster.run_with(&["kv", "import"], file.as_bytes());
    assert_eq!(careful.text(0), "imported 1 key, and skipped 2 reserved\n");
    assert!(careful.stderr.contains("1 reserved key below networks/live/"), "{careful:?}");
    let expected = line("deleted").replace("old", "new") + &line("unknown");
    assert_eq!(cluster.run(&["kv", "export", "networks/"]).text(0), expected);

    cluster.run_with(&["kv", "import", "--overwrite-reserved"], file.as_bytes()).text(0);
    assert_eq!(cluster.run(&["kv", "export", "networks/"]).text(0), file);

    for slip in ["networks/live/state/k", "--prefix=networks/live/state/"] {
        cluster.run(&["kv", "delete", slip]).fails(1, &["network live is using", "--with-state"]);
    }
    // So that the deletion takes several steps.
    cluster.run(&["settings", "set", "transaction_reads_max", "4"]).text(0);
    let all = cluster.run(&["kv", "delete", "--all"]);
    assert!(all.text(0).contains("several") && all.stderr.contains("networks/live/"), "{all:?}");
    cluster.run(&["settings", "reset", "transaction_reads_max"]).text(0);
    assert_eq!(cluster.run(&["kv", "export"]).text(0), line("live"));
}
