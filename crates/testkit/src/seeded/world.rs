//! Machines that run one configuration under a supervisor, and the invariants that always hold:
//!
//! - running members with a leader all belong to one cluster, unless the operator has made another;
//! - a member id of a cluster is used by one disk only;
//! - the number of failures that a member's voters tolerate never falls, unless an operator removes voters.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures::FutureExt as _;
use quorate_control::coordinator::Coordinator;
use quorate_core::{ClusterId, Key, MemberId, Name};
use quorate_node::{
    Environment, StartError,
    config::Config,
    health::Checks,
    internal::{self, Applicant},
};
use quorate_plan::Strategies;
use quorate_proto::v1;
use quorate_replica::{
    bootstrap::BootstrapError,
    members::{self, Standing},
    outcome::Freshness,
};
use quorate_storage::{Disk as _, Executor, MemoryDisk, SimulatedBarrier};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio::{sync::watch, task::JoinHandle, time::Instant};
use tokio_util::sync::CancellationToken;

use super::transport::{MachineTransport, Services, address};
use crate::{Conditions, SimClock, SimNetwork, disk::LifeDisk, put, simulate};

pub(super) const SECOND: Duration = Duration::from_secs(1);
pub(super) const MACHINES: u64 = 40;
const TICK: Duration = Duration::from_millis(2);

thread_local! {
    static RANDOM: RefCell<StdRng> = RefCell::new(StdRng::seed_from_u64(0));
}

/// A number from the scenario's seed.
pub(super) fn draw() -> u64 {
    RANDOM.with_borrow_mut(|random| random.random())
}

/// Runs a scenario on machines numbered from 1, of which the first `seeds` are the seeds. None is started.
pub(super) fn scenario<T>(seed: u64, seeds: u64, run: impl AsyncFnOnce(&mut World) -> T) -> T {
    let filter = tracing_subscriber::EnvFilter::from_default_env();
    let _ = tracing_subscriber::fmt().with_env_filter(filter).with_test_writer().try_init();
    RANDOM.set(StdRng::seed_from_u64(seed));
    let simulation = async {
        let mut world = World::new(seed, seeds);
        run(&mut world).await
    };
    simulate(seed, simulation).unwrap()
}

pub(super) struct World {
    pub(super) network: SimNetwork,
    seed: u64,
    services: Services,
    machines: BTreeMap<u64, Machine>,
    /// The disk that each member has run on.
    disks: BTreeMap<(ClusterId, MemberId), u64>,
    /// Every cluster that has had a leader.
    pub(super) clusters: BTreeSet<ClusterId>,
    pub(super) acknowledged: Vec<String>,
    /// An operator has removed voters.
    pub(super) has_shrunk: bool,
    /// An operator has restored, recovered or founded another cluster.
    pub(super) has_replaced: bool,
    /// Machines whose coordinator has given way to another cluster. A restart would fail again.
    pub(super) halted: BTreeSet<u64>,
    pub(super) clock: SimClock,
    /// Faults and their ends, by the time at which they are due.
    agenda: Vec<(Instant, Event)>,
}

/// What can be scheduled to happen during other steps.
#[derive(Debug, Clone, Copy)]
pub(super) enum Event {
    /// The machine loses power for this long, if it runs.
    Crash(u64, Duration),
    Start(u64),
    /// The machine is cut off for this long.
    Isolate(u64, Duration),
    Heal,
}

struct Machine {
    server: Config,
    /// With a serial number.
    disk: (u64, MemoryDisk),
    life: Option<Life>,
}

/// Why a coordinator has ended.
#[derive(PartialEq, Eq)]
enum Exit {
    Stopped,
    /// Its data must be set aside.
    Removed,
    /// It has given way to another cluster.
    Halted,
}

struct Life {
    task: JoinHandle<Exit>,
    stop: CancellationToken,
    /// Begins a graceful stop.
    leave: CancellationToken,
    disk: LifeDisk,
    waits_for: watch::Receiver<String>,
    coordinator: Arc<OnceLock<Coordinator>>,
    tolerance: usize,
}

