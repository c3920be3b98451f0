//! One run, from the first host to the verdict.
//!
//! Owns the order of things: hosts, coordinators, clients and faults together, healing, fresh
//! writes and last reads, the verdict. Runs inside the namespaces. Invariant: the history so far is
//! saved whatever happens, and judged unless the harness itself failed. Must not know single faults
//! or rules.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use anyhow::{Context, bail};
use quorate_core::{LogIndex, MemberId};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use crate::{
    args::RunArgs,
    check::{self, Verdict, convergence, starvation},
    cluster::{Cluster, Plan, config::Tuning, machine, monitor::Monitor, volume::Data},
    history::{KeyId, Observation, Start, Step, What, program::Copies, record::Recorder},
    nemesis::{
        self, Ended, Nemesis, ability,
        bootstrap::{self, Round},
        fault::FaultClass,
        schedule::Schedule,
        world::World,
    },
    net::{Port, balancer, dns::NameServer, endpoint, namespace, nft::Firewall, secured},
    program::{self, UserProgram},
    progress::Progress,
    repeat, report,
    workload::{
        Load, Patience, Workload,
        bench::{Bench, Habit},
        client::{Api, Client},
        holders::Holders,
        probe::Probes,
        register::Registers,
    },
};

/// How long the cluster may take to come up.
const UP_WITHIN: Duration = Duration::from_secs(60);

/// How long it may take, once healed, until all coordinators take writes and are the same.
/// Three crashes in a row can put a healthy partition on probation, which keeps a worker from its share for 70 s.
const CONVERGE_WITHIN: Duration = Duration::from_secs(120);

/// So many faults of a mixed run are at work at once.
const MIXED_AT_ONCE: usize = 3;

/// How often a condition is looked at again.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// Runs everything; tells the verdict.
pub(crate) async fn run(args: &RunArgs, stop: CancellationToken) -> anyhow::Result<Verdict> {
    let seed = args.seed.unwrap_or_else(rand::random);
    let began = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let store = args.store_dir(&format!("{}-{seed}-{began}", args.name()))?;
    let binary = args.binary()?;
    eprintln!("seed {seed}, results in {}", store.display());

    if args.has_tls() {
        secured::secure(&store)?;
    }
    if args.one_address {
        balancer::enable();
    }
    let recorder = Recorder::create(&store.join("history.jsonl"))?;
    recorder.add(What::Start(Start {
        workload: args.name().to_owned(),
        nemeses: args.classes(),
        nodes: args.nodes(),
        seed,
        minimum: args.minimum(),
        command: repeat::command(std::env::args_os(), seed).unwrap_or_default(),
        copies: args.program().zip(program::launch(args, &binary, &store)).map(
            |(program, launch)| Copies {
                hosts: launch.hosts,
                embedded: program.embedded,
                unserved_ms_max: program.max_unserved,
            },
        ),
        one_address: args.one_address,
    }));
    let _machine = machine::watch(&store, recorder.clone())?;
    let mut run = Run::prepare(args, seed, &binary, &store, recorder).await?;
    tokio::spawn(program::stop_when_broken(run.recorder.clone(), stop.clone()));
    let mut faults = run.work(&stop).await;
    let mut notes = Vec::new();
    if matches!(faults, Ok(Ended::InTime)) {
        run.recorder.add(What::Healed);
        run.converge(&stop).await;
        // An invalid run keeps its data as evidence.
        let is_invalid = || check::judge(&run.recorder.lines()).verdict == Verdict::Invalid;
        if run.wipes && !stop.is_cancelled() && !is_invalid() {
            faults = run.nemesis.strand_seeds(&stop).await.and(faults);
        }
    }
    if stop.is_cancelled() {
        run.recorder.add(What::Interrupted);
    }
    notes.extend(run.finish().await?);
    if args.program().is_some() {
        run.recorder.with_lines(|lines| notes.extend(report::exits(lines, args.nodes())));
    }
    run.recorder.flush()?;
    if faults.is_err() {
        run.nemesis.world.cluster.close(Data::Stays).await?;
    }
    if let Some(note) = run.recorder.with_lines(starvation::note) {
        faults = faults.context(note);
    }
    faults?;
    run.judge(args, &store, &notes).await
}

