//! A new cluster in simulated time: the scheduler and the balancer, and workers that release when asked.

use std::collections::BTreeMap;

use quorate_core::{
    ApplyNetwork, Command, Key, Level, Load, LoadId, Name, Origin, Partition, PartitionId,
    PartitionState, Record, RegisterWorker, Reply, Request, Resources, SessionId, Stamp, State,
    Term, apply_request,
    fixtures::{chain, empty_state, name, put},
    registry::component::{COMPONENT_VALUE, component_label},
};
use quorate_plan::Strategies;
use quorate_replica::config::default_settings_command;

use crate::controller::{
    balancer::Balancer,
    runner::{Controller, Now, Outcome},
    scheduler::Scheduler,
};

const TICK_MS: u64 = 50;

#[derive(Default)]
struct Leader {
    scheduler: Scheduler,
    balancer: Balancer,
}

pub(super) struct Simulation {
    pub(super) state: State,
    now_ms: u64,
    leader: Leader,
    /// Whether another leader takes over at every tick.
    pub(super) changes_leader: bool,
    /// How long an owner takes to release a partition.
    pub(super) release_ms: u64,
    /// What workers declare when they register.
    pub(super) capacity: Resources,
    pub(super) labels: Vec<(String, String)>,
    asked_ms: BTreeMap<PartitionId, u64>,
    moves: usize,
}

/// A network without connections. Its processes need the component of the network's name.
pub(super) fn shards(network: &str, count: u32, needs: &Resources) -> ApplyNetwork {
    let mut shards = chain(network, count);
    shards.spec.connections.clear();
    for process in &mut shards.spec.processes {
        (process.component, process.needs) = (network.to_owned(), needs.clone());
    }
    shards
}

impl Simulation {
    pub(super) fn new(networks: impl IntoIterator<Item = ApplyNetwork>) -> Self {
        let mut simulation = Self {
            state: empty_state(),
            now_ms: 1_700_000_000_000,
            leader: Leader::default(),
            changes_leader: false,
            release_ms: 0,
            capacity: Resources::default(),
            labels: Vec::new(),
            asked_ms: BTreeMap::new(),
            moves: 0,
        };
        simulation.apply(default_settings_command().unwrap());
        simulation.apply(Command::RaiseLevel { to: Level::NEWEST });
        networks.into_iter().for_each(|it| _ = simulation.apply(Command::ApplyNetwork(it)));
        simulation
    }

    pub(super) fn apply(&mut self, command: Command) -> Reply {
        let stamp = Stamp { time_ms: self.now_ms, term: Term(1) };
        apply_request(&mut self.state, stamp, &command.into()).outcome.result.unwrap()
    }

    pub(super) fn set(&mut self, setting: &str, value: u64) {
        self.apply(put(Key::setting(&name(setting)), Record::Setting(value.to_string().into())));
    }

    /// Starts a worker named `COMPONENT-...` or `COMPONENT.COMPONENT-...`.
    pub(super) fn start(&mut self, worker: &str) {
        let open = Command::OpenSession { ttl_ms: 5_000, label: worker.into() };
        let Reply::OpenSession { id: session, .. } = self.apply(open) else { panic!("no session") };
        let components = worker.split_once('-').unwrap().0.split('.');
        let labels = components.map(|it| (component_label(it), COMPONENT_VALUE.to_owned()));
        self.apply(Command::RegisterWorker(RegisterWorker {
            name: name(worker),
            session,
            address: "127.0.0.1:1".into(),
            capacity: self.capacity.clone(),
            labels: labels.chain(self.labels.clone()).collect(),
        }));
    }

    /// Drains, releases everything and leaves.
    pub(super) fn stop(&mut self, worker: &str) {
        let session = self.session(worker);
        self.apply(Command::DrainWorker { name: name(worker), drain: true });
        self.partitions_of(worker).into_iter().for_each(|id| self.release(id));
        self.apply(Command::LeaveWorker { name: name(worker), session: Some(session) });
    }

    /// Its session expires.
    pub(super) fn crash(&mut self, worker: &str) {
        self.apply(Command::ExpireSession { id: self.session(worker), term: Term(1) });
    }

