//! A fleet of workers, for the benchmarks `million`, `assignment` and `heartbeats`. Each worker has its own connection and session.
//!
//! The program reads one [`Command`] from each line of its input, and prints one line of JSON when the command is complete. So a
//! script decides what happens, and can measure the servers between two commands. It fails as soon as a partition has two owners or
//! a token does not rise.
//!
//! `fleet` carries out the commands, and `ledger` checks what the workers learn. `library`, `heartbeats` and `recipe` are the three
//! kinds of `worker`. `observer` is a client that has nothing to do with the fleet.

mod fleet;
mod heartbeats;
mod ledger;
mod library;
mod observer;
mod recipe;
mod worker;

use std::{
    io::{Write as _, stdin, stdout},
    time::Duration,
};

use anyhow::Result;
use clap::{Args, Parser, ValueEnum};
use tokio::runtime::Runtime;

use crate::fleet::{Command, Fleet};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[derive(Parser)]
enum Role {
    /// Runs workers as the commands on the input say
    Fleet(Options),
    /// Runs the leader of the recipe on etcd, and prints a line when it is elected
    Leader {
        #[arg(long)]
        endpoint: String,
        /// How long to wait after a worker has joined, before shards move for balance
        #[arg(long, default_value_t = 0)]
        join_delay_ms: u64,
    },
}

#[derive(Args)]
struct Options {
    /// The members, with the leader first
    #[arg(long, value_delimiter = ',', required = true)]
    endpoints: Vec<String>,
    #[arg(long)]
    kind: Kind,
    /// The number of shard sets. Workers join them in turn
    #[arg(long, default_value_t = 1)]
    sets: usize,
    /// The number of shards in each set
    #[arg(long)]
    shards: u32,
    /// The maximum number of shards of a worker
    #[arg(long)]
    capacity: Option<u32>,
    /// Workers report each shard that they have loaded
    #[arg(long)]
    reports_loads: bool,
    #[arg(long, default_value_t = 10)]
    ttl_seconds: u16,
    /// The maximum duration of one command
    #[arg(long, default_value_t = 600)]
    timeout_seconds: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Kind {
    /// Workers of Quorate's library
    Library,
    /// Workers that call `PartitionService.Heartbeat`
    Heartbeats,
    /// Workers of the recipe on etcd, which has one set
    Recipe,
}

impl Options {
    fn ttl(&self) -> Duration {
        Duration::from_secs(self.ttl_seconds.into())
    }
}

fn main() -> Result<()> {
    let runtime = Runtime::new()?;
    match Role::parse() {
        Role::Leader { endpoint, join_delay_ms } => {
            runtime.block_on(recipe::lead(&endpoint, Duration::from_millis(join_delay_ms)))
        }
        Role::Fleet(options) => {
            let mut fleet = Fleet::new(options)?;
            for line in stdin().lines() {
                let command = Command::try_parse_from(line?.split_whitespace())?;
                writeln!(stdout(), "{}", runtime.block_on(fleet.run(command))?)?;
            }
            Ok(())
        }
    }
}
