//! The services `Lock` and `Election`, through a follower.

use anyhow::{Context, Result};
use quorate_etcd_api::{
    etcdserverpb as pb,
    v3electionpb::{self as election, election_client::ElectionClient},
    v3lockpb::{LockRequest, UnlockRequest, lock_client::LockClient},
};
use quorate_testkit::internal::DEADLINE;
use quorate_tests::command::quorate;
use tokio::{task::JoinHandle, time::timeout};
use tonic::{Response, Status, transport::Endpoint};

use crate::keys::etcd::{Api, next, start, until_true};

type Call<T> = JoinHandle<Result<Response<T>, Status>>;

async fn await_queued(api: &Api, key: &str, is_queued: bool) -> Result<()> {
    until_true(key, async || Ok(api.list(key).await?.is_empty() != is_queued)).await
}

async fn outcome<T>(call: Call<T>) -> Result<Result<T, Status>> {
    Ok(timeout(DEADLINE, call).await??.map(Response::into_inner))
}

#[tokio::test]
#[ignore = "slow"]
async fn a_lock_goes_to_its_waiters_in_order_and_skips_those_that_are_gone() -> Result<()> {
    let (_cluster, _, api) = start(3, "").await?;
    let mut locks = LockClient::new(api.0.clone());
    let queue = async |lease: i64, ttl| {
        api.grant(lease, ttl).await?;
        let mut locks = LockClient::new(api.0.clone());
        let call =
            tokio::spawn(async move { locks.lock(LockRequest { name: "l".into(), lease }).await });
        await_queued(&api, &format!("l/{lease:x}"), true).await.map(|()| call)
    };
    // The order of arrival is the reverse of the keys' order.
    let holder = outcome(queue(9, 600).await?).await??;
    let (canceled, revoked) = (queue(8, 600).await?, queue(7, 600).await?);
    let (second, third) = (queue(6, 600).await?, queue(5, 600).await?);
    assert_eq!(holder.key, "l/9");

    canceled.abort();
    await_queued(&api, "l/8", false).await?;
    api.leases().lease_revoke(pb::LeaseRevokeRequest { id: 7 }).await?;
    assert_eq!(outcome(revoked).await?.unwrap_err().message(), "mutex: session is expired");

    let (mut key, mut waiters) =
        (holder.key, vec![(queue(4, 5).await?, "l/4"), (third, "l/5"), (second, "l/6")]);
    while let Some((waiter, expected)) = waiters.pop() {
        api.renew(4).await?;
        let unlocked = locks.unlock(UnlockRequest { key }).await?.into_inner();
        let locked = outcome(waiter).await??;
        assert!(
            crate::keys::etcd::revision(locked.header)
                >= crate::keys::etcd::revision(unlocked.header),
            "{expected} was early"
        );
        assert_eq!(locked.key, expected);
        key = locked.key;
    }
    // Nobody renews the holder's lease any more.
    assert_eq!(outcome(queue(3, 600).await?).await??.key, "l/3");
    assert_eq!((api.time_to_live(4).await?.ttl, api.list("l/").await?.len()), (-1, 1));
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn an_observer_sees_each_leader_and_proclamation_of_an_election() -> Result<()> {
    let (_cluster, _, api) = start(3, "").await?;
    let mut client = ElectionClient::new(api.0.clone());
    let name = || election::LeaderRequest { name: "e".into() };
    let campaign = async |lease: i64, value: &'static str| {
        api.grant(lease, 600).await?;
        let mut client = ElectionClient::new(api.0.clone());
        let request = election::CampaignRequest { name: "e".into(), lease, value: value.into() };
        let call = tokio::spawn(async move { client.campaign(request).await });
        await_queued(&api, &format!("e/{lease:x}"), true).await.map(|()| call)
    };
    assert_eq!(client.leader(name()).await.unwrap_err().message(), "election: no leader");
    let mut observer = client.observe(name()).await?.into_inner();
    let leader = outcome(campaign(3, "first").await?).await??.leader;
    let (second, third) = (campaign(2, "second").await?, campaign(1, "third").await?);

    let proclamation =
        election::ProclaimRequest { leader: leader.clone(), value: "proclaimed".into() };
    client.proclaim(proclamation.clone()).await?;
    assert_eq!(
        client.leader(name()).await?.into_inner().kv.context("a leader")?.value,
        "proclaimed"
    );
    assert!(!second.is_finished());
    client.resign(election::ResignRequest { leader }).await?;
    assert_eq!(outcome(second).await??.leader.context("a leader")?.lease, 2);
    assert_eq!(client.proclaim(proclamation).await.unwrap_err().message(), "election: not leader");
    assert!(!third.is_finished());
    api.leases().lease_revoke(pb::LeaseRevokeRequest { id: 2 }).await?;
    outcome(third).await??;

    for expected in ["first", "proclaimed", "second", "third"] {
        assert_eq!(next(&mut observer).await?.kv.context("a leader")?.value, expected);
    }
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn a_slow_observer_skips_to_the_present_leader() -> Result<()> {
    const LAST: usize = 150;
    let (cluster, id, api) = start(1, "").await?;
    // A short history, so that the observer falls behind its start.
    quorate(&cluster, &["settings", "set", "history_bytes_max", "1048576"])?.json()?;
    let own = Endpoint::from_shared(format!("http://{}", cluster.endpoint(id)))?.connect().await?;
    let name = election::LeaderRequest { name: "e".into() };
    let mut observer = ElectionClient::new(own).observe(name).await?.into_inner();
    api.grant(1, 600).await?;
    // The length of a value is its number. Together they exceed the connection's window and the history.
    for number in 1..=LAST {
        api.put("e/1", &"x".repeat(100_000 + number), 1).await?;
    }
    let mut seen = Vec::new();
    while seen.last() != Some(&LAST) {
        seen.push(next(&mut observer).await?.kv.context("a leader")?.value.len() - 100_000);
    }
    assert!(seen.is_sorted_by(|one, other| one < other) && seen.len() < LAST, "{seen:?}");
    Ok(())
}
