//! The partitions of a network are granted, assigned and preempted together.

use quorate_core::{
    Command, Grant, Key, Level, Owner, Parallelism, PartitionId, PartitionState, Reason, Reply,
    Resources, ScaleProcesses, ScaledProcess, TenantChange,
    fixtures::{chain, empty_state, name, register_worker, resources},
    internal::{lease::PoolCommand, needs::Awaited},
};

use super::{NOTHING, World, set_pool, units};

pub(super) fn of(index: u32) -> PartitionId {
    PartitionId::new(name("n"), index)
}

fn assign_all(owner: &Owner) -> Command {
    let grants = (0..3).map(|index| Grant { partition: of(index), owner: owner.clone() });
    Command::AssignPartitions { grants: grants.collect() }
}

fn scale(parallelism: u32) -> Command {
    let changes = vec![ScaledProcess { partition: 1, process: name("p1"), parallelism }];
    Command::ScaleProcesses(ScaleProcesses {
        network: name("n"),
        changes,
        basis: Default::default(),
    })
}

impl World {
    /// The pool `p` has three licences for the tenant `t`, and the worker `w` runs any network.
    fn with_pool(level: u8, has_names: bool) -> (Self, Owner) {
        let mut world = Self { state: empty_state() };
        world.run(&Command::RaiseLevel { to: Level::new(level) });
        world.run(&Command::Pool(PoolCommand::Create(name("p"), Box::default())));
        world.run(&set_pool(|pool| {
            pool.tenants = [(name("t"), TenantChange::default())].into();
            if has_names {
                pool.units = units("licence", &["l1", "l2", "l3"]);
            } else {
                pool.capacity = [(name("licence"), 3)].into();
            }
        }));
        let worker = register_worker(&mut world.state, "w");
        (world, worker)
    }

    /// Returns the command for a network `n` whose three partitions need these licences, and `other` too.
    pub(super) fn network(&self, tenant: &str, licences: [u64; 3], other: &Resources) -> Command {
        let mut network = chain("n", 3);
        for (process, licences) in network.spec.processes.iter_mut().zip(licences) {
            process.needs = other.clone();
            process.needs.set(name("licence"), licences);
            process.parallelism = Parallelism { min: 1, max: 4 };
        }
        network.spec.policy.pool = Some(name("p"));
        network.spec.policy.tenant = Some(name(tenant));
        network.basis = self.state.get(&Key::network(&name("n"))).map(|record| record.modified);
        Command::ApplyNetwork(network)
    }

    fn apply_network(&mut self, licences: [u64; 3]) {
        self.run(&self.network("t", licences, &resources([("cpu_millis", 100)])));
    }

    /// Like `with_pool`, and the worker runs a network whose last two partitions have a licence each.
    fn running(has_names: bool) -> Self {
        let (mut world, worker) = Self::with_pool(13, has_names);
        world.apply_network([0, 1, 1]);
        world.distribute();
        assert_eq!(world.attempt(&assign_all(&worker)), Ok(Reply::Changed { changed: 3 }));
        world
    }

    fn are_releasing(&self) -> [bool; 3] {
        [0, 1, 2].map(|index| {
            self.state.partition(&of(index)).unwrap().state == PartitionState::Releasing
        })
    }
}

#[test]
fn no_partition_is_assigned_until_all_have_what_they_need_of_the_pool() {
    let (mut world, worker) = World::with_pool(13, true);
    world.apply_network([0, 1, 1]);
    world.require();
    let (first, allocation) = world.required(&of(1));
    assert_eq!(allocation.amount, resources([("licence", 1)]), "the CPU comes from the worker");

    world.run(&Command::GrantAllocations { ids: vec![first] });
    assert_eq!(world.awaited(&of(0)), Some(Awaited::Sibling(of(2))));
    assert_eq!(world.attempt(&assign_all(&worker)), NOTHING);

    world.distribute();
    assert_eq!(world.attempt(&assign_all(&worker)), Ok(Reply::Changed { changed: 3 }));
    assert_eq!([0, 1, 2].map(|index| world.units(&of(index))), ["", "licence=l1", "licence=l2"]);
}

#[test]
fn the_preemption_of_one_grant_takes_back_the_whole_network() {
    let mut world = World::running(true);
    world.release(&of(2));
    assert_eq!(world.attempt(&world.preemption(&of(1))), Ok(Reply::Changed { changed: 2 }));

    assert_eq!(world.are_releasing(), [true, true, false]);
    assert_eq!(
        [1, 2].map(|index| world.required(&of(index)).1.state.as_str()),
        ["revoking", "waiting"]
    );
}

#[test]
fn a_change_of_a_running_network_resizes_its_grants_or_stops_the_partition_in_one_revision() {
    let mut world = World::running(false);
    for licences in [[0, 1, 2], [0, 2, 1]] {
        world.apply_network(licences);
        assert_eq!(world.are_releasing(), [false; 3]);
        assert_eq!(world.required(&of(1)).1.amount.get(&name("licence")), licences[1]);
    }

    world.apply_network([1, 2, 2]);
    assert_eq!(world.are_releasing(), [true, false, true]);
}

#[test]
fn the_named_units_of_an_owner_do_not_change_but_an_amount_does() {
    let mut counted = World::running(false);
    counted.run(&scale(2));
    assert_eq!(counted.required(&of(1)).1.amount, resources([("licence", 2)]));

    let mut named = World::running(true);
    assert_eq!(named.refusal(&scale(2)), Reason::CapacityExceeded);
    named.apply_network([0, 2, 1]);
    assert_eq!(named.are_releasing(), [false, true, false]);
    assert_eq!(named.units(&of(1)), "licence=l1");
}

#[test]
fn a_network_goes_on_waiting_for_a_resource_that_its_pool_has_run_out_of() {
    let (mut world, worker) = World::with_pool(13, false);
    world.apply_network([0, 1, 1]);
    world.require();

    world.run(&set_pool(|pool| pool.capacity = [(name("licence"), 0)].into()));
    world.distribute();
    assert_eq!(world.attempt(&assign_all(&worker)), NOTHING);
}

#[test]
fn an_upgrade_tells_owners_their_units_and_stops_those_without_a_grant() {
    let (mut world, worker) = World::with_pool(12, true);
    world.run(&world.network("t", [1, 1, 1], &Resources::default()));
    world.run(&assign_all(&worker));
    world.require();
    let ids = [0, 1].map(|index| world.required(&of(index)).0).into();
    world.run(&Command::GrantAllocations { ids });
    world.run(&world.preemption(&of(1)));
    assert_eq!(world.are_releasing(), [false; 3]);

    world.run(&Command::RaiseLevel { to: Level::NEWEST });
    world.distribute();
    assert_eq!(world.units(&of(0)), "licence=l1");
    assert_eq!(world.are_releasing(), [false, true, true]);
    assert_eq!(world.required(&of(2)).1.state.as_str(), "waiting", "its owner must go first");
}

#[test]
fn after_an_upgrade_a_network_asks_its_pool_only_for_what_that_has() {
    let (mut world, worker) = World::with_pool(12, true);
    world.run(&world.network("t", [1, 1, 1], &resources([("cpu_millis", 100), ("disk", 1)])));
    world.distribute();

    world.run(&Command::RaiseLevel { to: Level::NEWEST });
    world.distribute();
    assert_eq!(world.attempt(&assign_all(&worker)), Ok(Reply::Changed { changed: 3 }));
}
