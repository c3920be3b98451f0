//! A worker written against `quorate-worker` of release 0006497. Do not adapt it to later releases.
//!
//! Struct literals name every field on purpose: a new field would break a user's literal too.

use std::{path::Path, time::Duration};

use quorate_client::{
    Client, ClientConfig, SessionOptions, entries,
    network_file::{Format, parse_with_options},
};
use quorate_core::{Name, Resources};
use quorate_testkit::TestCluster;
use quorate_worker::{
    BatchOptions, BatchProcess, Caller, CallerOptions, Components, FailedMessage, Failure, Message,
    Output, Process, Record, RequestError, Source, Worker, WorkerEvent, WorkerLimits,
    WorkerOptions, failed_prefix,
    message::{MessageId, Origin},
};
use tokio::{sync::mpsc, time::timeout};

use super::Outcome;

const TIMEOUT: Duration = Duration::from_secs(120);

const NETWORK: &str = r#"
policy = { partitions = 2 }
processes = [
  { id = "numbers", component = "numbers", config = 10 },
  { id = "scale", component = "scale", config = { factor = 3 }, attempts = 2 },
  { id = "sum", component = "sum" },
  { id = "report", component = "report" },
]
connections = [
  { from = "numbers", to = "scale", port = "numbers" },
  { from = "scale", to = "sum", share = "key" },
  { from = "sum", to = "report" },
]
"#;

struct Numbers {
    at: u64,
    last: u64,
}

impl Source for Numbers {
    async fn next(&mut self) -> Result<Option<Record>, Failure> {
        self.at += 1;
        let text = self.at.to_string();
        let record = Record::new(text.clone()).key("all").port("numbers").position(text);
        Ok((self.at <= self.last).then_some(record))
    }
}

struct Scale {
    factor: u64,
    is_ready: bool,
}

impl Process for Scale {
    async fn handle(&mut self, message: &Message, output: &mut Output) -> Result<(), Failure> {
        let Message { id: MessageId(_), key, data, origin, hops: _ } = message;
        let Origin { source: _, number: _, settled: _ } = origin;
        if !std::mem::replace(&mut self.is_ready, true) {
            output.send("out", "1000").key(key.clone()); // Discarded with the failed attempt.
            return Err(Failure::retry("warming up"));
        } else if data == "crash" {
            return Err(Failure::crash("crashed on request"));
        }
        let number: u64 = std::str::from_utf8(data)?.parse().map_err(Failure::refuse)?;
        output.send("out", (number * self.factor).to_string()).key(key.clone());
        Ok(())
    }
}

struct Sum;

impl Process for Sum {
    const KEEPS_STATE: bool = true;

    async fn handle(&mut self, message: &Message, output: &mut Output) -> Result<(), Failure> {
        let number: u64 = std::str::from_utf8(&message.data)?.parse()?;
        output.save((output.parsed_state::<u64>()?.unwrap_or(0) + number).to_string());
        let sum = output.state().cloned().unwrap_or_default();
        output.answer(sum.clone());
        output.send("out", sum);
        Ok(())
    }
}

struct Report(mpsc::Sender<Message>);

