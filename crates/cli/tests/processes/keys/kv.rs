//! `kv`: every form, in tables and JSON, and its exit codes.

use std::fs;

use serde_json::{Value, json};

use crate::harness::{Cluster, Ran};

#[test]
fn keys_and_values() {
    let cluster = Cluster::start();
    put_and_get(&cluster);
    list(&cluster);
    consistency(&cluster);
    delete(&cluster);
    txn(&cluster);
    limits(&cluster);
    wildcards(&cluster);
}

#[test]
#[ignore = "slow"]
fn a_ttl_is_validated_shown_and_cleared_by_a_later_put() {
    let cluster = Cluster::start();
    cluster.run(&["kv", "put", "a", "1", "--ttl", "0"]).fails(2, &["more than 0"]);
    cluster.run(&["kv", "put", "a", "1", "--ttl", "900000h"]).fails(2, &["at most 100 years"]);
    cluster.run(&["kv", "put", "a", "1", "--ttl", "48h"]).text(0);
    cluster.run(&["kv", "txn", "--ttl", "1h", "if absent a", "else get a", "else put b 1"]).text(0);
    let at = |key| cluster.json(&["kv", "expiry", key])[0]["expires_at_ms"].as_u64().unwrap();
    assert_eq!((at("a") - at("b")).div_ceil(3_600_000), 47);
    cluster.run(&["kv", "put", "a", "2"]).text(0);
    cluster.run(&["kv", "expiry", "a"]).fails(3, &["with a TTL"]);
}

#[test]
#[ignore = "slow"]
fn an_export_is_imported_whole_and_a_bad_file_writes_nothing() {
    let cluster = Cluster::start();
    let mut file: String = (0..1_200)
        .map(|it| format!("{{\"key\":\"a/{it:04}\",\"value\":\"é\\n{it}\"}}\n"))
        .collect();
    file.push_str("{\"key_base64\":\"YS//\",\"value_base64\":\"/wA=\"}\n");
    cluster
        .run_with(&["kv", "import"], format!("{file}{{\"key\":\"a/x\"").as_bytes())
        .fails(2, &["line 1202", "nothing was written"]);
    let large = format!("{file}{}", json!({ "key": "a/x", "value": "v".repeat(2 << 20) }));
    cluster
        .run_with(&["kv", "import"], large.as_bytes())
        .fails(2, &["line 1202", "value_bytes_max"]);
    assert_eq!(cluster.run(&["kv", "export", "a/"]).text(0), "");
    let from_windows = format!("\u{feff}{}", file.replace('\n', "\r\n"));
    assert_eq!(
        cluster.run_with(&["kv", "import"], from_windows.as_bytes()).text(0),
        "imported 1201 keys\n"
    );
    cluster.run(&["kv", "put", "b/1", "x", "--ttl", "1h"]).text(0);
    assert_eq!(cluster.run(&["kv", "export", "a/"]).text(0), file);

    let expiring = cluster.run(&["kv", "export", "b/"]).text(0).replace("b/1", "b/2");
    cluster.run_with(&["kv", "import"], expiring.as_bytes()).text(0);
    cluster.run(&["kv", "expiry", "b/2"]).text(0);
    let usage: Vec<_> =
        cluster.json(&["kv", "usage"]).iter().map(|it| json!([it["prefix"], it["keys"]])).collect();
    assert_eq!(usage, [json!(["a/", 1_201]), json!(["b/", 2])]);
}

fn wildcards(cluster: &Cluster) {
    for args in [
        &["kv", "export", "a/*"][..],
        &["kv", "list", "a/*"],
        &["kv", "delete", "--prefix", "a/*"],
        &["kv", "txn", "then get prefix a/*"],
        &["quota", "set", "1G", "--prefix", "a/*"],
    ] {
        cluster.run(args).fails(2, &["not a wildcard", "did you mean 'a/'?"]);
    }
    cluster.run(&["role", "set", "r", "--allow", "read keys:a/"]).fails(2, &["keys:a/*"]);

    cluster.run(&["kv", "put", "a/*1", "star"]).text(0);
    assert_eq!(cluster.json(&["kv", "delete", "--prefix", "a/*"])[0]["deleted"], 1);
}

fn put_and_get(cluster: &Cluster) {
    assert_eq!(cluster.run(&["kv", "put", "a/1", "one"]).text(0), "written at revision 2\n");
    assert_eq!(cluster.run(&["kv", "get", "a/1"]).text(0), "one\n");
    assert_eq!(cluster.run(&["kv", "get", "a/1", "--raw"]).text(0), "one");
    let again = cluster.run(&["kv", "put", "a/1", "uno", "--previous"]);
    assert_eq!(again.text(0), "written at revision 3 (was one)\n");
    assert_eq!(
        cluster.json(&["kv", "get", "a/1"]),
        [json!({"key": "a/1", "value": "uno", "created": 2, "modified": 3, "version": 2})]
    );
    assert_eq!(
        cluster.json(&["kv", "put", "a/2", "-2", "--previous"]),
        [json!({"key": "a/2", "revision": 4})]
    );

    let from_stdin = cluster.run_with(&["kv", "put", "a/3", "-"], b"line 1\nline 2\n");
    assert_eq!(from_stdin.text(0), "written at revision 5\n");
    assert_eq!(cluster.run(&["kv", "get", "a/3", "--raw"]).text(0), "line 1\nline 2\n");

    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, [0xff, 0x00, 0x0a]).unwrap();
    let path = file.path().to_str().unwrap();
    cluster.run(&["kv", "put", "bin", "--file", path]).text(0);
    assert_eq!(cluster.run(&["kv", "get", "bin", "--raw"]).stdout, [0xff, 0x00, 0x0a]);
    let binary = &cluster.json(&["kv", "get", "bin"])[0];
    assert_eq!(binary["value_base64"], "/wAK");
    assert_eq!(binary.get("value"), None);

    let absent = cluster.run(&["kv", "get", "absent"]);
    absent.fails(3, &["no key \"absent\""]);
    assert_eq!(absent.text(3), "");
    cluster.run(&["kv", "put", "x", "--file", "/no/such/file"]).fails(2, &["/no/such/file"]);
}