struct Run {
    nodes: Vec<MemberId>,
    bench: Arc<Bench>,
    length: Duration,
    recorder: Recorder,
    registers: Arc<Registers>,
    load: Box<dyn Load>,
    holders: Option<Holders>,
    nemesis: Nemesis,
    /// The faults while the copies of a service first start.
    bootstrap: Option<Vec<Round>>,
    wipes: bool,
    is_embedded: bool,
    progress: Option<Progress>,
}

impl Run {
    /// Builds the hosts and starts the coordinators.
    async fn prepare(
        args: &RunArgs,
        seed: u64,
        binary: &Path,
        store: &Path,
        recorder: Recorder,
    ) -> anyhow::Result<Self> {
        let nodes: Vec<MemberId> = (1..=args.nodes()).map(MemberId).collect();
        let classes = classes(args).await;

        let bench = Arc::new(Bench::new(
            recorder.clone(),
            nodes.clone(),
            habits(args, seed, &nodes),
            binary.to_owned(),
            store.join("files"),
            args.python.clone(),
            args.policies,
        ));
        let registers = Registers::new(bench.clone());
        let probes = Probes::new(bench.clone(), &registers);
        let nemesis = make_nemesis(args, &classes, seed, store, &bench, probes).await?;
        let load = match args.program().zip(program::launch(args, binary, store)) {
            Some((program, launch)) => Box::new(UserProgram::new(
                program.clone(),
                launch,
                bench.clone(),
                nemesis.world.clone(),
                args,
            )?),
            None => args.workload.load(&registers, &bench),
        };
        let mut holders = None;
        if let Some(address) = balancer::address(Port::Client) {
            holders =
                Some(Holders { binary: args.command()?, address, recorder: recorder.clone() });
        }
        nemesis.world.cluster.start_missing()?;
        Ok(Self {
            holders,
            nodes,
            length: args.length(),
            load,
            is_embedded: args.is_embedded(),
            registers,
            bench,
            nemesis,
            bootstrap: (args.workload == Workload::Shards).then(|| bootstrap::plan(seed, &classes)),
            wipes: classes.contains(&FaultClass::Wipe),
            progress: Some(Progress::start(recorder.clone())),
            recorder,
        })
    }

    /// Clients and faults together, until the time is up.
    async fn work(&mut self, stop: &CancellationToken) -> anyhow::Result<Ended> {
        let (clients_stop, mut clients) = (CancellationToken::new(), JoinSet::new());
        // With a bootstrap, clients start first: no write may be lost to a second founding.
        let bootstrap = self.bootstrap.take();
        let start_first = bootstrap.is_some();
        if let Some(rounds) = bootstrap {
            self.load.start(&mut clients, &clients_stop);
            if let Some(ended) = self.nemesis.bootstrap(rounds, stop).await? {
                return Ok(ended);
            }
        }
        if let Some(ended) = self.come_up(stop).await? {
            return Ok(ended);
        }
        if start_first && self.wipes {
            self.await_replacement(stop).await?;
        }
        if !start_first {
            let Some(prepared) = stop.run_until_cancelled(self.load.prepare()).await else {
                return Ok(Ended::Interrupted);
            };
            prepared?;
            self.load.start(&mut clients, &clients_stop);
        }
        if let Some(holders) = &self.holders {
            holders.start(&mut clients, &clients_stop);
        }
        if !self.is_embedded {
            // Not for a service: it chooses its own voters, so the liveness check knows no majority.
            self.nemesis.world.probes.start(&mut clients, &clients_stop);
        }
        let ended = self.nemesis.run(Instant::now() + self.length, stop).await;
        // The client of the user's program outlasts this phase, and is observed after the recovery.
        if matches!(ended, Ok(Ended::InTime)) && !self.nemesis.is_of_program {
            let observation = Observation { since: self.recorder.now(), is_last: true };
            stop.run_until_cancelled(self.nemesis.world.observe(observation)).await;
        }
        clients_stop.cancel();
        while let Some(joined) = clients.join_next().await {
            joined.context("a client")?;
        }
        ended
    }

