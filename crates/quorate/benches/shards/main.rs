//! Measures an embedded, sharded service with default settings: `cargo bench -p quorate`.
//!
//! Each figure is the median of three rounds. Every round checks its answers, and that no shard has two
//! owners.

#![expect(clippy::print_stdout, reason = "a benchmark prints its figures")]

mod copy;
mod fleet;
mod reads;

use anyhow::Result;

const SHARDS: u32 = 64;
const ROUNDS: usize = 3;

/// The figures of one round, by name.
type Figures = Vec<(String, f64)>;

#[tokio::main]
async fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    if let [mode, data_dir, peer, clients, seeds] = arguments.as_slice()
        && mode == "copy"
    {
        return copy::run(data_dir, peer, clients, seeds).await;
    }
    let mut rounds = Vec::new();
    for round in 1..=ROUNDS {
        eprintln!("round {round} of {ROUNDS}, about a minute");
        rounds.push([fleet::measure().await?, reads::measure().await?].concat());
    }
    println!("{:<64}{:>10}{:>10}{:>10}", "", "median", "min", "max");
    for (row, (name, _)) in rounds[0].iter().enumerate() {
        let mut values: Vec<f64> = rounds.iter().map(|figures| figures[row].1).collect();
        values.sort_by(f64::total_cmp);
        println!(
            "{name:<64}{:>10.2}{:>10.2}{:>10.2}",
            values[ROUNDS / 2],
            values[0],
            values[ROUNDS - 1]
        );
    }
    Ok(())
}
