//! A state with the real planners in place of a leader, and workers that immediately do what they are asked.
//!
//! Only commands change the state. The balancer's moves are planned on request and never started, so that imbalances last.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{
    Command, EdgeEnd, EdgeId, Key, Level, Load, LoadId, Name, OwnerState, Partition, PartitionId,
    PartitionState, PeerReport, PoolChange, Record, SessionId, SetCommand, ShardSetOptions, Stamp,
    State, Term, Worker, WorkerState, apply,
    fixtures::{accept, create_named_set, empty_state, name, open_session, partition, put},
    internal::{
        lease::PoolCommand,
        link::{DEAD_MS, LinkCommand, broken, sort_peer_reports},
        policy::{Drain, PolicyCommand, digest, is_owed, reserved_for},
        shard_set::{ShardSet, WorkerOptions},
        status::{self, Abilities, Report},
        timing::{PATIENCE_MS, RECONNECT_MS, RETRY_MS},
    },
    registry::plan::{Basis, Explanation},
};

use super::recipe::{Event, Machine, Recipe, Standing};
use crate::{
    cluster::{BalancePolicy, Candidate, ClusterView, Wish, place},
    internal::{
        Gate, HOT_PPM, Holds, Inquiry, Joiners, PoolQueue, Reason, ReasonCause, Reasons,
        Restraints, Step, explain_with_reason, is_tolerated, operations, rebalance_within,
        relative_loads, share_with, successors, without_reported_loads,
    },
};

/// More of anything than the partitions of a recipe need.
const PLENTY: u32 = 32;

/// The set `s`, with the partitions `s/t0`, ... and the workers `s.w0`, ..., and the set `peer`.
#[derive(Debug, Clone)]
pub(crate) struct World {
    pub(crate) state: State,
    machines: BTreeMap<Name, Machine>,
    unstable: BTreeSet<Name>,
    /// The partitions whose loads never end.
    hung: BTreeSet<PartitionId>,
    granted_ms: BTreeMap<PartitionId, u64>,
}

pub(crate) fn shard(number: u32) -> PartitionId {
    partition(&format!("s/t{number}"))
}

pub(crate) fn worker(number: u32) -> Name {
    name(&format!("s.w{number}"))
}

fn edge() -> EdgeId {
    EdgeId::new(EdgeEnd::Set(name("s")), EdgeEnd::Set(name("peer")))
}

fn licences(count: u64) -> Box<PoolChange> {
    let mut change = PoolChange::default();
    change.capacity = [(name("licence"), count)].into();
    Box::new(change)
}

impl World {
    pub(crate) fn of(recipe: &Recipe) -> Self {
        let mut state = empty_state();
        accept(&mut state, &Command::RaiseLevel { to: Level::NEWEST });
        create_named_set(&mut state, "peer", 2);
        create_named_set(&mut state, "s", recipe.partitions);

        let mut options = ShardSetOptions::default();
        options.restart_grace_ms = recipe.has_restart_grace.then_some(600_000);
        if recipe.requires_ssd {
            options.requires.insert("disk".into(), "ssd".into());
        }
        if recipe.needs_gpu {
            options.needs.insert(name("gpu"), 1);
        }
        if let Some(count) = recipe.licences {
            accept(&mut state, &Command::Pool(PoolCommand::Create(name("p"), licences(count))));
            options.needs.insert(name("licence"), 1);
            options.pool = Some(name("p"));
        }
        accept(&mut state, &Command::Policy(PolicyCommand::Configure(name("s"), options)));

        let mut world = Self {
            state,
            machines: BTreeMap::new(),
            unstable: BTreeSet::new(),
            hung: BTreeSet::new(),
            granted_ms: BTreeMap::new(),
        };
        for number in 0..recipe.peers {
            let peer = name(&format!("peer.w{number}"));
            world.start(&peer, Machine::default());
            world.mark_settled(&peer);
        }
        for machine in &recipe.workers {
            world.join(*machine, Standing::Settled);
        }
        world.settle();
        for event in &recipe.events {
            world.happen(event);
            world.settle();
        }
        world
    }

    /// Returns the partitions of `s`, except those whose loads hang.
    pub(crate) fn subjects(&self) -> Vec<PartitionId> {
        let set = name("s");
        let ids = self.state.all_in::<Partition>(&set).map(|(id, _)| id);
        ids.filter(|id| !self.hung.contains(id)).collect()
    }

    pub(crate) fn owner(&self, id: &PartitionId) -> Option<&Name> {
        Some(&self.state.partition(id)?.owner.as_ref()?.worker)
    }

