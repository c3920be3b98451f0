//! The `quorate` command: run and operate a cluster.
//!
//! ```text
//! args -> commands -> (client library | node) -> output -> exit code
//! ```
//!
//! A thin entry point: parses the command line, runs the command, and maps its result to an exit
//! code. When the binary re-executes itself as the [guard](quorate_supervisor), the supervisor
//! process of a command, it runs only that.

mod args;
mod bench;
mod build_profile;
mod commands;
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

use std::{env, io, process::ExitCode, thread, time::Duration};

use anyhow::{Context as _, Result};
use quorate_platform::heap;
use tokio::runtime::{Builder, Runtime};

use crate::args::{Cli, Command};

/// How long the runtime's remaining tasks may delay the exit.
const RUNTIME_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a thread for blocking work stays idle before it ends. Each has megabytes of the allocator's pages to itself, and
/// tokio uses its idle threads in turn, so with the default of 10 s a leader would keep all that it has ever started.
const THREAD_KEEP_ALIVE: Duration = Duration::from_millis(500);

/// Runs the command line of this process. Only for the `quorate` binary.
pub fn main() -> ExitCode {
    if let Some(code) = quorate_supervisor::serve_if_guard() {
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
    let is_coordinator = matches!(cli.command, Command::Serve(_));
    if is_coordinator {
        heap::assume_small_pages();
    }

    let runtime = runtime(is_coordinator).context("cannot start the runtime")?;
    let result = runtime.block_on(commands::run(cli));
    runtime.shutdown_timeout(RUNTIME_SHUTDOWN_TIMEOUT);
    result
}

/// Builds a multi-threaded runtime. Without the LIFO slot, woken tasks run in FIFO order: when a
/// log entry is applied, all responses for a connection are queued before the connection's task
/// runs, and go out in one write. A coordinator leaves one core to its consensus thread.
fn runtime(is_coordinator: bool) -> io::Result<Runtime> {
    let mut builder = Builder::new_multi_thread();
    if is_coordinator {
        builder.thread_keep_alive(THREAD_KEEP_ALIVE);
        if env::var_os("TOKIO_WORKER_THREADS").is_none() {
            let cores = thread::available_parallelism().map_or(2, usize::from);
            builder.worker_threads(cores.max(2) - 1);
        }
    }
    #[cfg(tokio_unstable)]
    builder.disable_lifo_slot();
    builder.enable_all().build()
}
