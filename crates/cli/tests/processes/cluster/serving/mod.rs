//! A coordinator under clients that stall, hold connections or are web pages: memory, descriptors, content type.

mod generated;
mod oversized;

use std::{
    fs,
    io::{self, BufRead as _, BufReader, Read as _, Write as _},
    net::{SocketAddr, TcpStream},
    process::Command,
    sync::Mutex,
    thread,
    time::Duration,
};

use futures::{StreamExt as _, stream};
use hyper_util::{client::legacy::Client, rt::TokioExecutor};
use quorate_core::{KeyRange, Kind};
use quorate_etcd_api::etcdserverpb::{
    self as etcd, kv_client::KvClient, request_op::Request as EtcdOp, watch_client::WatchClient,
    watch_request::RequestUnion,
};
use quorate_node::config::ReservedPort;
use quorate_proto::v1::{self, pipelined_call, store_service_client::StoreServiceClient};
use quorate_testkit::internal::{DEADLINE, until_blocking};
use serde_json::{Value, json};
use tokio::runtime::Runtime;
use tonic::{
    body::Body,
    codegen::http,
    transport::{Channel, Endpoint},
};

use crate::harness::{Running, command, run};

const MIB: usize = 1 << 20;
/// All keys below `fill/`, for etcd's JSON gateway.
const ETCD_RANGE: &str = r#"{"key": "ZmlsbC8=", "range_end": "ZmlsbDA="}"#;
const ETCD_WATCH: &str =
    r#"{"create_request": {"key": "ZmlsbC8=", "range_end": "ZmlsbDA=", "start_revision": 1}}"#;

/// A coordinator with 512 MiB.
struct Member {
    running: Mutex<Running>,
    client: SocketAddr,
    peer: SocketAddr,
    http: SocketAddr,
    runtime: Runtime,
    _ports: [ReservedPort; 4],
    _dir: tempfile::TempDir,
}

impl Member {
    fn start(descriptors: u32) -> Self {
        let member = Self::start_with(descriptors, false);
        until_blocking("it is ready", || member.get("/ready").map(drop));
        member
    }

    /// `is_forming`: it waits for a second member, which never starts.
    fn start_with(descriptors: u32, is_forming: bool) -> Self {
        Self::start_under(&format!("-n {descriptors}"), is_forming)
    }

    /// `limit` is the option for `ulimit`.
    fn start_under(limit: &str, is_forming: bool) -> Self {
        let (dir, ports) =
            (tempfile::tempdir().unwrap(), [(); 4].map(|()| ReservedPort::new().unwrap()));
        let [client, peer, http, absent] = ports.each_ref().map(ReservedPort::address);
        let second =
            format!(", {{ id = 2, peer = '{absent}', client = 'localhost:{}' }}", absent.port());
        let second = if is_forming { second.as_str() } else { "" };
        let text = format!(
            "[node]\nid = 1\nmemory_bytes = {}\n\
             [listen]\nclient = '{client}'\npeer = '{peer}'\nmetrics = '{http}'\netcd = true\n\
             [cluster]\ninitial_members = [{{ id = 1, peer = '{peer}', client = '{client}' }}{second}]\n",
            512 * MIB
        );
        fs::write(dir.path().join("node.toml"), text).unwrap();
        let script = format!("ulimit {limit} && exec \"$0\" serve --config node.toml");
        let mut shell = Command::new("sh");
        shell.current_dir(&dir).args(["-c", &script]).arg(command().get_program());
        let (running, runtime) = (Mutex::new(Running::start(&mut shell)), Runtime::new().unwrap());
        Self { running, client, peer, http, runtime, _ports: ports, _dir: dir }
    }

    /// Writes this many values below `fill/`.
    fn fill(&self, values: usize, bytes: usize) {
        for at in 0..values {
            let (key, value) = (format!("fill/{at:03}").into(), vec![b'v'; bytes].into());
            let put = etcd::PutRequest { key, value, ..Default::default() };
            self.runtime.block_on(KvClient::new(self.channel(self.client)).put(put)).unwrap();
        }
    }

    fn get(&self, path: &str) -> Option<String> {
        receive(send(self.http, path, "").ok()?)
    }

