//! Workers of a local cluster, as processes, and the sample network that they run.
//!
//! A worker that exits is not restarted: the user who killed it wants to watch the others take
//! over.

use std::{io, path::Path, process::Stdio, time::Duration};

use anyhow::{Context as _, Result};
use quorate_client::{Client, dataflow::network_file};
use quorate_core::{Name, Record, internal::network_key};
use quorate_platform::log;
use serde::Serialize;
use tokio::{
    process::{Child, ChildStdin, Command},
    time::{Instant, sleep, timeout},
};

use super::{layout::Layout, sample, secured::Certificates};
use crate::output::text;

/// How long a worker may take to stop before it is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// How long workers may take to register and, below, the polling interval.
const REGISTER_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The workers' session TTL, after which a dead worker's partitions fail over.
const TTL: &str = "5s";

/// The running workers.
#[derive(Debug, Default)]
pub(super) struct Workers {
    children: Vec<(String, Child)>,
    /// The workers' standard inputs. Closing them stops the workers.
    stdins: Vec<ChildStdin>,
}

impl Workers {
    /// Starts workers w1, w2, ...
    ///
    /// # Errors
    /// Fails if a worker cannot be started. Those already started are killed.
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

    /// Returns each worker's name and process id.
    pub(super) fn pids(&self) -> Vec<(String, u32)> {
        let pid = |(name, child): &(String, Child)| Some((name.clone(), child.id()?));
        self.children.iter().filter_map(pid).collect()
    }

    /// Returns the workers that have exited since the last call.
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

    /// Stops all workers gracefully, letting them finish their work in flight. Kills those that
    /// time out.
    pub(super) async fn stop(mut self) {
        self.stdins.clear();
        for (name, mut child) in self.children {
            if timeout(STOP_TIMEOUT, child.wait()).await.is_err() {
                log::warn!(name, "a worker did not stop; killing it");
                // An error means that it has already exited.
                let _ = child.kill().await;
            }
        }
    }
}

fn spawn(name: &str, layout: &Layout) -> io::Result<Child> {
    Command::new(std::env::current_exe()?)
        .args(["worker", "run", "--sample", "--stop-with-stdin", "--listen", "127.0.0.1:0"])
        .args(["--name", name, "--ttl", TTL, "--endpoints", &layout.endpoints().join(",")])
        .args(layout.secured.iter().flat_map(Certificates::worker_arguments))
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        // Only the parent should receive Ctrl-C, so that it can stop workers before coordinators.
        .process_group(0)
        .kill_on_drop(true)
        .spawn()
}

/// Applies the sample network, unless the cluster already has networks or shard sets. `timeout` applies
/// to each call: a new cluster on a busy machine may lose its leader.
///
/// # Errors
/// Fails if the cluster is unreachable.
pub(super) async fn apply_sample(client: &Client, workers: u16, timeout: Duration) -> Result<()> {
    // Wait until all workers have registered, so that each gets a share.
    let until = Instant::now() + REGISTER_TIMEOUT;
    while client.list_workers().timeout(timeout).await?.value.len() < usize::from(workers)
        && Instant::now() < until
    {
        sleep(POLL_INTERVAL).await;
    }
    if !client.list_networks().timeout(timeout).await?.value.is_empty()
        || !client.list_shard_sets().timeout(timeout).await?.value.is_empty()
    {
        return Ok(());
    }
    let file = Path::new("visits.toml");
    let definition =
        network_file::parse_definition(sample::SPEC, network_file::Format::Toml, file)?;
    let apply = client.apply_definition(&Name::new(sample::NETWORK)?, definition);
    apply.timeout(timeout).await?;
    Ok(())
}

/// The visit counts of the sample network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub(super) struct Counts {
    event: &'static str,
    /// The number of fully processed visits, according to the source's offset.
    visits: u64,
    /// The counts by category.
    counted: [u64; 4],
}

impl Counts {
    /// Reads the counts. Returns `None` if there are none yet, or the cluster is unreachable.
    pub(super) async fn read(client: &Client) -> Option<Self> {
        let (network, count, shop) = (sample::NETWORK, sample::COUNT, sample::SHOP);
        // Read the offset first, so that the counts include every visit up to it.
        let visits = number(client, network_key(&network, format_args!("position/{shop}"))).await?;
        let mut counted = [0; 4];
        for (counted, category) in counted.iter_mut().zip(sample::CATEGORIES) {
            let key = network_key(&network, format_args!("state/{count}/{category}"));
            *counted = number(client, key).await.unwrap_or(0);
        }
        Some(Self { event: "counted", visits, counted })
    }

    /// Formats the counts as a human-readable line.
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

    /// Reports whether any visits up to the offset are missing from the counts.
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

/// Reads the number at the start of an entry's value.
async fn number(client: &Client, key: String) -> Option<u64> {
    let found = client.get(key).await.ok()?.value?;
    let Record::Entry(entry) = &found.value else { return None };
    std::str::from_utf8(&entry.value).ok()?.split(' ').next()?.parse().ok()
}