    pub(super) fn report(&mut self, network: &str, mut load_ppm: impl FnMut(u32) -> Option<u64>) {
        let ids = self.state.all::<Partition>().map(|(id, _)| id);
        let loads = ids.filter(|id| id.network.as_str() == network).filter_map(|id| {
            let load = Load { load_ppm: load_ppm(id.index())? };
            Some((LoadId::Partition(id), load))
        });
        self.apply(Command::ReportLoads { loads: loads.collect() });
    }

    /// Lets time pass. Returns how many partitions the balancers moved meanwhile.
    pub(super) fn run(&mut self, time_ms: u64) -> usize {
        for _ in 0..time_ms / TICK_MS {
            self.now_ms += TICK_MS;
            let mut leader = std::mem::take(&mut self.leader);
            self.pass(&mut leader.scheduler);
            if self.now_ms.is_multiple_of(self.state.settings().balance_interval_ms) {
                leader.balancer.tick();
                self.pass(&mut leader.balancer);
            }
            self.pass(&mut leader.balancer);
            self.release_what_was_asked();
            if !self.changes_leader {
                self.leader = leader;
            }
        }
        assert_eq!(self.state.check(), Ok(()));
        std::mem::take(&mut self.moves)
    }

    /// How many partitions the active workers with this prefix own, in descending order.
    pub(super) fn counts(&self, prefix: &str) -> Vec<usize> {
        let workers = self.state.all::<quorate_core::Worker>();
        let names: Vec<Name> = workers.filter(|it| it.1.session.is_some()).map(|it| it.0).collect();
        let names = names.iter().map(Name::as_str).filter(|name| name.starts_with(prefix));
        let mut counts: Vec<_> = names.map(|name| self.partitions_of(name).len()).collect();
        counts.sort_unstable_by(|a, b| b.cmp(a));
        counts
    }

    pub(super) fn partitions_of(&self, worker: &str) -> Vec<PartitionId> {
        let owns =
            |it: &Partition| it.owner.as_ref().is_some_and(|it| it.worker.as_str() == worker);
        self.state.all::<Partition>().filter(|(_, it)| owns(it)).map(|(id, _)| id).collect()
    }

    fn session(&self, worker: &str) -> SessionId {
        self.state.worker(&name(worker)).unwrap().session.unwrap()
    }

    fn release(&mut self, id: PartitionId) {
        self.asked_ms.remove(&id);
        let epoch = self.state.partition(&id).unwrap().epoch.unwrap();
        self.apply(Command::ReleasePartition { id, epoch });
    }

    fn release_what_was_asked(&mut self) {
        let asked =
            self.state.all::<Partition>().filter(|it| it.1.state == PartitionState::Releasing);
        for id in asked.map(|(id, _)| id).collect::<Vec<_>>() {
            let asked_ms = *self.asked_ms.entry(id.clone()).or_insert(self.now_ms);
            if self.now_ms - asked_ms >= self.release_ms {
                self.release(id);
            }
        }
    }

    fn pass<C: Controller>(&mut self, controller: &mut C) {
        let now = Now { elapsed_ms: self.now_ms, unix_ms: self.now_ms };
        let settings = self.state.settings();
        if !controller.follow(&self.state, now) || C::held(settings).is_some() {
            return;
        }
        for act in controller.plan(&self.state, &Strategies::builtin(), now).unwrap_or_default() {
            let origin = Origin::new(C::NAME.as_str(), &act.reason);
            let request = Request { origin, ..act.command.into() };
            let stamp = Stamp { time_ms: self.now_ms, term: Term(1) };
            let outcome = match apply_request(&mut self.state, stamp, &request).outcome.result {
                Ok(Reply::Changed { changed }) => Outcome::Done(changed),
                Ok(other) => panic!("{other:?}"),
                Err(rejection) => Outcome::Refused(rejection.reason),
            };
            if let (Command::MovePartitions { .. }, Outcome::Done(moves)) =
                (&request.command, outcome)
            {
                self.moves += moves as usize;
            }
            controller.learn(&self.state, &request.command, &outcome);
        }
    }
}
