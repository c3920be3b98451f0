//! A new cluster in simulated time: the leader's placement controllers, and the sessions of its workers.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{
    Command, Key, Level, Load, LoadId, Name, Origin, Partition, PartitionId, Rejection, Reply,
    Request, Resources, SessionId, Stamp, State, Term, apply_request,
    dataflow::definition::{NetworkOptions, OwnershipOptions},
    fixtures::{chain, empty_state, name},
    internal::{define_network, policy::PolicyCommand},
};
use quorate_plan::Strategies;
use quorate_replica::config::default_settings_command;

use super::{agent::Agent, host::Work, operators::Rules, oracle::Oracle, replicas};
use crate::{
    activity::HoldReason,
    controller::{
        balancer::Balancer,
        runner::{Controller, Now, Outcome},
        scheduler::Scheduler,
    },
};

pub(super) const TICK_MS: u64 = 500;
pub(super) const TTL_MS: u64 = 10_000;
/// How long a leader change leaves the cluster without controllers.
pub(super) const ELECTION_MS: u64 = 2_000;

#[derive(Default)]
struct Leader {
    scheduler: Scheduler,
    balancer: Balancer,
}

pub(super) struct World {
    pub(super) state: State,
    pub(super) now_ms: u64,
    pub(super) agents: BTreeMap<Name, Agent>,
    /// Partitions that kill their owners.
    pub(super) poison: BTreeSet<PartitionId>,
    /// How long after the grant they do.
    pub(super) poison_ms: u64,
    /// A partition that kills the workers that follow it.
    pub(super) kills_standbys: Option<PartitionId>,
    /// How long a worker then stays down.
    pub(super) restart_ms: u64,
    /// Partitions whose loads and preloads fail on every worker.
    pub(super) unloadable: BTreeSet<PartitionId>,
    pub(super) deaths: usize,
    /// Whether every event is checked against the guarantees of standbys, groups and resizes.
    pub(super) checks_copies: bool,
    pub(super) oracle: Oracle,
    /// Set if all workers are healthy, so that the stricter rules of `operators` hold.
    pub(super) rules: Option<Rules>,
    /// What each partition of the next network needs.
    pub(super) needs: Resources,
    /// What the balancer's last pass reported.
    pub(super) held: Option<HoldReason>,
    /// When the sessions of dead processes expire.
    pub(super) expiring: BTreeMap<SessionId, u64>,
    /// Whether the next command that admits a move times out. It then commits just before the leader's next one.
    pub(super) delays_admission: bool,
    delayed: Option<Request>,
    leader: Leader,
    leads_from_ms: u64,
}

impl World {
    pub(super) fn new() -> Self {
        Self::of(empty_state())
    }

    /// Starts from a state of the first release, as after an upgrade.
    pub(super) fn of(state: State) -> Self {
        let mut world = Self {
            state,
            now_ms: 1_700_000_000_000,
            agents: BTreeMap::new(),
            poison: BTreeSet::new(),
            poison_ms: 0,
            kills_standbys: None,
            restart_ms: 1_000,
            unloadable: BTreeSet::new(),
            deaths: 0,
            checks_copies: false,
            oracle: Oracle::default(),
            rules: None,
            needs: Resources::default(),
            held: None,
            expiring: BTreeMap::new(),
            delays_admission: false,
            delayed: None,
            leader: Leader::default(),
            leads_from_ms: 0,
        };
        world.apply(default_settings_command().unwrap());
        world.apply(Command::RaiseLevel { to: Level::NEWEST });
        world
    }

    /// Applies a network without connections. Each `replicas` partitions in a row are an anti-affinity group.
    pub(super) fn define(
        &mut self,
        network: &str,
        count: u32,
        replicas: usize,
        ownership: OwnershipOptions,
    ) {
        let (mut command, mut options) = (chain(network, count), NetworkOptions::default());
        command.spec.connections.clear();
        command.spec.processes.sort_by(|a, b| a.id.cmp(&b.id));
        for (at, process) in command.spec.processes.iter_mut().enumerate().filter(|_| replicas > 1)
        {
            process.anti_affinity = Some(name(&format!("g{}", at / replicas)));
        }
        for process in &mut command.spec.processes {
            process.needs = self.needs.clone();
        }
        command.basis = self.state.get(&Key::network(&name(network))).map(|it| it.modified);
        self.oracle.options.insert(name(network), ownership.clone());
        options.ownership = ownership;
        self.apply(define_network(command, None, options));
    }

    pub(super) fn apply(&mut self, command: Command) -> Reply {
        self.try_apply(command.into()).unwrap()
    }

    pub(super) fn try_apply(&mut self, request: Request) -> Result<Reply, Rejection> {
        self.check_no_loss(&request.command);
        let before = self.checks_copies.then(|| self.state.clone());
        let applied =
            apply_request(&mut self.state, Stamp { time_ms: self.now_ms, term: Term(1) }, &request);
        if let Some(event) = &applied.event {
            self.check_rules(&request.command, event);
            self.oracle.read(&self.state, &request.command, event);
            before.iter().for_each(|it| replicas::check_event(self, it, &request.command, event));
            self.deliver(event);
        }
        applied.outcome.result
    }

