//! A start converts the layouts of older releases, at any feature level and whenever it is interrupted.

use std::{fs, path::Path, process::Command, sync::Arc};

use openraft::storage::RaftLogStorage;
use quorate_core::Level;
use quorate_storage::{Disk, Executor, MemoryDisk, OpenError, Vote, disk::Slot, internal};

use crate::{
    files::{files, hashes, logs, names},
    model::{Event, Model, Op},
    old_layouts::{OLD_LAYOUTS, OldLayout, rewrite},
    support::{RAISE, Store, id, sled_disk, small},
};

/// Fills a disk. Its checkpoint covers `applied` entries, if any, and 20 more follow.
async fn fill(disk: Arc<dyn Disk>, executor: Executor, applied: u64) -> (Store, Model) {
    let mut store = Store::open_with(disk, small(), executor).unwrap();
    let mut done = vec![Op::Append { term: 1, first: 1, count: applied + 20 }];
    store.append(1, 1..applied + 11).await;
    if applied > 0 {
        store.apply(1..applied + 1).await;
        store.checkpoint().await;
        store.log.purge(id(1, applied / 2)).await.unwrap();
        done.extend([Op::Checkpoint { index: applied }, Op::Purge { upto: applied / 2 }]);
    }
    // Unless the store is closed, only the journal has the rest.
    store.log.save_vote(&Vote::new(1, 1)).await.unwrap();
    store.log.save_committed(Some(id(1, applied + 5))).await.unwrap();
    store.append(1, applied + 11..applied + 21).await;
    done.push(Op::Vote { term: 1 });

    let mut model = Model::default();
    done.iter().for_each(|op| model.tell(Event::Submitted(*op)));
    model.tell(Event::Acknowledged(done.len() as u64));
    model.begin_life();
    (store, model)
}

/// Fills a directory in an old layout, as [`fill`] does.
pub(crate) async fn old_directory(dir: &Path, layout: OldLayout, applied: u64) -> Model {
    let (store, model) = fill(sled_disk(dir), Executor::Threads, applied).await;
    store.storage.close().await;
    rewrite(sled_disk(dir), Executor::Threads, layout).await;
    model
}

/// One more entry, a checkpoint of everything, and a purge.
async fn move_on(store: &mut Store) {
    let last = store.log.get_log_state().await.unwrap().last_log_id.unwrap();
    let term = last.committed_leader_id().term;
    let next = last.index() + 1;
    store.append(term, next..next + 1).await;
    store.apply(store.published.load().index.0 + 1..next + 1).await;
    store.checkpoint().await;
    store.log.purge(id(term, next)).await.unwrap();
    store.storage.close().await;
}

