//! Operators drain, cordon, move and pin in a fleet that is short of room, with default options.
//!
//! All workers are healthy, though their requests and saves may be slow. So these rules have no exceptions:
//!
//! 1. An owner that does not stop is asked to release a partition only if its target has room, or without one, another worker.
//! 2. No partition stays unowned while its last owner runs and has room for it.
//! 3. No partition is released while a request runs in it.
//! 4. No state is lost.
//! 5. A report that answers a withdrawn request releases nothing.
//! 6. Once there is room, every drain ends.
//!
//! The rules read partitions and workers, and no policy record.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{
    Command, Event, Name, Partition, PartitionId, PartitionState, RecordValue as _, SessionId,
    State, WorkerState,
    dataflow::definition::OwnershipOptions,
    fixtures::{name, resources},
    internal::{policy::PolicyCommand, room::safe_cordon, status::Report},
    registry::plan::Basis,
};

use super::{
    Random, ZONES,
    agent::{Agent, agent},
    for_each_seed,
    world::World,
};

/// The resource of which each partition needs one.
pub(super) const SLOTS: &str = "slots";
/// The time that a leader may take for a grant.
const GRANT_MS: u64 = 1_500;
/// Longer than the timeout of a handoff.
const SLOW_MS: u64 = 14_000;

/// What the rules remember.
#[derive(Debug, Default)]
pub(super) struct Rules {
    /// The unowned partitions: who has released each, and when.
    released: BTreeMap<PartitionId, (Name, SessionId, u64)>,
    /// What an owner would have reported for each request to release. The latest is last.
    answers: BTreeMap<PartitionId, Vec<(SessionId, Report)>>,
}

fn has_room(state: &State, id: &PartitionId, worker: &Name) -> bool {
    free_slots(state, id, worker) > 0
}

/// Returns a worker's room for a partition, beside those that it owns or that are being released for it.
pub(super) fn free_slots(state: &State, id: &PartitionId, worker: &Name) -> u64 {
    let apart = &state.partition(id).unwrap().apart;
    let mut count = 0;
    for (other, partition) in state.all::<Partition>().filter(|(other, _)| other != id) {
        let owns = partition.owner.as_ref().is_some_and(|owner| owner.worker == *worker);
        let is_coming = partition.state != PartitionState::Assigned
            && partition.target.as_ref() == Some(worker);
        if owns || is_coming {
            count += 1;
            if other.network == id.network && !partition.apart.is_disjoint(apart) {
                return 0;
            }
        }
    }
    let capacity = state.worker(worker).unwrap().capacity.get(&name(SLOTS));
    if capacity == 0 { u64::MAX } else { capacity.saturating_sub(count) }
}

impl World {
    /// Checks rules 1 and 3 for an event that has been applied.
    pub(super) fn check_rules(&mut self, command: &Command, event: &Event) {
        let Some(rules) = &mut self.rules else { return };
        let state = &self.state;
        for change in &event.changes {
            let Some(id) = change.key.as_partition() else { continue };
            let [Some(before), Some(after)] = [&change.previous, &change.current]
                .map(|record| Partition::of(&record.as_ref()?.value))
            else {
                continue;
            };
            let Some(owner) = &before.owner else {
                if after.owner.is_some() {
                    rules.released.remove(&id);
                }
                continue;
            };
            let Some(run) = &self.agents[&owner.worker].run else { continue };

            if after.owner.is_none() {
                assert!(
                    !run.is_busy(&id, self.now_ms),
                    "3: {} has released {id} while a request runs",
                    owner.worker
                );
                rules.released.insert(id, (owner.worker.clone(), owner.session, self.now_ms));
            } else if run.stop.is_none()
                && before.state == PartitionState::Assigned
                && after.state != before.state
            {
                let takes = |worker: &Name| {
                    *worker != owner.worker
                        && after.target.as_ref().is_none_or(|target| target == worker)
                        && state.worker(worker).is_some_and(|it| it.state == WorkerState::Active)
                        && has_room(state, &id, worker)
                };
                assert!(
                    self.agents.keys().any(takes),
                    "1: {command:?} takes {id} from {} without room",
                    owner.worker
                );
                let answer = Report::Released(after.epoch.unwrap(), event.revision);
                rules.answers.entry(id).or_default().push((owner.session, answer));
            }
        }
    }

    /// Checks rule 4 for a command that is about to be applied.
    pub(super) fn check_no_loss(&self, command: &Command) {
        if let (Some(_), Command::Policy(PolicyCommand::Report(_, reports))) =
            (&self.rules, command)
        {
            for (id, report) in reports {
                assert!(!matches!(report, Report::StateLost(_)), "4: {id} has lost its state");
            }
        }
    }

    /// Checks rule 2.
    fn check_released(&mut self) {
        let Some(rules) = &mut self.rules else { return };
        for (id, (worker, session, since_ms)) in &mut rules.released {
            let run = self.agents[&*worker].run.as_ref();
            let stays = run.is_some_and(|run| run.session == *session && run.stop.is_none());
            if !stays || !has_room(&self.state, id, worker) {
                *since_ms = self.now_ms;
            }
            assert!(
                self.now_ms <= self.oracle.leads_from_ms.max(*since_ms) + GRANT_MS,
                "2: {id} is unowned, although {worker} could serve it"
            );
        }
    }

