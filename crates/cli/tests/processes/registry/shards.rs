//! `shards`, with a worker that sends its heartbeats over HTTP.

use std::{
    io::{Read as _, Write as _},
    net::TcpStream,
};

use quorate_testkit::internal::{DEADLINE, until_blocking};
use serde_json::{Value, json};

use crate::harness::{Cluster, Ran};

fn shards(cluster: &Cluster, line: &str) -> Ran {
    let line = format!("shards {line}");
    cluster.run(&line.split(' ').collect::<Vec<_>>())
}

/// Returns where a member serves the HTTP API.
pub(super) fn http_address(cluster: &Cluster) -> &str {
    cluster.member(2)["metrics"].as_str().unwrap().split('/').nth(2).unwrap()
}

fn post(cluster: &Cluster, path: &str, body: &Value) -> Value {
    post_to(http_address(cluster), path, body)
}

/// Returns the JSON body of the response.
pub(super) fn post_to(address: &str, path: &str, body: &Value) -> Value {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(DEADLINE)).unwrap();
    let body = body.to_string();
    let headers = format!("Host: {address}\r\nContent-Length: {}", body.len());
    write!(stream, "POST /v1/{path} HTTP/1.0\r\n{headers}\r\n\r\n{body}").unwrap();

    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    serde_json::from_str(response.split_once("\r\n\r\n").unwrap().1).unwrap()
}

#[test]
fn a_set_is_created_changed_and_deleted() {
    let cluster = Cluster::start();
    let text = |line| shards(&cluster, line).text(0).to_owned();
    assert_eq!(text("create carts 2 --warm-up 5s"), "shard set carts created with 2 shards\n");
    assert_eq!(text("create carts 2"), "shard set carts exists with 2 shards\n");
    shards(&cluster, "create carts 3").fails(1, &["exists with 2 shards, not 3"]);
    shards(&cluster, "create carts 2 --warm-up 6s").fails(1, &["quorate shards set"]);
    shards(&cluster, "create many 100001").fails(1, &["100000"]);
    shards(&cluster, "show other").fails(3, &["there is no shard set other"]);

    let changed = text("set carts --restart-grace 1500ms --warm-up 0");
    assert_eq!(changed, "options of shard set carts: restart-grace=1500ms\n");
    shards(&cluster, "resize carts 4 --dry-run").fails(1, &["start one that is resizable"]);

    let listed = cluster.json(&["shards", "list"]);
    assert_eq!([&listed[0]["count"], &listed[0]["unowned"]], [2, 2]);
    let over_http = post(&cluster, "partition/list-shard-sets", &json!({}));
    assert_eq!(over_http["shard_sets"], json!(listed));

    assert_eq!(text("delete carts"), "shard set carts deleted\n");
    assert!(cluster.json(&["shards", "list"]).is_empty());
}

#[test]
fn a_worker_over_http_is_shown_with_the_token_that_fences_its_writes() {
    let cluster = Cluster::start();
    post(&cluster, "partition/create-shard-set", &json!({"name": "carts", "count": 1}));
    let mut request =
        json!({"set": "carts", "name": "größe", "address": "10.0.0.7:8080", "resizable": true});
    let token = until_blocking("the shard is granted", || {
        let response = post(&cluster, "partition/heartbeat", &request);
        request["cursor"] = response["cursor"].clone();
        response["shards"][0]["token"].as_i64()
    });

    let route = cluster.json(&["shards", "show", "carts"]).remove(0)["routes"][0].take();
    assert_eq!((&route["token"], &route["owner"]["address"]), (&json!(token), &request["address"]));
    assert_eq!(cluster.json(&["partition", "list"])[0]["token"], token);

    let write = |token: i64| {
        let guards = json!([{"token": {"partition": "carts/0", "token": token}}]);
        let success = json!([{"put": {"key": "cart/17", "value": "two books"}}]);
        post(&cluster, "store/transaction", &json!({"guards": guards, "success": success}))
    };
    assert_eq!(write(token)["succeeded"], true);
    assert_eq!(write(token - 1)["reason"], "STALE_EPOCH");

    assert!(
        shards(&cluster, "resize carts 4 --dry-run")
            .text(0)
            .contains("would grow from 1 to 4 shards")
    );
    assert_eq!(write(token)["succeeded"], true);

    shards(&cluster, "delete carts").fails(1, &["has running workers", "--force"]);
    shards(&cluster, "delete carts --force").text(0);
    assert_eq!(write(token)["reason"], "STALE_EPOCH");
}