fn list(cluster: &Cluster) {
    assert_eq!(
        cluster.run(&["kv", "list", "a/"]).text(0),
        "KEY  CREATED  MODIFIED  VERSION  VALUE\n\
         a/1        2         3        2  uno\n\
         a/2        4         4        1  -2\n\
         a/3        5         5        1  line 1·line 2·\n"
    );
    let keys = |rows: &[Value]| -> Vec<String> {
        rows.iter().map(|row| row["key"].as_str().unwrap().to_owned()).collect()
    };
    assert_eq!(keys(&cluster.json(&["kv", "list"])), ["a/1", "a/2", "a/3", "bin"]);
    assert_eq!(keys(&cluster.json(&["kv", "list", "a/", "--limit", "2"])), ["a/1", "a/2"]);
    let limited = ["kv", "list", "a/", "--keys-only", "--limit", "2"];
    let limited = cluster.json(&limited);
    assert_eq!(keys(&limited), ["a/1", "a/2"]);
    assert_eq!(limited[0], json!({"key": "a/1", "created": 2, "modified": 3, "version": 2}));
    assert_eq!(cluster.json(&["kv", "list", "nothing"]), [] as [Value; 0]);
}

fn consistency(cluster: &Cluster) {
    for level in ["linearizable", "at-least=6"] {
        let value = cluster.run(&["kv", "get", "a/1", "--consistency", level]);
        assert_eq!(value.text(0), "uno\n", "{level}");
    }
    let local: Ran = cluster.run(&["kv", "list", "--consistency", "local"]);
    local.text(0);
}

fn delete(cluster: &Cluster) {
    cluster.run(&["kv", "delete", "--prefix", ""]).fails(2, &["an empty prefix", "--all"]);
    assert_eq!(cluster.run(&["kv", "delete", "bin"]).text(0), "deleted 1 key at revision 7\n");
    cluster.run(&["kv", "delete", "bin"]).fails(3, &["no key \"bin\""]);
    assert_eq!(
        cluster.json(&["kv", "delete", "--prefix", "a/"]),
        [json!({"deleted": 3, "revision": 8})]
    );
    assert_eq!(
        cluster.json(&["kv", "delete", "--prefix", "a/"]),
        [json!({"deleted": 0, "revision": 8})]
    );
}

fn txn(cluster: &Cluster) {
    let take = ["kv", "txn", "if absent lock", "then put lock \"held by me\"", "else get lock"];
    assert_eq!(cluster.run(&take).text(0), "ran `then` at revision 9\nput     done\n");
    assert_eq!(cluster.run(&take).text(0), "ran `else` at revision 9\nget     lock = held by me\n");
    assert_eq!(
        cluster.json(&take)[0]["results"][0]["records"][0],
        json!({"key": "lock", "value": "held by me", "created": 9, "modified": 9, "version": 1})
    );

    let lines = b"# from standard input\nif modified lock = 9\nthen delete lock\nthen put b 1\n";
    let swapped = cluster.run_with(&["--output", "json", "kv", "txn"], lines);
    assert_eq!(
        swapped.json(),
        [json!({"succeeded": true, "revision": 10,
                "results": [{"op": "delete", "deleted": 1}, {"op": "put"}]})]
    );

    let refused = cluster.run(&["--output", "json", "kv", "txn", "if value b = 2", "then put b 3"]);
    refused.fails(1, &["`if` line is false", "PRECONDITION_FAILED"]);
    assert_eq!(
        serde_json::from_slice::<Value>(&refused.stdout).unwrap(),
        json!({"succeeded": false, "revision": 10, "results": []})
    );
    cluster.run(&["kv", "txn", "when b"]).fails(2, &["line 1", "if, then or else", "hint: "]);
}

fn limits(cluster: &Cluster) {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, vec![b'x'; (1 << 20) + 1]).unwrap();
    let path = file.path().to_str().unwrap();
    cluster
        .run(&["kv", "put", "large", "--file", path])
        .fails(1, &["LIMIT_EXCEEDED", "value_bytes_max"]);
    cluster.run(&["kv", "get", "large"]).fails(3, &[]);
    cluster.run(&["kv", "put", "", "empty key"]).fails(1, &["INVALID_FIELD", "key"]);
}
