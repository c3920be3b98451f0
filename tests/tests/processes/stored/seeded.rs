//! A cluster that was bootstrapped from seeds, with the kinds of data that 0.2.0 added, opens whole and keeps working.
//!
//! | data | as recorded |
//! | --- | --- |
//! | quotas | of the store, a network, and a prefix that is full |
//! | etcd | two leases with a key each, and a compaction between two versions of a key |
//! | a shard set | its only copy wrote fenced entries, and left |
//! | packed deduplication records | the half-done word count of `job`, with sharded counters |
//! | timers | in each of two shards, one that is overdue and one that is not |
//!
//! The worker's session had expired when the coordinator was killed, so nothing changes until a test acts.

use std::fs;

use anyhow::{Context as _, Result, bail, ensure};
use quorate::{Client, Route};
use quorate_core::MemberId;
use quorate_etcd_api::etcdserverpb::{
    CompactionRequest, LeaseGrantRequest, LeaseKeepAliveRequest, LeaseRevokeRequest, PutRequest,
    RangeRequest, kv_client::KvClient, lease_client::LeaseClient,
};
use quorate_tests::{
    calls::{self, timed},
    wait::until_ok,
};
use tonic::{Code, transport::Channel};

use crate::stored::{
    Release, answers, data_dir,
    job::{self, rows},
    member::{CONFIG, Member},
    store::{self, BACKUP, DATA, REMEDY},
};

const SEEDED_DATA: &str = "seeded-data";
const SEEDED_BACKUP: &str = "seeded-backup.quorate";
/// What the released binary showed of the data.
const STORED: &str = "seeded.txt";

/// One key for each shard of the process `alarm`, sorted.
const ALARMS: [&str; 2] = ["ash", "birch"];
/// Keys that are routed through the shard set.
const CARTS: [&str; 4] = ["cart/1", "cart/2", "cart/3", "cart/4"];
const SHARDS: u32 = 8;
/// The keys of a lease whose id the client chose, and of one whose id the cluster assigned.
const LEASED: [(&str, i64); 2] = [("etcd/chosen", 42), ("etcd/assigned", 0)];
const LEASE_TTL_SECONDS: i64 = 1_000_000;
/// Has two versions, of which the first is compacted.
const PLAIN: &str = "etcd/plain";

#[test]
#[ignore = "slow"]
fn a_seeded_data_directory_opens_whole() -> Result<()> {
    Release::each(Release::WITH_SEEDS, |release| {
        let stored = release.read(STORED)?;
        let mut member = unpack(release)?;
        // The receipts of the requests to the alarms expire.
        member.start_at(release.recorded_ms).context(REMEDY)?;
        answers::compare(&member, &stored)?;
        store::compare_state(&unpack(release)?.folder().join(DATA), &stored)
    })
}

