//! Requests that are within the limit on bytes, and would decode to many times the coordinator's memory.

use std::{
    collections::BTreeSet,
    env,
    io::{Read as _, Write as _},
    net::TcpStream,
    thread,
    time::{Duration, Instant},
};

use futures::stream;
use prost::{Message as _, bytes::BufMut as _};
use quorate_proto::v1;
use quorate_testkit::internal::{DEADLINE, until_blocking};
use tonic::{
    Code, Request, Status,
    client::Grpc,
    codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
};

use super::{
    MIB, Member,
    generated::{Generator, Target, targets},
};
use crate::harness::run;

/// Sends bytes as they are, and ignores the contents of responses.
struct Raw;

impl Codec for Raw {
    type Encode = Vec<u8>;
    type Decode = ();
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for Raw {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, message: Vec<u8>, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(&message);
        Ok(())
    }
}

impl Decoder for Raw {
    type Item = ();
    type Error = Status;

    fn decode(&mut self, _: &mut DecodeBuf<'_>) -> Result<Option<()>, Status> {
        Ok(Some(()))
    }
}

impl Member {
    /// Starts a coordinator that aborts if it needs more than 512 MiB.
    fn start_capped() -> Self {
        let member = Self::start_under(&format!("-d {}", 512 << 10), false);
        until_blocking("it is ready", || member.get("/ready").map(drop));
        member
    }

    /// Sends one message, to a method of any kind. Returns the error, unless a message comes back first.
    fn grpc(&self, path: &str, message: Vec<u8>) -> Option<Status> {
        let mut client = Grpc::new(self.channel(self.client));
        let call = async {
            client.ready().await.unwrap();
            let request = Request::new(stream::iter([message]));
            let responses = client.streaming(request, path.parse().unwrap(), Raw).await?;
            responses.into_inner().message().await
        };
        self.runtime.block_on(async { tokio::time::timeout(DEADLINE, call).await }).unwrap().err()
    }

    /// Returns the whole response.
    fn post(&self, path: &str, body: &[u8]) -> String {
        let address = if path.starts_with("/v3/") { self.client } else { self.http };
        let mut stream = TcpStream::connect(address).unwrap();
        stream.set_read_timeout(Some(DEADLINE)).unwrap();
        let length = body.len();
        let head = format!("POST {path} HTTP/1.0\r\nHost: {address}\r\nContent-Length: {length}");
        stream.write_all(format!("{head}\r\n\r\n").as_bytes()).unwrap();
        stream.write_all(body).unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        response
    }

    fn assert_serves(&self) {
        run(&self.client.to_string(), &["kv", "put", "small", "1"], b"").text(0);
        self.assert_within_memory();
    }
}

/// Returns the sizes for a target as protobuf and as JSON. They fill the size limit of its method.
fn sizes(target: &Target) -> (usize, usize) {
    let large = ["NetworkService", "DefinitionService", "AddShards", "RemoveShards", "SyncShards"];
    if target.is_etcd {
        (3 * MIB / 2, 2 * MIB)
    } else if large.iter().any(|it| target.grpc_path.contains(it)) {
        (31 * MIB, 31 * MIB)
    } else {
        (4 * MIB - 100, 8 * MIB)
    }
}

#[test]
#[ignore = "slow"]
fn every_list_and_map_filled_to_the_size_limit_is_refused_within_512_mib() {
    let member = Member::start_capped();
    let mut generator = Generator::default();
    let mut targets = targets();
    assert!(targets.len() > 100, "only {} lists and maps were found", targets.len());
    // Only a long run repeats a list for each method and each path that leads to it.
    if env::var_os("QUORATE_LONG").is_none() {
        let mut lists = BTreeSet::new();
        targets.retain(|target| lists.insert(target.list().to_owned()));
    }

    let mut longest = (Duration::ZERO, String::new());
    let mut unexpected = Vec::new();
    for target in &targets {
        let name = target.name();
        let (protobuf_bytes, json_bytes) = sizes(target);

        let message = generator.protobuf(target, protobuf_bytes);
        let sent = Instant::now();
        let status = member.grpc(&target.grpc_path, message);
        longest = longest.max((sent.elapsed(), name.clone()));
        let cause = if target.is_etcd { "request is too large" } else { "too many items" };
        if !status.as_ref().is_some_and(|status| status.message().contains(cause)) {
            unexpected.push(format!("{name}: {status:?}"));
        }

        let json = generator.json(target, json_bytes);
        let sent = Instant::now();
        let response = member.post(&target.http_path, &json);
        longest = longest.max((sent.elapsed(), format!("{name} as JSON")));
        if !response.starts_with("HTTP/1.0 400") || !response.contains("too many items") {
            unexpected.push(format!("{name} as JSON: {response:.400}"));
        }
    }

    let peak = member.peak_mib();
    println!("{} requests; longest refusal: {longest:.2?}; peak: {peak:?} MiB", 2 * targets.len());
    assert!(unexpected.is_empty(), "{unexpected:#?}");
    member.assert_serves();
}

/// Each of these passes the limit of decoding, or is a JSON document within a message.
#[test]
#[ignore = "slow"]
fn concurrent_requests_near_the_limit_of_decoding_are_refused_within_512_mib() {
    let member = Member::start_capped();
    let processes = [0x0a, 0].repeat(350_000);
    let mut network = Vec::new();
    prost::encoding::bytes::encode(2, &processes, &mut network);
    let transaction = [0x12, 0].repeat(150_000);
    let definition = |objects| {
        let config = r#"{"":0},"#.repeat(objects);
        let json = format!(r#"{{"processes": {{"a": {{"config": [{config}0]}}}}}}"#);
        let request = v1::ApplyDefinitionRequest {
            name: "n".into(),
            spec: Some(v1::NetworkSpec::default()),
            options: Some(v1::NetworkOptions { json }),
            ..Default::default()
        };
        request.encode_to_vec()
    };
    let requests = [
        ("/quorate.v1.NetworkService/Apply", network),
        ("/quorate.v1.StoreService/Transaction", transaction),
        ("/quorate.v1.DefinitionService/Apply", definition(95_000)),
        ("/quorate.v1.DefinitionService/Apply", definition(2_000_000)),
    ];

    let member = &member;
    thread::scope(|scope| {
        for (path, message) in requests.iter().cycle().take(3 * requests.len()) {
            scope.spawn(move || {
                let status = member.grpc(path, message.clone()).unwrap();
                let refusals = [Code::InvalidArgument, Code::ResourceExhausted];
                assert!(refusals.contains(&status.code()), "{path}: {status:?}");
            });
        }
    });
    member.assert_serves();
}