impl World {
    fn new(seed: u64, seeds: u64) -> Self {
        let machine = |number| {
            let mut addresses: Vec<_> = (1..=seeds).map(address).collect();
            addresses.sort_by_cached_key(|_| draw());
            let mut server = Config::seeded(Name::new("shop").unwrap(), "/", addresses);
            // All listen on every interface: a seed must find itself in the list.
            server.advertise.peer = (number > seeds).then(|| address(number));
            (number, Machine { server, disk: (draw(), MemoryDisk::new()), life: None })
        };
        Self {
            network: SimNetwork::new(seed, Conditions::default()),
            seed,
            services: Services::default(),
            machines: (1..=MACHINES).map(machine).collect(),
            disks: BTreeMap::new(),
            clusters: BTreeSet::new(),
            acknowledged: Vec::new(),
            has_shrunk: false,
            has_replaced: false,
            halted: BTreeSet::new(),
            clock: SimClock::new(),
            agenda: Vec::new(),
        }
    }

    /// The configuration of a machine's next start.
    pub(super) fn config(&mut self, machine: u64) -> &mut Config {
        &mut self.machines.get_mut(&machine).unwrap().server
    }

    pub(super) fn replace_voters_after(&mut self, delay_ms: u64) {
        for machine in self.machines.values_mut() {
            machine.server.seeds.as_mut().unwrap().replace_voters_after_ms = Some(delay_ms);
        }
    }

    /// Sets the seeds of a machine's next start.
    pub(super) fn set_seeds(&mut self, machine: u64, seeds: &[u64]) {
        let addresses = seeds.iter().copied().map(address).collect();
        self.config(machine).seeds.as_mut().unwrap().addresses = addresses;
    }

    /// Starts those that do not run.
    pub(super) fn start(&mut self, machines: &[u64]) {
        for number in machines {
            let machine = self.machines.get_mut(number).unwrap();
            if machine.life.is_none() {
                self.halted.remove(number);
                let clock = self.clock.clone();
                machine.life = Some(machine.boot(*number, &self.network, &self.services, clock));
            }
        }
    }

    /// Cuts their power.
    pub(super) fn crash(&mut self, machines: &[u64]) {
        for number in machines {
            self.agenda.retain(|(_, event)| !matches!(event, Event::Start(it) if it == number));
            let machine = self.machines.get_mut(number).unwrap();
            let Some(life) = machine.life.take() else { continue };
            life.stop.cancel();
            life.disk.end();
            machine.disk.1.crash(draw());
            self.services.lock().remove(number);
            self.network.end_life(MemberId(*number));
        }
    }

    /// Stops them gracefully, at the same time.
    pub(super) async fn stop(&mut self, machines: &[u64]) {
        let lives = machines.iter().filter_map(|number| self.machines[number].life.as_ref());
        lives.for_each(|life| life.leave.cancel());
        let is_leaving = |world: &Self, number| {
            world.machines[number].life.as_ref().is_some_and(|life| life.leave.is_cancelled())
        };
        self.until("the stop", |world| !machines.iter().any(|it| is_leaving(world, it))).await;
        self.crash(machines);
    }

    pub(super) fn schedule(&mut self, after: Duration, event: Event) {
        self.agenda.push((Instant::now() + after, event));
    }

    /// Whether no scheduled fault is pending or lasts.
    pub(super) fn is_calm(&self) -> bool {
        self.agenda.is_empty()
    }

    fn run_agenda(&mut self) {
        while let Some(at) = self.agenda.iter().position(|(due, _)| *due <= Instant::now()) {
            let event = self.agenda.remove(at).1;
            tracing::info!(?event, "fault");
            match event {
                Event::Crash(machine, duration) if self.machines[&machine].life.is_some() => {
                    self.crash(&[machine]);
                    self.schedule(duration, Event::Start(machine));
                }
                Event::Crash(..) => {}
                Event::Start(machine) => self.start(&[machine]),
                Event::Isolate(machine, duration) => {
                    self.isolate(&[machine]);
                    self.schedule(duration, Event::Heal);
                }
                Event::Heal => self.network.heal(),
            }
        }
    }

