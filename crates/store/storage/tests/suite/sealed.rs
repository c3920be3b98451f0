//! The databases of the append-only log: what is not sealed is never relied on, and a purge frees the disk.

use std::{fs, sync::atomic::Ordering::Relaxed};

use openraft::storage::RaftLogStorage;
use quorate_storage::{Executor, Options, Vote};

use crate::{
    files::{change, copy, files, logs, remove},
    support::{Draw, LARGE_TERM, Store, id, sled_disk, small},
};

/// Nothing of the open database was synced, so a power cut may take any of its pages and files.
#[tokio::test(flavor = "multi_thread")]
async fn any_subset_of_the_unsynced_pages_may_be_lost() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = Store::open(sled_disk(dir.path())).unwrap();
    store.append(1, 1..50).await;
    store.storage.close().await;
    let sealed = logs(dir.path());
    let mut store = Store::open(sled_disk(dir.path())).unwrap();
    for first in (50..300).step_by(10) {
        store.append(LARGE_TERM, first..first + 10).await;
    }
    store.log.save_vote(&Vote::new(LARGE_TERM, 2)).await.unwrap();
    assert_eq!(store.storage.metrics().journal_full.load(Relaxed), 0, "nothing was sealed since");
    let open = logs(dir.path()).pop().filter(|open| !sealed.contains(open)).unwrap();
    let written = fs::metadata(dir.path().join(&open).join("db")).unwrap().len();
    assert!(written > 8 << 20, "{written} unsynced bytes are too few");

    let expected = (1..300).map(|index| (if index < 50 { 1 } else { LARGE_TERM }, index));
    let expected: Vec<_> = expected.collect();
    let rounds = if std::env::var_os("QUORATE_LONG").is_some() { 40 } else { 8 };
    for seed in 0..rounds {
        let (mut draw, after) = (Draw(seed), tempfile::tempdir().unwrap());
        copy(dir.path(), after.path());
        let (open, one_in) =
            (after.path().join(&open), [1, 2, 10, 300][usize::try_from(seed % 4).unwrap()]);
        for file in files(&open) {
            if draw.below(6) == 0 {
                remove(&open.join(file));
                continue;
            }
            change(open.join(file), |bytes| {
                let lost = bytes.chunks_mut(4096).filter(|_| draw.below(one_in) == 0);
                lost.for_each(|page| page.fill(0));
            });
        }
        let mut survivor = Store::open(sled_disk(after.path())).unwrap();
        survivor.expect(&expected).await;
        assert_eq!(survivor.vote().await, Some(Vote::new(LARGE_TERM, 2)));
        survivor.storage.close().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn databases_hold_little_more_than_their_entries_and_go_with_a_purge() {
    let dir = tempfile::tempdir().unwrap();
    let options = Options { journal_bytes: 128 << 10, ..small() };
    let open = || Store::open_with(sled_disk(dir.path()), options.clone(), Executor::Threads);
    let mut store = open().unwrap();
    for first in (1..301).step_by(10) {
        store.append(LARGE_TERM, first..first + 10).await;
    }
    let all: Vec<_> = (1..301).map(|index| (LARGE_TERM, index)).collect();
    store.expect(&all).await;
    let entry_bytes = store.storage.metrics().entry_bytes.load(Relaxed);
    store.storage.close().await;
    let before = logs(dir.path());
    let size = |log: &String| fs::metadata(dir.path().join(log).join("db")).unwrap().len();
    let stored: u64 = before.iter().map(size).sum();
    assert!(before.len() >= 3 && stored < entry_bytes * 3 / 2, "{stored} bytes for {entry_bytes}");

    let mut store = open().unwrap();
    store.apply(1..301).await;
    store.checkpoint().await;
    store.log.purge(id(LARGE_TERM, 290)).await.unwrap();
    store.expect(&all[290..]).await;
    store.storage.close().await;
    assert_eq!(logs(dir.path()), before[before.len() - 1..]);
    open().unwrap().expect(&all[290..]).await;
}
