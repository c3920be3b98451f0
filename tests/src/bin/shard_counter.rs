//! The library program of the rolling upgrade test, which `tests/build-release` also builds against the last release.
//!
//! It serves the shard set `counters`, and keeps a count in the memory of each shard that it owns. Again and again, it
//! writes the next count with a fenced write, and prints `SHARD COUNT`. The next owner continues from the state that a
//! handoff saves, so a count is printed twice if a session or the state in memory is lost. It stops at the end of its input.

use std::{path::PathBuf, sync::Arc, time::Duration};

use clap::Parser;
use quorate::{
    Client, JobError, Route, Shard, StatefulShards,
    store::{ClientConfig, Files, Security},
};
use tokio::{sync::Mutex, task::spawn_blocking, time::sleep};

const SHARDS: u32 = 6;
/// Enough keys to reach every shard.
const KEYS: u32 = 24;
/// Outlasts elections on a loaded machine.
const TTL: Duration = Duration::from_secs(20);
const PAUSE: Duration = Duration::from_millis(20);

#[derive(Parser)]
struct Arguments {
    /// Identifies this worker.
    name: String,
    #[arg(long, env = "QUORATE_ENDPOINTS", value_delimiter = ',', required = true)]
    endpoints: Vec<String>,
    #[arg(long)]
    ca: PathBuf,
    #[arg(long)]
    cert: PathBuf,
    #[arg(long)]
    key: PathBuf,
}

#[tokio::main]
async fn main() -> Result<(), JobError> {
    let Arguments { name, endpoints, ca, cert, key } = Arguments::parse();
    let security = Security::read(Files { ca, own: Some((cert, key)) })?;
    let client = Client::connect_with(ClientConfig::new(endpoints), security)?;
    let set = client.with_session_ttl(TTL).shards("counters", SHARDS);
    let set = set.with_state(|shard, _preloaded| load(shard), save);
    let shards = set.serve_at(format!("{name}.invalid:8080")).await?;

    let input = spawn_blocking(|| std::io::read_to_string(std::io::stdin()));
    for key in (0..KEYS).cycle() {
        if input.is_finished() {
            break;
        }
        count(&shards, &key.to_string()).await;
        sleep(PAUSE).await;
    }

    shards.stop().await?;
    client.close().await;
    Ok(())
}

async fn load(shard: Shard) -> Result<Mutex<u64>, JobError> {
    let saved = shard.get_blob(&format!("counters/saved/{}", shard.number())).await?;
    let count = saved.map(|json| serde_json::from_slice(&json)).transpose()?;
    Ok(Mutex::new(count.unwrap_or(0)))
}

async fn save(shard: Shard, count: Arc<Mutex<u64>>) -> Result<(), JobError> {
    let count = count.lock().await.to_string();
    Ok(shard.put_blob(&format!("counters/saved/{}", shard.number()), count).await?)
}

/// Adds one to the count of the key's shard, if this worker owns it.
async fn count(shards: &StatefulShards<Mutex<u64>>, key: &str) {
    let Ok(Route::Local(shard)) = shards.router().route(key).await else { return };
    let mut count = shards.state(&shard).lock().await;
    let next = *count + 1;
    match shard.put(format!("counters/written/{}", shard.number()), next.to_string()).await {
        Ok(_) => {
            *count = next;
            println!("{} {next}", shard.number());
        }
        // The next attempt writes the same count.
        Err(error) => eprintln!("cannot write the count of shard {}: {error}", shard.number()),
    }
}
