//! The load of `quorate bench messages` on NATS with JetStream: publishers that wait for acknowledgements, and a consumer that
//! acknowledges. Each message must arrive, and is told from the others by its number.
//!
//! The first line of the output names the server that leads the stream, the last one is the result.

mod arrivals;
mod publish;

use std::{sync::Arc, time::Duration};

use anyhow::{Context as _, Result};
use async_nats::jetstream::{
    consumer::{AckPolicy, PullConsumer, pull},
    context::ContextBuilder,
    stream::{Config, Stream},
};
use clap::Parser;
use futures::StreamExt as _;
use serde_json::json;
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, timeout},
};

use self::{
    arrivals::Arrivals,
    publish::{Load, publish},
};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// How long the cluster may take to make a stream.
const READY_WITHIN: Duration = Duration::from_secs(60);
/// How long nothing may arrive.
const PATIENCE: Duration = Duration::from_secs(30);
const RETRY_AFTER: Duration = Duration::from_millis(100);
/// The stream, its subject and its consumer.
const NAME: &str = "load";

/// What to measure.
#[derive(Debug, Parser)]
struct Arguments {
    /// Servers, host:port
    #[arg(long, value_delimiter = ',')]
    endpoints: Vec<String>,
    /// On how many servers messages are kept
    #[arg(long, default_value_t = 3)]
    replicas: usize,
    /// The load
    #[command(flatten)]
    load: Load,
}

#[tokio::main]
async fn main() -> Result<()> {
    let Arguments { endpoints, replicas, load } = Arguments::parse();
    let connect = || async_nats::connect(endpoints.clone());
    let window = load.window * load.clients as usize;
    let (stream, consumer) = make(connect().await?, replicas, window).await?;
    let leader = stream.cached_info().cluster.as_ref().and_then(|it| it.leader.clone());
    println!("{}", json!({ "leader": leader }));
    let arrivals = Arc::new(Arrivals::new(load.total)?);
    let mut publishers = JoinSet::new();
    for number in 0..load.clients {
        let context = ContextBuilder::new().max_ack_inflight(load.window + 1).timeout(PATIENCE);
        let context = context.build(connect().await?);
        publishers.spawn(publish(context, load.clone(), number, arrivals.clone()));
    }
    receive(&consumer, window, &arrivals).await?;
    while let Some(publisher) = publishers.join_next().await {
        publisher??;
    }
    println!("{}", arrivals.report(load.clients));
    Ok(())
}

/// Makes a stream and a consumer of it, as soon as the cluster can.
async fn make(
    client: async_nats::Client,
    replicas: usize,
    window: usize,
) -> Result<(Stream, PullConsumer)> {
    let context = async_nats::jetstream::new(client);
    let stream = Config {
        name: NAME.to_owned(),
        subjects: vec![NAME.to_owned()],
        num_replicas: replicas,
        ..Config::default()
    };
    let consumer = pull::Config {
        durable_name: Some(NAME.to_owned()),
        ack_policy: AckPolicy::Explicit,
        max_ack_pending: i64::try_from(window)?,
        ..pull::Config::default()
    };
    let give_up = Instant::now() + READY_WITHIN;
    loop {
        let made = async {
            let stream = context.get_or_create_stream(stream.clone()).await?;
            let consumer = stream.get_or_create_consumer(NAME, consumer.clone()).await?;
            anyhow::Ok((stream, consumer))
        };
        match made.await {
            Ok(made) => return Ok(made),
            Err(error) if Instant::now() > give_up => return Err(error),
            Err(_) => sleep(RETRY_AFTER).await,
        }
    }
}

/// Takes and acknowledges messages until all are there. Begins anew where a server was lost.
async fn receive(consumer: &PullConsumer, window: usize, arrivals: &Arrivals) -> Result<()> {
    let mut give_up = Instant::now() + PATIENCE;
    while !arrivals.is_complete() {
        let messages = consumer.stream().max_messages_per_batch(window).messages().await;
        if let Ok(mut messages) = messages {
            while let Ok(Some(Ok(message))) = timeout(PATIENCE, messages.next()).await {
                arrivals.take(&message.payload)?;
                if message.ack().await.is_err() {
                    break;
                }
                give_up = Instant::now() + PATIENCE;
                if arrivals.is_complete() {
                    return Ok(());
                }
            }
        }
        (Instant::now() < give_up).then_some(()).context("nothing arrives any more")?;
        sleep(RETRY_AFTER).await;
    }
    Ok(())
}
