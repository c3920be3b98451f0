//! Generated fleets in simulated time: deploys, crashes, poison partitions, failing loads, zone loss, load drift and leader changes, under
//! random combinations of the ownership policies. `QUORATE_SEEDS=FROM..TO` selects the seeds.

mod agent;
mod crashes;
mod gate;
mod host;
mod kills;
mod links;
mod operators;
mod oracle;
mod policies;
mod replicas;
mod reports;
mod room;
mod set_links;
mod world;

use std::{collections::BTreeMap, panic};

use quorate_core::{
    Command, Name, Partition, PartitionId, PartitionState,
    dataflow::definition::{OwnershipOptions, Spread},
    fixtures::name,
    internal::{
        is_evicted,
        policy::{NETWORK_VALUE, PartitionFacts, PolicyCommand, network_label, of_partitions},
        timing::MEMORY_MS,
    },
    registry::plan::Basis,
};

use self::{agent::agent, world::World};

const ZONES: [&str; 3] = ["a", "b", "c"];

/// SplitMix64.
struct Random(u64);

impl Random {
    fn below(&mut self, end: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        usize::try_from((mixed ^ (mixed >> 31)) % end as u64).unwrap()
    }

    fn of<T: Clone>(&mut self, all: &[T]) -> T {
        all[self.below(all.len())].clone()
    }
}

struct Story {
    world: World,
    random: Random,
    workers: Vec<Name>,
    partitions: Vec<PartitionId>,
    pins: BTreeMap<PartitionId, Name>,
}

impl Story {
    fn new(seed: u64) -> Self {
        let (mut world, mut random) = (World::new(), Random(seed));
        for number in 0..random.of(&[3, 4, 6, 12]) {
            let mut agent = agent(ZONES[number % 3]);
            agent.warms_ms = random.of(&[None, Some(0), Some(2_000), Some(60_000)]);
            agent.loads_ms = random.of(&[None, Some(0), Some(1_000)]);
            agent.reports_death = random.below(3) == 0;
            if number >= 3 && random.below(5) == 0 {
                agent.labels.insert(network_label(&name("n0")), NETWORK_VALUE.to_owned());
            }
            world.add(&format!("w{number:02}"), agent);
        }
        for network in 0..=random.below(2) {
            let mut options = OwnershipOptions::default();
            options.restart_grace_ms = random.of(&[None, Some(5_000), Some(30_000)]);
            options.warm_up_ms = random.of(&[None, Some(10_000)]);
            options.release_deadline_ms = random.of(&[None, Some(15_000)]);
            options.spread = random.of(&[Spread::Preferred, Spread::Required]);
            world.define(
                &format!("n{network}"),
                random.of(&[1, 6, 24, 36]),
                random.of(&[1, 1, 2, 3]),
                options,
            );
        }
        world.run(2_000);
        let (workers, partitions) =
            (world.agents.keys().cloned().collect(), world.owners().into_keys().collect());
        Self { world, random, workers, partitions, pins: BTreeMap::new() }
    }

    fn disturb(&mut self) {
        let Self { world, random, workers, partitions, pins } = self;
        let (worker, id) = (random.of(workers), random.of(partitions));
        match random.below(17) {
            0 => self.deploy(),
            1 => world.kill(&worker, Some(random.of(&[0, 5_000, 60_000]))),
            2 => world.stop(&worker, Some(random.of(&[1_000, 60_000]))),
            3 => drop(world.poison.insert(id)),
            4 => {
                let (spared, both) = (random.of(&ZONES), random.below(2) == 0);
                let is_lost = |it: &&Name| (world.agents[*it].labels["zone"] == spared) != both;
                let lost: Vec<Name> = workers.iter().filter(is_lost).cloned().collect();
                lost.iter().for_each(|it| world.kill(it, Some(random.of(&[20_000, 90_000]))));
            }
            5 => world.report(|_| random.of(&[10_000, 50_000, 300_000, 900_000])),
            6 => world.change_leader(),
            7 if !world.oracle.cordoned.contains(&worker) => world.cordon(&worker),
            8 if world
                .policy(PolicyCommand::Pin(vec![id.clone()], Some(worker.clone())))
                .is_ok() =>
            {
                drop(pins.insert(id, worker))
            }
            9 => world.agents.get_mut(&worker).unwrap().hangs = true,
            10 => {
                let moved = Command::MovePartitions {
                    moves: vec![(id.clone(), None)],
                    basis: Basis::default(),
                };
                if world.try_apply(moved.into()).is_ok() {
                    pins.remove(&id);
                }
            }
            11 => drop(world.policy(PolicyCommand::Resume(vec![id])).unwrap()),
            12 => world.announce_stop(&worker, Some(random.of(&[1_000, 60_000]))),
            13 => drop(world.unloadable.insert(id)),
            14 => world.agent(worker.as_str()).cannot_load ^= true,
            15 => world.agent(worker.as_str()).cannot_save ^= true,
            _ => world.poison.clear(),
        }
        let pause_ms = self.random.of(&[500, 3_000, 15_000, 45_000]);
        self.world.run(pause_ms);
    }