    /// Restarts them immediately, with empty disks.
    pub(super) fn wipe(&mut self, machines: &[u64]) {
        self.crash(machines);
        for number in machines {
            self.machines.get_mut(number).unwrap().disk = (draw(), MemoryDisk::new());
        }
        self.start(machines);
    }

    /// Restarts a machine with nothing but its founding record: as a founder's disk was before it started
    /// consensus, or a removed member's after archiving.
    pub(super) fn revert(&mut self, machine: u64) {
        self.crash(&[machine]);
        let disk = &mut self.machines.get_mut(&machine).unwrap().disk.1;
        let record = disk.read_file("founding").unwrap().unwrap();
        *disk = MemoryDisk::new();
        disk.write_file("founding", &record).unwrap();
        self.start(&[machine]);
    }

    /// Crashes a machine and moves its disk to another.
    pub(super) fn move_disk(&mut self, from: u64, to: u64) {
        self.crash(&[from, to]);
        let empty = (draw(), MemoryDisk::new());
        let disk = std::mem::replace(&mut self.machines.get_mut(&from).unwrap().disk, empty);
        self.machines.get_mut(&to).unwrap().disk = disk;
    }

    /// The disk of a stopped machine, and the transport of a command that runs there.
    pub(super) fn offline(&self, machine: u64) -> (MemoryDisk, MachineTransport) {
        let transport = MachineTransport::new(&self.network, &self.services, machine);
        (self.machines[&machine].disk.1.clone(), transport)
    }

    /// Gives a stopped machine another disk.
    pub(super) fn replace_disk(&mut self, machine: u64, disk: MemoryDisk) {
        self.machines.get_mut(&machine).unwrap().disk = (draw(), disk);
    }

    /// Cuts these machines off from all others.
    pub(super) fn isolate(&self, machines: &[u64]) {
        let (one, other): (Vec<_>, Vec<_>) =
            self.machines.keys().copied().map(MemberId).partition(|it| machines.contains(&it.0));
        self.network.partition(&one, &other);
    }

    pub(super) fn coordinator(&self, machine: u64) -> Option<&Coordinator> {
        self.machines[&machine].life.as_ref()?.coordinator.get()
    }

    pub(super) fn id(&self, machine: u64) -> u64 {
        self.coordinator(machine).unwrap().member_id().get()
    }

    /// What a machine that is not a member waits for.
    pub(super) fn waits_for(&self, machine: u64) -> String {
        let life = self.machines[&machine].life.as_ref();
        let waiting = life.filter(|life| life.coordinator.get().is_none());
        waiting.map(|life| life.waits_for.borrow().clone()).unwrap_or_default()
    }

    /// Why a running machine waits beside a rival cluster, if it does.
    pub(super) fn suspension(&self, machine: u64) -> Option<String> {
        internal::store(self.coordinator(machine)?).suspension()
    }

    /// The alerts that a machine would raise about rivals.
    pub(super) fn rival_alerts(&self, machine: u64) -> String {
        let rivals = internal::store(self.coordinator(machine).unwrap()).rivals();
        rivals.into_iter().map(|it| it.message).collect()
    }

    /// What a running machine reports to probes.
    pub(super) fn state(&self, machine: u64) -> v1::ProbeResponse {
        let service = self.services.lock()[&machine].clone();
        service.probe(v1::ProbeRequest::default()).now_or_never().unwrap().unwrap()
    }

    /// Whether each of these machines has a leader and sees exactly them as voters and learners.
    pub(super) fn has_members(&self, voters: &[u64], learners: &[u64]) -> bool {
        let voters = voters.iter().map(|machine| (*machine, Standing::Voter));
        let all = voters.chain(learners.iter().map(|machine| (*machine, Standing::Learner)));
        let running = all.map(|(machine, standing)| Some((self.coordinator(machine)?, standing)));
        let Some(running) = running.collect::<Option<Vec<_>>>() else { return false };
        let expected: BTreeMap<_, _> =
            running.iter().map(|(it, is)| (it.member_id(), *is)).collect();
        running.iter().all(|(coordinator, _)| {
            let seen = members::list(&coordinator.view()).into_iter();
            let seen: BTreeMap<_, _> = seen.map(|member| (member.id, member.standing)).collect();
            *coordinator.in_contact().borrow() && seen == expected
        })
    }

