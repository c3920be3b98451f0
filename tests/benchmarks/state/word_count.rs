//! The word count in Rust that the benchmark `state` measures. Its arguments are the cluster's endpoints.
//!
//! It is a dataflow worker that also has the components of `components.toml` in its working directory. It runs until it is killed.

use std::{collections::HashMap, fs, future::pending, net::Ipv4Addr, process::ExitCode};

use anyhow::Result;
use bytes::Bytes;
use quorate::{
    Client,
    worker::{Components, Failure, Message, Output, Process, serve_if_guard},
};

/// As in `quorate worker run`, which runs the benchmark's other jobs.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> Result<ExitCode> {
    if let Some(code) = serve_if_guard() {
        return Ok(code);
    }
    tokio::runtime::Runtime::new()?.block_on(run())?;
    Ok(ExitCode::SUCCESS)
}

async fn run() -> Result<()> {
    let components = Components::default()
        .process("bench-split", || Split)
        .process("bench-count", || Count { forwards: false })
        .process("bench-count-and-forward", || Count { forwards: true })
        .process("bench-count-in-memory", CountInMemory::default)
        .with_file(fs::read("components.toml")?)?;

    let client = Client::connect(std::env::args().skip(1))?;
    let name = format!("w{}", std::process::id());
    let worker = client.worker(&name, (Ipv4Addr::LOCALHOST, 0).into(), components, |_| {})?;
    Ok(worker.run(pending(), |_| {}).await?)
}

struct Split;

impl Process for Split {
    async fn handle(&mut self, message: &Message, output: &mut Output) -> Result<(), Failure> {
        for word in str::from_utf8(&message.data).map_err(Failure::refuse)?.split_whitespace() {
            let word = message.data.slice_ref(word.as_bytes());
            output.send("out", word.clone()).key(word);
        }
        Ok(())
    }
}

struct Count {
    forwards: bool,
}

impl Process for Count {
    const KEEPS_STATE: bool = true;

    async fn handle(&mut self, message: &Message, output: &mut Output) -> Result<(), Failure> {
        let before = output.parsed_state::<u64>()?.unwrap_or(0);
        output.save((before + 1).to_string());
        if self.forwards {
            output.send("out", message.data.clone());
        }
        Ok(())
    }
}

/// A counter that saves no state. Responds to a message without a key with all counts, as JSON.
#[derive(Default)]
struct CountInMemory(HashMap<Bytes, u64>);

impl Process for CountInMemory {
    async fn handle(&mut self, message: &Message, output: &mut Output) -> Result<(), Failure> {
        if message.key.is_empty() {
            let counts = self.0.iter().map(|(word, count)| (String::from_utf8_lossy(word), count));
            output.answer(serde_json::to_vec(&counts.collect::<HashMap<_, _>>())?);
        } else {
            *self.0.entry(message.key.clone()).or_default() += 1;
        }
        Ok(())
    }
}
