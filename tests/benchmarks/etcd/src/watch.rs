//! Deliveries: watchers, each on a stream of its own, follow every write.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use quorate_etcd_api::{
    etcdserverpb::{
        WatchCreateRequest, WatchRequest, WatchResponse, watch_client::WatchClient,
        watch_request::RequestUnion,
    },
    mvccpb::event::EventType,
};
use tokio::{sync::mpsc, task::JoinSet, time::timeout};
use tonic::{
    Streaming,
    codegen::tokio_stream::{Stream, wrappers::ReceiverStream},
    transport::Channel,
};

use crate::{
    Load, Measured,
    connection::connect,
    load::{clean, measured, writes},
    payload::{Payload, all_keys},
};

/// Without a delivery for so long, a watcher gives up.
const SILENCE: Duration = Duration::from_secs(20);

/// Measures deliveries. Every watcher must be told every write, in order and exactly once.
pub(crate) async fn watch(load: &Load) -> Result<Measured> {
    let channels = connect(load).await?;
    let warm = writes(load, &channels, load.warmup()).await?;
    // Named, since a member that lags would take "from now" for an earlier revision.
    let first = warm.writes.iter().map(|write| write.0).max().unwrap_or(0) + 1;
    let mut watchers = JoinSet::new();
    for number in 0..load.watchers as usize {
        let mut watcher =
            Watcher::start(&channels[number % channels.len()], of_writes(first)).await?;
        let (total, payload) = (load.total, Payload::new(load.value_size));
        watchers.spawn(async move { watcher.run(total, payload).await });
    }
    let start = Instant::now();
    let mut done = writes(load, &channels, load.total).await?;
    let stories = watchers.join_all().await;
    let seconds = start.elapsed().as_secs_f64();
    done.writes.sort_unstable();
    let mut errors = done.errors;
    for story in stories {
        errors += u64::from(story? != done.writes);
    }
    clean(load, &channels[0]).await?;
    done.errors = errors;
    let deliveries = Some(load.total * u64::from(load.watchers));
    Ok(Measured { deliveries, ..measured("watch", load, done, seconds) })
}

/// Measures the time from a write until both its response and its event have arrived.
pub(crate) async fn event(load: &Load) -> Result<Measured> {
    let channels = connect(load).await?;
    let mut done = writes(load, &channels, 1).await?;
    let first = done.writes.first().context("the first write failed")?.0 + 1;
    let mut watcher = Watcher::start(&channels[0], of_writes(first)).await?;
    done.latency_us.reset();
    let start = Instant::now();
    for _ in 0..load.total {
        let sent = Instant::now();
        let written = writes(load, &channels, 1).await?.writes;
        done.errors += u64::from(watcher.run(1, Payload::new(load.value_size)).await? != written);
        done.latency_us.record(sent.elapsed().as_micros().try_into()?)?;
    }
    Ok(measured("event", load, done, start.elapsed().as_secs_f64()))
}

/// Creates idle watches, prints a line, and fails as soon as one receives anything.
pub(crate) async fn idle(load: &Load) -> Result<!> {
    let (channels, mut streams) = (connect(load).await?, JoinSet::new());
    let of_key =
        |key| WatchCreateRequest { key: format!("idle/{key}").into(), ..Default::default() };
    for (first, channel) in (0..load.watchers).zip(&channels) {
        let mut watcher = Watcher::start(channel, of_key(first)).await?;
        for key in (first..load.watchers).step_by(channels.len()).skip(1) {
            watcher.requests.send(create(of_key(key))).await?;
            watcher.created().await?;
        }
        streams.spawn(async move { (watcher.stream.message().await, watcher.requests).0 });
    }
    crate::say("watching");
    bail!("an idle watch received {:?}", streams.join_next().await)
}

fn of_writes(start_revision: i64) -> WatchCreateRequest {
    let (key, range_end) = all_keys();
    WatchCreateRequest { key, range_end, start_revision, ..Default::default() }
}

fn create(request: WatchCreateRequest) -> WatchRequest {
    WatchRequest { request_union: Some(RequestUnion::CreateRequest(request)) }
}

struct Watcher {
    /// Ends the stream when dropped.
    requests: mpsc::Sender<WatchRequest>,
    stream: Streaming<WatchResponse>,
}

impl Watcher {
    async fn start(channel: &Channel, request: WatchCreateRequest) -> Result<Self> {
        let (requests, receiver) = mpsc::channel(1);
        requests.send(create(request)).await?;
        let mut client = WatchClient::new(channel.clone());
        let stream = client.watch(requests_of(receiver)).await?.into_inner();
        let mut watcher = Self { requests, stream };
        watcher.created().await?;
        Ok(watcher)
    }

    async fn created(&mut self) -> Result<()> {
        let response = timeout(SILENCE, self.stream.message()).await??;
        ensure!(response.is_some_and(|it| it.created && !it.canceled), "the watch was not created");
        Ok(())
    }

    /// Every delivery, as (revision, sequence).
    async fn run(&mut self, total: u64, payload: Payload) -> Result<Vec<(i64, u64)>> {
        let mut story = Vec::new();
        while (story.len() as u64) < total {
            let message = timeout(SILENCE, self.stream.message()).await;
            let message = message.with_context(|| format!("{} deliveries", story.len()))??;
            let message = message.context("the stream ended")?;
            for event in message.events {
                if event.r#type() != EventType::Put {
                    bail!("something was deleted");
                }
                let kv = event.kv.context("an event has a key")?;
                let sequence = payload.sequence(&kv.value).context("a damaged value")?;
                story.push((kv.mod_revision, sequence));
            }
        }
        Ok(story)
    }
}

fn requests_of(receiver: mpsc::Receiver<WatchRequest>) -> impl Stream<Item = WatchRequest> {
    ReceiverStream::new(receiver)
}
