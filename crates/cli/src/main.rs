//! The `quorate` command: run and operate a cluster.
//!
//! ```text
//! args -> commands -> (client library | node) -> output -> exit code
//! ```
//!
//! Thin: reads the command line, runs the command, turns its end into an exit code. Started by
//! itself as the [guard](quorate_worker::guard) of a command, it is nothing else.

mod args;
mod bench;
mod commands;
mod compat;
mod context;
mod descriptors;
mod dev;
mod explain;
mod failure;
mod logging;
mod output;
mod pair;
mod probe;
mod profile;
mod progress;
mod signals;
#[cfg(test)]
mod source_tests;
mod txn;

use std::{io, process::ExitCode, time::Duration};

use anyhow::{Context as _, Result};
use tokio::runtime::{Builder, Runtime};

use crate::args::Cli;

/// How long what is left of the runtime may take at the end.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(1);

/// Thousands of small messages a second: glibc's spends a sixth of the time, and gives memory back
/// to the system only to ask for it again.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    if let Some(code) = quorate_worker::guard::serve_if_guard() {
        return code;
    }
    let ran = run(args::parse());
    logging::flush();
    match ran {
        Ok(code) => code,
        Err(error) if failure::is_broken_pipe(&error) => ExitCode::SUCCESS,
        Err(error) => {
            let (exit, text) = failure::render(&error);
            output::note(&text);
            exit.into()
        }
    }
}

fn run(cli: Cli) -> Result<ExitCode> {
    let runtime = runtime().context("cannot start the runtime")?;
    let result = runtime.block_on(commands::run(cli));
    runtime.shutdown_timeout(LEAVE_TIMEOUT);
    result
}

/// Many threads. Who is woken waits behind those that were woken before: when a log entry is answered,
/// all replies on a connection are there before the connection's task runs, and leave in one write.
fn runtime() -> io::Result<Runtime> {
    let mut builder = Builder::new_multi_thread();
    #[cfg(tokio_unstable)]
    builder.disable_lifo_slot();
    builder.enable_all().build()
}
