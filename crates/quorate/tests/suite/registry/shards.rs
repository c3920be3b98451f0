//! Shards: ownership, routing, handoff and fencing (guarantee 30).

use std::time::Duration;

use futures::{FutureExt as _, future::join_all};
use quorate::{
    Error, Route, ShardEvent, Shards,
    store::{KeyRange, Kind, MemberId, Reason, Record},
};
use quorate_testkit::{
    SimCluster,
    internal::{simulated, soon, until},
};
use tokio::time::{Instant, timeout};

use crate::{
    FAILURES, HANDOFF_TIMEOUT, TAKEOVER_MAX, TTL,
    common::{end_waiting_session, even, event, gained, local, serve},
    connect,
};

#[tokio::test(crate = "simulated")]
#[ignore = "slow"]
async fn shares_are_even_after_a_join_and_a_rolling_restart() {
    let mut cluster = SimCluster::serving(3).await;
    let mut clients: Vec<_> = (0..4).map(|_| connect(&cluster)).collect();
    let mut copies = join_all((0..3).map(|copy| serve(&clients[copy], 64, copy))).await;
    even(&copies, 64).await;

    let before: Vec<_> = copies.iter().flat_map(Shards::owned).collect();
    copies.push(serve(&clients[3], 64, 3).await);
    even(&copies, 64).await;
    assert_eq!(before.iter().filter(|shard| !shard.is_owned()).count(), 16, "only its share moves");

    // Three of the copies restart together with a coordinator, as if they embedded it.
    let members = [1, 2, 3].map(|id| Some(MemberId(id))).into_iter().chain([None]);
    for (copy, member) in members.enumerate() {
        clients[copy].close().await;
        assert!(copies.remove(copy).next().await.is_none());
        if let Some(member) = member {
            cluster.restart(member).await.unwrap();
        }
        clients[copy] = connect(&cluster);
        copies.insert(copy, serve(&clients[copy], 64, copy).await);
    }
    even(&copies, 64).await;
}

/// Guarantees 17, 21 and 22.
#[tokio::test(crate = "simulated")]
#[ignore = "slow"]
async fn the_shard_of_a_killed_paused_or_isolated_copy_moves_after_its_lease_has_ended() {
    for fail in FAILURES {
        let cluster = SimCluster::serving(3).await;
        let program = cluster.program();
        let mut old = program.run(serve(&program.connect(), 1, 0)).await;
        let shard = gained(&mut old).await;
        let mut new = serve(&connect(&cluster), 1, 1).await;
        fail(&program);
        let successor = timeout(TAKEOVER_MAX, gained(&mut new)).await.unwrap();
        assert!(!shard.is_owned() && successor.epoch() > shard.epoch());
        if program.is_alive() {
            program.heal();
            program.resume();
            let late = shard.put("k", "late").await.unwrap_err();
            assert_eq!(late.reason(), Some(Reason::StaleEpoch));
        }
    }
}

#[tokio::test(crate = "simulated")]
async fn all_routers_agree_on_the_owner_of_every_key() {
    let cluster = SimCluster::serving(3).await;
    let gateway = connect(&cluster).shards("carts", 8).router().await.unwrap();
    assert!(gateway.try_route("cart/1").is_none(), "the set does not exist yet");
    let copies = [serve(&connect(&cluster), 8, 0).await, serve(&connect(&cluster), 8, 1).await];
    even(&copies, 8).await;
    for key in (0..64).map(|cart| format!("cart/{cart}")) {
        let number = gateway.shard_of(&key);
        let owns = |copy: &Shards| copy.owned().iter().any(|shard| shard.number() == number);
        let owner = copies.iter().position(owns).unwrap();
        let route = copies[owner].router().route(&key).await.unwrap();
        assert!(matches!(route, Route::Local(shard) if shard.number() == number));
        for router in [gateway.clone(), copies[1 - owner].router()] {
            until("the map is current", async || {
                matches!(router.try_route(&key), Some(Route::Remote(at)) if *at == format!("copy{owner}:80"))
            })
            .await;
        }
    }
}

