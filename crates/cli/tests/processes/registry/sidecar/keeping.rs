//! A program that keeps its state through outages and slow saves.

use quorate_testkit::{Faults, Proxy};
use rustix::process::Signal;
use serde_json::{Value, json};

use super::{copy, operate, rig::Scripted};
use crate::harness::{Cluster, NOWHERE, runs, signal};

/// Returns the owner of the only shard, and its `gained`.
fn keeper(cluster: &Cluster, flags: &str) -> (Scripted, Value) {
    let started =
        json!({"type": "started", "address": NOWHERE, "keeps_state": true, "reports": true});
    let owner =
        Scripted::start_with(cluster, format!("s --shards 1 --name a {flags}").trim(), started);
    let gained = owner.receives("gained");
    (owner, gained)
}

#[test]
#[ignore = "slow"]
fn a_program_outlives_an_outage_only_if_it_confirms_its_suspension() {
    let cluster = Cluster::start();
    let (mut owner, gained) = keeper(&cluster, "");
    owner.reply("serving", gained.clone());
    signal(cluster.running.child.id(), Signal::STOP);
    owner.reply("suspended", owner.receives("suspended"));
    // Ten pings take more than the TTL.
    (0..10).for_each(|_| assert!(owner.ping()["deadline_ms"].is_null()));
    signal(cluster.running.child.id(), Signal::CONT);
    owner.receives("resumed");
    owner.reply("get", json!({"id": 1, "partition": "s/0", "epoch": gained["epoch"], "key": "k"}));
    assert!(owner.receives("result")["error"].is_null());

    signal(cluster.running.child.id(), Signal::STOP);
    owner.receives("suspended");
    assert!(!owner.sidecar.running.ended().success() && !runs(owner.sidecar.program()));
    signal(cluster.running.child.id(), Signal::CONT);
}

#[test]
#[ignore = "slow"]
fn a_program_that_was_cut_off_keeps_its_state_under_a_new_epoch() {
    let mut cluster = Cluster::start();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let member = cluster.endpoints.split(',').next().unwrap().to_owned();
    let proxy = runtime.block_on(Proxy::start(member)).unwrap();
    let direct = std::mem::replace(&mut cluster.endpoints, proxy.endpoint());
    let (mut owner, gained) = keeper(&cluster, "");
    cluster.endpoints = direct;
    owner.reply("serving", gained.clone());

    proxy.set(Faults::Blackhole);
    owner.reply("suspended", owner.receives("suspended"));
    // Ten pings take more than the TTL.
    (0..10).for_each(|_| assert!(owner.ping()["deadline_ms"].is_null()));
    proxy.set(Faults::None);
    let continued = owner.receives("gained");
    owner.receives("resumed");
    assert!(continued["token"].as_i64() > gained["token"].as_i64());

    owner.sidecar.signal(Signal::TERM);
    owner.reply("released", owner.receives("leaving"));
    assert!(owner.sidecar.running.ended().success());
}

#[test]
#[ignore = "slow"]
fn with_a_handoff_timeout_an_overdue_save_cancels_a_move_and_loses_state_only_in_a_stop() {
    let cluster = Cluster::start();
    let (mut owner, gained) = keeper(&cluster, "--handoff-timeout 10s");
    owner.reply("serving", gained.clone());
    let _other = copy(&cluster, "b", "");
    operate(&cluster, "partition move s/0 --to s.b");
    owner.receives("leaving");
    let mut event = owner.receives("overdue");
    // The save is retried until the cluster has cancelled the move.
    while event != gained {
        assert_ne!(event["type"], "lost");
        event["error"] = "the database does not respond".into();
        owner.reply("failed", event);
        event = owner.next();
    }

    owner.sidecar.signal(Signal::TERM);
    owner.receives("leaving");
    owner.reply("released", owner.receives("lost"));
    owner.sidecar.exits(1, "the state of s/0 is lost");
}

#[test]
#[ignore = "slow"]
fn a_load_that_exceeds_its_timeout_is_given_back() {
    let cluster = Cluster::start();
    let (owner, gained) = keeper(&cluster, "--load-timeout 1s");
    owner.reply("released", owner.receives("lost"));
    assert_ne!(owner.receives("gained")["epoch"], gained["epoch"]);
    assert!(!owner.sidecar.log().contains("state is lost"));
}