    /// Waits for these members, then checks that writes succeed and that none was lost.
    pub(super) async fn settle(&mut self, voters: &[u64], learners: &[u64]) {
        self.until("the members", |world| world.has_members(voters, learners)).await;
        self.check_data(&[voters, learners].concat()).await;
    }

    /// Checks that a write succeeds, and that these machines have every acknowledged one.
    pub(super) async fn check_data(&mut self, machines: &[u64]) {
        let deadline = Instant::now() + 30 * SECOND;
        while !self.write(machines[0]).await {
            assert!(Instant::now() < deadline, "no write succeeds: {}", self.describe());
        }
        for machine in machines {
            let coordinator = self.coordinator(*machine).unwrap();
            let view = loop {
                match coordinator.read(Freshness::Linearizable, deadline).await {
                    Ok(view) => break view,
                    Err(error) => assert!(Instant::now() < deadline, "{error}"),
                }
                tokio::time::sleep(TICK).await;
            };
            for key in &self.acknowledged {
                let found = view.state.get(&Key::entry(key.clone()));
                assert!(found.is_some(), "{key} was lost: {}", self.describe());
            }
        }
    }

    /// Writes a new key. Returns whether that was acknowledged.
    pub(super) async fn write(&mut self, machine: u64) -> bool {
        self.tick().await;
        let Some(coordinator) = self.coordinator(machine) else { return false };
        let key = format!("key-{}", draw());
        let written =
            coordinator.propose(put(key.clone(), "x"), Instant::now() + SECOND / 10).await;
        self.acknowledged.extend(written.is_ok().then_some(key));
        written.is_ok()
    }

    pub(super) async fn until(&mut self, what: &str, holds: impl Fn(&Self) -> bool) {
        let deadline = Instant::now() + 60 * SECOND;
        while !holds(self) {
            assert!(Instant::now() < deadline, "timed out waiting for {what}: {}", self.describe());
            self.tick().await;
        }
    }

    pub(super) async fn pass(&mut self, duration: Duration) {
        let end = Instant::now() + duration;
        while Instant::now() < end {
            tokio::time::sleep(duration / 200).await;
            self.tick().await;
        }
    }

    /// Restarts what has ended, as a supervisor would, and checks the invariants.
    async fn tick(&mut self) {
        tokio::time::sleep(TICK).await;
        let (seed, mut led) = (self.seed, BTreeSet::new());
        self.run_agenda();
        for number in 1..=MACHINES {
            let machine = self.machines.get_mut(&number).unwrap();
            let Some(life) = &mut machine.life else { continue };
            if life.task.is_finished() {
                let (exit, has_left) = ((&mut life.task).await.unwrap(), life.leave.is_cancelled());
                self.crash(&[number]);
                if exit == Exit::Halted {
                    assert!(self.has_replaced, "seed {seed}: m{number} has given way to nothing");
                    self.halted.insert(number);
                } else if exit == Exit::Removed && !has_left {
                    self.revert(number);
                } else if !has_left {
                    self.start(&[number]);
                }
                continue;
            }
            let Some(coordinator) = life.coordinator.get() else { continue };
            let member = (coordinator.cluster_id(), coordinator.member_id());
            let disk = *self.disks.entry(member).or_insert(machine.disk.0);
            assert_eq!(disk, machine.disk.0, "seed {seed}: two disks are {member:?}");
            led.extend(coordinator.in_contact().borrow().then_some(member.0));
            let view = coordinator.view();
            let configs = view.membership.membership().get_joint_config().iter();
            let voters = configs.map(BTreeSet::len).min().unwrap_or(0);
            let before = std::mem::replace(&mut life.tolerance, voters.saturating_sub(1) / 2);
            let holds = life.tolerance >= before || self.has_shrunk;
            assert!(holds, "seed {seed}: {member:?} has only {voters} voters");
        }
        assert!(led.len() <= 1 || self.has_replaced, "two clusters: {}", self.describe());
        self.clusters.extend(led);
    }

