//! Measures an embedded, sharded service with default settings: `cargo bench -p quorate`.
//!
//! Each figure is the median of three rounds. Every round checks its answers, and that no shard has two
//! owners. With `-- store`, it measures only reads and writes, with `-- copies`, 5 and 50 copies, and with `-- saves`,
//! what the default periodic saves cost.

#![expect(clippy::print_stdout, reason = "a benchmark prints its figures")]

mod copy;
mod fleet;
mod load;
mod owner;
mod reads;
mod saves;
mod scale;

use anyhow::Result;

use crate::load::Figures;

const SHARDS: u32 = 64;

#[tokio::main]
async fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    if let [mode, data_dir, peer, clients, seeds] = arguments.as_slice()
        && mode == "copy"
    {
        return copy::run(data_dir, peer, clients, seeds).await;
    }
    if arguments.iter().any(|argument| argument == "store") {
        return load::report(reads::measure).await;
    }
    if arguments.iter().any(|argument| argument == "saves") {
        return load::report(saves::measure).await;
    }
    if arguments.iter().any(|argument| argument == "copies") {
        return load::report(scale::measure).await;
    }
    load::report(async || Ok([fleet::measure().await?, reads::measure().await?].concat())).await
}
