//! Shard sets as 0.6.0 stores them open whole, and their workers continue.
//!
//! | data | as recorded |
//! | --- | --- |
//! | the set `carts` | has every option, a pin and ready standbys, and is growing from two shards to four |
//! | the set `orders` | its heartbeat worker `first` owns all shards, and is asked to release one to `second` |
//! | the key `orders/paid` | was written with the fencing token of `orders/0` |
//! | the keys below `cursors/` | the last cursor of each heartbeat worker, with which the tests resume its session |
//!
//! The workers of `carts` are the sidecars of `holders`.

use std::fs;

use anyhow::{Context as _, Result, ensure};
use quorate_tests::{command::Ran, wait::until_ok};
use serde_json::{Value, json};

use crate::stored::{
    Release, conversion,
    dataset::Dataset,
    holders::{Sidecar, expect, expect_ready_standbys, post, start_sidecar},
    job::rows,
    member::Member,
};

const SHARD_SETS: Dataset = Dataset("shard-sets");
const ORDERS: &str = "partition list --network orders";

#[test]
#[ignore = "slow"]
fn a_data_directory_with_shard_sets_and_heartbeat_workers_opens_whole_and_converts() -> Result<()> {
    Release::each(Release::WITH_HEARTBEATS, |release| {
        let member = SHARD_SETS.open(release)?;
        check_as_recorded(&member)?;
        SHARD_SETS.compare(release, &member)?;
        conversion::convert_in_place(&member)
    })
}

#[test]
#[ignore = "slow"]
fn released_heartbeat_workers_keep_their_tokens_and_complete_a_move() -> Result<()> {
    Release::each(Release::WITH_HEARTBEATS, |release| {
        let member = SHARD_SETS.open(release)?;
        let mut first = HeartbeatWorker::resume(&member, "first")?;
        let mut second = HeartbeatWorker::resume(&member, "second")?;
        let kept = first.wait_for_shards(&member, 2)?;
        expect(&member, "kv get orders/paid", "/value", json!([kept[0]["token"].to_string()]))?;
        assert_eq!(write_fenced(&member, &kept[0])?.code, 200);

        let moving = &kept[1];
        assert_eq!(moving["release"], true, "{moving}");
        let report =
            json!({ "partition": "orders/1", "token": moving["token"], "type": "released" });
        first.beat(&member, &[report])?;
        let moved = second.wait_for_shards(&member, 1)?;
        assert!(moved[0]["token"].as_u64() > moving["token"].as_u64(), "{moved:?}");

        let stale = write_fenced(&member, moving)?;
        assert!(stale.stdout.contains("STALE_EPOCH"), "{stale:?}");

        // A heartbeat worker has no library to upgrade.
        conversion::wait_converted(&member, &"orders".into())?;
        assert_eq!(write_fenced(&member, &kept[0])?.code, 200);
        Ok(())
    })
}

#[test]
#[ignore = "slow"]
fn a_released_resize_finishes_and_keeps_its_pin() -> Result<()> {
    Release::each(Release::WITH_HEARTBEATS, |release| {
        let member = SHARD_SETS.open(release)?;
        for [session] in rows(&member, "session list", ["id"])? {
            post(&member, "session/close", &json!({ "session": session }))?;
        }
        finish_resize(&member)?;
        assert_eq!(pinned(&member)?.len(), 2, "both children of the pinned shard are pinned");
        Ok(())
    })
}

#[test]
#[ignore = "slow"]
fn a_backup_keeps_the_options_the_pin_and_the_resize_of_shard_sets() -> Result<()> {
    Release::each(Release::WITH_HEARTBEATS, |release| {
        let member = SHARD_SETS.restore(release)?;
        finish_resize(&member)?;
        assert_eq!(pinned(&member)?.len(), 2, "both children of the pinned shard are pinned");

        let mut first = HeartbeatWorker::resume(&member, "first")?;
        let response = first.beat(&member, &[])?;
        assert_eq!(response["expired"], true, "a restore ends every session: {response}");
        let shards = first.wait_for_shards(&member, 2)?;
        conversion::wait_converted(&member, &"orders".into())?;
        assert_eq!(write_fenced(&member, &shards[0])?.code, 200);
        Ok(())
    })
}

