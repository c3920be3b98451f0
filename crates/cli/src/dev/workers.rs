//! Workers of a local cluster, as processes, and the sample network that they run.
//!
//! A worker that ends is not started again: whoever killed it wants to see the others go on.

use std::{io, path::Path, process::Stdio, time::Duration};

use anyhow::{Context as _, Result};
use quorate_client::{Client, network_file};
use quorate_core::{Name, Record};
use serde::Serialize;
use tokio::{
    process::{Child, ChildStdin, Command},
    time::{Instant, sleep, timeout},
};

use super::{layout::Layout, sample, secured::Secured};
use crate::output::text;

/// How long a worker may take to stop before it is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// How long workers may take to register, and how often that is looked at.
const REGISTER_TIMEOUT: Duration = Duration::from_secs(10);
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// After how long without a word others get the partitions of a worker.
const TTL: &str = "5s";

/// The running workers.
#[derive(Debug, Default)]
pub(super) struct Workers {
    children: Vec<(String, Child)>,
    /// Ends of these make them stop.
    stdins: Vec<ChildStdin>,
}

impl Workers {
    /// Starts workers w1, w2, ...
    ///
    /// # Errors
    /// When one cannot be started; those before it are killed.
    pub(super) fn start(count: u16, layout: &Layout) -> Result<Self> {
        let mut workers = Self::default();
        for number in 1..=count {
            let name = format!("w{number}");
            let mut child =
                spawn(&name, layout).with_context(|| format!("cannot start worker {name}"))?;
            workers.stdins.extend(child.stdin.take());
            workers.children.push((name, child));
        }
        Ok(workers)
    }

    /// Their names with their process ids.
    pub(super) fn pids(&self) -> Vec<(String, u32)> {
        let pid = |(name, child): &(String, Child)| Some((name.clone(), child.id()?));
        self.children.iter().filter_map(pid).collect()
    }

    /// Those that have ended since this was asked last.
    pub(super) fn ended(&mut self) -> Vec<String> {
        let mut ended = Vec::new();
        self.children.retain_mut(|(name, child)| {
            let runs = !matches!(child.try_wait(), Ok(Some(_)));
            if !runs {
                ended.push(name.clone());
            }
            runs
        });
        ended
    }

    /// Stops them all: they finish what they have begun.
    pub(super) async fn stop(mut self) {
        self.stdins.clear();
        for (name, mut child) in self.children {
            if timeout(STOP_TIMEOUT, child.wait()).await.is_err() {
                tracing::warn!(name, "a worker did not stop; killing it");
                // It is dead, or was before.
                let _ = child.kill().await;
            }
        }
    }
}

fn spawn(name: &str, layout: &Layout) -> io::Result<Child> {
    Command::new(std::env::current_exe()?)
        .args(["worker", "run", "--sample", "--stop-with-stdin", "--listen", "127.0.0.1:0"])
        .args(["--name", name, "--ttl", TTL, "--endpoints", &layout.endpoints().join(",")])
        .args(layout.secured.iter().flat_map(Secured::worker_arguments))
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        // Ctrl-C is for whoever started it, who stops workers before coordinators.
        .process_group(0)
        .kill_on_drop(true)
        .spawn()
}

/// Applies the sample network, unless the cluster has networks. Each call has this patience: a new cluster on a busy
/// machine may lose its leader.
///
/// # Errors
/// When the cluster does not answer.
pub(super) async fn apply_sample(client: &Client, workers: u16, patience: Duration) -> Result<()> {
    // Once all are there, so that each gets a part.
    let until = Instant::now() + REGISTER_TIMEOUT;
    while client.list_workers().timeout(patience).await?.value.len() < usize::from(workers)
        && Instant::now() < until
    {
        sleep(LOOK_EVERY).await;
    }
    if !client.list_networks().timeout(patience).await?.value.is_empty() {
        return Ok(());
    }
    let file = Path::new("visits.toml");
    let definition =
        network_file::parse_definition(sample::SPEC, network_file::Format::Toml, file)?;
    let apply = client.apply_definition(&Name::new(sample::NETWORK)?, definition);
    apply.timeout(patience).or_in_steps().await?;
    Ok(())
}

/// How many visits were counted.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub(super) struct Counts {
    event: &'static str,
    /// How many visits are finished, by the position of their source.
    visits: u64,
    /// By category.
    counted: [u64; 4],
}

impl Counts {
    /// Reads them. None: there are none, or nobody answers.
    pub(super) async fn read(client: &Client) -> Option<Self> {
        let (network, count, shop) = (sample::NETWORK, sample::COUNT, sample::SHOP);
        // First, so that everything up to there is in the counts.
        let visits = number(client, format!("networks/{network}/position/{shop}")).await?;
        let mut counted = [0; 4];
        for (counted, category) in counted.iter_mut().zip(sample::CATEGORIES) {
            let key = format!("networks/{network}/state/{count}/{category}");
            *counted = number(client, key).await.unwrap_or(0);
        }
        Some(Self { event: "counted", visits, counted })
    }

    /// The line for people.
    pub(super) fn line(&self) -> String {
        let counts = sample::CATEGORIES.iter().zip(self.counted);
        let counts: Vec<_> =
            counts.map(|(category, count)| format!("{category} {count}")).collect();
        format!(
            "{} counted: {} ({})",
            text::count(self.counted.iter().sum(), "visit"),
            counts.join(", "),
            self.verdict()
        )
    }

    /// Whether everything up to the position is counted.
    fn verdict(&self) -> String {
        let least = sample::expected(self.visits);
        let missing =
            self.counted.iter().zip(least).map(|(count, least)| least.saturating_sub(*count));
        match missing.sum::<u64>() {
            0 => "none is missing".to_owned(),
            missing => format!("{missing} are missing"),
        }
    }
}

/// The number that an entry begins with.
async fn number(client: &Client, key: String) -> Option<u64> {
    let found = client.get(key).await.ok()?.value?;
    let Record::Entry(entry) = &found.value else { return None };
    std::str::from_utf8(&entry.value).ok()?.split(' ').next()?.parse().ok()
}