    /// Restarts the workers one by one, under their names or new ones.
    fn deploy(&mut self) {
        let (keeps_names, pause_ms) = (self.random.below(3) > 0, self.random.of(&[1_000, 4_000]));
        for worker in &mut self.workers {
            self.world.stop(worker, keeps_names.then_some(1_000));
            if !keeps_names {
                let successor = self.world.agents[worker].clone();
                *worker = name(&format!("{worker}x"));
                self.world.add(worker.as_str(), successor);
            }
            self.world.run(pause_ms);
        }
    }

    /// Ends all faults, and waits for the longest hold and the cooldowns after it.
    fn heal(&mut self) {
        let world = &mut self.world;
        world.poison.clear();
        world.unloadable.clear();
        for it in world.agents.values_mut() {
            (it.cannot_load, it.cannot_save) = (false, false);
            it.hangs &= it.session().is_some_and(|id| is_evicted(&world.state, id));
        }
        // Announced stops end first: an uncordon would also end their drains.
        world.run(30_000);
        for worker in std::mem::take(&mut world.oracle.cordoned) {
            world.policy(PolicyCommand::Uncordon(worker)).unwrap();
        }
        world.run(1_800_000);
    }

    fn check_rest(&mut self) {
        let world = &mut self.world;
        for (id, partition) in world.state.all::<Partition>() {
            assert_eq!(
                (partition.state, &partition.target),
                (PartitionState::Assigned, &None),
                "{id}"
            );
            // A group may keep a partition from its pin.
            let pin = self
                .pins
                .get(&id)
                .filter(|it| self.workers.contains(it) && partition.apart.is_empty());
            assert!(
                pin.is_none_or(|pin| partition.owner.as_ref().unwrap().worker == *pin),
                "{id} is not on {pin:?}"
            );
        }
        for _ in 0..4 {
            world.change_leader();
            let (from, grants) = (world.state.revision().next(), world.run(MEMORY_MS / 4));
            let events = world.state.history().from(from).map(|it| (it.time_ms, &it.origin.reason));
            assert_eq!(
                grants,
                0,
                "a steady cluster has moved: {:?}",
                events.take(9).collect::<Vec<_>>()
            );
        }
        // The epoch that a returned owner may continue from belongs to its grant, and ends with that.
        let remembered: Vec<_> = of_partitions(&world.state)
            .filter(|&(_, facts)| {
                let mut rest = facts.clone();
                rest.previous_epoch = None;
                rest != PartitionFacts::default()
            })
            .map(|(id, _)| id)
            .collect();
        assert!(
            remembered.iter().all(|id| self.pins.contains_key(id)),
            "{remembered:?} are still remembered"
        );
    }
}

/// Tells a story for each seed in `QUORATE_SEEDS`, or else for the `usual` ones.
fn for_each_seed(usual: impl Iterator<Item = u64>, tell: fn(u64)) {
    let seeds: Vec<u64> = match std::env::var("QUORATE_SEEDS") {
        Ok(range) => {
            let (from, to) = range.split_once("..").expect("QUORATE_SEEDS is FROM..TO");
            (from.parse().unwrap()..to.parse().unwrap()).collect()
        }
        Err(_) => usual.collect(),
    };
    assert!(!seeds.is_empty(), "QUORATE_SEEDS selects no seed: 5..6 is seed 5");
    let fails = |seed: &u64| {
        panic::catch_unwind(|| tell(*seed))
            .inspect_err(|_| eprintln!("seed {seed} failed"))
            .is_err()
    };
    let failed: Vec<u64> = seeds.iter().copied().filter(fails).collect();
    println!("fleets: seeds={} failed={}", seeds.len(), failed.len());
    assert_eq!(failed, [0; 0]);
}

#[test]
#[ignore = "slow"]
fn generated_fleets_keep_the_guarantees_and_come_to_rest() {
    for_each_seed((0..20).chain([179]), |seed| {
        let mut story = Story::new(seed);
        (0..16).for_each(|_| story.disturb());
        story.heal();
        story.check_rest();
    });
}