    /// Lists the owners, for the report of a fault.
    pub(crate) fn owners(&self) -> String {
        let all = self.state.all::<Partition>();
        let all = all.map(|(id, _)| format!("{id}@{}", self.owner(&id).map_or("-", Name::as_str)));
        all.collect::<Vec<_>>().join(" ")
    }

    pub(crate) fn reason(&self, id: &PartitionId) -> Reason {
        let state = &self.state;
        let view = ClusterView::of(state).unwrap();
        let joiners = || self.joiners();
        let now_ms = self.state.time_ms();
        let inquiry = Inquiry { view: &view, now_ms, joiners: &joiners, may_name: &|_| true };
        let operations = operations(&view, state, state.time_ms());
        Reasons::of(state, state.time_ms(), operations).reason(id, inquiry).unwrap()
    }

    pub(crate) fn explain(&self, id: &PartitionId, only: Option<&Name>) -> Explanation {
        let view = ClusterView::of(&self.state).unwrap();
        let joiners = || self.joiners();
        let now_ms = self.state.time_ms();
        let inquiry = Inquiry { view: &view, now_ms, joiners: &joiners, may_name: &|_| true };
        explain_with_reason(&self.state, id, only, inquiry).unwrap()
    }

    /// Does what an operator would do about a reason, and nothing else.
    pub(crate) fn remove(&mut self, id: &PartitionId, reason: &Reason) {
        let named = || reason.worker.clone().expect("the reason names a worker");
        match reason.cause {
            ReasonCause::NoWorker => self.join(Machine::default(), Standing::Owed),
            ReasonCause::WorkersDown | ReasonCause::RestartGrace => {
                self.start(&named(), self.machines[&named()]);
            }
            ReasonCause::WorkersClosed => {
                self.policy(PolicyCommand::DrainAll(vec![named()], Drain::Ended));
            }
            ReasonCause::Labels => self.equip(reason, |machine| machine.has_ssd = true),
            ReasonCause::Resources => self.equip(reason, |machine| machine.gpus = PLENTY),
            ReasonCause::Full => self.equip(reason, |machine| machine.capacity = Some(PLENTY)),
            ReasonCause::Reserved => {
                let pinned = reserved_for(&self.state, &named()).cloned();
                self.policy(PolicyCommand::Unpin(Vec::from_iter(pinned)));
            }
            ReasonCause::Pool => {
                self.submit(&Command::Pool(PoolCommand::Set(name("p"), licences(PLENTY.into()))));
            }
            ReasonCause::Outage | ReasonCause::MassLoss => {
                self.wait(reason.until_ms.unwrap().saturating_sub(self.state.time_ms()));
            }
            // The partitions ahead of it get served: a hold after an outage ends, and a load that hangs is skipped.
            ReasonCause::Gate => {
                self.wait(RECONNECT_MS);
                self.policy(PolicyCommand::Resume(self.hung.iter().cloned().collect()));
            }
            ReasonCause::GateClosed => {
                self.policy(PolicyCommand::Resume(self.hung.iter().cloned().collect()));
            }
            ReasonCause::AwaitingWorkers => {
                let held = Holds::of(&self.state, self.state.time_ms()).held;
                self.policy(PolicyCommand::Resume(held.into_keys().collect()));
            }
            ReasonCause::Link => self.submit(&Command::Link(LinkCommand::Disconnect(edge()))),
            ReasonCause::Pin => self.policy(PolicyCommand::Unpin(vec![id.clone()])),
            ReasonCause::Maintenance => self.set("maintenance", "0"),
            ReasonCause::Disabled => self.set("balance_enabled", "1"),
            ReasonCause::Cooldown => self.set("balance_cooldown_ms", "0"),
            ReasonCause::WorkerBackoff => self.unstable.clear(),
            // No recipe has such a cause, so nothing can be done about it.
            _ => {}
        }
        self.settle();
    }

    /// Removes a partition's pin, and everything that pauses or delays the balancer.
    pub(crate) fn release_brakes(&mut self, id: &PartitionId) {
        self.policy(PolicyCommand::Unpin(vec![id.clone()]));
        self.set("maintenance", "0");
        self.set("balance_enabled", "1");
        self.set("balance_cooldown_ms", "0");
        self.unstable.clear();
    }

    /// Removes the other unowned partitions from the set.
    pub(crate) fn remove_rivals(&mut self, id: &PartitionId) {
        let set = name("s");
        let all = self.state.all_in::<Partition>(&set);
        let rivals = all.filter(|(other, found)| other != id && found.owner.is_none());
        let remove = rivals.map(|(other, _)| other.name().into_owned()).collect();
        self.submit(&Command::Set(SetCommand::Change { name: set, add: Vec::new(), remove }));
        self.settle();
    }

