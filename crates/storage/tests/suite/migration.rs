//! From the in-place layout of the released versions to the append-only one.

use std::sync::Arc;

use openraft::storage::RaftLogStorage;
use quorate_storage::{Disk, Executor, MemoryDisk, OpenError, Vote};

use crate::{
    files::{logs, names},
    model::{Event, Model, Op, work},
    support::{Draw, RAISE, Released, Store, id, sled_disk, small},
};

/// Fills a disk in the in-place layout. Its checkpoint covers `applied` entries, and 20 more follow.
pub(crate) async fn released(disk: Arc<dyn Disk>, executor: Executor, applied: u64) -> Model {
    let mut store = Store::open_with(Arc::new(Released(disk)), small(), executor).unwrap();
    store.append(1, 1..applied + 21).await;
    store.apply(1..applied + 1).await;
    store.checkpoint().await;
    store.log.purge(id(1, applied / 2)).await.unwrap();
    store.log.save_vote(&Vote::new(1, 1)).await.unwrap();
    let mut model = Model::default();
    let done = [
        Op::Append { term: 1, first: 1, count: applied + 20 },
        Op::Checkpoint { index: applied },
        Op::Purge { upto: applied / 2 },
        Op::Vote { term: 1 },
    ];
    done.into_iter().for_each(|op| model.tell(Event::Submitted(op)));
    model.tell(Event::Acknowledged(4));
    store.storage.close().await;
    model.begin_life();
    model
}

/// One more entry, a checkpoint of everything, and a purge: all that the migration waits for.
async fn move_on(store: &mut Store) {
    let last = store.log.get_log_state().await.unwrap().last_log_id.unwrap();
    let (term, next) = (last.committed_leader_id().term, last.index() + 1);
    store.append(term, next..next + 1).await;
    store.apply(store.published.load().index.0 + 1..next + 1).await;
    store.checkpoint().await;
    store.log.purge(id(term, next)).await.unwrap();
    store.storage.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn going_back_works_until_the_level_is_raised() {
    let dir = tempfile::tempdir().unwrap();
    let old = || Store::open(Arc::new(Released(sled_disk(dir.path()))));
    released(sled_disk(dir.path()), Executor::Threads, RAISE - 30).await;
    move_on(&mut Store::open(sled_disk(dir.path())).unwrap()).await;
    let mut back = old().unwrap();
    assert_eq!(back.published.load().index.0, RAISE - 9);
    back.append(1, RAISE - 8..RAISE).await;
    back.storage.close().await;

    move_on(&mut Store::open(sled_disk(dir.path())).unwrap()).await;
    assert!(matches!(old(), Err(OpenError::Format(_))));
    let left = names(dir.path());
    assert!(logs(dir.path()).is_empty() && !left.contains(&"state".into()), "{left:?}");
    assert_eq!(Store::open(sled_disk(dir.path())).unwrap().published.load().index.0, RAISE);
}

#[tokio::test]
async fn the_power_may_fail_at_every_write_of_the_migration() {
    for writes in 0.. {
        let disk = MemoryDisk::new();
        let open = || Store::open_with(Arc::new(disk.clone()), small(), Executor::Tasks);
        let mut model = released(Arc::new(disk.clone()), Executor::Tasks, RAISE).await;
        disk.fail_after(writes);
        if let Ok(mut store) = open() {
            let _ = work(&mut store, &mut Draw(SEED), 1_000, &mut |event| model.tell(event)).await;
        }
        disk.crash(writes);
        let was_done = !disk.exists("state").unwrap();
        let mut store = open().unwrap_or_else(|error| panic!("after {writes} writes: {error}"));
        model.check(&mut store).await;
        move_on(&mut store).await;
        assert!(!disk.exists("state").unwrap() && !disk.exists("log").unwrap(), "{writes} writes");
        if was_done {
            assert!(writes > 10, "only {writes} writes");
            break;
        }
        assert!(writes < 400, "this workload makes no checkpoint");
    }
}

/// Of a workload that makes a checkpoint soon.
pub(crate) const SEED: u64 = 3382;
