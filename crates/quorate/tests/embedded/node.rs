//! Start and stop of a node, and its client.

use std::{error::Error as _, io, time::Duration};

use quorate::{
    Error, Node, NodeBuilder, ShardEvent, StartErrorKind, ValueEvent,
    store::{ErrorKind, SessionOptions, Start, WatchEvent, WatchOptions, WriteOutcome},
};
use quorate_testkit::internal::{soon, until};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::{
    common::{event, gained, serve},
    rig::{Rig, remote, single},
};

#[tokio::test]
#[ignore = "slow"]
async fn the_peer_server_drops_a_connection_that_ignores_pings() {
    let rig = Rig::new(1);
    let builder = rig.builder(0).configure(|server| {
        // The ping interval and timeout derive from these, and pass in real time.
        let raft = &mut server.raft;
        (raft.heartbeat_ms, raft.election_ms_min, raft.election_ms_max) = (50, 200, 400);
    });
    let node = builder.start().await.unwrap();
    let mut peer = tokio::net::TcpStream::connect(node.peer_address()).await.unwrap();
    // The HTTP/2 preface and an empty SETTINGS frame.
    peer.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await.unwrap();
    let mut received = Vec::new();
    drop(soon("the connection ends", peer.read_to_end(&mut received)).await);
    let ping = [0, 0, 8, 6, 0, 0, 0, 0, 0];
    assert!(received.windows(ping.len()).any(|frame| frame == ping), "{received:?}");
}

