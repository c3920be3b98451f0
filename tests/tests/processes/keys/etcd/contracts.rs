//! Where etcd's API meets the rest of Quorate: native keys and sessions, limits, metrics, clocks and failover.

use std::{future::poll_fn, time::Duration};

use anyhow::{Context, Result};
use quorate_core::MemberId;
use quorate_etcd_api::etcdserverpb as pb;
use quorate_proto::v1::{
    self, session_service_client::SessionServiceClient, store_service_client::StoreServiceClient,
};
use quorate_testkit::internal::DEADLINE;
use quorate_tests::{calls, cluster::Cluster, command::quorate};
use tokio::time::{Instant, sleep};
use tonic::{
    Code, Status,
    body::Body,
    codegen::{Service as _, http},
    transport::Endpoint,
};

use crate::keys::etcd::{
    Api, revision, start, until_true,
    watches::{Watches, everything},
};

/// The log is written in the background.
async fn await_logged_refusal(cluster: &Cluster, id: MemberId, cause: &str) -> Result<()> {
    let is_refusal = |line: &str| line.contains("a call was refused") && line.contains(cause);
    until_true(cause, async || Ok(cluster.log(id).lines().any(is_refusal))).await
}

#[tokio::test]
#[ignore = "slow"]
async fn the_api_is_off_by_default() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let api = Api(cluster.coordinator(MemberId(1)).channel());
    let status = api.put("a", "1", 0).await.unwrap_err();
    assert!(
        status.code() == Code::Unimplemented && status.message().contains("listen.etcd"),
        "{status}"
    );
    let version =
        crate::keys::etcd::gateway::exchange(cluster.endpoint(MemberId(1)), "GET /version", "", "")
            .await;
    assert!(version.is_err(), "{version:?}");
    Ok(())
}

