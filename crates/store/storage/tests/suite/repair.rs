//! Files that become unreadable while a member runs are rewritten from its state in memory.

use std::{fs, path::Path};

use openraft::{
    EntryPayload,
    storage::{RaftLogReader, RaftLogStorage},
};
use quorate_storage::{Entry, internal::read_errors};

use crate::{
    checkpoint::blocks,
    support::{Store, id, put, sled_disk},
};

/// Entries 1 to 1,000 write each key about once. Keys 7, 107 and so on have large values.
async fn filled(dir: &Path) -> Store {
    let mut store = Store::open(sled_disk(dir)).unwrap();
    store.append(1, 1..1_001).await;
    store.apply(1..1_001).await;
    store.checkpoint().await;
    store
}

/// Overwrites every file in `dir` and below.
fn corrupt(dir: &Path) {
    for path in fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            corrupt(&path);
        } else {
            fs::write(&path, vec![0x55; fs::read(&path).unwrap().len()]).unwrap();
        }
    }
}

fn truncate(dir: &Path, extension: &str) {
    let paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    for path in paths.filter(|path| path.extension().is_some_and(|it| it == extension)) {
        fs::write(path, []).unwrap();
    }
}

async fn restart(store: Store, dir: &Path) -> Store {
    let hash = store.published.load().state.hash();
    assert_eq!(*store.storage.fatal().borrow(), None);
    store.storage.close().await;
    drop(store);

    let store = Store::open(sled_disk(dir)).unwrap();
    assert_eq!(store.published.load().state.hash(), hash);
    store
}

#[tokio::test(flavor = "multi_thread")]
async fn a_checkpoint_that_cannot_be_sent_is_replaced_without_a_new_entry() {
    let faults: [fn(&Path); 4] = [
        corrupt,
        |dir| truncate(dir, "blocks"),
        |dir| truncate(dir, "manifest"),
        |dir| fs::remove_dir_all(dir).unwrap(),
    ];
    for fault in faults {
        let dir = tempfile::tempdir().unwrap();
        let mut store = filled(dir.path()).await;
        fault(&dir.path().join("checkpoints"));
        store.checkpoints.current().unwrap().unwrap().blocks_from(1).await.unwrap_err();
        assert!(store.checkpoints.is_wanted(&store.published.load()));

        blocks(&store.checkpoint().await.snapshot).await;
        assert!(!store.checkpoints.is_wanted(&store.published.load()));
        restart(store, dir.path()).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_checkpoint_that_cannot_be_repacked_is_replaced() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = filled(dir.path()).await;
    corrupt(&dir.path().join("checkpoints"));

    // Without its large values, the checkpoint uses little of each file.
    let shrink = |n: u64| Entry {
        log_id: id(1, 1_001 + n),
        payload: EntryPayload::Normal(put(format!("key-{:05}", 100 * n + 7), Vec::new())),
    };
    store.submit((0..10).map(shrink).collect()).await.unwrap().await.unwrap();
    store.apply(1_001..1_011).await;
    store.checkpoint().await;
    assert!(read_errors(&store.checkpoints).last().is_some(), "no file was repacked");
    restart(store, dir.path()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_that_cannot_be_sent_is_purged() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = restart(filled(dir.path()).await, dir.path()).await;
    store.append(1, 1_001..1_010).await;
    store.apply(1_001..1_010).await;
    // The oldest database of the log, which the restart has sealed.
    let entries = fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap());
    let logs = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with("log"));
    corrupt(&logs.map(|entry| entry.path()).min().unwrap());

    let sent = store.log.get_log_reader().await.limited_get_log_entries(1, 10).await;
    assert_eq!(sent.unwrap(), []);
    assert_eq!(read_errors(&store.checkpoints).log_upto(), Some(1_009));
    assert!(store.checkpoints.is_wanted(&store.published.load()));

    store.checkpoint().await;
    store.log.purge(id(1, 1_009)).await.unwrap();
    restart(store, dir.path()).await;
}
