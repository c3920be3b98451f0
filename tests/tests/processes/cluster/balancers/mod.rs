//! Clients behind real proxies. The simulation has the partitions.

mod generated;
mod heartbeats;
mod proxy;

use std::{fs, net::Ipv4Addr, process::Command, time::Duration};

use anyhow::{Result, ensure};
use futures::future::{join_all, try_join_all};
use quorate_client::{
    Client, ClientConfig, Lock, Reason, Session, SessionOptions, Watch, WatchEvent, WatchOptions,
    access::security::Security,
};
use quorate_core::{Filter, Kind as RecordKind, MemberId, Revision};
use quorate_testkit::internal::{DEADLINE, soon};
use quorate_tests::{
    cluster::Cluster,
    command::{finish, put},
};
use quorate_tls::{Authority, Files, Purpose};
use rustix::process::Signal;
use tokio::time::sleep;

use self::proxy::{Kind, Proxy};

const KINDS: [Kind; 3] = [Kind::HaproxyTcp, Kind::HaproxyGrpc, Kind::Nginx];

fn lacks_proxies() -> bool {
    quorate_skip::missing_programs(&["haproxy", "nginx"])
}

fn watch_entries(client: &Client) -> Watch {
    let filter =
        Filter { kinds: vec![RecordKind::Entry], key_prefix: "key".into(), ..Filter::default() };
    client.watch(WatchOptions { filter, ..WatchOptions::default() })
}

/// Returns the revisions of the changes up to `last`.
async fn follow(watch: &mut Watch, last: Revision) -> Result<Vec<Revision>> {
    let mut revisions = Vec::new();
    while revisions.last().is_none_or(|revision| *revision < last) {
        if let WatchEvent::Changes { revision, .. } = watch.next().await? {
            revisions.push(revision);
        }
    }
    Ok(revisions)
}

/// A client that holds a lock as `quorate lock` does: with the default TTL, of which it keeps a quarter to stop.
struct Holder {
    kind: Kind,
    client: Client,
    lock: Lock,
    _session: Session,
}

/// Starts each kind of proxy, and three holders behind each.
async fn hold_locks(cluster: &Cluster) -> Result<(Vec<Proxy>, Vec<Holder>)> {
    let mut proxies = Vec::new();
    let mut holders = Vec::new();
    for kind in KINDS {
        let proxy = Proxy::start(kind, cluster)?;
        for _ in 0..3 {
            let client = proxy.client()?;
            let margin = Some(SessionOptions::default().ttl / 4);
            let session =
                client.open_session(SessionOptions { margin, ..Default::default() }).await?;
            let lock = session.lock_at(&format!("lock{}", holders.len())).await?;
            holders.push(Holder { kind, client, lock, _session: session });
        }
        proxies.push(proxy);
    }
    Ok((proxies, holders))
}

