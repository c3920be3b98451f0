//! Checkpoints move from the `state` database to files once the level allows it, whenever the power fails.

use std::sync::Arc;

use openraft::storage::{RaftSnapshotBuilder, RaftStateMachine};
use quorate_core::{Batch, Command, Level};
use quorate_storage::{Disk, Entry, Executor, MemoryDisk, Proposal};

use crate::{
    checkpoint::{blocks, files, memory, transfer},
    support::{Released, Store, id, small},
};

fn open(disk: impl Disk + 'static) -> Store {
    Store::open_with(Arc::new(disk), small(), Executor::Tasks).unwrap()
}

/// A disk in the released layout with a checkpoint of entry 19 and a log up to entry 29.
async fn released() -> (MemoryDisk, Store) {
    let disk = MemoryDisk::new();
    let mut store = open(Released(Arc::new(disk.clone())));
    store.append(1, 1..30).await;
    store.apply(1..20).await;
    store.checkpoint().await;
    store.storage.close().await;
    let mut store = open(disk.clone());
    store.apply(20..30).await;
    (disk, store)
}

async fn raise_level(store: &mut Store) {
    let requests = vec![Command::RaiseLevel { to: Level::NEWEST }.into()];
    let payload =
        openraft::EntryPayload::Normal(Proposal::new(&Batch { time_ms: 1_000, requests }));
    store.submit(vec![Entry { log_id: id(1, 30), payload }]).await.unwrap().await.unwrap();
    store.apply(30..31).await;
}

fn is_wanted(store: &Store) -> bool {
    store.checkpoints.is_wanted(&store.published.load())
}

#[tokio::test]
async fn below_the_level_checkpoints_stay_readable_for_a_released_version() {
    let (disk, mut store) = released().await;
    assert!(!is_wanted(&store));
    store.checkpoint().await;
    store.storage.close().await;
    assert_eq!(files(&disk), [0; 0]);
    let manifests = disk.open("state").unwrap().scan(b"m", b"n", usize::MAX).unwrap();
    assert_eq!(manifests.len(), 1);
    assert_eq!(open(Released(Arc::new(disk))).published.load().index.0, 29);
}

#[tokio::test]
async fn a_disk_without_a_directory_keeps_its_database_at_any_level() {
    let disk = MemoryDisk::new();
    let mut store = open(Released(Arc::new(disk.clone())));
    store.append(1, 1..30).await;
    store.apply(1..30).await;
    raise_level(&mut store).await;
    assert!(!is_wanted(&store));
    store.checkpoint().await;
    store.storage.close().await;
    assert_eq!(open(Released(Arc::new(disk))).published.load().index.0, 30);
}

#[tokio::test]
async fn the_migration_survives_a_power_cut_at_every_write() {
    for writes in 0.. {
        let (disk, mut store) = released().await;
        raise_level(&mut store).await;
        let hash = store.published.load().state.hash();
        assert!(is_wanted(&store));
        disk.fail_after(writes);
        let is_built = store.machine.get_snapshot_builder().await.build_snapshot().await.is_ok();
        disk.crash(writes);
        let mut store = open(disk.clone());
        let is_migrated = store.published.load().index.0 == 30;
        assert!(is_migrated || !is_built, "{writes} writes");
        assert_eq!(disk.exists("state").unwrap(), !is_migrated, "{writes} writes");
        assert_eq!(files(&disk).is_empty(), !is_migrated, "{writes} writes");
        if !is_migrated {
            store.apply(20..31).await;
            assert!(is_wanted(&store));
            store.checkpoint().await;
        }
        assert!(!is_wanted(&store) && !disk.exists("state").unwrap());
        store.storage.close().await;
        assert_eq!(open(disk).published.load().state.hash(), hash);
        if is_built {
            assert!(writes > 3, "{writes} writes");
            return;
        }
    }
}

#[tokio::test]
async fn an_install_migrates_and_the_database_stays_while_a_transfer_reads_it() {
    let (_, mut leader) = memory();
    leader.append(1, 1..30).await;
    leader.apply(1..30).await;
    raise_level(&mut leader).await;
    let (disk, mut store) = released().await;
    let held = store.checkpoints.current().unwrap().unwrap();
    let before = blocks(&held).await;
    transfer(&leader.checkpoint().await, &mut store).await.unwrap();
    assert_eq!(blocks(&held).await, before);
    drop(held);
    store.checkpoints.remove_garbage().await;
    assert!(!disk.exists("state").unwrap());
    disk.crash(1);
    assert_eq!(open(disk).published.load().index.0, 30);
}
