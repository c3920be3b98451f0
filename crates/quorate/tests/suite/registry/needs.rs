//! Shards that need resources: their units, their worker's labels, and revocations.

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
    time::Duration,
};

use futures::FutureExt as _;
use quorate::{
    Client, Error, Shard, Shards, StatefulShards,
    cluster::Level,
    pools::{PoolChange, TenantChange},
    store::{MemberId, Reason},
};
use quorate_core::fixtures::{name, partition};
use quorate_testkit::{
    SimCluster, SimOptions,
    internal::{DEADLINE, simulated, soon, until},
};
use tokio::time::{Instant, sleep, timeout};

use crate::{HANDOFF_TIMEOUT, TTL, common::local, connect};

const SECOND: Duration = Duration::from_secs(1);

/// Creates the pool `licences` with these units. They are guaranteed to the tenant `jobs`, and `service` can borrow them.
async fn create_licences(client: &Client, units: &[&str], grace: Duration) {
    let mut jobs = TenantChange::default();
    jobs.guarantee.insert(name("licence"), units.len() as u64);
    let mut pool = PoolChange::default();
    pool.units.insert(name("licence"), units.iter().map(ToString::to_string).collect());
    pool.tenants = [(name("jobs"), jobs), (name("service"), TenantChange::default())].into();
    pool.grace_ms = Some(grace.as_millis().try_into().unwrap());
    client.pool("licences").create(&pool).await.unwrap();
}

async fn owned(shards: &Shards, count: usize) -> Vec<Shard> {
    until("the shards", async || Some(shards.owned()).filter(|owned| owned.len() == count)).await
}

#[tokio::test(crate = "simulated")]
async fn a_shard_keeps_its_pools_unit_through_a_failover_and_gets_a_unit_of_its_new_worker() {
    let cluster = SimCluster::serving(1).await;
    let client = connect(&cluster);
    create_licences(&client, &["l1", "l2"], TTL).await;
    let serve = async |client: Client, address, gpus| {
        let set = client.shards("ingest", 2).pool("licences").tenant("service");
        set.needs("licence", 1).needs("gpu", 1).units("gpu", gpus).serve_at(address).await.unwrap()
    };
    let units = |shards: &[Shard], resource| -> Vec<String> {
        shards.iter().flat_map(|shard| shard.units(resource).to_vec()).collect()
    };
    let distinct = |units: Vec<String>| Vec::from_iter(BTreeSet::from_iter(units));

    let first = cluster.program();
    let old = serve(first.connect(), "old:80", ["0", "1"]).await;
    let before = owned(&old, 2).await;
    assert_eq!(distinct(units(&before, "licence")), ["l1", "l2"]);
    assert_eq!(distinct(units(&before, "gpu")), ["0", "1"]);

    // The job would take any licence that returned to the queue.
    let job = tokio::spawn(
        client.pool("licences").acquire([("licence", 1)]).tenant("service").into_future(),
    );
    first.kill();
    let new = serve(connect(&cluster), "new:80", ["6", "7"]).await;
    let after = owned(&new, 2).await;
    assert_eq!(units(&after, "licence"), units(&before, "licence"));
    assert_eq!(distinct(units(&after, "gpu")), ["6", "7"]);
    assert!(!job.is_finished());
}

#[tokio::test(crate = "simulated")]
async fn a_second_copy_on_a_machine_serves_only_with_a_gpu_of_its_own() {
    let cluster = SimCluster::serving(1).await;
    let set =
        |gpu: &'static str| connect(&cluster).shards("s", 2).needs("gpu", 1).units("gpu", [gpu]);
    let first = set("0").serve_at("10.0.0.7:1").await.unwrap();
    assert_eq!(owned(&first, 1).await[0].units("gpu"), ["0"]);

    let refusal = set("0").serve_at("10.0.0.7:2").await.err().unwrap().to_string();
    assert!(refusal.contains("gpu 0 of host 10.0.0.7 belongs to worker"), "{refusal}");
    let second = set("1").serve_at("10.0.0.7:3").await.unwrap();
    assert_eq!(owned(&second, 1).await[0].units("gpu"), ["1"]);
}

#[tokio::test(crate = "simulated")]
async fn a_named_shard_waits_for_a_worker_with_its_resource_and_label_and_follows_a_change_of_needs()
 {
    let cluster = SimCluster::serving(1).await;
    let client = connect(&cluster);
    let set = || connect(&cluster).named_shards("ingest");
    let plain = set().units("gpu", ["0"]).serve_at("plain:80").await.unwrap();
    let ingest = name("ingest");
    client
        .add_shards(&ingest, ["initech"])
        .needs([("gpu", 1)])
        .requires([("disk", "ssd")])
        .await
        .unwrap();
    sleep(TTL).await;
    assert!(plain.owned().is_empty());

    let fit = set().label("disk", "ssd").units("gpu", ["0", "1"]).resource("memory_bytes", 8);
    let fit = fit.serve_at("fit:80").await.unwrap();
    let before = owned(&fit, 1).await.remove(0);
    assert_eq!(before.units("gpu"), ["0"]);

    let change = client.add_shards(&ingest, ["initech"]).needs([("gpu", 2), ("memory_bytes", 8)]);
    assert_eq!(change.await.unwrap().value.updated, ["initech"]);
    soon("the release", before.ended()).await;
    assert_eq!(before.units("gpu"), ["0"], "units do not change within an epoch");
    assert_eq!(owned(&fit, 1).await[0].units("gpu"), ["0", "1"]);
}

