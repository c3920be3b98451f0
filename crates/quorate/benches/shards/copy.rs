//! One copy of the service, as a child process. It prints `gained|ended SHARD TIME` for each event, and
//! stops gracefully when its standard input closes.

use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::Result;
use quorate::{Node, ShardEvent};

/// Seconds on a clock that all processes share.
pub(crate) fn now() -> f64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64()
}

pub(crate) async fn run(data_dir: &str, peer: &str, clients: &str, seeds: &str) -> Result<()> {
    let builder = Node::builder("shop", data_dir).listen(peer).listen_clients(clients);
    let node = builder.seeds(seeds.split(',')).start().await?;
    let mut shards = node.client().shards("carts", crate::SHARDS).serve_at(peer).await?;
    let print = async {
        while let Some(event) = shards.next().await {
            let (what, shard) = match &event {
                ShardEvent::Gained(shard) => ("gained", shard),
                ShardEvent::Leaving(guard) => ("ended", &**guard),
                ShardEvent::Lost(shard) => ("ended", shard),
            };
            println!("{what} {} {}", shard.number(), now());
        }
    };
    let stop = async {
        let closed = tokio::task::spawn_blocking(|| std::io::stdin().read_line(&mut String::new()));
        drop(closed.await);
        node.shutdown().await;
    };
    tokio::join!(print, stop);
    Ok(())
}