/// Writes through each holder's client. Returns the revisions.
async fn write_through(holders: &[Holder]) -> Result<Vec<Revision>> {
    let mut revisions = Vec::new();
    for Holder { kind, client, lock, .. } in holders {
        revisions.push(client.put("key", "value").timeout(DEADLINE).await?.revision());
        ensure!(lock.is_held(), "a lock behind {kind:?} is lost");
    }
    Ok(revisions)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_rolling_restart_and_a_frozen_member_cost_no_lock_and_no_change() -> Result<()> {
    if lacks_proxies() {
        return Ok(());
    }
    let mut cluster = Cluster::start(3).await?;
    let (_proxies, holders) = hold_locks(&cluster).await?;
    let mut watches: Vec<_> = holders.iter().map(|holder| watch_entries(&holder.client)).collect();
    let mut written = write_through(&holders).await?;
    let last = *written.last().expect("there are holders");
    for watch in &mut watches {
        assert_eq!(soon("the watch follows", follow(watch, last)).await?, written);
    }

    written.clear();
    let ttl = SessionOptions::default().ttl;
    for id in cluster.ids() {
        ensure!(cluster.stop(id, DEADLINE)?.success(), "member {id} stops");
        // Later calls would hide a proxy that trusts a member again only after a call has ended.
        if id == MemberId(1) {
            written.extend(write_through(&holders).await?);
        }
        cluster.spawn(id)?;
        cluster.wait_caught_up(id).await?;
        // Each holder renews its session between two restarts.
        sleep(ttl / 3).await;
    }

    // The member that was restarted first has had the most time to gain connections.
    cluster.signal(MemberId(1), Signal::STOP)?;
    sleep(ttl).await;
    written.extend(write_through(&holders).await?);
    let last = *written.last().expect("there are holders");
    let followed = try_join_all(watches.iter_mut().map(|watch| follow(watch, last)));
    for revisions in soon("the watches follow", followed).await? {
        assert_eq!(revisions, written);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn watches_beyond_a_proxys_stream_limit_delay_no_call() -> Result<()> {
    if lacks_proxies() {
        return Ok(());
    }
    let cluster = Cluster::start(3).await?;
    // HAProxy's default, and a limit below the 100 streams that HTTP/2 libraries assume at first.
    for (streams, count) in [(100, 150), (8, 30)] {
        let limit = format!("global\n    tune.h2.max-concurrent-streams {streams}\n");
        let proxy = Proxy::start_with(Kind::HaproxyGrpc, &cluster, |text| {
            text.replace("global\n", &limit)
        })?;
        let client = proxy.client()?;
        let mut watches: Vec<_> = (0..count).map(|_| watch_entries(&client)).collect();
        // The first event shows that a watch is open.
        soon("all watches open", try_join_all(watches.iter_mut().map(Watch::next))).await?;

        let session = client.open_session(SessionOptions::default()).await?;
        session.lock_at("lock").await?.release().await?;
        let written = client.put("key", "value").await?.revision();
        let followed = try_join_all(watches.iter_mut().map(|watch| follow(watch, written)));
        for revisions in soon("the watches follow", followed).await? {
            assert_eq!(revisions.last(), Some(&written));
        }
    }
    Ok(())
}

/// nginx then holds back response headers, and limits a stream to 1 MiB.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn writes_that_cannot_be_retried_pass_nginx_with_tls_and_its_default_body_limit() -> Result<()>
{
    if lacks_proxies() {
        return Ok(());
    }
    let cluster = Cluster::start(3).await?;
    let day = Duration::from_secs(24 * 60 * 60);
    let authority = Authority::new("proxy", day)?;
    let issued =
        authority.sign(Purpose::Member, "proxy", &[Ipv4Addr::LOCALHOST.to_string()], day)?;
    let [ca, certificate, key] = ["ca", "pem", "key"].map(|name| cluster.folder().join(name));
    fs::write(&ca, authority.issued().certificate)?;
    fs::write(&certificate, issued.certificate)?;
    fs::write(&key, issued.key)?;
    let tls = format!("ssl http2; ssl_certificate {certificate:?}; ssl_certificate_key {key:?};");
    let proxy = Proxy::start_with(Kind::Nginx, &cluster, |text| {
        text.replace("http2;", &tls).replace("client_max_body_size 0;", "")
    })?;

    let config = ClientConfig::new([&proxy.address]).without_exactly_once().with_timeout(DEADLINE);
    let client = Client::secured(config, Security::read(Files { ca, own: None })?)?;
    for round in 0..4 {
        let put = |number| client.put(format!("key{number}"), vec![round; 30_000]).into_future();
        for result in join_all((0..40).map(put)).await {
            result?;
        }
    }

    let error = client.put("large", vec![7; 1 << 20]).await.unwrap_err();
    assert!(error.message().contains("413") && !error.is_retryable(), "{error}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn without_a_quorum_clients_learn_the_cause_and_can_read_locally() -> Result<()> {
    if lacks_proxies() {
        return Ok(());
    }
    let mut cluster = Cluster::start(3).await?;
    put(&cluster, "key", "value")?;
    cluster.wait_healthy().await?;
    cluster.kill(MemberId(2))?;
    cluster.kill(MemberId(3))?;
    for kind in [Kind::HaproxyTcp, Kind::Nginx] {
        let proxy = Proxy::start(kind, &cluster)?;
        let client = proxy.client()?;
        // This outlasts the health checks.
        let error = client.get("key").await.unwrap_err();
        assert_eq!(error.reason(), Some(Reason::NoQuorum), "{kind:?}: {error}");
        assert!(proxy.client()?.get("key").local().await?.value.is_some(), "{kind:?}");
    }
    Ok(())
}

/// A client would otherwise take them for a proxy without a route, and retry until its timeout.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_other_ports_of_a_coordinator_say_what_they_are() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let id = MemberId(1);
    for (address, purpose) in
        [(cluster.peer(id), "peers"), (cluster.metrics_address(id), "metrics")]
    {
        for arguments in [&["kv", "get", "key"][..], &["kv", "put", "key", "value"], &["watch"]] {
            let mut command = Command::new(cluster.binary());
            let ran = finish(command.args(["--endpoints", &address.to_string()]).args(arguments))?;
            assert_eq!(ran.code, 1, "{}", ran.stderr);
            assert!(ran.stderr.contains(&format!("port for {purpose}")), "{}", ran.stderr);
        }
    }
    Ok(())
}
