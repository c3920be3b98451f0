//! A new cluster in simulated time: the leader's placement controllers, and workers with a TTL and a supervisor.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{
    Command, Epoch, Key, Level, Load, LoadId, Name, Origin, Partition, PartitionId, PartitionState,
    RegisterWorker, Rejection, Reply, Request, Resources, Revision, SessionId, Stamp, State, Term,
    apply_request,
    definition::{NetworkOptions, OwnershipOptions},
    fixtures::{chain, empty_state, name},
    internal::{
        define_network, is_evicted,
        policy::{PolicyCommand, WARM_UP_LABEL},
    },
};
use quorate_plan::Strategies;
use quorate_replica::config::default_settings_command;

use super::oracle::Oracle;
use crate::{
    activity::HoldReason,
    controller::{
        assigner::Assigner,
        balancer::{Balancer, JoinBalancer},
        deadlines::Deadlines,
        runner::{Controller, Now, Outcome, Pace},
    },
};

pub(super) const TICK_MS: u64 = 500;
pub(super) const TTL_MS: u64 = 10_000;
/// How long a leader change leaves the cluster without controllers.
pub(super) const ELECTION_MS: u64 = 2_000;

#[derive(Default)]
struct Leader {
    assigner: Assigner,
    deadlines: Deadlines,
    balancer: Balancer,
    join_balancer: JoinBalancer,
}

/// A worker's process.
#[derive(Debug, Clone, Default)]
pub(super) struct Agent {
    pub(super) labels: BTreeMap<String, String>,
    /// How long it takes to warm up. `None`: it is a released worker, which does not.
    pub(super) warms_ms: Option<u64>,
    /// Whether it ignores requests to release.
    pub(super) hangs: bool,
    /// How long after its start it dies.
    pub(super) lives_ms: Option<u64>,
    pub(super) session: Option<SessionId>,
    /// When it starts next.
    pub(super) starts_ms: Option<u64>,
    started_ms: u64,
    /// Since when it warms up for each partition.
    warming: BTreeMap<PartitionId, u64>,
}

pub(super) struct World {
    pub(super) state: State,
    pub(super) now_ms: u64,
    pub(super) agents: BTreeMap<Name, Agent>,
    /// Partitions that kill their owners.
    pub(super) poison: BTreeSet<PartitionId>,
    pub(super) deaths: usize,
    pub(super) oracle: Oracle,
    /// What the balancer's last pass reported.
    pub(super) held: Option<HoldReason>,
    /// When the sessions of dead processes expire.
    expiring: BTreeMap<SessionId, u64>,
    leader: Leader,
    leads_from_ms: u64,
    /// The partitions that are moving, as of a revision.
    moving: (Revision, Vec<(PartitionId, Partition)>),
}

