//! The latency of requests with and without the default periodic saves, on one node in this process.
//!
//! Requests arrive on a fixed schedule, so one that waits for a save does not hold back the next.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::SeqCst},
    },
    time::Duration,
};

use anyhow::{Context as _, Result, bail, ensure};
use parking_lot::Mutex;
use quorate::{Node, Route, Shard, StatefulShards};
use tokio::time::{Instant, sleep_until};

use crate::Figures;

const SHARDS: u32 = 4;
const REQUESTS: u32 = 30_000;
const REQUEST_EVERY: Duration = Duration::from_millis(1);

/// The first four bytes count the requests.
type State = Mutex<Vec<u8>>;

pub(crate) async fn measure() -> Result<Figures> {
    let mut figures = Figures::new();
    for (size, bytes) in [("1 KB", 1_000), ("10 MB", 10_000_000)] {
        for (mode, is_periodic) in [("without", false), ("with", true)] {
            for (name, value) in run(bytes, is_periodic).await? {
                figures.push((format!("{size} per shard, {mode} periodic saves: {name}"), value));
            }
        }
    }
    Ok(figures)
}

async fn run(bytes: usize, is_periodic: bool) -> Result<[(&'static str, f64); 4]> {
    let node = Node::temporary().await?;
    let client = node.client();
    let saves = Arc::new(AtomicU32::new(0));
    let counter = saves.clone();
    let save = move |shard: Shard, state: Arc<State>| {
        counter.fetch_add(1, SeqCst);
        let value = state.lock().clone();
        async move { Ok(shard.put_blob(&format!("state/{}", shard.number()), value).await?) }
    };
    let load = move |_, _| std::future::ready(Ok(State::new(vec![0; bytes])));
    let mut set = client.shards("state", SHARDS).with_state(load, save);
    if !is_periodic {
        set = set.without_periodic_saves();
    }
    let shards = set.serve_at("copy:1").await?;
    while shards.owned().len() < SHARDS as usize {
        tokio::time::sleep(REQUEST_EVERY).await;
    }

    let began = Instant::now();
    let mut requests = Vec::new();
    for number in 0..REQUESTS {
        sleep_until(began + REQUEST_EVERY * number).await;
        requests.push(tokio::spawn(request(shards.clone(), number, Instant::now())));
    }
    let mut latencies: Vec<Duration> = Vec::new();
    for request in requests {
        latencies.push(request.await??);
    }
    let periodic_saves = saves.load(SeqCst);
    ensure!(periodic_saves >= SHARDS || !is_periodic, "a shard was not saved");
    ensure!(periodic_saves == 0 || is_periodic, "a shard was saved early");

    shards.stop().await?;
    let mut counted = 0;
    for number in 0..SHARDS {
        let saved = client.get_blob(&format!("state/{number}")).await?.context("no state")?;
        ensure!(saved.len() == bytes, "shard {number} was saved in part");
        counted += count(&saved)?;
    }
    ensure!(counted == REQUESTS, "{counted} of {REQUESTS} requests were saved");
    node.shutdown().await;

    latencies.sort();
    let millis =
        |per_mille: usize| latencies[(latencies.len() - 1) * per_mille / 1_000].as_secs_f64() * 1e3;
    Ok([
        ("p99, ms", millis(990)),
        ("p99.9, ms", millis(999)),
        ("longest, ms", millis(1_000)),
        ("saves", periodic_saves.into()),
    ])
}

/// Returns how long it took since it arrived.
async fn request(shards: StatefulShards<State>, number: u32, arrived: Instant) -> Result<Duration> {
    let Route::Local(shard) = shards.router().route(number.to_string()).await? else {
        bail!("key {number} is misrouted");
    };
    let mut state = shards.state(&shard).lock();
    let next = count(&state)? + 1;
    state[..4].copy_from_slice(&next.to_le_bytes());
    Ok(arrived.elapsed())
}

fn count(state: &[u8]) -> Result<u32> {
    Ok(u32::from_le_bytes(*state.first_chunk().context("the state is too short")?))
}
