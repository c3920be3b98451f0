//! The JetStream source and sink, against a `nats-server` that each test starts.

mod access;
mod clustered;
mod reshard;
mod sink;
mod source;

use std::{
    collections::BTreeMap,
    fs,
    path::PathBuf,
    process::{Child, Command, Stdio},
};

use async_nats::{
    Client, ConnectOptions, HeaderMap,
    jetstream::{self, consumer::pull::OrderedConfig},
};
use futures::{StreamExt as _, TryStreamExt as _};
use quorate_node::config::ReservedPort;
use quorate_testkit::internal::until;
use quorate_worker::internal::reported_problems;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::{name, rig::Rig};

/// A server on loopback, which keeps its port and its files across restarts.
struct Server {
    program: PathBuf,
    process: Option<Child>,
    port: ReservedPort,
    folder: TempDir,
    /// How the test itself connects.
    options: ConnectOptions,
    client: Option<Client>,
}

impl Server {
    /// One that does not run yet. None: the test is skipped.
    fn stopped(config: &str) -> Option<Self> {
        if quorate_skip::missing_programs(&["nats-server"]) {
            return None;
        }
        let (port, folder) = (ReservedPort::new().unwrap(), tempfile::tempdir().unwrap());
        let base = format!("listen: \"{}\"\njetstream {{ store_dir: \".\" }}", port.address());
        fs::write(folder.path().join("server.conf"), format!("{base}\n{config}\n")).unwrap();
        Some(Self {
            program: "nats-server".into(),
            process: None,
            port,
            folder,
            options: ConnectOptions::new(),
            client: None,
        })
    }

    /// A running one with the stream `IN`, for the subjects `in.*`.
    async fn with_input(config: &str) -> Option<Self> {
        let mut server = Self::stopped(config)?;
        server.start().await;
        server.create("IN", json!({})).await;
        Some(server)
    }

    fn url(&self) -> String {
        format!("nats://{}", self.port.address())
    }

    async fn start(&mut self) {
        let mut command = Command::new(&self.program);
        command.args(["--config", "server.conf"]).current_dir(self.folder.path());
        self.process = Some(command.stderr(Stdio::null()).spawn().unwrap());
        let connect = || self.options.clone().request_timeout(None).connect(self.url());
        until("the server listens", async || connect().await.is_ok()).await;
        self.client = Some(connect().await.unwrap());
    }

    fn kill(&mut self) {
        self.client = None;
        if let Some(mut process) = self.process.take() {
            process.kill().unwrap();
            process.wait().unwrap();
        }
    }

    fn client(&self) -> &Client {
        self.client.as_ref().unwrap()
    }

    async fn api(&self, request: &str, body: Value) -> Value {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let response = self.client().request(format!("$JS.API.{request}"), body.into()).await;
        let response: Value = serde_json::from_slice(&response.unwrap().payload).unwrap();
        assert!(response["error"].is_null(), "{request}: {response}");
        response
    }

    /// Creates a stream for the subjects below its name in lower case.
    async fn create(&self, stream: &str, mut config: Value) {
        config["name"] = stream.into();
        config["subjects"] = json!([format!("{}.*", stream.to_lowercase())]);
        self.api(&format!("STREAM.CREATE.{stream}"), config).await;
    }

    async fn state(&self, stream: &str) -> Value {
        self.api(&format!("STREAM.INFO.{stream}"), Value::Null).await["state"].take()
    }

    async fn holds(&self, stream: &str, count: u64) {
        let has_all = async || self.state(stream).await["messages"].as_u64() >= Some(count);
        until(&format!("{stream} has {count} messages"), has_all).await;
    }

    /// Publishes numbers, with their last digit as the key.
    async fn feed(&self, subject: &str, numbers: std::ops::Range<u64>) {
        self.publish(subject, numbers.map(|it| ((it % 10).to_string(), it.to_string()))).await;
    }