#[tokio::test(crate = "simulated")]
async fn a_handoff_waits_for_requests_then_for_the_leaving_guard() {
    let cluster = SimCluster::serving(3).await;
    let client = connect(&cluster);
    let mut old = serve(&client, 1, 0).await;
    let shard = gained(&mut old).await;
    let mut new = serve(&connect(&cluster), 1, 1).await;
    let request = local(&old.router(), "k").await;

    old.stop();
    until("routing stops", async || old.router().try_route("k").is_none()).await;
    request.put("k", "in flight").await.unwrap();
    assert!(old.next().now_or_never().is_none(), "a request is still running");
    drop(request);
    let ShardEvent::Leaving(leaving) = event(&mut old).await else { panic!("not leaving") };
    leaving.put("k", "saved").await.unwrap();
    assert!(new.owned().is_empty());
    drop(leaving);

    let successor = gained(&mut new).await;
    assert!(successor.epoch() > shard.epoch() && !shard.is_owned());
    assert_eq!(shard.put("k", "stale").await.unwrap_err().reason(), Some(Reason::StaleEpoch));
    assert_eq!(shard.delete("k").await.unwrap_err().reason(), Some(Reason::StaleEpoch));
    assert_eq!(client.value("k").await.unwrap().unwrap(), "saved");
    assert!(soon("the end", old.next()).await.is_none());
    assert!(
        matches!(old.router().route("k").await.unwrap(), Route::Remote(at) if &*at == "copy1:80")
    );
}

#[tokio::test(crate = "simulated")]
async fn a_guard_that_is_never_dropped_delays_a_forced_stop_only_until_the_timeout() {
    let cluster = SimCluster::serving(3).await;
    let set = connect(&cluster).shards("carts", 1).force_stop_after(Duration::ZERO);
    let mut old = set.serve_at("copy0:80").await.unwrap();
    gained(&mut old).await;
    let mut new = serve(&connect(&cluster), 1, 1).await;
    let stuck = local(&old.router(), "k").await;
    let stopped = Instant::now();
    old.stop();
    gained(&mut new).await;
    let took = stopped.elapsed();
    assert!(
        (HANDOFF_TIMEOUT..HANDOFF_TIMEOUT + Duration::from_secs(1)).contains(&took),
        "{took:?}"
    );
    assert!(!stuck.is_owned());
    assert!(matches!(event(&mut old).await, ShardEvent::Lost(_)));
}

#[tokio::test(crate = "simulated")]
async fn a_host_that_never_reads_events_gets_none_and_does_not_delay_the_handoff() {
    let cluster = SimCluster::serving(3).await;
    let client = connect(&cluster);
    let mut shards = serve(&client, 4, 0).await;
    until("it owns all", async || shards.owned().len() == 4).await;
    timeout(Duration::from_secs(1), client.close()).await.expect("the handoff does not wait");
    assert!(shards.next().await.is_none());
    assert!(client.list_workers().await.unwrap().value.is_empty());
    let again = client.shards("carts", 4).serve_at("copy0:80").await;
    assert!(matches!(again, Err(Error::Stopped)));
}

#[tokio::test(crate = "simulated")]
async fn copies_leave_concurrently_and_the_remaining_one_gets_all_shards() {
    let cluster = SimCluster::serving(3).await;
    let clients: Vec<_> = (0..4).map(|_| connect(&cluster)).collect();
    let mut copies = join_all((0..4).map(|copy| serve(&clients[copy], 2, copy))).await;
    even(&copies, 2).await;
    let stays = copies.remove(copies.iter().position(|it| it.owned().is_empty()).unwrap());
    soon("they leave", join_all(copies.into_iter().map(Shards::leave))).await;
    even(&[stays], 2).await;
}

