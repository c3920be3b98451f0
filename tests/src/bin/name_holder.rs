//! The Rust side of `crates/python/tests/test_names.py`.
//!
//! It takes a name through the crate `quorate`, prints `held`, and gives it up at the end of its input.

use clap::{Parser, ValueEnum};
use quorate::{Client, store::SessionOptions};
use tokio::task::spawn_blocking;

#[derive(Parser)]
struct Args {
    call: Call,
    name: String,
    #[arg(long, env = "QUORATE_ENDPOINTS", value_delimiter = ',', required = true)]
    endpoints: Vec<String>,
}

#[derive(Clone, Copy, ValueEnum)]
enum Call {
    Lock,
    Campaign,
    Singleton,
    /// Serves 64 shards, and prints the shard of each line of its input.
    Shards,
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let Args { call, name, endpoints } = Args::parse();
    let client = Client::connect(endpoints)?;
    let session = client.open_session(SessionOptions::default()).await?;
    let input = spawn_blocking(|| std::io::read_to_string(std::io::stdin()));
    match call {
        Call::Lock => {
            let _lock = session.lock(&name).await?;
            println!("held");
            input.await??;
        }
        Call::Campaign => {
            let _leadership = session.campaign(&name, "rust").await?;
            println!("held");
            input.await??;
        }
        Call::Singleton => {
            let _singleton = client.singleton(&name, async |_| {
                println!("held");
                std::future::pending().await
            });
            input.await??;
        }
        Call::Shards => {
            let shards = client.shards(&name, 64).serve_at("rust:1").await?;
            println!("held");
            input.await??.lines().for_each(|key| println!("{}", shards.router().shard_of(key)));
        }
    }
    session.close().await?;
    client.close().await;
    Ok(())
}