/// Fills a new cluster, kills it, and stores what it left and what the release shows of that.
pub(crate) fn record(release: Release) -> Result<()> {
    let mut member = SHARD_SETS.prepare()?;
    member.start()?;
    member.wait_newest_level()?;

    fs::write(member.folder().join("stuck"), "")?;
    member.succeed("shards create carts 2 --standbys 1 --warm-up 1m")?;
    let sidecars = start_sidecars(&member)?;
    until_ok(|| expect_ready_standbys(&member, 2))?;
    member.succeed("shards set carts --restart-grace 30s --release-deadline 1h")?;
    member.succeed("partition pin carts/0")?;
    post(&member, "replica/resize", &json!({ "name": "carts", "count": 4 }))?;

    member.succeed("shards create orders 2")?;
    let mut first = HeartbeatWorker { name: "first", cursor: String::new() };
    let mut second = HeartbeatWorker { name: "second", cursor: String::new() };
    let shards = first.wait_for_shards(&member, 2)?;
    ensure!(write_fenced(&member, &shards[0])?.code == 200, "the fenced write failed");
    until_ok(|| {
        second.beat(&member, &[])?;
        member.succeed("partition move orders/1 --to orders.second")
    })?;
    for worker in [first, second] {
        member.succeed(&format!("kv put cursors/{} {}", worker.name, worker.cursor))?;
    }
    until_ok(|| check_as_recorded(&member))?;

    SHARD_SETS.store(release, &mut member)?;
    drop(sidecars);
    SHARD_SETS.record_answers(release, &mut member)
}

/// Checks what the tests rely on.
fn check_as_recorded(member: &Member) -> Result<()> {
    expect(member, ORDERS, "/owner", json!(["orders.first", "orders.first"]))?;
    expect(member, ORDERS, "/state", json!(["assigned", "releasing"]))?;
    expect_ready_standbys(member, 2)?;
    ensure!(pinned(member)? == ["carts/0"], "carts/0 is not the only pinned shard");

    let records = member.run("watch --snapshot")?.stdout;
    ensure!(records.contains("\"splits_into\":4"), "no resize is in progress: {records}");
    Ok(())
}

/// Starts healthy workers of `carts`, and waits until they serve and follow all four shards.
fn finish_resize(member: &Member) -> Result<()> {
    let _sidecars = start_sidecars(member)?;
    until_ok(|| {
        expect(member, "partition list --network carts", "/status", vec!["serving"; 4].into())?;
        expect_ready_standbys(member, 4)
    })?;
    conversion::wait_converted(member, &"carts".into())
}

fn pinned(member: &Member) -> Result<Vec<String>> {
    let holds = rows(member, "partition holds --network carts", ["policy", "partition"])?;
    let pins = holds.into_iter().filter(|[policy, _]| policy == "pin");
    Ok(pins.map(|[_, partition]| partition).collect())
}

fn start_sidecars(member: &Member) -> Result<[Sidecar; 2]> {
    let serves = "carts --shards 2 --resizable";
    Ok([start_sidecar(member, "c", serves)?, start_sidecar(member, "d", serves)?])
}

/// Writes a shard's token to `orders/paid`, fenced by that token.
fn write_fenced(member: &Member, shard: &Value) -> Result<Ran> {
    let transaction = json!({
        "guards": [{ "token": { "partition": shard["partition"], "token": shard["token"] } }],
        "success": [{ "put": { "key": "orders/paid", "value": shard["token"].to_string() } }],
    });
    member.run(&format!("POST /v1/store/transaction {transaction}"))
}

/// A worker of the set `orders`, whose heartbeats the test sends.
struct HeartbeatWorker {
    name: &'static str,
    cursor: String,
}

impl HeartbeatWorker {
    fn resume(member: &Member, name: &'static str) -> Result<Self> {
        let stored = rows(member, &format!("kv get cursors/{name}"), ["value"])?.pop();
        let [cursor] = stored.context("no cursor is stored")?;
        Ok(Self { name, cursor })
    }

    /// Sends one heartbeat, and returns the response.
    fn beat(&mut self, member: &Member, reports: &[Value]) -> Result<Value> {
        let request = json!({
            "set": "orders",
            "name": self.name,
            "address": format!("{}.invalid:8080", self.name),
            "zone": "a",
            "ttl_ms": 3_600_000,
            "cursor": self.cursor,
            "reports": reports,
        });
        let response = member.call(&format!("POST /v1/partition/heartbeat {request}"))?;
        let cursor = response["cursor"].as_str().with_context(|| response.to_string())?;
        cursor.clone_into(&mut self.cursor);
        Ok(response)
    }

    /// Sends heartbeats until the worker owns `count` shards, and returns them.
    fn wait_for_shards(&mut self, member: &Member, count: usize) -> Result<Vec<Value>> {
        until_ok(|| {
            let response = self.beat(member, &[])?;
            let shards = response["shards"].as_array().filter(|shards| shards.len() == count);
            shards.cloned().with_context(|| format!("expected {count} shards: {response}"))
        })
    }
}
