//! The workers of a [`World`]: their settings, and how they start, stop and die.

use std::collections::BTreeMap;

use quorate_core::{
    Command, Name, Partition, PartitionId, RegisterWorker, Reply, Resources, SessionId,
    fixtures::name,
    internal::{
        is_evicted,
        policy::{PolicyCommand, WARM_UP_LABEL},
        status::{Abilities, Report},
    },
};

use super::{
    host::{Holding, Run},
    world::{TTL_MS, World},
};

pub(super) const LOAD_ERROR: &str = "the load failed";
pub(super) const SAVE_ERROR: &str = "the save failed";
/// How long an announced stop waits for its handoffs.
pub(super) const STOP_MS: u64 = 30_000;
/// An owner that dies sooner after the grant of a former poison partition is indistinguishable from its next victim.
const SURVIVED_MS: u64 = 3_000;

/// A worker's program and supervisor. The default is a released worker, which reports nothing.
#[derive(Debug, Clone, Default)]
pub(super) struct Agent {
    pub(super) labels: BTreeMap<String, String>,
    pub(super) capacity: Resources,
    /// Whether it has state in memory. Then nothing kills it during a stop.
    pub(super) keeps_state: bool,
    /// How long a save takes.
    pub(super) saves_ms: u64,
    /// How long it takes to warm up. `None`: it does not.
    pub(super) warms_ms: Option<u64>,
    /// How long it takes to load. `None`: it reports neither loads nor errors.
    pub(super) loads_ms: Option<u64>,
    /// How long it takes to catch up as a standby. `None`: it cannot be one.
    pub(super) follows_ms: Option<u64>,
    /// Whether all its loads and preloads fail.
    pub(super) cannot_load: bool,
    pub(super) cannot_save: bool,
    /// Whether it ignores requests to release.
    pub(super) hangs: bool,
    /// How long after its start it dies.
    pub(super) lives_ms: Option<u64>,
    /// Whether its supervisor reports its death. Otherwise its session expires.
    pub(super) reports_death: bool,
    /// Whether it restarts under a new name.
    pub(super) renames: bool,
    /// When it starts next.
    pub(super) starts_ms: Option<u64>,
    pub(super) run: Option<Run>,
}

pub(super) fn agent(zone: &str) -> Agent {
    Agent { labels: [("zone".to_owned(), zone.to_owned())].into(), ..Agent::default() }
}

impl Run {
    fn since_renewal_ms(&self, now_ms: u64) -> u64 {
        (now_ms - self.started_ms) % (TTL_MS / 3)
    }
}

impl Agent {
    pub(super) fn session(&self) -> Option<SessionId> {
        self.run.as_ref().map(|it| it.session)
    }
}

impl World {
    pub(super) fn add(&mut self, worker: &str, agent: Agent) {
        self.agents.insert(name(worker), Agent { starts_ms: Some(0), run: None, ..agent });
        self.start_what_is_due();
    }

    pub(super) fn agent(&mut self, worker: &str) -> &mut Agent {
        self.agents.get_mut(&name(worker)).unwrap()
    }

    /// Stops a worker gracefully without announcing it, and starts it again after a time, if any.
    pub(super) fn stop(&mut self, worker: &Name, down_ms: Option<u64>) {
        if let Some(Run { session, .. }) = self.end_process(worker, down_ms) {
            self.apply(Command::LeaveWorker { name: worker.clone(), session: Some(session) });
            self.apply(Command::CloseSession { id: session });
        }
    }

    /// Like `stop`, but the worker announces it and first hands off its partitions.
    pub(super) fn announce_stop(&mut self, worker: &Name, down_ms: Option<u64>) {
        let agent = self.agents.get_mut(worker).unwrap();
        let Some(run) = &mut agent.run else { return self.stop(worker, down_ms) };
        run.begin_stop(self.now_ms, down_ms);
        let (session, warms_up) = (run.session, agent.warms_ms.is_some());
        self.policy(PolicyCommand::Stop { worker: worker.clone(), session, warms_up }).unwrap();
    }

