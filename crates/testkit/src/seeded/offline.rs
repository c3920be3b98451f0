//! `snapshot restore`, `recover` and `choose` on a simulated machine, with the checks of the real commands.

use std::sync::Arc;

use quorate_core::{
    ClusterId, Identity, MemberId, State,
    internal::restore::{RestoreNumbers, wait_for_epoch},
};
use quorate_replica::{
    clock::Clock as _,
    restore::internal::{self as restore, Options, Prober, read_disk, write_simulated},
};
use quorate_storage::{Executor, MemberAddress, MemoryDisk};

use super::{
    transport::address,
    world::{MACHINES, World, draw},
};

/// What a new cluster is made from.
pub(super) enum Source {
    /// The machine's disk.
    Survivor,
    Backup(Box<State>),
}

/// Makes a stopped machine the only member of a new cluster, or returns the command's refusal.
pub(super) async fn replace(
    world: &mut World,
    machine: u64,
    source: Source,
    is_forced: bool,
) -> Result<ClusterId, String> {
    let (old, transport) = world.offline(machine);
    let seeds = world.config(machine).seeds.clone().unwrap().addresses;
    let (prober, mut options) = (Prober::new(Arc::new(transport), seeds), Options::default());
    options.is_forced = is_forced;
    let former;
    let (id, checked) = match source {
        Source::Backup(state) => {
            former = State::clone(&state);
            let backup = (*state, "shop".to_owned());
            (MemberId(1), restore::Source::of_backup(backup, None, &prober, options).await)
        }
        Source::Survivor => {
            let contents =
                read_disk(Arc::new(old.clone()), Executor::Tasks).await.unwrap().unwrap();
            former = contents.state.clone();
            let checked = restore::Source::of_survivor((&contents, &old), &prober, options).await;
            (contents.identity.member_id, checked)
        }
    };
    let source = checked.map_err(|refusal| refusal.reason)?;
    let restore_epoch = RestoreNumbers::after(&former, world.clock.unix_ms()).restore_epoch;
    tokio::time::sleep(wait_for_epoch(restore_epoch, world.clock.unix_ms())).await;
    let identity = Identity { cluster_id: ClusterId(draw() >> 11), restore_epoch };
    let address = MemberAddress { peer: address(machine), client: String::new() };
    let disk = MemoryDisk::new();
    write_simulated(source, identity, (id, address), Arc::new(disk.clone())).await.unwrap();
    world.replace_disk(machine, disk);
    Ok(identity.cluster_id)
}

/// Chooses the cluster of a running machine, from a machine that runs no coordinator.
pub(super) async fn choose(
    world: &mut World,
    machine: u64,
    silent: restore::SilentRival,
) -> Result<(), String> {
    let cluster = world.coordinator(machine).unwrap().cluster_id();
    let (_, transport) = world.offline(MACHINES);
    let seeds = world.config(machine).seeds.clone().unwrap().addresses;
    let prober = Prober::new(Arc::new(transport), seeds).with_addresses(vec![address(machine)]);
    restore::choose(&prober, cluster, silent).await.map(drop).map_err(|refusal| refusal.reason)
}