pub(super) fn agent(zone: &str) -> Agent {
    Agent { labels: [("zone".to_owned(), zone.to_owned())].into(), ..Agent::default() }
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
            deaths: 0,
            oracle: Oracle::default(),
            held: None,
            expiring: BTreeMap::new(),
            leader: Leader::default(),
            leads_from_ms: 0,
            moving: (Revision(0), Vec::new()),
        };
        world.apply(default_settings_command().unwrap());
        world.apply(Command::RaiseLevel { to: Level::NEWEST });
        world
    }

    /// Applies a network without connections or needs. Each `replicas` partitions in a row are an anti-affinity group.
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
        command.basis = self.state.get(&Key::network(&name(network))).map(|it| it.modified);
        self.oracle.options.insert(name(network), ownership.clone());
        options.ownership = ownership;
        self.apply(define_network(command, None, options));
    }

    pub(super) fn apply(&mut self, command: Command) -> Reply {
        self.try_apply(command.into()).unwrap()
    }

    pub(super) fn try_apply(&mut self, request: Request) -> Result<Reply, Rejection> {
        let applied =
            apply_request(&mut self.state, Stamp { time_ms: self.now_ms, term: Term(1) }, &request);
        applied.event.inspect(|event| self.oracle.read(&self.state, &request.command, event));
        applied.outcome.result
    }

    pub(super) fn policy(&mut self, command: PolicyCommand) -> Result<Reply, Rejection> {
        self.try_apply(Command::Policy(command).into())
    }

    pub(super) fn add(&mut self, worker: &str, agent: Agent) {
        self.agents.insert(name(worker), Agent { starts_ms: Some(0), ..agent });
        self.start_what_is_due();
    }

    /// Stops a worker gracefully, and starts it again after a time, if any.
    pub(super) fn stop(&mut self, worker: &Name, down_ms: Option<u64>) {
        if let Some(session) = self.end_process(worker, down_ms) {
            self.apply(Command::LeaveWorker { name: worker.clone(), session: Some(session) });
            self.apply(Command::CloseSession { id: session });
        }
    }

    /// Kills a worker, and starts it again after a time, if any. Its session expires one TTL after its last keep-alive.
    pub(super) fn kill(&mut self, worker: &Name, down_ms: Option<u64>) {
        let since_renewal_ms = (self.now_ms - self.agents[worker].started_ms) % (TTL_MS / 3);
        if let Some(session) = self.end_process(worker, down_ms) {
            self.deaths += 1;
            self.expiring.insert(session, self.now_ms - since_renewal_ms + TTL_MS);
        }
    }

    fn end_process(&mut self, worker: &Name, down_ms: Option<u64>) -> Option<SessionId> {
        let agent = self.agents.get_mut(worker)?;
        (agent.starts_ms, agent.hangs) = (down_ms.map(|ms| self.now_ms + ms), false);
        agent.warming.clear();
        agent.session.take()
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
        let before = self.oracle.grants;
        for _ in 0..time_ms / TICK_MS {
            self.now_ms += TICK_MS;
            if self.now_ms >= self.leads_from_ms {
                self.tick();
            }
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
        self.pass(&mut leader.deadlines);
        self.held = self.pass(&mut leader.balancer).unwrap_or(self.held);
        self.pass(&mut leader.join_balancer);
        self.answer_moves();
        self.pass(&mut leader.assigner);
        self.leader = leader;
        self.let_die();
        self.oracle.check_bounds(&self.state, self.now_ms);
    }

    fn start_what_is_due(&mut self) {
        let is_free = |name| self.state.worker(name).is_none_or(|it| it.session.is_none());
        let due = self
            .agents
            .iter()
            .filter(|(name, it)| it.starts_ms.is_some_and(|ms| ms <= self.now_ms) && is_free(name));
        for name in due.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
            let open = Command::OpenSession { ttl_ms: TTL_MS, label: String::new() };
            let Reply::OpenSession { id: session, .. } = self.apply(open) else {
                panic!("no session")
            };
            let agent = self.agents.get_mut(&name).unwrap();
            (agent.session, agent.starts_ms, agent.started_ms) = (Some(session), None, self.now_ms);
            let mut labels = agent.labels.clone();
            labels.extend(
                agent.warms_ms.map(|_| (WARM_UP_LABEL.0.to_owned(), WARM_UP_LABEL.1.to_owned())),
            );
            let (address, capacity) = ("127.0.0.1:1".to_owned(), Resources::default());
            self.apply(Command::RegisterWorker(RegisterWorker {
                name,
                session,
                address,
                capacity,
                labels,
            }));
        }
    }

    /// Targets report ready, and owners release.
    fn answer_moves(&mut self) {
        if self.moving.0 != self.state.revision() {
            let is_moving =
                |it: &Partition| it.target.is_some() || it.state == PartitionState::Releasing;
            let moving =
                self.state.all::<Partition>().filter(|(_, it)| it.owner.is_some() && is_moving(it));
            self.moving =
                (self.state.revision(), moving.map(|(id, it)| (id, it.clone())).collect());
        }
        for (id, partition) in self.moving.1.clone() {
            let (owner, epoch): (_, Epoch) = partition.owner.zip(partition.epoch).unwrap();
            if partition.state == PartitionState::Releasing {
                let agent = &self.agents[&owner.worker];
                if agent.session == Some(owner.session) && !agent.hangs {
                    self.apply(Command::ReleasePartition { id, epoch });
                }
            } else if let Some(agent) = partition.target.and_then(|it| self.agents.get_mut(&it))
                && let Some((session, warms_ms)) = agent.session.zip(agent.warms_ms)
                && self.now_ms - *agent.warming.entry(id.clone()).or_insert(self.now_ms) >= warms_ms
            {
                agent.warming.remove(&id);
                self.policy(PolicyCommand::Ready(id, session)).unwrap();
            }
        }
    }

    fn let_die(&mut self) {
        let poisoned = self
            .poison
            .iter()
            .filter_map(|id| Some(self.state.partition(id)?.owner.as_ref()?.session));
        let poisoned: BTreeSet<SessionId> = poisoned.collect();
        let dies = |agent: &Agent| {
            let is_old = agent.lives_ms.is_some_and(|ms| self.now_ms - agent.started_ms >= ms);
            agent
                .session
                .is_some_and(|id| is_old || poisoned.contains(&id) || is_evicted(&self.state, id))
        };
        let dying: Vec<Name> =
            self.agents.iter().filter(|(_, it)| dies(it)).map(|(name, _)| name.clone()).collect();
        dying.iter().for_each(|name| self.kill(name, Some(1_000)));
    }

    /// Runs a pass if one is due, and returns what holds the controller back.
    fn pass<C: Controller>(&mut self, controller: &mut C) -> Option<Option<HoldReason>> {
        let now = Now { elapsed_ms: self.now_ms, unix_ms: self.now_ms };
        if matches!(C::PACE, Pace::Every(ms) if !self.now_ms.is_multiple_of(ms(self.state.settings())))
        {
            return None;
        }
        if !controller.follow(&self.state, now) {
            return Some(None);
        }
        let acts = match controller.plan(&self.state, &Strategies::builtin(), now) {
            Ok(acts) => acts,
            Err(held) => return Some(Some(held)),
        };
        for act in acts {
            let request = Request {
                origin: Origin::new(C::label(), &act.reason),
                ..act.command.clone().into()
            };
            let outcome = match self.try_apply(request) {
                Ok(Reply::Changed { changed }) => Outcome::Done(changed),
                Ok(other) => panic!("{other:?}"),
                Err(rejection) => Outcome::Refused(rejection.reason),
            };
            controller.learn(&self.state, &act.command, &outcome);
        }
        Some(None)
    }
}