    /// Kills a worker, and starts it again after a time, if any. Unless its death is reported, its session expires one
    /// TTL after its last keep-alive.
    pub(super) fn kill(&mut self, worker: &Name, down_ms: Option<u64>) {
        let is_reported = self.agents[worker].reports_death;
        let Some(run) = self.end_process(worker, down_ms) else {
            return;
        };
        self.deaths += 1;
        if is_reported {
            self.policy(PolicyCommand::Crashed(run.session)).unwrap();
        } else {
            self.expiring
                .insert(run.session, self.now_ms - run.since_renewal_ms(self.now_ms) + TTL_MS);
        }
    }

    fn end_process(&mut self, worker: &Name, down_ms: Option<u64>) -> Option<Run> {
        self.oracle.count_workers(&self.state, &self.agents, self.now_ms);
        let mut agent = self.agents.remove(worker)?;
        (agent.starts_ms, agent.hangs) = (down_ms.map(|ms| self.now_ms + ms), false);
        let run = agent.run.take();
        let base = worker.as_str().split('.').next().unwrap();
        let renamed = agent.renames.then(|| name(&format!("{base}.{}", self.now_ms % 10_000_000)));
        self.agents.insert(renamed.unwrap_or_else(|| worker.clone()), agent);
        run
    }

    pub(super) fn start_what_is_due(&mut self) {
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
            agent.run = Some(Run::new(&name, session, agent, self.now_ms));
            agent.starts_ms = None;
            let mut labels = agent.labels.clone();
            labels.extend(
                agent.warms_ms.map(|_| (WARM_UP_LABEL.0.to_owned(), WARM_UP_LABEL.1.to_owned())),
            );
            let capacity = agent.capacity.clone();
            let mut abilities =
                Abilities::new(agent.loads_ms.is_some(), agent.follows_ms.is_some());
            abilities.keeps_state = agent.keeps_state;
            if abilities != Abilities::default() {
                self.policy(PolicyCommand::Declare(session, abilities)).unwrap();
            }
            let address = "127.0.0.1:1".to_owned();
            let worker = RegisterWorker { name, session, address, capacity, labels };
            self.apply(Command::RegisterWorker(worker));
        }
    }

    /// Sends one report, and returns whether it was news.
    pub(super) fn send(&mut self, session: SessionId, id: &PartitionId, report: Report) -> bool {
        let reply = self.policy(PolicyCommand::Report(session, vec![(id.clone(), report)]));
        reply.unwrap() != Reply::Changed { changed: 0 }
    }

    pub(super) fn let_die(&mut self) {
        let mut dying = Vec::new();
        for (worker, agent) in &self.agents {
            let Some(run) = &agent.run else { continue };
            let unseen_ms = if agent.reports_death { 0 } else { run.since_renewal_ms(self.now_ms) };
            let is_survived = |it: &Holding| self.now_ms - unseen_ms > it.granted_ms + SURVIVED_MS;
            self.oracle.killers.retain(|id| !run.held.get(id).is_some_and(is_survived));
            let is_due = |it: &Holding| self.now_ms - it.granted_ms >= self.poison_ms;
            let killer = self.poison.iter().find(|id| run.held.get(*id).is_some_and(is_due));
            let is_old = agent.lives_ms.is_some_and(|ms| self.now_ms - run.started_ms >= ms);
            let follows_killer =
                run.following.keys().any(|it| Some(&it.0) == self.kills_standbys.as_ref());
            if is_old || follows_killer || killer.is_some() || is_evicted(&self.state, run.session)
            {
                dying.push(worker.clone());
            }
        }
        self.oracle.killers.extend(self.poison.iter().cloned());
        for worker in dying {
            self.kill(&worker, Some(self.restart_ms));
        }
    }

    /// Returns the number of partitions that are neither poison nor unloadable, and that no process serves.
    pub(super) fn unserved(&self) -> u64 {
        let runs = || self.agents.values().filter_map(|it| it.run.as_ref());
        let is_served =
            |id: &PartitionId| runs().any(|run| run.held.get(id).is_some_and(|it| it.is_served));
        let is_healthy =
            |id: &PartitionId| !self.poison.contains(id) && !self.unloadable.contains(id);
        self.state.all::<Partition>().filter(|(id, _)| is_healthy(id) && !is_served(id)).count()
            as u64
    }
}