    pub(super) fn policy(&mut self, command: PolicyCommand) -> Result<Reply, Rejection> {
        self.try_apply(Command::Policy(command).into())
    }

    /// A new leader knows only the state, and gives every session a whole TTL.
    pub(super) fn change_leader(&mut self) {
        (self.leader, self.leads_from_ms) = (Leader::default(), self.now_ms + ELECTION_MS);
        self.expiring.values_mut().for_each(|at_ms| *at_ms = self.leads_from_ms + TTL_MS);
        self.oracle.leads_from_ms = self.leads_from_ms;
    }

    pub(super) fn report(&mut self, mut load_ppm: impl FnMut(&PartitionId) -> u64) {
        let load = |(id, _)| {
            let load = Load { load_ppm: load_ppm(&id) };
            (LoadId::Partition(id), load)
        };
        let loads = self.state.all::<Partition>().map(load).collect();
        self.apply(Command::ReportLoads { loads });
    }

    pub(super) fn owners(&self) -> BTreeMap<PartitionId, Option<Name>> {
        let owner = |it: &Partition| it.owner.as_ref().map(|owner| owner.worker.clone());
        self.state.all::<Partition>().map(|(id, it)| (id, owner(it))).collect()
    }

    pub(super) fn owned_by(&self, worker: &str) -> Vec<PartitionId> {
        self.owners()
            .into_iter()
            .filter(|(_, owner)| *owner == Some(name(worker)))
            .map(|(id, _)| id)
            .collect()
    }

    /// Lets time pass. Returns the number of grants meanwhile.
    pub(super) fn run(&mut self, time_ms: u64) -> usize {
        self.run_with(time_ms, |_| {})
    }

    /// Lets time pass. Returns the sum of the times for which healthy partitions were unserved, in milliseconds.
    pub(super) fn measure(&mut self, time_ms: u64) -> u64 {
        let mut unserved_ms = 0;
        self.run_with(time_ms, |it| unserved_ms += it.unserved() * TICK_MS);
        unserved_ms
    }

    /// Like `run`, and calls `each` after every tick.
    pub(super) fn run_with(&mut self, time_ms: u64, mut each: impl FnMut(&mut Self)) -> usize {
        let before = self.oracle.grants;
        for _ in 0..time_ms / TICK_MS {
            self.now_ms += TICK_MS;
            if self.now_ms >= self.leads_from_ms {
                self.tick();
            }
            each(self);
        }
        assert_eq!(self.state.check(), Ok(()));
        self.oracle.grants - before
    }

    fn tick(&mut self) {
        let expired: Vec<_> =
            self.expiring.extract_if(.., |_, at_ms| *at_ms <= self.now_ms).collect();
        for (id, _) in expired {
            self.apply(Command::ExpireSession { id, term: Term(1) });
        }
        self.start_what_is_due();
        let mut leader = std::mem::take(&mut self.leader);
        if self.now_ms.is_multiple_of(self.state.settings().balance_interval_ms) {
            leader.balancer.tick();
            self.held = self.pass(&mut leader.balancer);
        }
        self.pass(&mut leader.balancer);
        self.work(Work::Follow);
        self.pass(&mut leader.scheduler);
        self.work(Work::Move);
        self.end_stops();
        self.pass(&mut leader.scheduler);
        self.leader = leader;
        self.work(Work::Load);
        self.let_die();
        self.oracle.check_statuses(&self.state, &self.agents);
        self.oracle.check_bounds(&self.state, &self.agents, self.now_ms);
    }

    /// Runs a pass, and returns what holds the controller back.
    fn pass<C: Controller>(&mut self, controller: &mut C) -> Option<HoldReason> {
        let now = Now { elapsed_ms: self.now_ms, unix_ms: self.now_ms };
        if !controller.follow(&self.state, now) {
            return None;
        }
        let acts = match controller.plan(&self.state, &Strategies::builtin(), now) {
            Ok(acts) => acts,
            Err(held) => return Some(held),
        };
        for act in acts {
            let request = Request {
                origin: Origin::new(C::label(), &act.reason),
                ..act.command.clone().into()
            };
            if let Some(delayed) = self.delayed.take() {
                self.try_apply(delayed).unwrap();
            }
            let admits = matches!(act.command, Command::Policy(PolicyCommand::Admit(_)));
            if admits && std::mem::take(&mut self.delays_admission) {
                self.delayed = Some(request);
                controller.learn(&self.state, &act.command, &Outcome::Unknown);
                continue;
            }
            let outcome = match self.try_apply(request) {
                Ok(Reply::Changed { changed }) => Outcome::Done(changed),
                Ok(other) => panic!("{other:?}"),
                Err(rejection) => Outcome::Refused(rejection.reason),
            };
            controller.learn(&self.state, &act.command, &outcome);
        }
        None
    }
}