#[tokio::test(crate = "simulated")]
async fn a_worker_changes_only_the_needs_that_it_mentions_and_invalid_ones_create_nothing() {
    let cluster = SimCluster::serving(1).await;
    let client = connect(&cluster);
    let set = || client.shards("carts", 1);
    let invalid = [
        set().needs("a b", 1),
        set().pool(""),
        set().needs("shards", 2),
        set().label("quorate.sets", "1"),
    ];
    for set in invalid {
        let error = set.serve_at("a:80").await.unwrap_err();
        assert!(matches!(error, Error::Invalid(_)), "{error}");
    }
    soon("the refusal", set().pool("absent").serve_at("a:80")).await.unwrap_err();
    assert!(client.list_shard_sets().await.unwrap().value.is_empty());

    let carts = name("carts");
    client
        .create_shard_set(&carts, 1, Default::default())
        .needs([("gpu", 1), ("tpu", 1)])
        .await
        .unwrap();
    let _shards = set().needs("tpu", 0).requires("disk", "ssd").serve_at("a:80").await.unwrap();
    let options = client.get_shard_set(&carts).await.unwrap().value.options;
    assert_eq!(options.needs, [(name("gpu"), 1)].into());
    assert_eq!(options.requires, [("disk".to_owned(), "ssd".to_owned())].into());
}

/// What stands in the way of a revocation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Obstacle {
    EndlessRequest,
    FailingSave,
    HangingSave,
    /// Longer than the handoff timeout.
    SlowSave,
}

/// Serves `acme`, which takes the only licence, and `free`, which needs nothing. Saves write the state to `saved`.
async fn serve_licensed(
    client: &Client,
    obstacle: Obstacle,
    saved: Arc<AtomicU64>,
) -> StatefulShards<u64> {
    let save = move |_, state: Arc<u64>| {
        let saved = saved.clone();
        async move {
            match obstacle {
                Obstacle::EndlessRequest => {}
                Obstacle::FailingSave => return Err("disk full".into()),
                Obstacle::HangingSave => std::future::pending().await,
                Obstacle::SlowSave => sleep(2 * HANDOFF_TIMEOUT).await,
            }
            saved.store(*state, SeqCst);
            Ok(())
        }
    };
    let set = client.named_shards("ingest").pool("licences").tenant("service");
    let set = set.with_state(async |_, _| Ok(7), save).without_periodic_saves();
    let shards = set.serve_at("a:80").await.unwrap();
    client.add_shards(&name("ingest"), ["free"]).await.unwrap();
    client.add_shards(&name("ingest"), ["acme"]).needs([("licence", 1)]).await.unwrap();
    shards
}

#[tokio::test(crate = "simulated")]
async fn a_revoked_shard_is_released_within_the_grace_period_and_its_worker_keeps_the_others() {
    use Obstacle::{EndlessRequest, FailingSave, HangingSave, SlowSave};
    for (obstacle, grace) in
        [(EndlessRequest, 4), (FailingSave, 4), (HangingSave, 4), (FailingSave, 30), (SlowSave, 30)]
    {
        let grace = grace * SECOND;
        let cluster = SimCluster::serving(1).await;
        let client = connect(&cluster);
        create_licences(&client, &["l1"], grace).await;
        let saved = Arc::new(AtomicU64::new(0));
        let shards = serve_licensed(&connect(&cluster), obstacle, saved.clone()).await;
        let free = Shard::clone(&*local(&shards.router(), "free").await);
        let request = local(&shards.router(), "acme").await;
        let acme = Shard::clone(&request);
        let _request = (obstacle == EndlessRequest).then_some(request);

        let began = Instant::now();
        let job = client.pool("licences").acquire([("licence", 1)]).tenant("jobs");
        let job = job.timeout(DEADLINE).await.unwrap();
        assert!(!acme.is_owned() && job.units("licence") == ["l1"], "{obstacle:?}");
        assert!(began.elapsed() < grace + 2 * SECOND, "{obstacle:?}: {:?}", began.elapsed());
        sleep(TTL).await;
        assert!(free.is_owned(), "{obstacle:?}: the worker was evicted");

        let is_saved = matches!(obstacle, EndlessRequest | SlowSave);
        assert_eq!(saved.load(SeqCst) == 7, is_saved, "{obstacle:?}");
        assert_eq!(shards.lost().now_or_never().is_none(), obstacle == SlowSave, "{obstacle:?}");

        drop(job);
        until("the return", async || shards.router().guard("acme").map(drop)).await;
    }
}