#[tokio::test]
async fn both_apis_see_the_same_keys_and_a_session_is_a_lease() -> Result<()> {
    let (cluster, id, api) = start(1, "").await?;
    let native = cluster.coordinator(id);
    let first = api.put("k/etcd", "1", 0).await?;
    let second = native.put("k/native", b"2").await?.get().cast_signed();
    let open = v1::OpenSessionRequest { ttl_ms: 600_000, ..Default::default() };
    let session =
        SessionServiceClient::new(native.channel()).open(open).await?.into_inner().session;
    let key = Some(v1::Key { kind: v1::Kind::Entry.into(), key: "k/session".into() });
    let put = v1::PutRequest { key, value: "3".into(), session, ..Default::default() };
    StoreServiceClient::new(native.channel()).put(put).await?;

    let keys = api.list("k/").await?;
    let values: Vec<_> = native.entries("k/").await?.1.iter().map(calls::value).collect();
    assert_eq!(values, ["1", "2", "3"]);
    assert_eq!(Vec::from_iter(keys.iter().map(|it| it.value.clone())), values);
    assert_eq!((keys[0].mod_revision, keys[1].mod_revision, keys[1].lease), (first, second, 0));
    let lease = api.time_to_live(keys[2].lease).await?;
    assert_eq!((lease.granted_ttl, lease.keys), (600, vec!["k/session".into()]));

    let close = v1::CloseSessionRequest { session, ..Default::default() };
    SessionServiceClient::new(native.channel()).close(close).await?;
    assert_eq!((api.time_to_live(lease.id).await?.ttl, api.list("k/").await?.len()), (-1, 2));
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn unsupported_methods_name_the_command_to_use() -> Result<()> {
    let (cluster, id, Api(mut channel)) = start(1, "").await?;
    for (method, command) in [
        ("Cluster/MemberAdd", "member add"),
        ("Cluster/MemberRemove", "member remove"),
        ("Cluster/MemberPromote", "member promote"),
        ("Maintenance/MoveLeader", "member transfer"),
        ("Maintenance/Snapshot", "snapshot save"),
        ("Maintenance/HashKV", "status"),
        ("Auth/UserAdd", "account"),
        ("Auth/RoleAdd", "role"),
    ] {
        let request =
            http::Request::post(format!("http://{}/etcdserverpb.{method}", cluster.endpoint(id)));
        let request = request.header("content-type", "application/grpc").body(Body::empty())?;
        poll_fn(|context| channel.poll_ready(context)).await?;
        let status =
            Status::from_header_map(channel.call(request).await?.headers()).context(method)?;
        assert_eq!(status.code(), Code::Unimplemented, "{method}");
        assert!(status.message().contains(&format!("see `quorate {command}")), "{status}");
        let help: Vec<_> = command.split(' ').chain(["--help"]).collect();
        assert_eq!(quorate(&cluster, &help)?.code, 0, "no such command: {command}");
    }
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn a_quota_is_reported_as_lack_of_space_and_metrics_count_each_method() -> Result<()> {
    let (cluster, id, api) = start(1, "").await?;
    quorate(&cluster, &["quota", "set", "1MiB"])?.json()?;
    let value = "x".repeat(700_000);
    api.put("a", &value, 0).await?;
    let full = api.put("b", &value, 0).await.unwrap_err();
    assert_eq!(
        (full.code(), full.message()),
        (Code::ResourceExhausted, "etcdserver: mvcc: database space exceeded")
    );
    await_logged_refusal(&cluster, id, "quota").await?;
    api.kv().delete_range(pb::DeleteRangeRequest { key: "a".into(), ..Default::default() }).await?;
    api.put("b", &value, 0).await?;
    api.grant(0, 60).await?;

    // A refusal is counted under Quorate's code.
    for (method, code, count) in [
        ("KV/Put", "OK", 2.0),
        ("KV/Put", "FAILED_PRECONDITION", 1.0),
        ("KV/DeleteRange", "OK", 1.0),
        ("Lease/LeaseGrant", "OK", 1.0),
    ] {
        let name = format!(
            r#"quorate_rpc_requests_total{{code="{code}",method="etcdserverpb.{method}"}}"#
        );
        until_true(&name, async || Ok(cluster.metric(id, &name).await? == count)).await?;
    }
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn the_limit_of_a_write_can_be_raised() -> Result<()> {
    let limits = "[limits]\nrequest_bytes_max = 8000000\netcd_write_bytes_max = 6000000\n";
    let (cluster, id, api) = start(3, limits).await?;
    api.put("grpc", &"x".repeat(5_900_000), 0).await?;
    let json = format!(r#"{{"key":"YQ==","value":"{}"}}"#, "A".repeat(7_800_000));
    let (code, put) =
        crate::keys::etcd::gateway::exchange(cluster.endpoint(id), "POST /v3/kv/put", "", &json)
            .await?;
    assert_eq!(code, 200, "{put}");
    for bytes in [6_000_001, 7_000_000] {
        let refused = api.put("large", &"x".repeat(bytes), 0).await.unwrap_err();
        assert_eq!(refused.message(), "etcdserver: request is too large");
    }
    assert!(api.list("large").await?.is_empty());
    await_logged_refusal(&cluster, id, "limits.etcd_write_bytes_max = 6000000").await?;
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn a_slow_reader_delays_no_write_and_is_told_where_its_events_end() -> Result<()> {
    let (cluster, id, api) = start(1, "").await?;
    // A short history, so that the reader falls behind its start.
    quorate(&cluster, &["settings", "set", "history_bytes_max", "1048576"])?.json()?;
    let own = Endpoint::from_shared(format!("http://{}", cluster.endpoint(id)))?.connect().await?;
    let mut slow = Watches::open(&Api(own)).await?;
    let (value, mut written) = ("x".repeat(100_000), Vec::new());
    for _ in 0..150 {
        written.push(api.put("a", &value, 0).await?);
    }
    let end = slow.notice().await?;
    let events = slow.finish().await?.into_values().flatten();
    let seen: Vec<_> = events.map(|it| it.kv.unwrap().mod_revision).collect();
    assert!(written.starts_with(&seen), "{seen:?}");
    assert!(end.canceled && end.compact_revision > written[seen.len()], "{end:?}");
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn a_quiet_watch_resumes_after_a_restart_although_the_history_has_turned_over() -> Result<()>
{
    let (mut cluster, id, api) = start(1, "").await?;
    // A short history, which twelve writes turn over.
    quorate(&cluster, &["settings", "set", "history_bytes_max", "1048576"])?.json()?;
    let start_revision = api.put("quiet/a", "1", 0).await? + 1;
    api.put("gone/a", "1", 0).await?;
    quorate(&cluster, &["kv", "delete", "gone/a"])?.json()?;
    for _ in 0..12 {
        api.put("other", &"x".repeat(100_000), 0).await?;
    }
    cluster.kill(id)?;
    cluster.spawn(id)?;
    cluster.wait_healthy().await?;
    let request = |prefix: &str| {
        let (key, range_end) = (format!("{prefix}/").into(), format!("{prefix}0").into());
        pb::WatchCreateRequest { key, range_end, start_revision, ..Default::default() }
    };
    let mut stream = Watches::open(&api).await?;
    stream.create(request("gone")).await?;
    assert!(stream.notice().await?.compact_revision > start_revision);
    let quiet = stream.create(request("quiet")).await?.watch_id;
    let written = api.put("quiet/b", "1", 0).await?;
    let events = stream.finish().await?.remove(&quiet).context("the watch exists")?;
    assert_eq!(Vec::from_iter(events.into_iter().map(|it| it.kv.unwrap().mod_revision)), [written]);
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn a_large_delete_ends_only_the_watches_of_its_keys() -> Result<()> {
    let (mut cluster, id, api) = start(1, "").await?;
    // So that a delete of 30 keys is too large for the history.
    quorate(&cluster, &["settings", "set", "command_changes_max", "20"])?.json()?;
    for number in 0..30 {
        api.put(&format!("large/{number}"), "1", 0).await?;
    }
    let start_revision = api.put("other/a", "1", 0).await?;
    let (key, range_end) = ("large/".into(), "large0".into());
    let all = pb::DeleteRangeRequest { key, range_end, ..Default::default() };
    let deleted = revision(api.kv().delete_range(all).await?.into_inner().header);
    let written = [start_revision, api.put("other/a", "2", 0).await?];
    cluster.kill(id)?;
    cluster.spawn(id)?;
    cluster.wait_healthy().await?;

    let request = |prefix: &str| {
        let (key, range_end) = (format!("{prefix}/").into(), format!("{prefix}0").into());
        pb::WatchCreateRequest { key, range_end, start_revision, ..Default::default() }
    };
    let mut stream = Watches::open(&api).await?;
    stream.create(request("large")).await?;
    assert_eq!(stream.notice().await?.compact_revision, deleted + 1);
    let other = stream.create(request("other")).await?.watch_id;
    let events = stream.finish().await?.remove(&other).context("the watch exists")?;
    assert_eq!(Vec::from_iter(events.into_iter().map(|it| it.kv.unwrap().mod_revision)), written);
    let past =
        pb::RangeRequest { key: "other/a".into(), revision: start_revision, ..Default::default() };
    assert_eq!(api.kv().range(past).await?.get_ref().kvs[0].value, "1");

    let history = |prefix| quorate(&cluster, &["history", "--prefix", prefix])?.json();
    assert_eq!((history("other/")?.len(), history("large/")?.len()), (2, 0));
    let from = start_revision.to_string();
    let refused = quorate(&cluster, &["history", "--prefix", "large/", "--from", &from])?;
    assert!(refused.stderr.contains("COMPACTED"), "{refused:?}");
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn each_watch_of_a_stream_counts_against_watchers_max() -> Result<()> {
    // A limit that a few watches reach.
    let (cluster, id, api) = start(1, "[limits]\nwatchers_max = 3\n").await?;
    let mut stream = Watches::open(&api).await?;
    for _ in 1..3 {
        assert!(!stream.create(everything()).await?.canceled);
    }
    let refused = stream.create(everything()).await?;
    assert!(
        refused.canceled && refused.cancel_reason.contains("maximum of 3 watches"),
        "{refused:?}"
    );
    let native = cluster.coordinator(id).watch(v1::WatchRequest::default()).await;
    assert_eq!(native.unwrap_err().code, Code::ResourceExhausted);

    let canceled = stream.cancel(1).await?;
    assert_eq!((canceled.watch_id, canceled.canceled), (1, true));
    assert_eq!(stream.create(everything()).await?.watch_id, 3);
    api.put("a", "1", 0).await?;
    let counts: Vec<_> =
        stream.finish().await?.iter().map(|(id, events)| (*id, events.len())).collect();
    assert_eq!(counts, [(0, 1), (1, 0), (2, 1), (3, 1)]);
    until_true("a closed stream frees its places", async || {
        let Ok(mut stream) = Watches::open(&api).await else { return Ok(false) };
        Ok(!stream.create(everything()).await?.canceled
            && !stream.create(everything()).await?.canceled)
    })
    .await
}

#[tokio::test]
#[ignore = "slow"]
async fn a_lease_counts_down_on_a_follower_and_outlives_the_leader_with_its_watch() -> Result<()> {
    const TTL: i64 = 10;
    let (mut cluster, _, api) = start(3, "").await?;
    let stream = Watches::open(&api).await?;
    let long = api.grant(0, 600).await?;
    until_true("the TTL falls", async || {
        Ok((500..598).contains(&api.time_to_live(long).await?.ttl))
    })
    .await?;
    let (before, renewed) = (Instant::now(), api.renew(long).await?.ttl);
    let left = api.time_to_live(long).await?.ttl;
    assert!(
        renewed == 600 && left >= 599 - before.elapsed().as_secs().cast_signed(),
        "{renewed}, {left}"
    );

    let lease = api.grant(0, TTL).await?;
    api.put("leased", "1", lease).await?;
    cluster.kill(cluster.wait_leader().await?)?;
    // A member ends keep-alive streams until it has contact with the new leader; clients reopen them.
    cluster.wait_healthy().await?;
    until_true("a renewal succeeds", async || Ok(api.renew(lease).await.is_ok())).await?;
    // The new leader starts each TTL again, so only renewals carry the lease past this time.
    let until = Instant::now() + Duration::from_secs(TTL.cast_unsigned() + 1);
    while Instant::now() < until {
        assert_eq!(api.renew(lease).await?.ttl, TTL);
        sleep(Duration::from_millis(500)).await;
    }
    api.put("later", "2", 0).await?;
    api.leases().lease_revoke(pb::LeaseRevokeRequest { id: lease }).await?;

    let events = stream.finish().await?.into_values().flatten();
    let events: Vec<_> =
        events.map(|it| format!("{:?} {:?}", it.r#type(), it.kv.unwrap().key)).collect();
    assert_eq!(events, [r#"Put b"leased""#, r#"Put b"later""#, r#"Delete b"leased""#]);
    Ok(())
}

/// Go's client gives a watch up at etcd's "no leader", and resumes it after any other `UNAVAILABLE`.
#[tokio::test]
async fn a_graceful_stop_ends_a_watch_so_that_its_client_resumes() -> Result<()> {
    let (mut cluster, id, api) = start(1, "").await?;
    let request_union = Some(pb::watch_request::RequestUnion::CreateRequest(everything()));
    let requests = futures::stream::iter([pb::WatchRequest { request_union }]);
    let mut responses =
        pb::watch_client::WatchClient::new(api.0).watch(requests).await?.into_inner();
    assert!(responses.message().await?.context("no response")?.created);
    let stop = tokio::task::spawn_blocking(move || cluster.stop(id, DEADLINE));
    let status = responses.message().await.unwrap_err();
    assert_eq!(
        (status.code(), status.message()),
        (Code::Unavailable, "this coordinator is shutting down")
    );
    assert!(stop.await??.success());
    Ok(())
}
