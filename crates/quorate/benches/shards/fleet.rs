//! Starts, stops and kills copies, and measures how their shards follow.

use std::{collections::BTreeMap, process::Stdio, sync::Arc, time::Duration};

use anyhow::{Context as _, Result, ensure};
use futures::FutureExt as _;
use parking_lot::Mutex;
use quorate::{Client, config::ReservedPort, store::Role};
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    process::{Child, Command},
    time::{sleep, timeout},
};

use crate::{Figures, SHARDS, copy::now};

const COPIES: usize = 4;
const SEEDS: usize = 3;
const ROLES: [(Role, &str); 2] =
    [(Role::Follower, "a follower"), (Role::Leader, "the Raft leader")];
const IDLE: Duration = Duration::from_secs(15);

#[derive(Debug, Clone, Copy)]
struct Event {
    at: f64,
    copy: usize,
    shard: u32,
    is_gained: bool,
}

/// What the events say of the shards.
#[derive(Default)]
struct Replay {
    owners: BTreeMap<u32, usize>,
    /// When a shard was gained, and for how long it had been unserved.
    gaps: Vec<(f64, f64)>,
}

pub(crate) struct Fleet {
    data: tempfile::TempDir,
    /// Peer and client port of each copy.
    ports: Vec<[ReservedPort; 2]>,
    running: BTreeMap<usize, Child>,
    events: Arc<Mutex<Vec<Event>>>,
}

pub(crate) async fn measure() -> Result<Figures> {
    let mut fleet = Fleet::new(COPIES)?;
    let mut figures = Figures::new();
    let mut note = |name: &str, value: f64| figures.push((name.to_owned(), value));

    let began = now();
    (0..SEEDS).try_for_each(|copy| fleet.start(copy))?;
    note("even after the first start of three copies, s", fleet.even().await? - began);
    note(
        "idle CPU of the busiest copy, % of a core",
        fleet.idle_percent().await?.into_iter().fold(0.0, f64::max),
    );

    for (role, name) in ROLES {
        let (copy, began) = (fleet.find(role).await?, now());
        fleet.kill(copy).await?;
        fleet.start(copy)?;
        let served = fleet.until(|replay| replay.owners.len() == SHARDS as usize).await?;
        note(&format!("all served after kill -9 and restart of {name}, s"), served - began);
        fleet.even().await?;
    }

    let began = now();
    fleet.start(SEEDS)?;
    note("even after a fourth copy starts, s", fleet.even().await? - began);
    note("shards moved for it", fleet.gaps_since(began)?.len() as f64);

    let began = now();
    let restarted = fleet.restart_each().await?;
    note("even after the last start of a rolling restart, s", fleet.even().await? - restarted);
    note("longest time unserved in the rolling restart, ms", 1e3 * fleet.longest_gap_since(began)?);

    for (role, name) in ROLES {
        let (copy, began) = (fleet.find(role).await?, now());
        fleet.kill(copy).await?;
        fleet.even().await?;
        note(
            &format!("unserved after kill -9 of {name} (TTL 10 s), s"),
            fleet.longest_gap_since(began)?,
        );
        fleet.start(copy)?;
        fleet.even().await?;
    }
    fleet.kill_all().await?;
    Ok(figures)
}

impl Fleet {
    pub(crate) fn new(copies: usize) -> Result<Self> {
        let ports = (0..copies).map(|_| Ok([ReservedPort::new()?, ReservedPort::new()?]));
        let (data, ports) = (tempfile::tempdir()?, ports.collect::<Result<_>>()?);
        Ok(Self { data, ports, running: BTreeMap::new(), events: Arc::default() })
    }

    pub(crate) fn start(&mut self, copy: usize) -> Result<()> {
        let seeds: Vec<_> =
            self.ports[..SEEDS].iter().map(|[peer, _]| peer.address().to_string()).collect();
        let mut command = Command::new(std::env::current_exe()?);
        command.arg("copy").arg(self.data.path().join(copy.to_string()));
        command
            .args(self.ports[copy].iter().map(|port| port.address().to_string()))
            .arg(seeds.join(","));
        let mut child =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
        let mut lines = BufReader::new(child.stdout.take().context("stdout is piped")?).lines();
        let events = self.events.clone();
        tokio::spawn(async move {
            while let Ok(Some(line)) = lines.next_line().await {
                events.lock().push(parse(copy, &line).expect("a copy prints only events"));
            }
        });
        self.running.insert(copy, child);
        Ok(())
    }

    async fn stop(&mut self, copy: usize) -> Result<()> {
        // Waiting closes its standard input.
        let status = self.running.remove(&copy).context("it runs")?.wait().await?;
        ensure!(status.success(), "copy {copy} ended with {status}");
        Ok(())
    }

    async fn kill(&mut self, copy: usize) -> Result<()> {
        let (owners, at) = (self.replay()?.owners, now());
        self.running.remove(&copy).context("it runs")?.kill().await?;
        let owned = owners.into_iter().filter(|(_, owner)| *owner == copy);
        self.events.lock().extend(owned.map(|(shard, _)| Event {
            at,
            copy,
            shard,
            is_gained: false,
        }));
        Ok(())
    }

    pub(crate) async fn kill_all(&mut self) -> Result<()> {
        for copy in 0..self.ports.len() {
            self.kill(copy).await?;
        }
        Ok(())
    }