    /// Returns the partitions that the balancer's next pass moves.
    pub(crate) fn next_moves(&self) -> Vec<PartitionId> {
        self.balance(None)
    }

    /// Returns whether the balancer moves a partition if no other competes with it.
    pub(crate) fn would_move(&self, id: &PartitionId) -> bool {
        let is_settled = self.state.partition(id).is_some_and(|found| {
            let owner = self.owner(id).and_then(|owner| self.state.worker(owner));
            found.target.is_none() && owner.is_some_and(|owner| owner.state == WorkerState::Active)
        });
        is_settled && self.balance(Some(id)).contains(id)
    }

    pub(crate) fn has_moves_in_flight(&self) -> bool {
        !self.in_flight().is_empty()
    }

    pub(crate) fn submit(&mut self, command: &Command) {
        let stamp = Stamp { time_ms: self.state.time_ms(), term: Term(1) };
        apply(&mut self.state, stamp, command);
    }

    /// Plans like the balancer. With `only`, the other partitions rest, and no budget applies.
    fn balance(&self, only: Option<&PartitionId>) -> Vec<PartitionId> {
        let state = &self.state;
        let settings = state.settings();
        if settings.maintenance == 1 || settings.balance_enabled == 0 {
            return Vec::new();
        }

        let view = ClusterView::of(state).unwrap();
        let loads = relative_loads(&view);
        let age_ms = |id: &PartitionId| {
            let granted_ms = self.granted_ms.get(id).filter(|_| self.owner(id).is_some());
            granted_ms.map_or(u64::MAX, |granted_ms| state.time_ms() - granted_ms)
        };
        let is_cooling = |id: &PartitionId| {
            let is_hot = self.owner(id).and_then(|owner| loads.get(owner)) > Some(&HOT_PPM);
            age_ms(id) < settings.balance_cooldown_ms && !(is_hot && age_ms(id) >= PATIENCE_MS)
        };
        let is_other = |id: &PartitionId| only.is_some_and(|only| only != id);

        let mut joiners = self.joiners();
        joiners.pinned.extend(self.granted_ms.keys().filter(|id| is_other(id)).cloned());
        if self.granted_ms.keys().any(|id| age_ms(id) < settings.balance_cooldown_ms) {
            let outliers = loads.iter().filter(|(_, ppm)| !is_tolerated(settings, **ppm));
            let outliers = outliers.map(|(worker, _)| worker.clone()).collect();
            joiners.uneven = without_reported_loads(&view, outliers);
        }

        let mut view = view.resting(|id| is_cooling(id) || is_other(id));
        let mut policy = BalancePolicy::of(settings);
        let mut in_flight = self.in_flight();
        if only.is_some() {
            policy.moved_ppm_max = u32::MAX;
            policy.moved_load_ppm_max = u32::MAX;
            in_flight.clear();
        }
        let restraints = Restraints::new(&self.unstable, &in_flight, state.time_ms());
        let waves = rebalance_within(&mut view, state, &policy, restraints).plan.waves;
        let waves = waves.into_iter().take(if only.is_some() { usize::MAX } else { 1 });
        let moves = waves.flatten().chain(share_with(state, &joiners).unwrap().moves);

        // A move that waits for the room which others free still happens.
        let mut gate = Gate::of(&view, state, state.time_ms());
        let is_open = gate.closed().next().is_none();
        let moves = moves.filter(|planned| planned.from.is_some());
        let moves = moves.filter(|planned| gate.accepts(planned) || only.is_some() && is_open);
        moves.map(|planned| planned.partition).collect()
    }

    fn in_flight(&self) -> Vec<Name> {
        let owned = self.state.all::<Partition>().filter(|(_, found)| found.owner.is_some());
        owned.filter_map(|(_, found)| found.target.clone()).collect()
    }

    fn joiners(&self) -> Joiners {
        let due = self.active().map(|(worker, _)| worker);
        let due =
            due.filter(|worker| is_owed(&self.state, worker) && !self.unstable.contains(worker));
        Joiners {
            due: due.collect(),
            unstable: self.unstable.clone(),
            now_ms: self.state.time_ms(),
            ..Joiners::default()
        }
    }

