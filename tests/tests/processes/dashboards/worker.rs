//! A worker of whose messages some are handled and some are not, and what it shows.

use std::net::{Ipv4Addr, SocketAddr};

use anyhow::{Result, ensure};
use quorate_client::{Client, ClientConfig};
use quorate_core::{ConnectionPolicy, Name, NetworkSpec, PartitionPolicy, Process, ProcessEdge};
use quorate_testkit::internal::soon;
use quorate_tests::{
    calls::metrics_page,
    wait::{NotYet, try_until},
};
use quorate_worker::{
    Components, Failure, Message, Output, Record, Source, Worker, WorkerEvent, WorkerOptions,
};
use tokio::sync::oneshot;

struct Numbers(u64);

impl Source for Numbers {
    async fn next(&mut self) -> Result<Option<Record>, Failure> {
        self.0 += 1;
        let number = self.0.to_string();
        Ok(Some(Record::new(number.clone()).position(number)))
    }
}

/// Handles every other message.
struct Even;

impl quorate_worker::Process for Even {
    const KEEPS_STATE: bool = true;

    async fn handle(&mut self, message: &Message, _: &mut Output) -> Result<(), Failure> {
        let number: u64 = std::str::from_utf8(&message.data)?.parse()?;
        if number.is_multiple_of(2) { Ok(()) } else { Err(Failure::refuse("it is odd")) }
    }
}

/// Runs a worker until it has handled and refused messages, and gives what it shows then.
pub(crate) async fn scraped(endpoint: &str) -> Result<String> {
    let client = Client::new(ClientConfig::new([endpoint.to_owned()]))?;
    let local = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let options = WorkerOptions {
        metrics: Some(local),
        labels: [("runs".to_owned(), "messages".to_owned())].into(),
        ..WorkerOptions::new(local)
    };
    let components = Components::default().source("numbers", |_| Ok(Numbers(0)));
    let components = components.process("even", || Even);
    let worker = Worker::new(client.clone(), Name::new("running")?, options, components);
    let ((end, ended), (tell, told)) = (oneshot::channel::<()>(), oneshot::channel());
    let mut tell = Some(tell);
    let running = tokio::spawn(worker.run(async { drop(ended.await) }, move |event| {
        if let WorkerEvent::ShowsMetrics { address } = event
            && let Some(tell) = tell.take()
        {
            let _ = tell.send(address);
        }
    }));
    client.apply_network(&Name::new("messages")?, network()?).await?;
    for (source, lag) in [("file", "10 bytes"), ("stream", "1 messages")] {
        client.put(format!("networks/messages/status/lag/{source}/w"), lag).await?;
    }
    let address = soon("the worker serves metrics", told).await?;
    let text = try_until(async || {
        let text = metrics_page(address).await?;
        let is_done = |result: &str| {
            let labels = format!("network=\"messages\",process=\"even\",result=\"{result}\"");
            let line = text.lines().find(|line| line.contains(&labels));
            line.is_some_and(|line| !line.ends_with(" 0"))
        };
        let has_both = is_done("done") && is_done("failed");
        ensure!(has_both, NotYet("no message was handled, or none refused".into()));
        Ok(text)
    })
    .await;
    drop(end);
    running.await??;
    text
}

fn network() -> Result<NetworkSpec> {
    let process = |id: &str| {
        let mut process = Process::new(Name::new(id)?, id);
        // Another worker of the test takes anything else.
        process.requires.insert("runs".into(), "messages".into());
        anyhow::Ok(process)
    };
    Ok(NetworkSpec {
        processes: vec![process("even")?, process("numbers")?],
        connections: vec![ProcessEdge {
            from: Name::new("numbers")?,
            to: Name::new("even")?,
            rate: 1,
        }],
        policy: PartitionPolicy { partitions: 1, ..PartitionPolicy::default() },
        connection: ConnectionPolicy::default(),
    })
}