#[tokio::test(crate = "simulated")]
async fn an_isolated_copy_loses_its_shard_reports_an_outdated_map_and_recovers() {
    let cluster = SimCluster::serving(3).await;
    let program = cluster.program();
    let mut shards = serve(&program.connect(), 1, 0).await;
    let first = gained(&mut shards).await;
    program.isolate();
    let loss = timeout(TTL, event(&mut shards)).await.unwrap();
    assert!(matches!(loss, ShardEvent::Lost(lost) if lost.epoch() == first.epoch()));
    assert!(!first.is_owned());
    let error = shards.router().route("k").await.unwrap_err().to_string();
    assert!(
        error.contains("shard 0 of carts") && error.contains("the shard map is outdated"),
        "{error}"
    );

    program.heal();
    assert!(gained(&mut shards).await.epoch() > first.epoch());
}

#[tokio::test(crate = "simulated")]
async fn of_copies_with_different_shard_counts_only_one_serves() {
    let cluster = SimCluster::serving(3).await;
    let client = connect(&cluster);
    let start =
        |count| connect(&cluster).shards("carts", count).serve_at(format!("copy{count}:80"));
    let (served, refused): (Vec<_>, Vec<_>) =
        join_all([4, 5, 6, 7].map(start)).await.into_iter().partition(Result::is_ok);
    assert_eq!(served.len(), 1);
    for error in refused.into_iter().map(Result::unwrap_err) {
        assert!(error.to_string().contains("shards, not"), "{error}");
    }
    assert!(matches!(client.shards("carts", 9).router().await, Err(Error::Invalid(_))));
}

#[tokio::test(crate = "simulated")]
async fn two_live_processes_cannot_serve_at_one_address() {
    // The second process waits for three TTLs, and one member is cheaper to simulate.
    let cluster = SimCluster::serving(1).await;
    let _first = serve(&connect(&cluster), 1, 0).await;
    let second = connect(&cluster);
    let error = second.shards("carts", 1).serve_at("copy0:80").await.unwrap_err().to_string();
    assert_eq!(error, "another live process serves carts at copy0:80, or as carts.copy0-80");
    assert_eq!(
        connect(&cluster).list_workers().await.unwrap().value.len(),
        1,
        "the first is still registered"
    );
}

#[tokio::test(crate = "simulated")]
async fn a_set_with_the_longest_name_can_be_served_at_a_long_address() {
    let cluster = SimCluster::serving(3).await;
    let set = connect(&cluster).shards(&"n".repeat(64), 1);
    even(&[set.serve_at("h".repeat(120) + ":80").await.unwrap()], 1).await;
}

#[tokio::test(crate = "simulated")]
async fn a_copy_that_waits_for_its_address_replaces_a_session_that_has_ended() {
    let cluster = SimCluster::serving(3).await;
    let (client, restarted) = (connect(&cluster), connect(&cluster));
    let previous = serve(&client, 2, 0).await;
    let outage = async {
        end_waiting_session(&client).await;
        previous.leave().await;
    };
    let (shards, ()) = tokio::join!(serve(&restarted, 2, 0), outage);
    even(&[shards], 2).await;
}

#[tokio::test(crate = "simulated")]
async fn sets_of_one_process_are_independent_and_loads_reach_the_cluster() {
    let cluster = SimCluster::serving(3).await;
    let client = connect(&cluster);
    let mut carts = serve(&client, 1, 0).await;
    let orders = client.shards("orders", 3).serve_at("copy0:80").await.unwrap();
    gained(&mut carts).await.report_load(0.75);
    even(&[orders], 3).await;
    assert_eq!(carts.owned().len(), 1);
    until("the load is stored", async || {
        let loads =
            client.range(KeyRange::Prefix(Kind::Load, Default::default())).await.unwrap().value;
        loads
            .records
            .iter()
            .any(|(_, it)| matches!(it.value, Record::Load(load) if load.load_ppm == 750_000))
    })
    .await;
}