#[tokio::test(crate = "simulated")]
async fn a_revocation_ends_a_shard_that_has_declined_a_move_because_of_a_request() {
    let cluster = SimCluster::serving(1).await;
    let client = connect(&cluster);
    create_licences(&client, &["l1"], 4 * SECOND).await;
    let shards = serve_licensed(&connect(&cluster), Obstacle::EndlessRequest, Arc::default()).await;
    let free = Shard::clone(&*local(&shards.router(), "free").await);
    let request = local(&shards.router(), "acme").await;
    client.pin_partitions(&[partition("ingest/free")], None).await.unwrap();
    let _other = connect(&cluster).named_shards("ingest").serve_at("b:80").await.unwrap();
    client.pin_partitions(&[partition("ingest/acme")], Some(&name("ingest.b-80"))).await.unwrap();
    sleep(3 * HANDOFF_TIMEOUT).await;
    assert!(request.is_owned());

    let job = client.pool("licences").acquire([("licence", 1)]).tenant("jobs");
    let _job = timeout(6 * SECOND, job).await.unwrap().unwrap();
    assert!(!request.is_owned());
    sleep(TTL).await;
    assert!(free.is_owned());
}

#[tokio::test(crate = "simulated")]
async fn a_state_that_outlives_its_session_is_saved_and_loaded_again_if_its_unit_has_changed() {
    let cluster = SimCluster::serving(1).await;
    let client = connect(&cluster);
    let program = cluster.program();
    let set = program.connect().named_shards("models").needs("gpu", 1).units("gpu", ["0", "1"]);
    let load = async |shard: Shard, _| {
        let was_saved = shard.get_blob(shard.name()).await?.is_some();
        Ok((shard.units("gpu").to_vec(), was_saved))
    };
    let set =
        set.with_state(load, async |shard, _| Ok(shard.put_blob(shard.name(), "saved").await?));
    let shards = set.without_periodic_saves().serve_at("a:80").await.unwrap();
    for model in ["first", "second"] {
        client.add_shards(&name("models"), [model]).await.unwrap();
        drop(local(&shards.router(), model).await);
    }
    client.remove_shards(&name("models"), ["first"]).await.unwrap();
    sleep(SECOND).await;
    assert_eq!(local(&shards.router(), "second").await.units("gpu"), ["1"]);

    program.isolate();
    sleep(2 * TTL).await;
    program.heal();
    let second = until("the return", async || shards.router().guard("second")).await;
    assert_eq!(second.units("gpu"), ["0"]);
    assert_eq!(*shards.state(&second), (vec!["0".to_owned()], true));
    assert!(shards.lost().now_or_never().is_none());
}

#[tokio::test(crate = "simulated")]
async fn a_drain_by_label_empties_a_machine_and_an_alone_pin_clears_a_worker() {
    let cluster = SimCluster::serving(1).await;
    let client = connect(&cluster);
    let mut workers = Vec::new();
    for (identity, host) in [("w1", "m7"), ("w2", "m7"), ("w3", "m8")] {
        let set = connect(&cluster).shards("s", 6).identity(identity).label("host", host);
        workers.push(set.serve_at(format!("{identity}:80")).await.unwrap());
    }
    owned(&workers[0], 2).await;

    let drained = client.drain_workers([("host", "m7")]).await.unwrap().value;
    assert_eq!(drained.workers, [name("s.w1"), name("s.w2")]);
    owned(&workers[2], 6).await;

    client.undrain_workers([("host", "m7")]).await.unwrap();
    client.pin_partitions(&[partition("s/4")], Some(&name("s.w3"))).alone().await.unwrap();
    assert_eq!(owned(&workers[2], 1).await[0].number(), 4);
}

#[tokio::test(crate = "simulated")]
async fn needs_are_refused_before_an_upgrade_and_reach_a_worker_that_has_run_through_it() {
    let options = SimOptions { members: 1, ..SimOptions::default() };
    let mut cluster = SimCluster::start_at(Level::SERVED_MIN, options).await.unwrap();
    cluster.wait_until_serving().await;
    let client = connect(&cluster);
    let shards = connect(&cluster).shards("s", 1).serve_at("a:80").await.unwrap();
    let before = owned(&shards, 1).await.remove(0);
    let update = || client.update_shard_set(&name("s"), Default::default()).needs([("licence", 1)]);
    assert_eq!(update().await.unwrap_err().reason(), Some(Reason::LevelTooLow));

    cluster.replace(MemberId(1), Level::NEWEST).unwrap();
    cluster.restart(MemberId(1)).await.unwrap();
    create_licences(&client, &["l1"], TTL).await;
    until("the conversion", async || update().pool("licences").tenant("service").await.ok()).await;
    soon("the release", before.ended()).await;
    assert_eq!(owned(&shards, 1).await[0].units("licence"), ["l1"]);
}