    /// Waits until a write goes through every coordinator.
    async fn come_up(&mut self, stop: &CancellationToken) -> anyhow::Result<Option<Ended>> {
        let until = Instant::now() + UP_WITHIN;
        for node in self.nodes.clone() {
            let (mut client, key) = (self.bench.client(node), self.registers.fresh_key());
            loop {
                if self.nemesis.look() {
                    return Ok(Some(Ended::Crashed));
                }
                if stop.is_cancelled() {
                    return Ok(Some(Ended::Interrupted));
                }
                if self.fresh_write(&mut client, key).await.is_some() {
                    break;
                }
                if Instant::now() > until {
                    let words = self.nemesis.world.cluster.last_words();
                    let at = endpoint(node, Port::Client);
                    bail!("host{node} took no write at {at} within {UP_WITHIN:?}\n{words}");
                }
                sleep(LOOK_EVERY).await;
            }
        }
        Ok(None)
    }

    /// Waits until the seed that was wiped during bootstrap votes again. Before that, a fault that
    /// hits the leader also costs the quorum, and cannot cause the election that it must.
    async fn await_replacement(&self, stop: &CancellationToken) -> anyhow::Result<()> {
        let world = &self.nemesis.world;
        timeout(UP_WITHIN, world.all_ready(stop)).await.map(drop).with_context(|| {
            format!("a copy was not ready within {UP_WITHIN:?}\n{}", world.cluster.last_words())
        })
    }

    /// Fresh writes everywhere, what the workload does last, and then sameness. What does not come
    /// in time is found missing by the check.
    async fn converge(&mut self, stop: &CancellationToken) {
        let until = Instant::now() + CONVERGE_WITHIN;
        let mut missing: BTreeSet<MemberId> = self.nodes.iter().copied().collect();
        let fresh = self.registers.fresh_key();
        let mut clients: Vec<Client> =
            self.nodes.iter().map(|node| self.bench.client(*node)).collect();
        let mut last = LogIndex(0);
        let goes_on = || Instant::now() < until && !stop.is_cancelled();
        while !missing.is_empty() && goes_on() && !self.nemesis.look() {
            for client in &mut clients {
                if missing.contains(&client.node())
                    && let Some(at) = self.fresh_write(client, fresh).await
                {
                    missing.remove(&client.node());
                    last = last.max(at);
                }
            }
            sleep(LOOK_EVERY).await;
        }
        self.load.settle(Patience::new(until, stop.clone())).await;
        if let Some(at) = self.fresh_write(&mut clients[0], fresh).await {
            last = last.max(at);
        }
        // Settling may have used up the time.
        let until = until.max(Instant::now() + UP_WITHIN);
        let goes_on = || Instant::now() < until && !stop.is_cancelled();
        let nodes = self.nodes.len() as u64;
        let same = || self.recorder.with_lines(|lines| convergence::same(lines, nodes));
        while goes_on() && same().is_none_or(|index| index < last) {
            sleep(LOOK_EVERY).await;
        }
    }

    async fn fresh_write(&self, client: &mut Client, key: KeyId) -> Option<LogIndex> {
        match self.registers.fresh_write(client, key).await {
            Step::Ok { stamp, .. } => Some(stamp.log_index),
            Step::Invoke | Step::Fail { .. } | Step::Info { .. } => None,
        }
    }

    /// Stops the coordinators and looks for what they did not say aloud; returns what is worth a
    /// note but no verdict.
    async fn finish(&mut self) -> anyhow::Result<Vec<String>> {
        self.nemesis.look();
        // No line of progress may follow the verdict.
        drop(self.progress.take());
        self.nemesis.world.monitor.stop();
        let stubborn = self.nemesis.world.cluster.stop_all().await?;
        for panic in self.nemesis.world.cluster.panics() {
            self.recorder.add(What::Crash(panic));
        }
        let note = |node: MemberId| format!("host{node} did not stop when asked to");
        Ok(stubborn.into_iter().map(note).collect())
    }