#[test]
#[ignore = "slow"]
fn a_coordinator_joins_a_released_seed() -> Result<()> {
    for &release in Release::WITH_SEEDS {
        let (mut seed, mut joiner) = (unpack(release)?, prepare()?);
        for member in [&seed, &joiner] {
            member.configure("advertise", "peer", member.peer().to_string())?;
            member.configure("advertise", "client", member.client().to_string())?;
            member.configure("cluster", "seeds", vec![seed.peer().to_string()])?;
        }
        seed.start()?;
        joiner.start()?;
        let (seeds, joiners) = (seed.first_status(), joiner.first_status());
        assert_eq!(joiners["cluster_id"], seeds["cluster_id"], "it formed a second cluster");
        assert_ne!(joiners["member_id"], seeds["member_id"]);
        let entries = |member: &Member| member.succeed("kv list --consistency local")?.json();
        assert_eq!(entries(&joiner)?, entries(&seed)?);
    }
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn released_leases_and_compactions_hold() -> Result<()> {
    for &release in Release::WITH_SEEDS {
        let member = open(release)?;
        member.wait_newest_level()?;
        let (mut kv, mut leases) = etcd(&member)?;
        let get = |key: &'static str, revision| {
            timed(RangeRequest { key: key.into(), revision, ..RangeRequest::default() })
        };
        let created = kv.range(get(PLAIN, 0)).await?.into_inner().kvs[0].create_revision;
        let compacted = kv.range(get(PLAIN, created)).await.err().map(|status| status.code());
        assert_eq!(compacted, Some(Code::OutOfRange), "the compaction was lost");

        for (key, _) in LEASED {
            let id = kv.range(get(key, 0)).await?.into_inner().kvs[0].lease;
            let renewal = timed(tokio_stream::once(LeaseKeepAliveRequest { id }));
            let renewed = leases.lease_keep_alive(renewal).await?.into_inner().message().await?;
            assert_eq!(renewed.map(|it| it.ttl), Some(LEASE_TTL_SECONDS), "{key}");
            leases.lease_revoke(timed(LeaseRevokeRequest { id })).await?;
            assert_eq!(kv.range(get(key, 0)).await?.into_inner().count, 0, "{key}");
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn quotas_shards_and_timers_work_from_the_data_directory() -> Result<()> {
    for &release in Release::WITH_SEEDS {
        resume(unpack(release)?).await.context(release.commit)?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn quotas_shards_and_timers_work_from_the_backup() -> Result<()> {
    for &release in Release::WITH_SEEDS {
        let member = prepare()?;
        store::unpack(&release.path(SEEDED_BACKUP), &member.folder().join(BACKUP))?;
        // A restore needs `initial_members`. The member then starts with its seeds.
        fs::copy(data_dir().join(CONFIG), member.folder().join("restore.toml"))?;
        member.succeed(&format!(
            "snapshot restore {BACKUP} --config restore.toml --data-dir {DATA}"
        ))?;
        resume(member).await.context(release.commit)?;
    }
    Ok(())
}

async fn resume(mut member: Member) -> Result<()> {
    job::finish(&mut member, check_as_recorded)?;
    finish_alarms(&member)?;

    let before = rows(&member, "kv list cart/", ["key", "value"])?;
    let after = serve_carts(&member).await?;
    ensure!(before.len() == CARTS.len(), "the entries of the shard set are {before:?}");
    for ([key, was], now) in before.iter().zip(after) {
        let was: Owner = serde_json::from_str(was)?;
        assert_eq!(now.0, was.0, "{key} is in another shard");
        assert!(now > was, "the epoch of {key} did not grow: {was:?}, then {now:?}");
    }

    member.succeed("kv delete cache/1")?;
    member.succeed("kv put cache/2 fits").map(drop)
}

/// Checks what the tests rely on, while recording and before they change anything.
fn check_as_recorded(member: &Member) -> Result<()> {
    let refused = member.run("kv put cache/2 fits --timeout 60s")?;
    ensure!(refused.stderr.contains("QUOTA_EXCEEDED"), "the prefix is not full: {refused:?}");
    ensure!(count(member, "job/commits")? > 0, "there are no packed deduplication records");
    ensure!(count(member, "job/marks")? == 0, "there are deduplication marks of 0.1");
    ensure!(count(member, "alarms/expiry")? > 0, "there are no records of the time to live");
    check_alarms(member, "set", 2)
}

/// Each overdue timer fires once, and the others can be cancelled.
fn finish_alarms(member: &Member) -> Result<()> {
    let worker = member.worker("w4")?;
    until_ok(|| check_alarms(member, "set due", 1)).with_context(|| worker.log())?;
    send_alarms(member, "cancel")?;
    check_alarms(member, "set due cancel", 0)?;
    worker.stop()
}

fn send_alarms(member: &Member, data: &str) -> Result<()> {
    for key in ALARMS {
        member.succeed(&format!("network request alarms alarm {data} --message-key {key}"))?;
    }
    Ok(())
}

/// Fails unless each key has this state and this many timers.
fn check_alarms(member: &Member, state: &str, timers: usize) -> Result<()> {
    let found = rows(member, "kv list networks/alarms/state/", ["key", "value"])?;
    let expected = ALARMS.map(|key| [format!("networks/alarms/state/alarm/{key}"), state.into()]);
    ensure!(found == expected, "the state is {found:?}, expected {expected:?}");
    let (found, expected) = (count(member, "alarms/timers")?, timers * ALARMS.len());
    ensure!(found == expected, "{found} timers are stored, expected {expected}");
    Ok(())
}

/// The number of entries below `networks/AREA/`.
fn count(member: &Member, area: &str) -> Result<usize> {
    Ok(rows(member, &format!("kv list networks/{area}/ --keys-only"), ["key"])?.len())
}

/// A shard's number, and the two parts of its owner's epoch.
type Owner = (u32, u64, u64);

/// Serves the shard set, writes the [`Owner`] of each of [`CARTS`] under that key, and leaves.
async fn serve_carts(member: &Member) -> Result<Vec<Owner>> {
    let client = Client::connect([member.client().to_string()])?;
    let shards = client.shards("carts", SHARDS).serve_at("carts.invalid:8080").await?;
    let mut owners = Vec::new();
    for key in CARTS {
        let Route::Local(shard) = shards.router().route(key).await? else {
            bail!("{key} belongs to another copy");
        };
        let owner = (shard.number(), shard.epoch().restore.get(), shard.epoch().revision.get());
        shard.put(key, serde_json::to_string(&owner)?).await?;
        owners.push(owner);
    }
    shards.leave().await;
    client.close().await;
    Ok(owners)
}

/// Fills a new cluster, kills it, and stores what it left and what the release shows of that.
pub(crate) async fn record(release: Release) -> Result<()> {
    let mut member = prepare()?;
    let worker = job::stall(&mut member)?;
    member.succeed("network apply alarms.toml")?;
    send_alarms(&member, "set")?;
    worker.kill()?;
    serve_carts(&member).await?;
    until_ok(|| {
        let sessions = member.succeed("session list")?.json()?;
        ensure!(sessions.is_empty(), "sessions remain: {sessions:?}");
        Ok(())
    })?;
    for quota in ["48MiB", "1MiB --network job", "400 --prefix cache/"] {
        member.succeed(&format!("quota set {quota}"))?;
    }
    member.succeed("kv put cache/1 full")?;
    write_with_etcd(&member).await?;
    check_as_recorded(&member)?;
    member.succeed(&format!("snapshot save {BACKUP}"))?;
    member.kill();
    store::pack(&member.folder().join(BACKUP), &release.path(SEEDED_BACKUP))?;
    store::pack(&member.folder().join(DATA), &release.path(SEEDED_DATA))?;

    let answers = answers::record(&open(release)?, &release.read(STORED)?)?;
    Ok(fs::write(release.path(STORED), answers)?)
}

async fn write_with_etcd(member: &Member) -> Result<()> {
    let (mut kv, mut leases) = etcd(member)?;
    let put = |key: &'static str, value: &'static str, lease| {
        timed(PutRequest { key: key.into(), value: value.into(), lease, ..PutRequest::default() })
    };
    kv.put(put(PLAIN, "one", 0)).await?;
    let header = kv.put(put(PLAIN, "two", 0)).await?.into_inner().header;
    let revision = header.context("a response has a header")?.revision;
    kv.compact(timed(CompactionRequest { revision, ..CompactionRequest::default() })).await?;
    for (key, id) in LEASED {
        let lease = leases.lease_grant(timed(LeaseGrantRequest { id, ttl: LEASE_TTL_SECONDS }));
        let id = lease.await?.into_inner().id;
        kv.put(put(key, "leased", id)).await?;
    }
    Ok(())
}

fn etcd(member: &Member) -> Result<(KvClient<Channel>, LeaseClient<Channel>)> {
    let channel = calls::connect(MemberId(1), member.client())?.channel();
    Ok((KvClient::new(channel.clone()), LeaseClient::new(channel)))
}

fn prepare() -> Result<Member> {
    job::prepare(&[job::FILES, "seeded"])
}

fn unpack(release: Release) -> Result<Member> {
    let member = prepare()?;
    store::unpack(&release.path(SEEDED_DATA), &member.folder().join(DATA))?;
    Ok(member)
}

fn open(release: Release) -> Result<Member> {
    let mut member = unpack(release)?;
    member.start()?;
    Ok(member)
}
