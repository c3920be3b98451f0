//! The kinds of state that 0.5.0 added open whole, and the moves that waited at the gate complete.
//!
//! | data | as recorded |
//! | --- | --- |
//! | the networks `carts` and `stock` | in each, one move has passed the gate and awaits its release, and another is queued |
//! | the archive of the history | has the grants of `carts`, whose revisions writes of keys have pushed out |
//! | an operator's action | the cordon of the worker `spare` |
//! | a lease | names its job |
//!
//! The moves of `carts` and the archive are in a checkpoint, and the moves of `stock` only in the log. The tests act as
//! the workers, with the recorded sessions. The balancer is off, so only a recorded move can change an owner.

use anyhow::{Context as _, Result, ensure};
use quorate_tests::wait::until_ok;
use serde_json::{Value, json};

use crate::stored::{
    Release,
    dataset::Dataset,
    holders::{expect, open_session, post},
    job::rows,
    member::Member,
};

const MOVES: Dataset = Dataset("moves");
const NETWORKS: [&str; 2] = ["carts", "stock"];
/// The number of partitions of each network.
const PARTITIONS: usize = 6;

/// The size limit of the history. The archive's quarter holds all recorded events.
const HISTORY_BYTES: usize = 256 << 10;
/// The size of the values that push revisions out of the history.
const FILLER_BYTES: usize = 8 << 10;

#[test]
#[ignore = "slow"]
fn a_data_directory_with_queued_moves_and_an_archive_opens_whole() -> Result<()> {
    for &release in Release::WITH_GATE {
        let member = MOVES.open(release)?;
        check_as_recorded(&member)?;
        MOVES.compare(release, &member)?;
    }
    Ok(())
}

#[test]
#[ignore = "slow"]
fn a_released_move_passes_the_gate_and_completes() -> Result<()> {
    for &release in Release::WITH_GATE {
        let member = MOVES.open(release)?;
        for network in NETWORKS {
            let queued = queued_partition(&member, network)?;
            serve_until(&member, network, &[("first", 3), ("second", 3)])?;

            let owners = rows(&member, &partitions_of(network), ["id", "owner"])?;
            let moved = [queued, format!("{network}.second")];
            assert!(owners.contains(&moved), "expected {moved:?} in {owners:?}");
        }
        expect(&member, "partition holds", "/policy", json!([]))?;
    }
    Ok(())
}

#[test]
#[ignore = "slow"]
fn a_released_archive_outlives_further_writes_of_keys() -> Result<()> {
    for &release in Release::WITH_GATE {
        let member = MOVES.open(release)?;
        check_archived(&member, "carts")?;
        let events = member.succeed("events")?.json()?;

        until_ok(|| {
            write_filler(&member)?;
            check_archived(&member, "stock")
        })?;
        assert_eq!(member.succeed("events")?.json()?, events);
    }
    Ok(())
}

/// A backup has no history, and a restore ends the sessions with their leases and moves.
#[test]
#[ignore = "slow"]
fn a_backup_keeps_actions_and_its_moves_block_no_partition() -> Result<()> {
    for &release in Release::WITH_GATE {
        let member = MOVES.restore(release)?;
        check_action(&member)?;
        for network in NETWORKS {
            register(&member, network, "third")?;
            serve_until(&member, network, &[("third", PARTITIONS)])?;
        }
        expect(&member, "partition holds", "/policy", json!([]))?;
    }
    Ok(())
}

/// Fills a new cluster, kills it, and stores what it left and what the release shows of that.
pub(crate) fn record(release: Release) -> Result<()> {
    let mut member = MOVES.prepare()?;
    member.start()?;
    member.wait_newest_level()?;
    member.succeed("settings set history_age_ms_max 2592000000")?;
    member.succeed(&format!("settings set history_bytes_max {HISTORY_BYTES}"))?;

    member.succeed("worker cordon spare --label ada --reason 'new disks'")?;
    member.succeed("pool create gpus --capacity gpu=1")?;
    let job = json!({ "user": "ada", "host": "gpu-1", "program": "train" });
    let request = json!({ "pool": "gpus", "amount": { "gpu": 1 }, "job": job });
    let session = open_session(&member)?;
    post(&member, "pool/enqueue", &json!({ "session": session, "request": request }))?;

    queue_moves(&member, "carts")?;
    until_ok(|| {
        write_filler(&member)?;
        check_archived(&member, "carts")
    })?;
    let archived_index = metric(&member, "quorate_applied_index")?;
    while metric(&member, "quorate_checkpoint_index")? < archived_index {
        member.succeed("kv put filler small")?;
    }

    let checkpoint_index = metric(&member, "quorate_checkpoint_index")?;
    queue_moves(&member, "stock")?;
    check_as_recorded(&member)?;
    ensure!(
        metric(&member, "quorate_checkpoint_index")? == checkpoint_index,
        "a checkpoint has the moves of stock: record again"
    );

    MOVES.store(release, &mut member)?;
    MOVES.record_answers(release, &mut member)
}