    /// Restarts one copy after another, and waits until each has a shard. Returns the time of the last start.
    pub(crate) async fn restart_each(&mut self) -> Result<f64> {
        let mut restarted = 0.0;
        for copy in 0..self.ports.len() {
            self.stop(copy).await?;
            restarted = now();
            self.start(copy)?;
            self.until(|replay| replay.owners.values().any(|owner| *owner == copy)).await?;
        }
        Ok(restarted)
    }

    pub(crate) fn client(&self, copy: usize) -> Result<Client> {
        let [_, clients] = &self.ports[copy];
        Ok(Client::connect([clients.address().to_string()])?)
    }

    pub(crate) async fn find(&self, role: Role) -> Result<usize> {
        for copy in 0..self.ports.len() {
            let client = self.client(copy)?;
            if client.status(&client.endpoints()[0]).await?.value.role == role {
                return Ok(copy);
            }
        }
        anyhow::bail!("no copy is a {role:?}")
    }

    /// Fails if a shard was gained while another copy owned it.
    fn replay(&self) -> Result<Replay> {
        let mut events = self.events.lock().clone();
        events.sort_by(|a, b| a.at.total_cmp(&b.at));
        let (mut replay, mut ended) = (Replay::default(), BTreeMap::new());
        for Event { at, copy, shard, is_gained } in events {
            if is_gained {
                let other = replay.owners.insert(shard, copy);
                ensure!(other.is_none(), "copies {copy} and {other:?} both own shard {shard}");
                replay.gaps.extend(ended.remove(&shard).map(|since| (at, at - since)));
            } else if replay.owners.get(&shard) == Some(&copy) {
                replay.owners.remove(&shard);
                ended.insert(shard, at);
            }
        }
        Ok(replay)
    }

    pub(crate) fn gaps_since(&self, since: f64) -> Result<Vec<f64>> {
        Ok(self
            .replay()?
            .gaps
            .into_iter()
            .filter(|(at, _)| *at >= since)
            .map(|(_, gap)| gap)
            .collect())
    }

    pub(crate) fn longest_gap_since(&self, since: f64) -> Result<f64> {
        self.gaps_since(since)?.into_iter().reduce(f64::max).context("no shard has moved")
    }

    /// Returns the time at which it holds. A replay fails briefly while a line is in its pipe.
    async fn until(&self, holds: impl Fn(&Replay) -> bool) -> Result<f64> {
        let waiting = async {
            while !self.replay().is_ok_and(|replay| holds(&replay)) {
                sleep(Duration::from_millis(10)).await;
            }
        };
        let waited = timeout(Duration::from_secs(60), waiting).await;
        waited
            .with_context(|| format!("owners: {:?}", self.replay().map(|replay| replay.owners)))?;
        Ok(now())
    }

    /// Waits until all shards are owned, in shares that differ by at most one.
    async fn even(&self) -> Result<f64> {
        let fair = SHARDS as usize / self.running.len();
        self.until(|Replay { owners, .. }| {
            let share = |copy: &usize| owners.values().filter(|owner| *owner == copy).count();
            let is_fair = |copy| (fair..=fair + 1).contains(&share(copy));
            owners.len() == SHARDS as usize && self.running.keys().all(is_fair)
        })
        .await
    }

    /// Waits until all shards are owned, and each copy has one.
    pub(crate) async fn all_serve(&self) -> Result<f64> {
        self.until(|Replay { owners, .. }| {
            let serves = |copy: &usize| owners.values().any(|owner| owner == copy);
            owners.len() == SHARDS as usize && self.running.keys().all(serves)
        })
        .await
    }

    /// Returns the idle CPU use of each running copy, in percent of a core.
    pub(crate) async fn idle_percent(&self) -> Result<Vec<f64>> {
        sleep(Duration::from_secs(2)).await;
        let ((), cpu) = self.cpu_during(sleep(IDLE).map(Ok)).await?;
        Ok(cpu.into_iter().map(|seconds| 100.0 * seconds / IDLE.as_secs_f64()).collect())
    }

    /// Returns the result of `work`, and the CPU seconds that each running copy used meanwhile.
    pub(crate) async fn cpu_during<T>(
        &self,
        work: impl Future<Output = Result<T>>,
    ) -> Result<(T, Vec<f64>)> {
        let used = || self.running.values().map(cpu_seconds).collect::<Result<Vec<f64>>>();
        let before = used()?;
        let result = work.await?;
        Ok((result, used()?.iter().zip(before).map(|(after, before)| after - before).collect()))
    }
}

fn parse(copy: usize, line: &str) -> Option<Event> {
    let mut words = line.split(' ');
    let is_gained = words.next()? == "gained";
    Some(Event {
        copy,
        is_gained,
        shard: words.next()?.parse().ok()?,
        at: words.next()?.parse().ok()?,
    })
}

/// User and system time of a process. Linux reports them in hundredths of a second.
fn cpu_seconds(child: &Child) -> Result<f64> {
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", child.id().context("it runs")?))?;
    let fields = stat.rsplit_once(") ").context("the format of /proc/PID/stat")?.1.split(' ');
    Ok(fields.skip(11).take(2).map(str::parse::<f64>).sum::<Result<f64, _>>()? / 100.0)
}