#[tokio::test]
#[ignore = "slow"]
async fn etcd_clients_read_the_keys_of_the_node() {
    let rig = Rig::new(1);
    let node = rig.builder(0).listen_etcd("127.0.0.1:0").start().await.unwrap();
    remote(&node).put("key", "red").await.unwrap();
    let (address, body) = (node.client_address().unwrap(), r#"{"key": "a2V5"}"#);
    let request = format!(
        "POST /v3/kv/range HTTP/1.1\r\nHost: {address}\r\nContent-Type: application/json\r\n\
         Content-Length: {}\r\nConnection: close\r\n\r\n{body}",
        body.len()
    );
    let mut stream = tokio::net::TcpStream::connect(address).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    soon("the response", stream.read_to_string(&mut response)).await.unwrap();
    assert!(response.contains(r#""value":"cmVk""#), "{response}");
}

#[tokio::test]
#[ignore = "slow"]
async fn dropping_a_node_frees_its_directory_while_handles_live() {
    let rig = Rig::new(1);
    let node = rig.builder(0).start().await.unwrap();
    assert_eq!((node.client_address(), node.http_address()), (None, None));
    let client = node.client();
    client.put("k", "1").await.unwrap();
    let mut shards = serve(&client, 1, 0).await;
    let shard = gained(&mut shards).await;
    let mut followed = client.follow::<u32>("k").await.unwrap();
    let mut watch = client.watch(WatchOptions { start: Start::Snapshot, ..Default::default() });
    watch.next().await.unwrap();
    let session = client.open_session(SessionOptions::default()).await.unwrap();
    let _lock = session.lock("held").await.unwrap();

    drop(node);
    std::fs::File::open(rig.dir(0).join("lock")).unwrap().try_lock().unwrap();
    let node = rig.builder(0).start().await.unwrap();
    assert_eq!(node.client().value("k").await.unwrap().unwrap(), "1");

    assert!(!shard.is_owned());
    assert!(matches!(event(&mut shards).await, ShardEvent::Lost(_)));
    assert!(shards.next().await.is_none());
    assert!(matches!(shards.router().route("k").await, Err(Error::Stopped)));
    assert!(matches!(followed.changed().await, Err(Error::Stopped)));
    let error = client.put("k", "2").await.unwrap_err();
    assert_eq!((error.kind(), error.outcome()), (ErrorKind::Rejected, WriteOutcome::NotApplied));
    assert!(error.to_string().contains("the embedded node was shut down"), "{error}");
    soon("the watch ends", async { while watch.next().await.is_ok() {} }).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_start_that_times_out_names_what_is_missing_and_can_be_retried() {
    let rig = Rig::new(3);
    let error = rig.builder(0).start_timeout(Duration::from_secs(5)).start().await.unwrap_err();
    assert!(error.to_string().contains(&rig.peer(1).to_string()), "{error}");
    drop(rig.start().await);
    let error = rig.builder(0).start_timeout(Duration::from_secs(5)).start().await.unwrap_err();
    assert!(error.to_string().contains("a majority of the voters"), "{error}");
    assert_eq!(rig.start().await.len(), 3);
}

#[tokio::test]
#[ignore = "slow"]
async fn a_failed_start_names_the_address_name_or_directory_at_fault() {
    let (rig, _node) = single().await;
    let taken = rig.builder(1).listen(rig.peer(0)).start().await.unwrap_err().to_string();
    assert!(taken.contains(&format!("cannot listen on \"{}\"", rig.peer(0))), "{taken}");
    let name = Node::builder("my shop", rig.dir(1)).start().await.unwrap_err().to_string();
    assert!(name.contains("cluster name: \"my shop\""), "{name}");
    let shared = rig.builder(0).listen(rig.peer(1)).start().await.unwrap_err().to_string();
    assert!(shared.contains(rig.dir(0).to_str().unwrap()), "{shared}");
}

/// Returns the message with which the builder's configuration is refused.
async fn refusal(builder: NodeBuilder) -> String {
    let error = builder.try_start().await.unwrap_err();
    assert_eq!(error.kind(), StartErrorKind::Config, "{error}");
    error.to_string()
}

#[tokio::test]
async fn a_node_with_a_listen_address_needs_seeds_or_alone() {
    let rig = Rig::new(1);
    let builder = || Node::builder("shop", rig.dir(0)).listen(rig.peer(0));
    for forgetful in [builder(), builder().seeds(Vec::<String>::new())] {
        let said = refusal(forgetful).await;
        assert!(said.contains("seeds") && said.contains("alone"), "{said}");
    }
    assert!(refusal(rig.builder(0).alone()).await.contains("not both"));
    assert!(!rig.dir(0).exists());

    builder().alone().start().await.unwrap().shutdown().await;
}

#[tokio::test]
async fn a_node_refuses_every_address_beyond_loopback_without_tls_or_plain() {
    let rig = Rig::new(1);
    // The sockets are closed before they accept a connection.
    let any = "0.0.0.0:0";
    for open in [
        rig.builder(0).listen(any),
        rig.builder(0).listen_on(std::net::TcpListener::bind(any).unwrap()),
        rig.builder(0).listen_clients(any),
        rig.builder(0).listen_http(any),
    ] {
        let said = refusal(open).await;
        assert!(said.contains("call tls") && said.contains("plain"), "{said}");
    }
    let both = rig.builder(0).tls("ca.pem", "a.pem", "a.key", ["a"]).plain();
    assert!(refusal(both).await.contains("security.mode"));
}

#[tokio::test]
async fn a_node_refuses_a_data_directory_with_a_variable() {
    let builder = Node::builder("shop", "${HOME}/shop").listen("127.0.0.1:0").alone();
    assert!(refusal(builder).await.contains("without variables"));
}

#[tokio::test]
#[ignore = "slow"]
async fn a_start_error_has_a_kind_and_a_source() {
    let (rig, _node) = single().await;
    let (file, alone) = (tempfile::NamedTempFile::new().unwrap(), Rig::new(3));
    for (builder, kind, has_io_source) in [
        (rig.builder(1).listen(rig.peer(0)), StartErrorKind::Listen, true),
        (Node::builder("my shop", rig.dir(1)), StartErrorKind::Config, false),
        (
            Node::builder("shop", file.path()).listen("127.0.0.1:0").alone(),
            StartErrorKind::Storage,
            true,
        ),
        (rig.builder(0).listen(rig.peer(1)), StartErrorKind::Locked, false),
        (alone.builder(0).start_timeout(Duration::from_millis(50)), StartErrorKind::Timeout, false),
    ] {
        let error = builder.try_start().await.unwrap_err();
        let is_io = error.source().is_some_and(|source| source.is::<io::Error>());
        assert_eq!((error.kind(), is_io), (kind, has_io_source), "{error:?}");
        let names_path = error.to_string().contains(file.path().to_str().unwrap());
        assert_eq!(names_path, kind == StartErrorKind::Storage, "{error}");
        assert!(matches!(error.into(), Error::Start(_)));
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn calls_without_a_quorum_end_at_their_deadline() {
    let rig = Rig::new(3);
    let mut nodes = rig.start().await;
    nodes.truncate(1);
    let client = nodes[0].client();
    let timeout = Duration::from_millis(300);
    let read = soon("the read", client.get("k").timeout(timeout).into_future()).await;
    assert_eq!(read.unwrap_err().kind(), ErrorKind::Unavailable);
    soon("the write", client.put("k", "1").timeout(timeout).into_future()).await.unwrap_err();
    client.get("k").local().await.unwrap();
    soon("the shutdown", nodes.remove(0).shutdown()).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_slow_in_process_watcher_gets_every_change_and_delays_no_write() {
    let (_rig, node) = single().await;
    let (client, value) = (node.client(), vec![b'x'; 100_000]);
    let start = Start::From(client.put("k", "").await.unwrap().revision());
    let filter = quorate::store::Filter { key_prefix: "k".into(), ..Default::default() };
    let mut watch = client.watch(WatchOptions { start, filter, ..Default::default() });
    watch.next().await.unwrap();
    let writer = remote(&node);
    let mut written = Vec::new();
    for _ in 0..50 {
        written.push(writer.put("k", value.clone()).await.unwrap().revision());
    }
    let mut seen = Vec::new();
    while seen.last() != written.last() {
        if let WatchEvent::Changes { revision, .. } = soon("a change", watch.next()).await.unwrap()
        {
            seen.push(revision);
        }
    }
    assert!(seen.ends_with(&written));
}

#[tokio::test]
#[ignore = "slow"]
async fn a_copy_with_an_empty_disk_rejoins_as_a_new_member() {
    let rig = Rig::new(3);
    let mut nodes = rig.start().await;
    nodes[0].client().put("k", "kept").await.unwrap();
    let lost = nodes[2].member_id();
    nodes.remove(2).shutdown().await;
    std::fs::remove_dir_all(rig.dir(2)).unwrap();
    let rejoined = rig.builder(2).start().await.unwrap();
    assert_ne!(rejoined.member_id(), lost);
    assert_eq!(rejoined.client().value("k").await.unwrap().unwrap(), "kept");
}

#[tokio::test]
#[ignore = "slow"]
async fn a_member_rejoins_although_the_voters_that_it_knew_were_replaced() {
    let rig = Rig::new(3);
    let mut nodes = rig.start().await;
    rig.builder(3).start().await.unwrap().shutdown().await;
    for copy in 0..2 {
        nodes.remove(0).shutdown().await;
        std::fs::remove_dir_all(rig.dir(copy)).unwrap();
        nodes.push(rig.builder(copy).start().await.unwrap());
        let (client, peer) = (nodes[2].client(), rig.peer(copy).to_string());
        until("it has replaced its former self", async || {
            let Ok(members) = client.members().await else { return false };
            members
                .value
                .members
                .iter()
                .any(|it| it.voter && it.id.get() > 4 && it.peer_address == peer)
                && members.value.members.iter().filter(|it| it.voter).count() == 3
        })
        .await;
    }
    let returned = rig.builder(3).start().await.unwrap();
    assert!(returned.client().list_workers().await.unwrap().value.is_empty());
}

#[tokio::test]
#[ignore = "slow"]
async fn seeds_that_have_exchanged_their_addresses_elect_a_leader() {
    let rig = Rig::new(3);
    let nodes = rig.start().await;
    nodes[0].client().put("k", "kept").await.unwrap();
    futures::future::join_all(nodes.into_iter().map(quorate::Node::shutdown)).await;
    for (from, to) in [(2, 3), (1, 2), (0, 1), (3, 0)] {
        std::fs::rename(rig.dir(from), rig.dir(to)).unwrap();
    }
    for node in &rig.start().await {
        assert_eq!(node.client().value("k").await.unwrap().unwrap(), "kept");
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn a_rolling_restart_on_empty_disks_keeps_the_quorum() {
    let rig = Rig::new(3);
    let mut nodes = std::collections::VecDeque::from(rig.start().await);
    nodes[0].client().put("k", "1").await.unwrap();
    for copy in 0..3 {
        nodes.pop_front().unwrap().shutdown().await;
        std::fs::remove_dir_all(rig.dir(copy)).unwrap();
        let node = rig.builder(copy).start().await.unwrap();
        let members = node.client().members().await.unwrap().value.members;
        assert!(members.iter().any(|it| it.id == node.member_id() && it.voter), "{members:?}");
        nodes.push_back(node);
    }
    assert!(nodes[2].client().get("k").await.unwrap().value.is_some());
}

#[tokio::test]
async fn temporary_nodes_are_separate_and_leave_nothing_behind() {
    let prefix = format!("quorate-{}-", std::process::id());
    let directories = || {
        let names = std::fs::read_dir(std::env::temp_dir()).unwrap().flatten();
        names.filter(|entry| entry.file_name().to_string_lossy().starts_with(&prefix)).count()
    };
    let (first, second) = tokio::try_join!(Node::temporary(), Node::temporary()).unwrap();
    assert_eq!(directories(), 2);
    first.client().put("key", "value").await.unwrap();
    assert_eq!(second.client().value("key").await.unwrap(), None);

    first.shutdown().await;
    drop(second);
    assert_eq!(directories(), 0);
}

#[tokio::test]
async fn a_watch_on_a_node_begins_exactly_at_its_call() {
    let (_rig, node) = single().await;
    let writer = remote(&node).values::<u32>("");
    writer.put("before", &1).await.unwrap();
    let mut changes = node.client().values::<u32>("").watch();
    let revision = writer.put("after", &2).await.unwrap();

    let first = soon("the change", changes.next()).await.unwrap().unwrap();
    assert_eq!(first, ValueEvent::Put { key: "after".into(), value: 2, revision });
    node.shutdown().await;
    assert!(soon("an error", changes.next()).await.unwrap().is_err());
    assert!(changes.next().await.is_none());
}
