//! Generated fleets whose workers are killed at random, with poison partitions, failing loads and bad releases.
//!
//! The oracle checks that no healthy partition waits. `QUORATE_SEEDS=FROM..TO` selects the seeds.

use quorate_core::{PartitionId, fixtures::name};

use super::{
    Random,
    crashes::supervise,
    for_each_seed,
    policies::{fleet, holds, names},
    world::{TICK_MS, World},
};

const STORY_MS: u64 = 360_000;
const RESTARTS_MS: [u64; 5] = [0, 500, 1_000, 2_500, 5_000];

fn tell(seed: u64) {
    let mut random = Random(seed);
    let (workers, partitions) = (random.of(&[3, 5, 12]), random.of(&[12, 40]));
    let (interval_ms, grace_ms) =
        (random.of(&[10_000, 30_000, 60_000]), random.of(&[None, None, Some(15_000)]));
    let supervisor = (random.below(2) == 0, random.below(2) == 0);
    let mut world = fleet(workers, partitions, |it| it.restart_grace_ms = grace_ms);
    supervise(&mut world, supervisor);
    let ids: Vec<PartitionId> = world.owners().into_keys().collect();
    world.poison.extend((0..random.of(&[0, 0, 0, 1, 1, 2])).map(|_| random.of(&ids)));
    world.unloadable.extend((0..random.of(&[0, 0, 1, 3])).map(|_| random.of(&ids)));
    world.poison_ms = random.of(&[0, 0, 2_000, 15_000]);
    let (loads_ms, bad_percent) = (random.of(&[0, 1_000]), random.of(&[0, 0, 30]));
    world.agents.values_mut().for_each(|it| it.loads_ms = Some(loads_ms));
    println!(
        "seed {seed}: {workers} workers, {partitions} partitions, every {interval_ms} ms, grace {grace_ms:?}, \
         reported and renamed {supervisor:?}, {} poison after {} ms, {} unloadable, {bad_percent}% bad",
        world.poison.len(),
        world.poison_ms,
        world.unloadable.len()
    );
    for _ in 0..STORY_MS / interval_ms {
        let victim = random.of(&names(&world));
        world.restart_ms = random.of(&RESTARTS_MS);
        world.agents.get_mut(&victim).unwrap().cannot_load = random.below(100) < bad_percent;
        match random.below(10) {
            0 => world.announce_stop(&victim, Some(world.restart_ms)),
            _ => world.kill(&victim, Some(world.restart_ms)),
        }
        if random.below(20) == 0 {
            world.change_leader();
        }
        world.run(interval_ms - 2 * TICK_MS + random.below(5) as u64 * TICK_MS);
    }
    heal(&mut world);
}

fn heal(world: &mut World) {
    world.poison.clear();
    world.unloadable.clear();
    world.agents.values_mut().for_each(|it| it.cannot_load = false);
    world.run(180_000);
    // The balancer may have just moved a partition. Its load ends now.
    world.agents.values_mut().for_each(|it| it.loads_ms = Some(0));
    world.work(super::host::Work::Load);
    let holds = holds(world);
    assert_eq!((world.unserved(), holds.crash_loops.len(), holds.probation.len()), (0, 0, 0));
    assert!(!holds.crashing.contains(&name("n")));
}

#[test]
#[ignore = "slow"]
fn no_healthy_partition_waits_while_workers_are_killed() {
    for_each_seed((0..12).chain([83, 170]), tell);
}
