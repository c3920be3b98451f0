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

/// Returns the JSON body of the response.
fn post(cluster: &Cluster, path: &str, body: &Value) -> Value {
    let address = cluster.member(2)["metrics"].as_str().unwrap().split('/').nth(2).unwrap();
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
    shards(&cluster, "create many 4097").fails(1, &["4096"]);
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