    fn channel(&self, address: SocketAddr) -> Channel {
        let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap();
        let endpoint = endpoint.initial_stream_window_size(1 << 16);
        until_blocking("a connection", || self.runtime.block_on(endpoint.connect()).ok())
    }

    fn metric(&self, name: &str) -> usize {
        let text = self.get("/metrics").unwrap();
        let value = text.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok());
        value.unwrap_or_else(|| panic!("there is no {name}"))
    }

    fn assert_within_memory(&self) {
        let Some(peak) = self.peak_mib() else {
            return quorate_skip::platform("there is no /proc to measure memory with");
        };
        assert!(peak < 512, "a peak of {peak} MiB");
    }

    /// Without the pages of the binary, which a limit can evict.
    fn peak_mib(&self) -> Option<usize> {
        let pid = self.running.lock().unwrap().child.id();
        let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
        let kib = |name: &str| -> usize {
            let line = status.lines().find_map(|line| line.strip_prefix(name)).unwrap();
            line.trim_end_matches("kB").trim().parse().unwrap()
        };
        Some((kib("VmHWM:") - kib("RssFile:")) >> 10)
    }

    /// Checks that small calls pass the stalled readers, and that some of those are disconnected.
    fn assert_outlasts_stalled_readers(&self) {
        let endpoint = self.client.to_string();
        run(&endpoint, &["kv", "put", "small", "1"], b"").text(0);
        run(&endpoint, &["lock", "job", "--", "true"], b"").text(0);
        until_blocking("a reader is disconnected", || {
            self.assert_within_memory();
            self.get("/v1/store/range?selector=small").unwrap();
            self.get("/ready").unwrap();
            self.metric("quorate_slow_readers_disconnected_total") > 0
        });
    }

    fn assert_frees_all_memory(&self) {
        until_blocking("all is freed", || self.metric("quorate_response_memory_bytes") == 0);
        self.assert_within_memory();
    }
}

/// Sends a request and reads nothing. HTTP/1.0 has no chunks to parse.
fn send(address: SocketAddr, path: &str, body: &str) -> io::Result<TcpStream> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(DEADLINE))?;
    let (verb, length) = (if body.is_empty() { "GET" } else { "POST" }, body.len());
    let head = format!("{verb} {path} HTTP/1.0\r\nHost: {address}\r\nContent-Length: {length}");
    stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes())?;
    Ok(stream)
}

/// The body of a successful response.
fn receive(mut stream: TcpStream) -> Option<String> {
    let mut text = String::new();
    stream.read_to_string(&mut text).ok()?;
    let (head, body) = text.split_once("\r\n\r\n")?;
    head.starts_with("HTTP/1.0 200").then(|| body.to_owned())
}

fn stall(readers: usize, address: SocketAddr, path: &str, body: &str) -> Vec<TcpStream> {
    (0..readers).map(|_| send(address, path, body).unwrap()).collect()
}

fn etcd_range() -> etcd::RangeRequest {
    etcd::RangeRequest { key: "fill/".into(), range_end: "fill0".into(), ..Default::default() }
}

#[test]
#[ignore = "slow"]
fn unread_lists_stay_within_memory_and_give_way_to_a_client_that_reads() {
    let member = Member::start(1_024);
    member.fill(96, MIB / 4);
    let reading_write =
        json!({ "success": [{ "get": { "selector": { "prefix": "fill/" }, "limit": 16 } }] });
    let stalled = [
        stall(20, member.client, "/v3/kv/range", ETCD_RANGE),
        stall(100, member.http, "/v1/store/range?selector.prefix=fill/", ""),
        stall(40, member.http, "/v1/store/transaction", &reading_write.to_string()),
    ];
    let mut client =
        KvClient::new(member.channel(member.client)).max_decoding_message_size(32 * MIB);
    thread::scope(|scope| {
        scope.spawn(|| member.assert_outlasts_stalled_readers());
        // A reader is disconnected only for another that waits, and the first ones may have timed out.
        let mut later = Vec::new();
        until_blocking("a stalled list gives way", || {
            later.push(stall(1, member.http, "/v1/store/range?selector.prefix=fill/", ""));
            thread::sleep(Duration::from_millis(500));
            member.metric("quorate_slow_readers_disconnected_total") > 0
        });
        let list =
            until_blocking("a list", || member.runtime.block_on(client.range(etcd_range())).ok());
        assert_eq!(list.into_inner().kvs.len(), 96);
    });

    let read = etcd::RequestOp { request: Some(EtcdOp::RequestRange(etcd_range())) };
    let txn = etcd::TxnRequest { success: vec![read; 30], ..Default::default() };
    let refused = member.runtime.block_on(client.txn(txn)).unwrap_err();
    assert!(refused.message().contains("this coordinator's memory allows"), "{refused}");
    drop(stalled);
    member.assert_frees_all_memory();
}