    fn happen(&mut self, event: &Event) {
        match event {
            Event::Age => self.wait(self.state.settings().balance_cooldown_ms),
            Event::Loads(loads) => {
                let owned = (0..).map(shard).zip(loads).filter(|(id, _)| self.owner(id).is_some());
                let loads = owned.map(|(id, ppm)| (LoadId::Partition(id), Load { load_ppm: *ppm }));
                self.submit(&Command::ReportLoads { loads: loads.collect() });
            }
            Event::Join(machine, standing) => self.join(*machine, *standing),
            Event::Pin(number) => self.policy(PolicyCommand::Pin(vec![shard(*number)], None)),
            Event::PinAlone { partition, worker: to } => {
                self.policy(PolicyCommand::PinAlone(shard(*partition), worker(*to)));
            }
            Event::Cut(number) => self.cut(&worker(*number)),
            Event::FailMove { partition, worker: to } => {
                self.fail_move(&shard(*partition), worker(*to));
            }
            Event::Drain(number) => {
                self.policy(PolicyCommand::DrainAll(vec![worker(*number)], Drain::Forced));
            }
            Event::Kill(number) => self.kill(&worker(*number)),
            Event::Maintenance => self.set("maintenance", "1"),
            Event::DisableBalancer => self.set("balance_enabled", "0"),
        }
    }

    fn cut(&mut self, sender: &Name) {
        let Some(session) = self.session(sender) else { return };
        self.submit(&Command::Link(LinkCommand::Connect(edge())));
        let set = name("peer");
        let peers = self.state.all_in::<Partition>(&set);
        let reports: Vec<PeerReport> = peers
            .map(|(id, found)| PeerReport::new(id, found.epoch.unwrap().token(), broken("cut")))
            .collect();
        if let Ok(sorted) = sort_peer_reports(&self.state, session, &reports) {
            self.submit(&Command::Link(LinkCommand::ReportPeers(session, sorted.news)));
        }
        self.wait(DEAD_MS);
    }

    fn fail_move(&mut self, id: &PartitionId, target: Name) {
        let Some(before) = self.state.partition(id).filter(|found| found.owner.is_some()).cloned()
        else {
            return;
        };
        let basis = Basis::of(&self.state, [Key::partition(id)]);
        self.hung.insert(id.clone());
        self.submit(&Command::MovePartitions { moves: vec![(id.clone(), Some(target))], basis });
        self.settle();

        let after = self.state.partition(id).unwrap().clone();
        let Some(owner) = after.owner.as_ref().filter(|_| after.epoch != before.epoch) else {
            self.hung.remove(id);
            return;
        };
        let failure = Report::Failed(after.epoch.unwrap(), "no disk".into());
        self.policy(PolicyCommand::Report(owner.session, vec![(id.clone(), failure)]));
        self.wait(RETRY_MS);
    }

    /// Runs the distributor, the scheduler and the workers until nothing changes.
    fn settle(&mut self) {
        for _ in 0..100 {
            let before = (self.state.revision(), digest(&self.state));
            self.distribute();
            self.admit();
            self.assign();
            self.work();
            if before == (self.state.revision(), digest(&self.state)) {
                return;
            }
        }
        panic!("the cluster does not come to rest: {}", self.owners());
    }

    fn distribute(&mut self) {
        let partitions = self.unowned().map(|(id, _)| id).collect();
        self.submit(&Command::RequireAllocations { partitions });

        let pool = name("p");
        let mut queue = PoolQueue::of(&self.state, &pool);
        let decision = queue.decide(&self.state, &pool, self.state.time_ms()).unwrap();
        if !decision.returned.is_empty() {
            self.submit(&Command::Pool(PoolCommand::Return(decision.returned)));
        }
        if !decision.grants.is_empty() {
            self.submit(&Command::GrantAllocations { ids: decision.grants });
        }
    }

    fn admit(&mut self) {
        let now_ms = self.state.time_ms();
        let mut view = ClusterView::of_owners(&self.state).unwrap();
        let operations = operations(&view, &self.state, now_ms);
        let at = |step: Step| -> Vec<PartitionId> {
            let due = operations.iter().filter(|operation| operation.step == step);
            due.map(|operation| operation.partition.clone()).collect()
        };
        let admitted = successors(&mut [&mut view], &self.state, at(Step::Release), now_ms);
        self.policy(PolicyCommand::Admit(admitted));
        self.policy(PolicyCommand::Cancel(at(Step::Cancel)));
    }

    fn assign(&mut self) {
        let cleared = self.unowned().filter(|(id, _)| self.state.may_assign(id));
        let wish = |found: &Partition| Wish { target: found.target.clone(), avoid: None };
        let waiting = cleared.map(|(id, found)| (id, wish(found))).collect();
        let candidate =
            |session| Candidate { session, owned: 0, room: 1_000, bytes_left: u64::MAX };
        let candidates =
            self.active().map(|(worker, session)| (worker, candidate(session))).collect();

        let grants = place(&self.state, &waiting, &candidates).unwrap();
        for grant in &grants {
            self.granted_ms.insert(grant.partition.clone(), self.state.time_ms());
        }
        self.submit(&Command::AssignPartitions { grants });
    }