    async fn publish(&self, subject: &str, messages: impl IntoIterator<Item = (String, String)>) {
        let send = async |(key, data): (String, String)| {
            let mut headers = HeaderMap::new();
            headers.insert("Message-Key", key);
            let ack = self.client().request_with_headers(subject.to_owned(), headers, data.into());
            let ack: Value = serde_json::from_slice(&ack.await.unwrap().payload).unwrap();
            assert!(ack["error"].is_null(), "{ack}");
        };
        // Unconstrained, so that the requests are sent in this order.
        let sends = futures::stream::iter(messages).map(send).buffered(500).count();
        tokio::task::unconstrained(sends).await;
    }

    /// The keys and payloads of a stream.
    async fn read(&self, stream: &str) -> Vec<(String, String)> {
        let count = self.state(stream).await["messages"].as_u64().unwrap();
        let stream = jetstream::new(self.client().clone()).get_stream(stream).await.unwrap();
        let consumer = stream.create_consumer(OrderedConfig::default()).await.unwrap();
        let messages = consumer.messages().await.unwrap().take(usize::try_from(count).unwrap());
        let parts = |it: jetstream::Message| {
            let key = it.headers.as_ref().and_then(|headers| headers.get("Message-Key"));
            let data = String::from_utf8_lossy(&it.payload).into_owned();
            (key.map(ToString::to_string).unwrap_or_default(), data)
        };
        messages.map_ok(parts).try_collect().await.unwrap()
    }

    /// The component `input`, which reads `IN`.
    fn source(&self, more: &str) -> String {
        format!("[input]\nsource.nats = '{}'\nsource.stream = 'IN'\n{more}\n", self.url())
    }

    /// A component that publishes to `out.NAME`.
    fn sink(&self, name: &str) -> String {
        format!("[{name}]\nsink = {{ nats = '{}', subject = 'out.{name}' }}\n", self.url())
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Checks that the numbers of each key ascend, and returns all of them, sorted.
fn in_key_order(messages: &[(String, String)]) -> Vec<u64> {
    let (mut last, mut all) = (BTreeMap::new(), Vec::new());
    for (key, data) in messages {
        let number: u64 = data.parse().unwrap();
        assert_eq!(*key, (number % 10).to_string());
        assert!(last.insert(key, number) < Some(number), "{number} is late or repeated");
        all.push(number);
    }
    all.sort_unstable();
    all
}

impl Rig {
    /// With the worker `w1`, which also has the components of a file.
    async fn with_file(components: String) -> Self {
        let mut rig = Self::without_workers().await;
        rig.file = components;
        rig.worker("w1");
        rig
    }

    /// Waits until the source `input` has stored this sequence number.
    async fn reaches_offset(&self, sequence: u64) {
        let is_stored = async || {
            let stored = self.cluster.client.get("networks/net/position/input").await.unwrap();
            stored.value.is_some_and(|record| match &record.value {
                quorate_core::Record::Entry(entry) => {
                    entry.value.split(|it| *it == b' ').nth(2)
                        == Some(sequence.to_string().as_bytes())
                }
                _ => false,
            })
        };
        until(&format!("the offset is {sequence}"), is_stored).await;
    }

    /// Waits for a process's current problem. An alert keeps the cause with which it was raised.
    async fn reports(&self, cause: &str) {
        let is_reported = async || {
            let problems = reported_problems(&self.cluster.client, &name("net")).await.unwrap();
            problems.iter().any(|it| it.cause.contains(cause))
        };
        until(cause, is_reported).await;
    }

    /// What has reached `sink`, as numbers.
    fn numbers(&self) -> Vec<u64> {
        let delivered = self.controls.delivered.lock();
        delivered.iter().map(|it| str::from_utf8(&it.data).unwrap().parse().unwrap()).collect()
    }

    async fn delivers(&self, count: usize) {
        let has_all = async || self.controls.delivered.lock().len() >= count;
        until(&format!("{count} messages are delivered"), has_all).await;
    }
}