#[test]
fn a_named_set_follows_a_list_and_a_bad_list_changes_nothing() {
    let cluster = Cluster::start();
    let text = |line| shards(&cluster, line).text(0).to_owned();
    let sync = |list: &str, flags: &[&str]| {
        cluster.run_with(&[&["shards", "sync", "in", "-"], flags].concat(), list.as_bytes())
    };
    assert_eq!(text("create in --named"), "shard set in created with 0 named shards\n");
    assert_eq!(
        text("add in -- -x acme"),
        "+ in/-x\n+ in/acme\nshard set in has 2 shards: 2 added, 0 removed\n"
    );
    shards(&cluster, "add in b a\tb").fails(2, &["control character"]);
    shards(&cluster, "resize in 4").fails(1, &["by name"]);

    let list = "\u{feff}acme\r\n\r\n eu/größe \r\nacme";
    assert_eq!(
        sync(list, &["--dry-run"]).text(0),
        "+ in/eu/größe\n- in/-x\nshard set in would have 2 shards: 1 added, 1 removed\n"
    );
    sync("acme\nb\n\"c\"", &["--force"]).fails(2, &["standard input, line 3", "--verbatim"]);
    sync("\n", &[]).fails(1, &["empty", "--force"]);
    sync("other", &[]).fails(1, &["--force"]);
    let done = sync(list, &["--output", "json"]).json().remove(0);
    assert_eq!([&done["added"], &done["removed"]], [&json!(["eu/größe"]), &json!(["-x"])]);
    assert_eq!(sync(list, &[]).text(0), "shard set in has 2 shards: 0 added, 0 removed\n");

    let listed = cluster.json(&["shards", "list"]);
    assert_eq!([&listed[0]["named"], &listed[0]["count"]], [&json!(true), &json!(2)]);
    let over_http = post(&cluster, "partition/list-shard-sets", &json!({}));
    assert_eq!(over_http["shard_sets"], json!(listed));
    assert!(cluster.run(&["status"]).stderr.contains("1 shard set: 0 of "));

    shards(&cluster, "add in in/acme").fails(2, &["leave out `in/`", "--verbatim"]);
    assert!(cluster.run(&["shards", "add", "in", "x "]).text(0).starts_with("+ \"in/x \"\n"));
    sync("acme\neu/größe\nx \n", &[]).fails(2, &["line 3", "would be removed", "--verbatim"]);
    assert!(sync("acme\neu/größe\n", &[]).text(0).starts_with("- \"in/x \"\n"));

    let removed = shards(&cluster, "remove in acme in/acme");
    assert_eq!(removed.text(0), "- in/acme\nshard set in has 1 shard: 0 added, 1 removed\n");
    assert!(removed.stderr.contains("no shard named \"in/acme\""), "{removed:?}");
    assert!(sync("", &["--force"]).text(0).ends_with("has 0 shards: 0 added, 1 removed\n"));
    assert_eq!(text("delete in"), "shard set in deleted\n");
}

#[test]
fn commands_take_and_show_any_name_and_nothing_of_how_a_set_is_stored() {
    const NAMES: [&str; 5] = ["42", "<b>", "a b", "a->b", "eu/größe"];
    let cluster = Cluster::start();
    shards(&cluster, "create in --named").text(0);
    cluster.run(&[&["shards", "add", "in"], &NAMES[..]].concat()).text(0);
    let mut request = json!({"set": "in", "name": "w", "address": "10.0.0.7:8080", "capacity": 9});
    request["ttl_ms"] = json!(60_000);
    let owned = until_blocking("all shards are granted", || {
        let response = post(&cluster, "partition/heartbeat", &request);
        request["cursor"] = response["cursor"].clone();
        response["shards"].as_array().filter(|all| all.len() == NAMES.len()).cloned()
    });

    let mut shown = String::new();
    let mut run = |args: &[&str]| {
        let text = cluster.run(&[&["--wide"], args].concat()).text(0).to_owned();
        shown += &text;
        text
    };
    for shard in &owned {
        let id = shard["partition"].as_str().unwrap();
        assert!(run(&["partition", "explain", id]).contains(&format!("{id} is on worker in.w")));
        assert_eq!(run(&["partition", "pin", id]), "pinned 1 partition\n");
        assert!(run(&["history", id]).contains(&format!("{id}  shard")));
        let guard = format!("require partition \"{id}\" token {}", shard["token"]);
        run(&["kv", "txn", &guard, "then put k v"]);
    }
    for line in ["shards show in", "partition list", "partition holds --network in", "events"] {
        let text = run(&line.split(' ').collect::<Vec<_>>());
        assert!(NAMES.iter().all(|name| text.contains(&format!("in/{name}"))), "{line}: {text}");
    }
    run(&["worker", "list"]);
    for internal in ["shard-0", "cpu_millis", "shards:", "quorate.sets"] {
        assert!(!shown.contains(internal), "{internal}: {shown}");
    }

    assert!(cluster.json(&["network", "list"]).is_empty());
    for line in [
        "network get in",
        "network resume in",
        "network reset in --all",
        "network delete in --with-state",
        "partition split in/42",
        "partition merge in/42 in/<b>",
    ] {
        let refused = cluster.run(&line.split(' ').collect::<Vec<_>>());
        refused.fails(1, &["in is a shard set", "quorate shards show in"]);
    }
}
