//! Operators, workers and a leader act in any order. Whatever they do, the owners' view of their units stays true.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use quorate_core::{
    Allocation, Command, Epoch, Grant, Owner, PartitionId, PartitionState, Resources,
    fixtures::{name, register_worker},
    internal::{
        lease::PoolCommand,
        needs::{Clearance, holding_of, is_outdated},
        policy::{Drain, PolicyCommand},
        status::Report,
    },
};

use super::{World, add, change, delete, id, need, networks, set_pool, units, with_gpus};

const SHARDS: [&str; 3] = ["x", "y", "z"];
const WORKERS: [&str; 3] = ["a", "b", "w"];
const LICENCES: [&str; 5] = ["l1", "l2", "l3", "l4", "l5"];
const GPUS: [&str; 3] = ["0", "1", "2"];

/// What happens, to which partition and worker, and with which amount.
#[derive(Debug, Clone, Copy)]
struct Step {
    kind: u8,
    partition: u8,
    worker: usize,
    amount: u8,
}

fn step() -> impl Strategy<Value = Step> {
    let parts = (0..28_u8, 0..6_u8, 0..3_usize, 0..3_u8);
    parts.prop_map(|(kind, partition, worker, amount)| Step { kind, partition, worker, amount })
}

/// The workers `a` and `b` serve the set, and `w` the network.
struct Walk {
    world: World,
    workers: [Owner; 3],
    /// The units that each ownership was told first, and whether it has been revoked.
    seen: BTreeMap<(PartitionId, Epoch), (String, bool)>,
}

impl Walk {
    fn new() -> Self {
        let mut world = World::licensed(None);
        world.run(&change(&SHARDS, &[]));
        world.run(&need("gpu", 1));
        world.run(&world.network("default", [0, 1, 0], &Resources::default()));
        let workers = [0, 1, 2].map(|worker| join(&mut world, worker));
        Self { world, workers, seen: BTreeMap::new() }
    }

    fn take(&mut self, step: Step) {
        if let Some(command) = self.command(step) {
            _ = self.world.attempt(&command);
        }
        self.check();
    }

    /// Takes the steps that consist of several commands itself.
    fn command(&mut self, Step { kind, partition, worker, amount }: Step) -> Option<Command> {
        let shard = SHARDS[usize::from(partition % 3)];
        let id = if partition < 3 { id(shard) } else { networks::of(u32::from(partition) - 3) };
        let owner = self.workers[worker].clone();
        let world = &mut self.world;
        let found = world.state.partition(&id).cloned();
        let held = found.as_ref().and_then(|it| it.owner.clone().zip(it.epoch));
        let report = |report: fn(Epoch) -> Report| {
            let (owner, epoch) = held.clone()?;
            Some(Command::Policy(PolicyCommand::Report(
                owner.session,
                vec![(id.clone(), report(epoch))],
            )))
        };
        let required = world.state.required_by(&id).next();
        let is_granted =
            required.is_some_and(|it| world.state.allocation(it).unwrap().grant().is_some());
        let from = usize::from(amount);
        let amount = u64::from(amount);

        Some(match kind {
            0..=3 => {
                world.distribute();
                return None;
            }
            4..=8 => {
                let grants = world.partitions().into_iter();
                let grants = grants.map(|(partition, _)| Grant { partition, owner: owner.clone() });
                Command::AssignPartitions { grants: grants.collect() }
            }
            9 | 10 => Command::ReleasePartition { id, epoch: held?.1 },
            11 => report(Report::Serving)?,
            12 => report(|epoch| Report::SaveFailed(epoch, "disk full".into()))?,
            13 if is_granted => world.preemption(&id),
            14 if is_granted => Command::Pool(PoolCommand::Return(vec![world.required_grant(&id)])),
            15 => need("licence", amount),
            16 => add(shard, |own| own.needs = [(name("gpu"), amount)].into()),
            17 => change(&[], &[shard]),
            18 => set_pool(|pool| pool.units = units("licence", &LICENCES[from..])),
            19 => world.network("default", [amount / 2, amount, 1], &Resources::default()),
            20 if worker < 2 => {
                world.registration_again(&owner, &with_gpus(WORKERS[worker], &GPUS[from..]))
            }
            21 => {
                world.run(&Command::Policy(PolicyCommand::Crashed(owner.session)));
                self.workers[worker] = join(world, worker);
                return None;
            }
            22 => Command::Policy(PolicyCommand::Admit(vec![(id, None)])),
            23 => Command::Policy(PolicyCommand::Pin(vec![id], Some(owner.worker))),
            24 => Command::Policy(PolicyCommand::PinAlone(id, owner.worker)),
            25 => {
                let how = [Drain::Serving, Drain::Forced, Drain::Ended][from];
                Command::Policy(PolicyCommand::DrainAll(vec![owner.worker], how))
            }
            26 if amount == 0 => {
                world.run(&delete());
                world.run(&world.create(None));
                world.run(&super::configure(|options| options.pool = Some(name("p"))));
                change(&SHARDS, &[])
            }
            27 if amount == 0 => {
                world.restore();
                self.workers = [0, 1, 2].map(|worker| join(world, worker));
                return None;
            }
            _ => return None,
        })
    }

