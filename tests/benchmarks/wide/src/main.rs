//! The Rust client of the benchmark `wide`. Its arguments are the cluster's endpoints.
//!
//! It answers each line of standard input with one line of JSON: the first with the names of its jobs, and then three for
//! each task. They make it read the task, run it, and print its answer, so that the benchmark can time the second step alone.

mod jobs;

use std::io::{self, Write as _};

use anyhow::{Context as _, Result};
use quorate::Client;
use serde::Serialize;

use crate::jobs::{NAMES, Task};

fn main() -> Result<()> {
    let runtime = tokio::runtime::Runtime::new()?;
    let _entered = runtime.enter();
    let client = Client::connect(std::env::args().skip(1))?;
    runtime.block_on(client.put("connected", "").into_future())?;

    let mut lines = io::stdin().lines();
    lines.next().context("the input is empty")??;
    reply(&NAMES)?;
    while let Some(line) = lines.next() {
        let task: Task = serde_json::from_str(&line?)?;
        reply(&())?;

        lines.next().context("the task was not started")??;
        let answer = runtime.block_on(jobs::run(&client, &task))?;
        reply(&())?;

        lines.next().context("the answer was not requested")??;
        reply(&answer.collect::<Vec<_>>())?;
    }
    runtime.block_on(client.close());
    Ok(())
}

fn reply(value: &impl Serialize) -> Result<()> {
    Ok(writeln!(io::stdout(), "{}", serde_json::to_string(value)?)?)
}
