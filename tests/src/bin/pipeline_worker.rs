//! A worker with the Rust components of the generated pipelines in `tests/pipelines`.
//!
//! They follow the contract in `tests/pipelines/programs/step.py`. Paths are relative to the scenario's directory.

use std::{
    fs,
    io::{SeekFrom, Write as _},
    path::PathBuf,
    time::Duration,
};

use clap::Parser;
use quorate_client::{
    Client, ClientConfig, SessionOptions,
    access::security::{Files, Security},
};
use quorate_core::Name;
use quorate_worker::{
    BatchOptions, BatchProcess, Components, Failure, Message, Output, Process, Record, Source,
    Worker, WorkerEvent, WorkerOptions,
};
use serde_json::Value;
use tokio::{
    fs::File,
    io::{AsyncBufReadExt as _, BufReader},
    signal::unix::{SignalKind, signal},
    time::sleep,
};

const POLL: Duration = Duration::from_millis(50);

#[derive(Parser)]
struct Args {
    name: String,
    ttl_s: u64,
    #[arg(long, env = "QUORATE_ENDPOINTS", value_delimiter = ',', required = true)]
    endpoints: Vec<String>,
    #[arg(long, env = "QUORATE_CA")]
    ca: Option<PathBuf>,
    #[arg(long, env = "QUORATE_CERT")]
    cert: Option<PathBuf>,
    #[arg(long, env = "QUORATE_KEY")]
    key: Option<PathBuf>,
}

/// Forwards messages unchanged. With `STATE`, appends each message's number to the state of its key.
struct Stage<const STATE: bool> {
    process: String,
    assigns_keys: bool,
}

/// A stage with state that also sets timers.
struct Window(Stage<true>);

/// Follows the input file.
struct Tail {
    file: BufReader<File>,
    offset: u64,
    line: Vec<u8>,
}

impl<const STATE: bool> Stage<STATE> {
    fn new(config: &Value) -> Self {
        let process = config["process"].as_str().unwrap_or_default().to_owned();
        Self { process, assigns_keys: config["assigns_keys"] == true }
    }

    async fn step(&self, message: &Message, output: &mut Output) -> Result<(), Failure> {
        let (number, key) = label(&message.data)?;
        let node = self.process.split('-').next().unwrap_or_default();
        let mut trace =
            fs::File::options().create(true).append(true).open(format!("trace/{node}"))?;
        trace.write_all(format!("{} {number}\n", self.process).as_bytes())?;
        while let Ok(fault) = fs::read_to_string(format!("faults/{node}.{number}")) {
            match fault.as_str() {
                "refuse" => return Err(Failure::refuse("injected fault")),
                "retry" => return Err(Failure::retry("injected fault")),
                "crash" => return Err(Failure::crash("injected fault")),
                _ => sleep(POLL).await,
            }
        }
        if STATE {
            let before = output.parsed_state::<String>()?.unwrap_or_default();
            output.save(format!("{before}{number} "));
        }
        let key = if self.assigns_keys { key.into() } else { message.key.clone() };
        output.send("out", message.data.clone()).key(key);
        Ok(())
    }
}

impl<const STATE: bool> Process for Stage<STATE> {
    const KEEPS_STATE: bool = STATE;

    async fn handle(&mut self, message: &Message, output: &mut Output) -> Result<(), Failure> {
        self.step(message, output).await
    }
}

impl Process for Window {
    const KEEPS_STATE: bool = true;

    async fn handle(&mut self, message: &Message, output: &mut Output) -> Result<(), Failure> {
        let Some(timer) = message.timer() else {
            self.0.step(message, output).await?;
            let (number, _) = label(&message.data)?;
            let delay = Duration::from_millis([0, 20, 300, 1500][number.parse::<usize>()? % 4]);
            output.set_timer(&number, delay);
            output.set_timer(&format!("never-{number}"), delay + Duration::from_millis(200));
            return Ok(());
        };
        let number = timer.trim_start_matches("never-");
        let state = output.parsed_state::<String>()?.unwrap_or_default();
        let (found, rest): (Vec<_>, Vec<_>) =
            state.split_whitespace().partition(|it| *it == number);
        output.cancel_timer(&format!("never-{number}"));
        if rest.is_empty() {
            output.forget();
        } else {
            output.save(rest.join(" ") + " ");
        }
        for _ in 0..found.len().max(1) {
            let label = format!("@{number}@{}@", String::from_utf8_lossy(&message.key));
            output.send("fired", label).key(message.key.clone());
        }
        Ok(())
    }
}

impl BatchProcess for Stage<false> {
    async fn handle(&mut self, messages: &[&Message], output: &mut Output) -> Result<(), Failure> {
        for message in messages {
            self.step(message, output).await?;
        }
        Ok(())
    }
}

impl Tail {
    fn open(position: Option<&[u8]>) -> Result<Self, Failure> {
        let offset = std::str::from_utf8(position.unwrap_or(b"0"))?.parse()?;
        let mut file = fs::File::open("input")?;
        std::io::Seek::seek(&mut file, SeekFrom::Start(offset))?;
        Ok(Self { file: BufReader::new(File::from_std(file)), offset, line: Vec::new() })
    }
}

impl Source for Tail {
    async fn next(&mut self) -> Result<Option<Record>, Failure> {
        while !self.line.ends_with(b"\n") {
            if self.file.read_until(b'\n', &mut self.line).await? == 0 {
                sleep(POLL).await;
            }
        }
        let mut line = std::mem::take(&mut self.line);
        self.offset += line.len() as u64;
        line.pop();
        let (_, key) = label(&line)?;
        Ok(Some(Record::new(line).key(key).position(self.offset.to_string())))
    }
}

/// The number and key in a payload's `@NUMBER@KEY@` label.
fn label(data: &[u8]) -> Result<(String, Vec<u8>), Failure> {
    let mut parts = data.split(|byte| *byte == b'@').skip(1);
    let (number, key) =
        parts.next().zip(parts.next()).ok_or_else(|| Failure::refuse("no label"))?;
    Ok((String::from_utf8_lossy(number).into_owned(), key.to_vec()))
}

fn report(event: WorkerEvent) {
    match event {
        WorkerEvent::Registered { .. } => eprintln!("registered"),
        WorkerEvent::SessionLost => eprintln!("session lost"),
        WorkerEvent::Started { network, process, .. } => eprintln!("started {network}/{process}"),
        WorkerEvent::Stopped { network, process } => eprintln!("stopped {network}/{process}"),
        other => eprintln!("{other:?}"),
    }
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let args = Args::parse();
    tracing_subscriber::fmt().with_env_filter("warn").with_ansi(false).init();
    let mut terminate = signal(SignalKind::terminate())?;
    let files = args.ca.map(|ca| Files { ca, own: args.cert.zip(args.key) });
    let security = files.map(Security::read).transpose()?.unwrap_or_default();
    let client = Client::secured(ClientConfig::new(args.endpoints), security)?;
    let batch = BatchOptions { messages_max: 7, wait: POLL };
    let components = Components::default()
        .source("rust-source", Tail::open)
        .configured_process("rust", Stage::<false>::new)
        .configured_process("rust-state", Stage::<true>::new)
        .configured_process("rust-timer", |config| Window(Stage::new(config)))
        .configured_batches("rust-batch", batch, Stage::<false>::new);
    let mut options = WorkerOptions::new("127.0.0.1:0".parse()?);
    options.session = SessionOptions::new(Duration::from_secs(args.ttl_s));
    let end = async {
        terminate.recv().await;
    };
    Ok(Worker::new(client, Name::new(&args.name)?, options, components).run(end, report).await?)
}