    pub(super) fn describe(&self) -> String {
        let running = self.machines.iter().filter(|(_, machine)| machine.life.is_some());
        let lines = running.map(|(number, _)| match self.coordinator(*number) {
            Some(it) => {
                let (id, members) = (it.member_id(), members::list(&it.view()));
                let (cluster, status) = (it.cluster_id(), it.status());
                let waits = self.suspension(*number).unwrap_or_default();
                format!("\nm{number} is {id} of {cluster}, {status:?}, of {members:?} {waits}")
            }
            None => format!("\nm{number} waits for {}", self.waits_for(*number)),
        });
        format!("seed {}{}", self.seed, lines.collect::<String>())
    }
}

fn gives_way(error: &str) -> bool {
    let causes =
        ["its cluster was replaced", "another cluster serves", "only one of them may serve"];
    causes.iter().any(|cause| error.contains(cause))
}

impl Machine {
    fn boot(
        &self,
        number: u64,
        network: &SimNetwork,
        services: &Services,
        clock: SimClock,
    ) -> Life {
        self.server.validate().unwrap();
        let disk = LifeDisk::new(Arc::new(self.disk.1.clone()));
        let simulated_barrier = SimulatedBarrier::default();
        simulated_barrier.set(Duration::from_millis(3));
        let environment = Environment {
            security: Default::default(),
            disk: Arc::new(disk.clone()),
            executor: Executor::Tasks,
            simulated_barrier,
            transport: Arc::new(MachineTransport::new(network, services, number)),
            clock: Arc::new(clock),
            draw_cluster_id: draw,
            strategies: Strategies::builtin(),
            checks: Checks::none(),
        };
        let (config, seeds) = (self.server.clone(), self.server.seeds.clone().unwrap());
        let sockets = ("0.0.0.0:7201".parse().unwrap(), None);
        let applicant = Applicant::open(config, seeds, sockets, environment).unwrap();
        services.lock().insert(number, applicant.service());

        let (stop, coordinator) = (CancellationToken::new(), Arc::new(OnceLock::new()));
        let (report, waits_for) = watch::channel(String::new());
        let (network, stopped, joined) = (network.clone(), stop.clone(), coordinator.clone());
        let leave = stop.child_token();
        let leaving = leave.clone();
        let task = tokio::spawn(async move {
            let replica = match leaving.run_until_cancelled(applicant.discover(&report)).await {
                Some(Ok(replica)) if !stopped.is_cancelled() => replica,
                Some(Err(StartError::Bootstrap(BootstrapError::Removed { .. }))) => {
                    return Exit::Removed;
                }
                Some(Err(error)) if gives_way(&error.to_string()) => return Exit::Halted,
                Some(Err(error)) if !stopped.is_cancelled() => panic!("m{number}: {error}"),
                _ => return Exit::Stopped,
            };
            network.serve(MemberId(number), replica.peer());
            let running = async {
                let coordinator = replica.join().await.map_err(|error| error.to_string())?;
                joined.get_or_init(|| coordinator);
                let fatal = replica.fatal().wait_for(Option::is_some).await.unwrap().clone();
                Err::<(), _>(fatal.unwrap().to_string())
            };
            let mut exit = Exit::Stopped;
            match leaving.run_until_cancelled(running).await {
                Some(Err(error)) if gives_way(&error) => exit = Exit::Halted,
                Some(Err(error)) => assert!(
                    stopped.is_cancelled() || error.contains("Restart it"),
                    "m{number}: {error}"
                ),
                _ => {}
            }
            stopped.run_until_cancelled(internal::leave(&replica)).await;
            replica.shutdown().await;
            exit
        });
        Life { task, stop, leave, disk, waits_for, coordinator, tolerance: 0 }
    }
}