    /// Uses only what owners are told.
    fn check(&mut self) {
        let world = &self.world;
        let mut in_use = BTreeSet::new();
        for (id, partition) in world.partitions() {
            if Clearance::of(&world.state).is_plain(&id, &partition) {
                assert!(world.state.requirement_is_met(&id), "{id} counts as plain");
                assert_eq!(world.state.requirement(&id), None);
            }
            let Some((owner, epoch)) = partition.owner.as_ref().zip(partition.epoch) else {
                continue;
            };
            let holding = holding_of(&world.state, &id).cloned().unwrap_or_default();
            for (resource, names) in holding.units() {
                let machine = (resource == name("gpu")).then(|| owner.worker.clone());
                for unit in names {
                    assert!(in_use.insert((machine.clone(), unit.clone())), "{unit} has two users");
                }
            }

            let is_new = partition.state == PartitionState::Assigned
                && epoch.revision == world.state.revision();
            if is_new {
                let needs = world.state.needs(&id).unwrap();
                let licences = needs.pool.map_or(0, |wanted| wanted.amount.get(&name("licence")));
                let count =
                    |resource| holding.units().get(&name(resource)).map_or(0, Vec::len) as u64;
                assert_eq!(
                    [count("licence"), count("gpu")],
                    [licences, needs.worker.get(&name("gpu"))]
                );
            }

            let first = (world.units(&id), false);
            let (units, was_revoked) = self.seen.entry((id.clone(), epoch)).or_insert(first);
            assert_eq!(*units, world.units(&id), "the units of {id} change within a token");
            *was_revoked |= holding.revoked_until_ms.is_some();
            assert!(!*was_revoked || partition.state != PartitionState::Assigned, "{id} is kept");
        }
    }

    /// The leader admits all releases, and the owners comply.
    fn settle(&mut self) {
        self.world.require();
        self.world.wait(60_000);
        let all = self.world.partitions().into_iter().map(|(id, _)| (id, None));
        self.world.run(&Command::Policy(PolicyCommand::Admit(all.collect())));
        for (id, partition) in self.world.partitions() {
            if matches!(partition.state, PartitionState::Releasing | PartitionState::Deleted) {
                self.world.release(&id);
            }
        }
        self.world.require();
        self.check();
    }
}

fn join(world: &mut World, worker: usize) -> Owner {
    match WORKERS[worker] {
        "w" => register_worker(&mut world.state, "w"),
        member => world.worker(member, &GPUS[..2]),
    }
}

proptest! {
    #![proptest_config(crate::cases(40))]

    #[test]
    fn units_have_one_user_and_all_owners_end_up_with_what_they_need(
        steps in prop::collection::vec(step(), 0..80),
    ) {
        let mut walk = Walk::new();
        for step in steps {
            walk.take(step);
        }

        walk.settle();
        let state = &walk.world.state;
        for (id, partition) in walk.world.partitions() {
            prop_assert!(state.requirement_is_met(&id) && !is_outdated(state, &id), "{id}");
            let granted = state.required_by(&id).filter_map(|required| state.allocation(required));
            let granted = granted.filter(|it| Allocation::grant(it).is_some()).map(|it| it.amount.clone()).next();
            if partition.owner.is_some() {
                prop_assert_eq!(granted, state.requirement(&id).map(|wanted| wanted.amount), "{}", id);
            }
        }
    }
}