/// The format versions of the two slots. Release 0.1 refuses a directory in which one is not 2.
fn versions(disk: &dyn Disk) -> [u8; 2] {
    [Slot::A, Slot::B].map(|slot| disk.read_slot(slot).unwrap().unwrap()[0])
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_converts_at_any_level_and_never_opens_the_old_log() {
    for (layout, applied, level) in
        [(OldLayout::InPlace, 40, Level::OLDEST), (OldLayout::LogConverted, RAISE, Level::NEWEST)]
    {
        let dir = tempfile::tempdir().unwrap();
        let mut model = old_directory(dir.path(), layout, applied).await;
        let old_log = dir.path().join(logs(dir.path()).remove(0));
        let before = hashes(&old_log);

        let mut store = Store::open(sled_disk(dir.path())).unwrap();
        assert_eq!(versions(&*sled_disk(dir.path())), [3, 3]);
        assert!(!names(dir.path()).contains(&"state".into()));
        assert_eq!(store.published.load().state.level(), level);
        model.check(&mut store).await;
        assert_eq!(hashes(&old_log), before);

        move_on(&mut store).await;
        assert_eq!(logs(dir.path()), [""; 0]);
        let store = Store::open(sled_disk(dir.path())).unwrap();
        assert_eq!(store.published.load().index.0, applied + 21);
    }
}

/// Cuts the power in a start after `first` writes, and in the next after `second`. Returns whether
/// each of them was complete by then.
async fn interrupt(case: Case, first: u64, second: u64) -> [bool; 2] {
    let context = format!("{case:?}, after {first} and {second} writes");
    let disk = MemoryDisk::new();
    let open = || Store::open_with(Arc::new(disk.clone()), small(), Executor::Tasks);
    let (store, mut model) = fill(Arc::new(disk.clone()), Executor::Tasks, case.applied).await;
    if case.is_closed {
        store.storage.close().await;
    }
    disk.crash(first);
    rewrite(Arc::new(disk.clone()), Executor::Tasks, case.layout).await;
    let old = || ["log", "state"].map(|it| disk.open(it).unwrap().scan(&[0], &[255], usize::MAX));
    let before = (case.layout == OldLayout::InPlace).then(|| old().map(Result::unwrap));

    let is_complete = [first, second].map(|writes| {
        disk.fail_after(writes);
        let opened = open().map(drop);
        assert!(matches!(opened, Ok(()) | Err(OpenError::Io(_))), "{context}: {opened:?}");
        disk.crash(first + second);
        if versions(&disk).contains(&2) {
            assert!(Some(old().map(Result::unwrap)) == before, "{context}: the old data changed");
        }
        opened.is_ok()
    });

    let mut store = open().unwrap_or_else(|error| panic!("{context}: {error}"));
    assert_eq!(versions(&disk), [3, 3], "{context}");
    assert!(!disk.exists("state").unwrap(), "{context}");
    let committed = store.log.read_committed().await.unwrap();
    assert_eq!(committed, Some(id(1, case.applied + 5)), "{context}");
    model.check(&mut store).await;
    move_on(&mut store).await;
    assert_eq!(open().unwrap().published.load().index.0, case.applied + 21, "{context}");
    is_complete
}

#[derive(Debug, Clone, Copy)]
struct Case {
    layout: OldLayout,
    applied: u64,
    /// Whether the older release was stopped, and not killed.
    is_closed: bool,
}

#[tokio::test]
#[ignore = "slow"]
async fn the_power_may_fail_at_every_write_of_a_conversion_and_of_its_retry() {
    for layout in OLD_LAYOUTS {
        for (applied, is_closed) in [(0, false), (0, true), (6, false), (6, true), (60, false)] {
            let case = Case { layout, applied, is_closed };
            let mut first = 0;
            while !interrupt(case, first, u64::MAX / 2).await[0] {
                // With few entries, try every write of the second start too.
                let mut second = 0;
                while applied == 6 && !interrupt(case, first, second).await[1] {
                    second += 1;
                }
                first += 1;
            }
            assert!(first > 2, "{case:?}: only {first} writes");
        }
    }
}

/// A broken link in the place of the folder makes every checkpoint file fail, as on a full disk.
#[tokio::test(flavor = "multi_thread")]
async fn a_conversion_that_cannot_write_its_files_leaves_the_old_layout() {
    let dir = tempfile::tempdir().unwrap();
    let mut model = old_directory(dir.path(), OldLayout::InPlace, 60).await;
    let blocker = dir.path().join("checkpoints");
    std::os::unix::fs::symlink("nowhere/checkpoints", &blocker).unwrap();
    let data = || {
        let files = ["durability", "journal"].map(|name| fs::read(dir.path().join(name)).unwrap());
        (files, ["log", "state"].map(|name| hashes(&dir.path().join(name))))
    };
    let before = data();

    assert!(matches!(Store::open(sled_disk(dir.path())), Err(OpenError::Io(_))));
    assert!(data() == before);

    fs::remove_file(blocker).unwrap();
    model.check(&mut Store::open(sled_disk(dir.path())).unwrap()).await;
}

/// The directories that release 0.1.0 itself wrote.
#[tokio::test(flavor = "multi_thread")]
async fn recorded_directories_hold_the_same_before_and_after_their_conversion() {
    if quorate_skip::missing_programs(&["gzip"]) {
        return;
    }
    let recorded = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../tests/data/released");
    for name in ["380bb4d/data", "0006497/data", "0006497/job-data"] {
        let dir = tempfile::tempdir().unwrap();
        crate::files::copy(&recorded.join(name), dir.path());
        let mut gzip = Command::new("gzip");
        gzip.arg("-d").args(files(dir.path())).current_dir(dir.path());
        assert!(gzip.status().unwrap().success());
        assert_eq!(versions(&*sled_disk(dir.path())), [2, 2], "{name}");

        let old = internal::read_contents(dir.path()).await.unwrap().unwrap();
        assert_eq!(versions(&*sled_disk(dir.path())), [3, 3], "{name}");
        assert!(!names(dir.path()).contains(&"state".into()), "{name}");
        let new = internal::read_contents(dir.path()).await.unwrap().unwrap();
        assert!(old.state.level() < Level::new(8) && old.state.revision().0 > 10, "{name}");
        assert_eq!((new.last, new.state.hash()), (old.last, old.state.hash()), "{name}");
    }
}