impl BatchProcess for Report {
    async fn handle(&mut self, messages: &[&Message], _: &mut Output) -> Result<(), Failure> {
        for message in messages {
            self.0.send(Message::clone(message)).await?;
        }
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_released_worker_program_runs() -> Outcome {
    let cluster = TestCluster::start(1).await?;
    let client = Client::new(ClientConfig::new(cluster.endpoints()).with_timeout(TIMEOUT))?;
    let network = Name::new("sums")?;
    let (spec, flow) = parse_with_options(NETWORK, Format::Toml, Path::new("sums.toml"))?;
    let (_, are_options_new) = client.apply_network_with(&network, spec, &flow).await?;
    assert!(are_options_new);
    assert_eq!(client.flow_options(&network).await?, flow);

    let (report, mut reported) = mpsc::channel(100);
    let worker = Worker::new(client.clone(), Name::new("w1")?, options()?, components(report));
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let (notify, events) = std::sync::mpsc::channel();
    let running = tokio::spawn(worker.run(async { drop(stopped.await) }, move |event| {
        if let WorkerEvent::Started { network: _, process, component: _ } = event {
            drop(notify.send(process));
        }
    }));
    for sum in ["3", "9", "18", "30", "45", "63", "84", "108", "135", "165"] {
        assert_eq!(timeout(TIMEOUT, reported.recv()).await?.ok_or("the worker ended")?.data, sum);
    }
    timeout(TIMEOUT, call(&client, &network)).await??;
    drop(stop);
    timeout(TIMEOUT, running).await???;
    assert_eq!(events.try_iter().count(), 4);
    cluster.shutdown().await;
    Ok(())
}

async fn call(client: &Client, network: &Name) -> Outcome {
    let process = Name::new("scale")?;
    let options = CallerOptions { messages_max: 10, bytes_max: 1 << 20, message_bytes_max: 1024 };
    let caller = Caller::new(client, network, &process, options).await?;
    assert_eq!(caller.request("all", "5", TIMEOUT).await?, "180");
    caller.send("other", "1").await?.finished().await?;
    assert_eq!(caller.send("other", "1").await?.answer().await?, "6");
    assert!(caller.send("other", vec![b'1'; 2048]).await.is_err());

    let refused = caller.request("k", "text", TIMEOUT).await;
    assert!(matches!(refused, Err(RequestError::Failed(why)) if why.contains("invalid digit")));
    let failed = client.range(entries(failed_prefix(network, Some(&process)))).await?.value.records;
    assert_eq!(failed.len(), 1);
    let quorate_core::Record::Entry(entry) = &failed[0].1.value else { panic!("not an entry") };
    let FailedMessage { why, at_ms, key, data } = serde_json::from_slice(&entry.value)?;
    assert!(why.contains("invalid digit") && at_ms > 0 && key == "k" && data == "text");

    let crashed = caller.send("k", "crash").await?.ended().await;
    assert!(matches!(crashed, Err(RequestError::Failed(why)) if why.contains("on request")));
    Ok(())
}

fn components(report: mpsc::Sender<Message>) -> Components {
    let batches = BatchOptions { messages_max: 4, wait: Duration::from_millis(5) };
    Components::default()
        .configured_source("numbers", |config, position| {
            let at = std::str::from_utf8(position.unwrap_or(b"0"))?.parse()?;
            Ok(Numbers { at, last: config.as_u64().unwrap_or(0) })
        })
        .source("unused", |_| Ok(Numbers { at: 0, last: 0 }))
        .configured_process("scale", |config| Scale {
            factor: config["factor"].as_u64().unwrap_or(0),
            is_ready: false,
        })
        .process("sum", || Sum)
        .configured_batches("report", batches, move |_| Report(report.clone()))
}

fn options() -> Result<WorkerOptions, Box<dyn std::error::Error>> {
    let limits = WorkerLimits {
        memory_bytes_max: 256 << 20,
        message_bytes_max: 1 << 20,
        hops_max: 1_000,
        caller_messages_max: 1_000,
        attempts_max: 3,
        failed_messages_max: 1_000,
        move_max: Duration::from_secs(5),
        load_interval: Duration::from_secs(2),
    };
    let listen = "127.0.0.1:0".parse()?;
    assert_eq!(WorkerOptions::new(listen).limits, limits);
    Ok(WorkerOptions {
        listen,
        address: None,
        capacity: Resources::default(),
        labels: [("zone".to_owned(), "a".to_owned())].into(),
        session: SessionOptions::new(Duration::from_secs(60)),
        limits,
        aborts_when_stuck: false,
        metrics: None,
        control_group: None,
        secures_links: None,
    })
}