    fn work(&mut self) {
        let state = self.state.clone();
        for (id, found) in state.all::<Partition>() {
            let Some((owner, epoch)) = found.owner.as_ref().zip(found.epoch) else { continue };
            let status = status::of_partition(&state, &id);
            if found.state == PartitionState::Releasing {
                self.submit(&Command::ReleasePartition { id, epoch });
            } else if status.is_some_and(|status| status.state == OwnerState::Loading)
                && !self.hung.contains(&id)
            {
                self.policy(PolicyCommand::Report(
                    owner.session,
                    vec![(id, Report::Serving(epoch))],
                ));
            }
        }
    }

    fn join(&mut self, machine: Machine, standing: Standing) {
        let joiner = (0..).map(worker).find(|free| !self.machines.contains_key(free)).unwrap();
        self.machines.insert(joiner.clone(), machine);
        self.start(&joiner, machine);
        match standing {
            Standing::Owed => {}
            Standing::Settled => self.mark_settled(&joiner),
            Standing::Unstable => _ = self.unstable.insert(joiner),
        }
    }

    /// Starts a worker, or registers a running one again.
    fn start(&mut self, worker: &Name, machine: Machine) {
        let (set, identity) = worker.as_str().split_once('.').unwrap();
        let mut options = WorkerOptions {
            identity: Some(identity.to_owned()),
            capacity: machine.capacity,
            ..WorkerOptions::default()
        };
        if machine.has_ssd {
            options.labels.insert("disk".into(), "ssd".into());
        }
        if machine.gpus > 0 {
            options
                .units
                .insert(name("gpu"), (0..machine.gpus).map(|gpu| gpu.to_string()).collect());
        }

        let session =
            self.session(worker).unwrap_or_else(|| open_session(&mut self.state, identity));
        self.policy(PolicyCommand::Declare(session, Abilities::new(true, false)));
        let set = ShardSet::find(&self.state, &name(set)).unwrap();
        let registration = set.registration(&format!("{worker}:1"), &options, session).unwrap();
        accept(&mut self.state, &registration.with_units(options.units));
    }

    /// Changes the worker that a reason names, or else all. A worker that is down stays down.
    fn equip(&mut self, reason: &Reason, change: fn(&mut Machine)) {
        let is_running = |worker: &Name| self.session(worker).is_some();
        let is_meant = |worker: &Name| match &reason.worker {
            Some(named) => named == worker,
            None => reason.cause != ReasonCause::Full || is_running(worker),
        };
        let meant: Vec<Name> =
            self.machines.keys().filter(|worker| is_meant(worker)).cloned().collect();
        for worker in meant {
            let was_down = self.session(&worker).is_none();
            let machine = self.machines.get_mut(&worker).unwrap();
            change(machine);
            let machine = *machine;
            self.start(&worker, machine);
            if was_down {
                self.kill(&worker);
            }
        }
    }

    fn kill(&mut self, worker: &Name) {
        if let Some(id) = self.session(worker) {
            self.submit(&Command::ExpireSession { id, term: Term(1) });
        }
    }

    fn mark_settled(&mut self, worker: &Name) {
        let session = self.session(worker).unwrap();
        self.policy(PolicyCommand::Settle(vec![(worker.clone(), session)]));
    }

    fn wait(&mut self, time_ms: u64) {
        let stamp = Stamp { time_ms: self.state.time_ms() + time_ms, term: Term(1) };
        apply(&mut self.state, stamp, &Command::Policy(PolicyCommand::Advance(Vec::new())));
    }

    fn set(&mut self, setting: &str, value: &str) {
        accept(&mut self.state, &put(Key::setting(&name(setting)), Record::Setting(value.into())));
    }

    fn policy(&mut self, command: PolicyCommand) {
        self.submit(&Command::Policy(command));
    }

    fn session(&self, worker: &Name) -> Option<SessionId> {
        self.state.worker(worker)?.session
    }

    fn active(&self) -> impl Iterator<Item = (Name, SessionId)> {
        let active =
            self.state.all::<Worker>().filter(|(_, found)| found.state == WorkerState::Active);
        active.filter_map(|(worker, found)| Some((worker, found.session?)))
    }

    fn unowned(&self) -> impl Iterator<Item = (PartitionId, &Partition)> {
        self.state.all::<Partition>().filter(|(_, found)| found.state == PartitionState::Unassigned)
    }
}