/// Checks what the tests rely on.
fn check_as_recorded(member: &Member) -> Result<()> {
    for network in NETWORKS {
        queued_partition(member, network)?;
    }
    check_archived(member, "carts")?;
    check_action(member)?;
    expect(member, "allocation list", "/state", json!(["granted"]))?;
    expect(member, "allocation list", "/program", json!(["train"]))
}

fn check_action(member: &Member) -> Result<()> {
    let actions = member.run("watch --snapshot --kind action")?.stdout;
    ensure!(actions.contains("worker_cordoned"), "the cordon is not recorded: {actions}");
    Ok(())
}

/// Fails unless the grants of a network can be read, although the history of keys begins after its last event.
fn check_archived(member: &Member, network: &str) -> Result<()> {
    let grants = format!("events --network {network} --type partition_assigned");
    // One grant of each partition, and that of the operator's move.
    let numbers = (0..PARTITIONS).chain([5]);
    let partitions: Value = numbers.map(|number| format!("{network}/{number}")).collect();
    expect(member, &grants, "/subject", partitions)?;

    let events = member.succeed(&format!("events --network {network}"))?.json()?;
    let revision = &events.last().context("the network has no events")?["revision"];
    let keys = member.run(&format!("history --prefix filler --from {revision} --timeout 60s"))?;
    ensure!(keys.stderr.contains("COMPACTED"), "the history of keys has revision {revision}");
    Ok(())
}

fn write_filler(member: &Member) -> Result<()> {
    post(member, "store/put", &json!({ "key": "filler", "value": "x".repeat(FILLER_BYTES) }))
}

/// Lets two workers serve a new network unevenly, and plans two moves. Neither partition is released.
fn queue_moves(member: &Member, network: &str) -> Result<()> {
    register(member, network, "first")?;
    member.succeed(&format!("network apply network.toml --name {network}"))?;
    serve_until(member, network, &[("first", PARTITIONS)])?;

    // The queued move would be cancelled if its target served nothing yet, because the old handoff would count as hung.
    register(member, network, "second")?;
    member.succeed(&format!("partition move {network}/5 --to {network}.second"))?;
    serve_until(member, network, &[("first", PARTITIONS - 1), ("second", 1)])?;

    // The move budget allows one move in each pass.
    until_ok(|| {
        member.succeed("balance")?;
        queued_partition(member, network).map(drop)
    })
}

/// Returns the partition whose move waits at the gate. Fails unless another move has the gate's only place.
fn queued_partition(member: &Member, network: &str) -> Result<String> {
    let line = format!("partition holds --network {network}");
    let holds = rows(member, &line, ["policy", "partition"])?;
    let policies: Vec<&str> = holds.iter().map(|[policy, _]| policy.as_str()).collect();
    ensure!(policies == ["gate", "handoff"], "the holds of {network} are {holds:?}");
    Ok(holds[0][1].clone())
}

/// Registers the worker `NETWORK.NAME`, which serves only that network and reports its loads.
fn register(member: &Member, network: &str, name: &str) -> Result<()> {
    let session = open_session(member)?;
    post(member, "holder/declare", &json!({ "session": session }))?;
    let worker = json!({
        "name": format!("{network}.{name}"),
        "session": session,
        "address": format!("{name}.invalid:7400"),
        "capacity": { "cpu_millis": 8_000 },
        "labels": { format!("quorate.serves:{network}"): "yes" },
    });
    post(member, "worker/register", &worker)
}

/// Releases and loads partitions as their workers would, until each worker serves its count. `shares` is sorted by name.
fn serve_until(member: &Member, network: &str, shares: &[(&str, usize)]) -> Result<()> {
    let mut expected = Vec::new();
    for &(name, count) in shares {
        let served = [format!("{network}.{name}"), "assigned".into(), "serving".into()];
        expected.extend(vec![served; count]);
    }

    let line = partitions_of(network);
    until_ok(|| {
        for partition in member.succeed(&line)?.json()? {
            respond(member, &partition)?;
        }
        let found = rows(member, &line, ["owner", "state", "status"])?;
        ensure!(found == expected, "the partitions of {network} are {found:?}");
        Ok(())
    })
}

/// Does what the cluster awaits from the owner of a partition.
fn respond(member: &Member, partition: &Value) -> Result<()> {
    let mut report = json!({ "partition": partition["id"], "epoch": partition["epoch"] });
    if partition["state"] == "releasing" {
        post(member, "partition/release", &report)?;
    } else if partition["status"] == "loading" {
        report["type"] = "serving".into();
        let reports = json!({ "session": partition["session"], "reports": [report] });
        post(member, "holder/report", &reports)?;
    }
    Ok(())
}

fn partitions_of(network: &str) -> String {
    format!("partition list --network {network}")
}

/// Reads a metric that has no labels and counts whole things.
fn metric(member: &Member, name: &str) -> Result<u64> {
    let page = member.run("GET /metrics")?.stdout;
    let value = page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    Ok(value.with_context(|| format!("there is no metric {name}"))?.parse()?)
}