    async fn judge(
        &self,
        args: &RunArgs,
        store: &Path,
        notes: &[String],
    ) -> anyhow::Result<Verdict> {
        let lines = self.recorder.lines();
        let judgement = check::judge(&lines);
        report::save(store, &lines, &judgement, notes)?;
        if args.edn {
            report::save_edn(&store.join("history.edn"), &lines)?;
        }
        let keep = judgement.verdict != Verdict::Valid || args.keep_data;
        let data = if keep { Data::Stays } else { Data::Goes };
        self.nemesis.world.cluster.close(data).await?;
        let mut notes = notes.to_vec();
        notes.push(format!("history, results and logs are in {}", shown(store)));
        report::tell(&lines, &judgement, &notes).context("write to standard output")?;
        Ok(judgement.verdict)
    }
}

/// The classes of faults, with `mixed` resolved.
async fn classes(args: &RunArgs) -> Vec<FaultClass> {
    let mixed = args.classes().contains(&FaultClass::Mixed);
    let mut classes = if mixed { ability::all_here().await } else { args.classes() };
    classes.retain(|class| args.supports(*class));
    classes
}

/// The hosts with their coordinators, and what breaks them.
async fn make_nemesis(
    args: &RunArgs,
    classes: &[FaultClass],
    seed: u64,
    store: &Path,
    bench: &Bench,
    probes: Arc<Probes>,
) -> anyhow::Result<Nemesis> {
    let Bench { binary, nodes, recorder, .. } = bench;
    let mixed = args.classes().contains(&FaultClass::Mixed);

    let needs = ability::Needs::of(classes);
    let spare = classes.contains(&FaultClass::Membership).then(|| nemesis::spare(args.nodes()));
    let hosts: Vec<MemberId> = nodes.iter().copied().chain(spare).collect();
    let plan = Plan {
        binary: binary.to_owned(),
        launch: program::launch(args, binary, store),
        dir: store.join("nodes"),
        founders: nodes.to_vec(),
        spare,
        volume: needs.volume,
        faketime: needs.faketime,
        tuning: Tuning {
            raft: needs.raft,
            serves_etcd: args.workload.api() == Api::Etcd,
            serves_http: args.program().is_some(),
        },
    };
    namespace::build(&plan.hosts()).await.context("build the hosts")?;
    balancer::start(&hosts).await.context("start the load balancer")?;
    let firewall = Firewall::install().await.context("install the filter")?;
    let mut names = None;
    if classes.contains(&FaultClass::Dns) {
        names = Some(NameServer::start().await.context("start the name server")?);
    }
    let cluster = Cluster::prepare(&plan).await?;
    let monitor = Monitor::start(&hosts, recorder)?;
    let client = args.program().map(|_| bench.library()).transpose()?;
    let mut schedule = Schedule::new(seed, nodes.to_vec(), spare, classes, args.length())
        .embedded(args.is_embedded());
    if let Some(launch) = args.program().and(plan.launch.as_ref()) {
        schedule = schedule.with_workers(&launch.hosts);
        if !mixed && args.minimum().faults > 0 {
            schedule.require_opening();
        }
    }
    Ok(Nemesis {
        world: Arc::new(World::new(
            cluster,
            firewall,
            names,
            monitor,
            recorder.clone(),
            probes,
            client,
        )),
        schedule,
        is_of_program: args.program().is_some(),
        at_once: if mixed { MIXED_AT_ONCE } else { 1 },
    })
}

fn habits(args: &RunArgs, seed: u64, nodes: &[MemberId]) -> Vec<Habit> {
    let clients = args.clients();
    let period = Duration::from_secs(1).mul_f64(clients as f64 / args.rate as f64);
    let answer_within = Duration::from_millis(args.op_timeout_ms);
    (0..clients)
        .zip(nodes.iter().cycle())
        .map(|(number, node)| Habit {
            node: *node,
            seed: seed.wrapping_mul(1_000).wrapping_add(number),
            period,
            reads: args.reads,
            answer_within,
            api: args.workload.api(),
        })
        .collect()
}

fn shown(store: &Path) -> String {
    let relative = std::env::current_dir()
        .ok()
        .and_then(|here| store.strip_prefix(here).ok().map(PathBuf::from));
    relative.unwrap_or_else(|| store.to_owned()).display().to_string()
}