    /// Checks rule 5, by sending the answers to all requests but the present one.
    fn repeat_answers(&mut self, id: &PartitionId) {
        let rules = self.rules.as_ref().unwrap();
        let mut answers = rules.answers.get(id).cloned().unwrap_or_default();
        if self.state.partition(id).unwrap().state == PartitionState::Releasing {
            answers.pop();
        }
        for (session, answer) in answers {
            if self.state.is_alive(session) {
                assert!(!self.send(session, id, answer), "5: an old report has released {id}");
            }
        }
    }

    /// Drains a worker as the command line and the RPC do by default.
    pub(super) fn drain(&mut self, worker: &Name) -> bool {
        self.policy(PolicyCommand::DrainServing(worker.clone())).is_ok()
    }

    /// Cordons a worker as the command line, the RPC and the recovery action do by default.
    pub(super) fn cordon(&mut self, worker: &Name) {
        self.oracle.cordoned.insert(worker.clone());
        self.policy(safe_cordon(&self.state, worker).unwrap()).unwrap();
    }
}

struct Story {
    world: World,
    random: Random,
    partitions: Vec<PartitionId>,
}

impl Story {
    fn new(seed: u64) -> Self {
        let mut random = Random(seed);
        let mut world = World::new();
        world.rules = Some(Rules::default());
        world.needs = resources([(SLOTS, 1)]);

        let workers: u64 = random.of(&[1, 2, 3, 3, 5]);
        let count: u32 = random.of(&[4, 12, 30]);
        let capacity = u64::from(count).div_ceil(workers) + random.of(&[0, 1, 3]);
        let loads_ms = random.of(&[None, Some(0), Some(1_000)]);
        for number in 0..workers {
            let mut agent = agent(random.of(&ZONES));
            agent.capacity = resources([(SLOTS, capacity)]);
            agent.loads_ms = loads_ms;
            agent.keeps_state = loads_ms.is_some();
            agent.saves_ms = random.of(&[0, 0, 2_000]);
            world.add(&format!("w{number}"), agent);
        }
        let replicas = if workers > 2 { random.of(&[1, 2]) } else { 1 };
        world.define("n", count, replicas, OwnershipOptions::default());
        world.run(5_000);

        let partitions = world.owners().into_keys().collect();
        Self { world, random, partitions }
    }

    fn act(&mut self) {
        let Self { world, random, partitions } = self;
        let workers: Vec<Name> = world.agents.keys().cloned().collect();
        let worker = random.of(&workers);
        let id = random.of(partitions);
        let moved = |target| Command::MovePartitions {
            moves: vec![(id.clone(), target)],
            basis: Basis::default(),
        };

        // The cluster may refuse an operator.
        match random.below(14) {
            0 | 1 => drop(world.drain(&worker)),
            2 => world.cordon(&worker),
            3 => undrain(world, &worker),
            4 => drop(world.try_apply(moved(None).into())),
            5 => drop(world.try_apply(moved(Some(worker)).into())),
            6 => drop(world.policy(PolicyCommand::Pin(vec![id], Some(worker)))),
            7 => drop(world.policy(PolicyCommand::Resume(vec![id]))),
            8 => world.change_leader(),
            9 => world.repeat_answers(&id),
            10 => {
                let capacity = resources([(SLOTS, random.of(&[1, 2, 8]))]);
                let joiner = Agent { capacity, ..world.agents[&worker].clone() };
                world.add(&format!("w{}", workers.len()), joiner);
            }
            11 => {
                let until_ms = world.now_ms + SLOW_MS;
                let agent = world.agent(worker.as_str());
                if let Some(run) = agent.run.as_mut().filter(|_| agent.keeps_state) {
                    run.begin_requests(until_ms);
                }
            }
            12 => {
                let agent = world.agent(worker.as_str());
                agent.saves_ms = if agent.keeps_state { random.of(&[0, SLOW_MS]) } else { 0 };
            }
            _ => world.announce_stop(&worker, Some(5_000)),
        }
        let pause_ms = random.of(&[0, 0, 500, 3_000, 20_000]);
        world.run_with(pause_ms, World::check_released);
    }

    /// Checks rule 6.
    fn make_room(&mut self) {
        let world = &mut self.world;
        for agent in world.agents.values_mut() {
            agent.saves_ms = 0;
        }
        for spare in ["x0", "x1"] {
            let like_others = world.agents[&name("w0")].clone();
            world.add(spare, Agent { capacity: resources([(SLOTS, 30)]), ..like_others });
        }
        world.run_with(300_000, World::check_released);

        let owners: BTreeSet<_> = world.owners().into_values().collect();
        for owner in owners {
            let owner = owner.expect("6: every partition has an owner");
            let state = world.state.worker(&owner).unwrap().state;
            assert_eq!(state, WorkerState::Active, "6: {owner} still owns partitions");
        }
    }
}

fn undrain(world: &mut World, worker: &Name) {
    let stays = world.agents[worker].run.as_ref().is_some_and(|run| run.stop.is_none());
    if stays {
        world.oracle.cordoned.remove(worker);
        world.apply(Command::DrainWorker { name: worker.clone(), drain: false });
    }
}

#[test]
#[ignore = "slow"]
fn generated_operators_take_no_work_that_no_other_worker_can_take() {
    for_each_seed((0..8).chain([74, 93, 109, 255]), |seed| {
        let mut story = Story::new(seed);
        for _ in 0..30 {
            story.act();
        }
        story.make_room();
    });
}