#[test]
#[ignore = "slow"]
fn an_unread_pipeline_stays_within_memory_and_blocks_no_other_heavy_read() {
    let member = Member::start(1_024);
    member.fill(8, MIB / 2);
    let selector = Some(KeyRange::Prefix(Kind::Entry, "fill/".into()).into());
    let range = v1::RangeRequest { selector, ..Default::default() };
    let request = Some(pipelined_call::Request::Range(range.clone()));
    let calls = (0..200).map(|id| v1::PipelinedCall {
        id,
        timeout_ms: 60_000,
        cluster_id: 0,
        request: request.clone(),
    });
    let requests =
        stream::iter([v1::PipelineRequest { calls: calls.collect() }]).chain(stream::pending());
    let client = || StoreServiceClient::new(member.channel(member.client));
    let unread = member.runtime.block_on(client().pipeline(requests)).unwrap();
    until_blocking("responses pile up", || {
        let metrics = ["quorate_response_memory_bytes", "quorate_slow_readers_disconnected_total"];
        metrics.iter().any(|name| member.metric(name) > 0)
    });
    // How many responses are built before the stream stalls depends on scheduling. The reader is
    // disconnected early only if they fill the pool.
    for _ in 0..3 {
        until_blocking("a heavy read", || {
            member.runtime.block_on(client().range(range.clone())).ok()
        });
        member.assert_within_memory();
    }
    drop(unread);
    member.assert_frees_all_memory();
}

#[test]
#[ignore = "slow"]
fn unread_watches_stay_within_memory_and_those_that_wait_miss_nothing() {
    const VALUES: usize = 4;
    let member = Member::start(2_048);
    member.fill(VALUES, MIB);
    let (snapshot, history) = (
        "/v1/watch?snapshot=true&filter.key_prefix=fill/",
        "/v1/watch?from_revision=1&filter.key_prefix=fill/",
    );
    let stalled = [
        stall(40, member.http, snapshot, ""),
        stall(40, member.http, history, ""),
        stall(40, member.client, "/v3/watch", ETCD_WATCH),
    ];
    let keys = |path: &str| -> Vec<String> {
        let lines =
            BufReader::new(send(member.http, path, "").unwrap()).lines().map(Result::unwrap);
        let events =
            lines.filter_map(|it| serde_json::from_str::<Value>(it.strip_prefix("data: ")?).ok());
        let changes = events.flat_map(|it| it["changes"].as_array().cloned().unwrap_or_default());
        changes.take(VALUES).map(|it| it["key"].as_str().unwrap().to_owned()).collect()
    };
    let expected: Vec<_> = (0..VALUES).map(|at| format!("fill/{at:03}")).collect();
    thread::scope(|scope| {
        let readers = [snapshot, history].map(|path| scope.spawn(move || keys(path)));
        let etcd_reader = scope.spawn(|| etcd_watch(&member, VALUES).0);
        member.assert_outlasts_stalled_readers();
        drop(stalled);
        for reader in readers.into_iter().chain([etcd_reader]) {
            assert_eq!(reader.join().unwrap(), expected);
        }
    });
    member.assert_frees_all_memory();
}

#[test]
#[ignore = "slow"]
fn an_idle_stream_keeps_no_buffer_of_its_largest_message() {
    let member = Member::start(2_048);
    member.fill(1, MIB);
    let _open: Vec<_> = (0..520).map(|_| etcd_watch(&member, 1)).collect();
    member.assert_within_memory();
}

