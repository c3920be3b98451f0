//! Upgrades a real cluster under load, coordinators and workers, from one `quorate` binary to another. Prints what it
//! saw; exit code 1 when a promise was broken.

use std::{path::PathBuf, process::ExitCode};

use clap::Parser;
use quorate_tests::{cluster, upgrade::replace_one_by_one};

/// Replaces the coordinators and workers of a cluster one by one, under load.
#[derive(Debug, Parser)]
struct Arguments {
    /// The last release's binary, beside its `shard_counter`; `tests/build-release` builds both and prints this path
    #[arg(long, env = "QUORATE_OLD_BIN")]
    old: PathBuf,
    /// The binary that replaces it [default: the one built beside this program]
    #[arg(long)]
    new: Option<PathBuf>,
}

#[tokio::main]
async fn main() -> ExitCode {
    let Arguments { old, new } = Arguments::parse();
    let upgraded = async {
        let new = new.map_or_else(cluster::binary, Ok)?;
        replace_one_by_one(&old, &new, &mut say).await
    };
    match upgraded.await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn say(line: String) {
    println!("{line}");
}