/// The keys of the first events below `fill/`, and the stream.
fn etcd_watch(
    member: &Member,
    events: usize,
) -> (Vec<String>, tonic::Streaming<etcd::WatchResponse>) {
    let etcd::RangeRequest { key, range_end, .. } = etcd_range();
    let create =
        etcd::WatchCreateRequest { key, range_end, start_revision: 1, ..Default::default() };
    let request = etcd::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let mut client = WatchClient::new(member.channel(member.client));
    member.runtime.block_on(async {
        let mut responses = client.watch(stream::iter([request])).await.unwrap().into_inner();
        let mut keys = Vec::new();
        while keys.len() < events {
            let response = tokio::time::timeout(DEADLINE, responses.message()).await.unwrap();
            let found = response.unwrap().unwrap().events.into_iter().filter_map(|it| it.kv);
            keys.extend(found.map(|it| String::from_utf8_lossy(&it.key).into_owned()));
        }
        (keys, responses)
    })
}

#[test]
#[ignore = "slow"]
fn connections_to_all_listeners_leave_descriptors_for_storage_and_probes() {
    let member = Member::start(256);
    let mut writer = KvClient::new(member.channel(member.client));
    let mut put = || {
        let put =
            etcd::PutRequest { key: "a".into(), value: vec![0; MIB].into(), ..Default::default() };
        member.runtime.block_on(writer.put(put)).unwrap();
    };
    put();
    let idle =
        |address| (0..260).map(move |_| TcpStream::connect_timeout(&address, DEADLINE).unwrap());
    let _clients_and_peers: Vec<_> = idle(member.client).chain(idle(member.peer)).collect();
    let _watchers = stall(260, member.http, "/v1/watch?filter.key_prefix=conf/", "");
    for probe in ["/live", "/ready", "/metrics"] {
        assert!(member.get(probe).is_some(), "{probe}");
    }
    // Enough for a checkpoint, which creates files.
    (0..40).for_each(|_| put());
    assert!(member.get("/ready").is_some());
}

#[test]
#[ignore = "slow"]
fn grpc_paths_refuse_what_a_web_page_can_send() {
    for is_forming in [false, true] {
        let member = Member::start_with(1_024, is_forming);
        // A `Channel` would enforce `grpc-timeout` too, and race with the server's response.
        let client = Client::builder(TokioExecutor::new()).http2_only(true).build_http();
        for (address, path) in [
            (member.client, "/quorate.v1.StoreService/Put"),
            (member.client, "/quorate.v1.ClusterService/Status"),
            (member.client, "/quorate.v1.WatchService/Watch"),
            (member.client, "/etcdserverpb.KV/Put"),
            (member.client, "/grpc.health.v1.Health/Check"),
            (member.peer, "/quorate.v1.RaftService/Identify"),
            (member.peer, "/quorate.v1.ForwardService/Propose"),
        ] {
            if !is_forming {
                until_blocking("it is ready", || member.get("/ready"));
            }
            until_blocking("a connection", || TcpStream::connect(address).ok());
            let status = |content_type: Option<&str>| {
                let url = format!("http://{address}{path}");
                let mut request = http::Request::post(url).body(Body::empty()).unwrap();
                let header =
                    content_type.map(|it| (http::header::CONTENT_TYPE, it.parse().unwrap()));
                request.headers_mut().extend(header);
                if is_forming
                    && path.starts_with("/etcd")
                    && content_type.is_some_and(|it| it.contains("grpc"))
                {
                    // The call waits for the cluster until its deadline.
                    request.headers_mut().insert("grpc-timeout", "100m".parse().unwrap());
                }
                let call = async { tokio::time::timeout(DEADLINE, client.request(request)).await };
                member.runtime.block_on(call).unwrap().unwrap().status().as_u16()
            };
            let types = [
                Some("text/plain"),
                None,
                Some("application/grpc"),
                Some("application/grpc+proto"),
            ];
            assert_eq!(types.map(status), [415, 415, 200, 200], "{path}, forming: {is_forming}");
        }
    }
}
