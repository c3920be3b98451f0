//! Checkpoints: incremental ones equal full ones, transfers are pinned, damage is refused, garbage is bounded.

use std::sync::Arc;

use bytes::Bytes;
use openraft::storage::{RaftLogStorage, RaftSnapshotBuilder, RaftStateMachine};
use quorate_core::{
    Batch, Call, Command, Key, KeyRange, Kind, Level, Name, Operation, Record, Request, Serial,
    State, Transaction,
};
use quorate_storage::{
    Checkpoint, CheckpointError, Disk, Entry, Executor, MemoryDisk, Options, Proposal, Snapshot,
};

use crate::support::{Draw, Store, entry, id, put, sled_disk, small};

pub(crate) fn memory() -> (MemoryDisk, Store) {
    let disk = MemoryDisk::new();
    let store = Store::open(Arc::new(disk.clone())).unwrap();
    (disk, store)
}

pub(crate) async fn blocks(checkpoint: &Checkpoint) -> Vec<Bytes> {
    let mut blocks = Vec::new();
    for number in 0..checkpoint.blocks() {
        blocks.push(checkpoint.block(number).await.unwrap());
    }
    blocks
}

/// Sends a checkpoint to another store and installs it there.
pub(crate) async fn transfer(snapshot: &Snapshot, to: &mut Store) -> Result<(), CheckpointError> {
    let mut writer = to.checkpoints.receive();
    for block in blocks(&snapshot.snapshot).await {
        writer.push(block).await?;
    }
    let received = writer.finish().await?;
    assert_eq!(received.meta, snapshot.meta);
    to.machine.install_snapshot(&received.meta, received.snapshot).await.map_err(Into::into)
}

fn same(a: &State, b: &State) {
    assert_eq!(a.summary(), b.summary());
    assert!(a.records().eq(b.records()));
    assert!(a.history().from(a.history().oldest()).eq(b.history().from(b.history().oldest())));
}

/// A sync that failed may have lost what was written before, and the next one succeeds all the same:
/// the peer tries again, so the coordinator must stop.
#[tokio::test(flavor = "multi_thread")]
async fn a_disk_that_fails_while_a_checkpoint_comes_is_fatal() {
    let (_, mut leader) = memory();
    leader.append(1, 1..40).await;
    leader.apply(1..40).await;
    let snapshot = leader.checkpoint().await;
    for failing in 0.. {
        let (disk, follower) = memory();
        let mut writer = follower.checkpoints.receive();
        disk.fail_after(failing);
        let mut received = Ok(());
        for block in blocks(&snapshot.snapshot).await {
            received = writer.push(block).await;
            if received.is_err() {
                break;
            }
        }
        let received = match received {
            Ok(()) => writer.finish().await.map(drop),
            Err(error) => Err(error),
        };
        if received.is_ok() {
            assert!(failing >= 2, "{failing} writes");
            return;
        }
        assert!(matches!(received, Err(CheckpointError::Io(_))), "{failing}: {received:?}");
        let fatal = follower.storage.fatal().borrow().clone();
        let fatal =
            fatal.unwrap_or_else(|| panic!("after {failing} writes it goes on")).to_string();
        assert!(fatal.contains("receiving a checkpoint"), "{fatal}");
    }
}

/// The sizes of the checkpoint files.
pub(crate) fn files(disk: &MemoryDisk) -> Vec<u64> {
    let directory = disk.directory().unwrap();
    let read = |name| directory.read(&format!("checkpoints/{name}"), None).unwrap().unwrap();
    directory.list("checkpoints").unwrap().into_iter().map(|name| read(name).len() as u64).collect()
}

fn logged(index: u64, proposal: Proposal) -> Entry {
    Entry { log_id: id(1, index), payload: openraft::EntryPayload::Normal(proposal) }
}

#[tokio::test(flavor = "multi_thread")]
async fn incremental_checkpoints_equal_full_ones() {
    let (disk, mut store) = memory();
    let mut draw = Draw(11);
    let mut next = 1;
    for round in 0..25 {
        let count = 1 + draw.below(if round % 5 == 0 { 200 } else { 12 });
        store.append(1, next..next + count).await;
        store.apply(next..next + count).await;
        next += count;
        let snapshot = store.checkpoint().await;
        assert_eq!(snapshot.meta.last_log_id, Some(id(1, next - 1)));
        let (_, mut full) = memory();
        transfer(&snapshot, &mut full).await.unwrap();
        same(&full.published.load().state, &store.published.load().state);
        assert_eq!(full.published.load().installs, 1);
        assert_eq!(full.published.load().index.0, next - 1);
    }
    let metrics = store.storage.metrics();
    let relaxed = std::sync::atomic::Ordering::Relaxed;
    let (written, whole) = (
        metrics.checkpoint_bytes_written.load(relaxed),
        metrics.checkpoint_bytes.load(relaxed) * 25,
    );
    println!("{written} bytes written for 25 checkpoints, {whole} if all were full");
    assert!(written < whole / 2, "{written} of {whole} bytes were written");
    let sizes = blocks(&store.checkpoint().await.snapshot).await;
    let small_blocks = sizes[1..].iter().filter(|block| block.len() < 256).count();
    assert!(small_blocks <= sizes.len() / 4, "{small_blocks} of {} are small", sizes.len());

    let hash = store.published.load().state.hash();
    store.storage.close().await;
    let store = Store::open(Arc::new(disk)).unwrap();
    assert_eq!(store.published.load().state.hash(), hash);
    assert_eq!(store.published.load().installs, 0);
}

/// Deletions leave no newer record behind, and replies are kept and forgotten without a revision.
#[tokio::test(flavor = "multi_thread")]
async fn deletions_and_replies_reach_the_next_checkpoint() {
    let (_, mut store) = memory();
    let key = |number: u64| format!("key-{number:03}");
    store.apply_entries((1..100).map(|n| logged(n, put(key(n), vec![1; 100]))).collect()).await;
    let batch =
        |request: Request| Proposal::new(&Batch { time_ms: 1_000, requests: vec![request] });
    let open = Command::OpenSession { ttl_ms: 10_000, label: "test".into() };
    store.apply_entries(vec![logged(100, batch(open.into()))]).await;
    let (session, _) = store.published.load().state.sessions_after(None).next().unwrap();
    store.checkpoint().await;
    for serial in 1..30 {
        // Two of three delete what is gone already, and take no revision.
        let range = KeyRange::Single(Key::entry(key(1 + serial / 3 * 10)));
        let success = vec![Operation::Delete { range, return_previous: false }];
        let delete = Command::Transaction(Transaction { success, ..Transaction::default() });
        let call = Call {
            session,
            serial: Serial(serial),
            acknowledged: Serial(serial - 1),
            digest: serial,
        };
        let request = Request { call: Some(call), ..delete.into() };
        store.apply_entries(vec![logged(100 + serial, batch(request))]).await;
        let (_, mut other) = memory();
        transfer(&store.checkpoint().await, &mut other).await.unwrap();
        same(&other.published.load().state, &store.published.load().state);
        assert!(other.published.load().state.kept_reply(&call).is_some());
    }
}

/// A gap changes an event in the middle of the history, whose block an earlier checkpoint has.
#[tokio::test(flavor = "multi_thread")]
async fn a_gap_in_the_history_reaches_the_next_checkpoint() {
    let (_, mut store) = memory();
    let at = |time_ms, command: Command| {
        Proposal::new(&Batch { time_ms, requests: vec![command.into()] })
    };
    let run =
        |it| Command::Transaction(Transaction { success: vec![it], ..Transaction::default() });
    let (key, record) =
        (Key::setting(&Name::new("history_bytes_max").unwrap()), Record::Setting("200000".into()));
    let limit = run(Operation::Put { key, record, return_previous: false });
    let range = KeyRange::Prefix(Kind::Entry, "a/".into());
    let mut proposals = vec![at(0, Command::RaiseLevel { to: Level::NEWEST }), at(0, limit)];
    proposals.extend((0..40).map(|number| put(format!("a/{number}"), vec![1; 4_000])));
    proposals.extend([
        at(0, run(Operation::Delete { range, return_previous: false })),
        put("b", vec![1]),
    ]);
    store.apply_entries((1..).zip(proposals).map(|(index, it)| logged(index, it)).collect()).await;
    for index in 45..48 {
        let (_, mut other) = memory();
        transfer(&store.checkpoint().await, &mut other).await.unwrap();
        same(&other.published.load().state, &store.published.load().state);
        // Time passes without a revision.
        store
            .apply_entries(vec![logged(
                index,
                at(60_000, Command::RaiseLevel { to: Level::NEWEST }),
            )])
            .await;
    }
    let state = &store.published.load().state;
    assert!(state.summary().oldest < state.history().oldest(), "there is no gap");
}

/// Archived events lose their keys, so the blocks that an earlier checkpoint has of them are outdated.
#[tokio::test(flavor = "multi_thread")]
async fn the_archive_reaches_each_checkpoint() {
    let (_, mut store) = memory();
    let propose =
        |command: Command| Proposal::new(&Batch { time_ms: 0, requests: vec![command.into()] });
    let setting = Key::setting(&Name::new("history_bytes_max").unwrap());
    store.apply_entries(vec![logged(1, propose(Command::RaiseLevel { to: Level::NEWEST }))]).await;
    for index in 2..400 {
        let limit = Record::Setting((200_000 + index).to_string().into());
        let proposal = match index % 2 {
            0 => propose(quorate_core::fixtures::put(setting.clone(), limit)),
            _ => put("k", vec![1; 4_000]),
        };
        store.apply_entries(vec![logged(index, proposal)]).await;
        if index % 17 == 0 {
            let (_, mut other) = memory();
            transfer(&store.checkpoint().await, &mut other).await.unwrap();
            same(&other.published.load().state, &store.published.load().state);
        }
    }
    let state = &store.published.load().state;
    assert!(state.summary().events > state.history().len() as u64 + 100, "the archive is not full");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_view_is_copied_only_while_somebody_holds_it() {
    let (_, mut store) = memory();
    let place = Arc::as_ptr(&store.published.load());
    store.apply_entries(vec![entry(1, 1)]).await;
    let held = store.published.load();
    assert_eq!(Arc::as_ptr(&held), place);
    store.apply_entries(vec![entry(1, 2)]).await;
    let newest = store.published.load();
    assert_eq!([held, newest].map(|view| (view.index.0, view.state.len())), [(1, 1), (2, 2)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn unused_bytes_and_small_files_are_bounded() {
    let (disk, mut store) = memory();
    let write = |index: u64, key: u64| logged(index, put(format!("{key:04}"), vec![1; 1_000]));
    store.apply_entries((1..500).map(|index| write(index, index)).collect()).await;
    let (mut draw, mut next) = (Draw(3), 500);
    for count in [[1; 40], [10; 40]].concat() {
        let writes = (next..next + count).map(|index| write(index, draw.below(500)));
        store.apply_entries(writes.collect()).await;
        next += count;
        let bytes = store.checkpoint().await.snapshot.bytes();
        let files = files(&disk);
        let on_disk: u64 = files.iter().sum();
        assert!(on_disk < bytes + bytes / 10, "{on_disk} bytes for a checkpoint of {bytes}");
        assert!(files.len() as u64 <= 20 + bytes / (48 << 10), "{} files", files.len());
    }
    let (_, mut other) = memory();
    transfer(&store.checkpoint().await, &mut other).await.unwrap();
    same(&other.published.load().state, &store.published.load().state);
}

/// One changed record costs a few blocks, wherever it is and however the sizes fall.
#[tokio::test(flavor = "multi_thread")]
async fn a_small_change_writes_few_blocks() {
    let (_, mut store) = memory();
    let bytes = |n: u64| vec![1; usize::try_from(100 + n % 150).unwrap()];
    let put = |index: u64, key: u64, bytes: Vec<u8>| Entry {
        log_id: id(1, index),
        payload: openraft::EntryPayload::Normal(put(format!("key-{key:05}"), bytes)),
    };
    let all = (1..1000).map(|index| put(index, index, bytes(index))).collect();
    store.apply_entries(all).await;
    store.checkpoint().await;
    let metrics = store.storage.metrics();
    let written = || metrics.checkpoint_bytes_written.load(std::sync::atomic::Ordering::Relaxed);
    let before = written();
    for index in 1000..1100 {
        let key = index * 7 % 1000;
        store.apply_entries(vec![put(index, key, bytes(index * 31))]).await;
        store.checkpoint().await;
    }
    // Target 1 KiB: the block, its rest with the next one, the last block of events, and repacking.
    let each = (written() - before) / 100;
    assert!(each < 8 << 10, "{each} bytes for one record");
}

#[tokio::test(flavor = "multi_thread")]
async fn old_generations_go_unless_they_are_held() {
    let (disk, mut store) = memory();
    store.append(1, 1..100).await;
    store.apply(1..100).await;
    let held = store.checkpoint().await;
    let before = blocks(&held.snapshot).await;
    for first in (100..400).step_by(30) {
        store.append(1, first..first + 30).await;
        store.apply(first..first + 30).await;
        store.checkpoint().await;
    }
    // The transfer goes on as if nothing had happened.
    assert_eq!(blocks(&held.snapshot).await, before);
    let (_, mut follower) = memory();
    transfer(&held, &mut follower).await.unwrap();
    assert_eq!(follower.published.load().index.0, 99);

    let with_held = files(&disk).len();
    drop(held);
    store.checkpoints.remove_garbage().await;
    let there = files(&disk);
    assert!(there.len() < with_held, "nothing was removed");
    // Every file belongs to the current checkpoint: a start finds nothing to remove.
    store.storage.close().await;
    drop(store);
    let _store = Store::open(Arc::new(disk.clone())).unwrap();
    assert_eq!(files(&disk), there);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transfer_that_ends_early_leaves_nothing() {
    let (_, mut leader) = memory();
    leader.append(1, 1..100).await;
    leader.apply(1..100).await;
    let snapshot = leader.checkpoint().await;
    let disk = MemoryDisk::new();
    let follower = Store::open_with(Arc::new(disk.clone()), small(), Executor::Tasks).unwrap();
    let mut all = blocks(&snapshot.snapshot).await;
    all.pop();
    let mut writer = follower.checkpoints.receive();
    writer.push_all(all).await.unwrap();
    assert!(!files(&disk).is_empty());
    assert!(matches!(writer.finish().await, Err(CheckpointError::Damaged(_))));
    follower.checkpoints.remove_garbage().await;
    assert_eq!(files(&disk), [0; 0]);
}

#[tokio::test]
async fn a_power_cut_during_a_build_leaves_one_whole_checkpoint_and_nothing_else() {
    let mut outcomes = std::collections::BTreeSet::new();
    for writes in 0.. {
        let disk = MemoryDisk::new();
        let open = || Store::open_with(Arc::new(disk.clone()), small(), Executor::Tasks).unwrap();
        let mut store = open();
        store.append(1, 1..60).await;
        store.apply(1..30).await;
        store.checkpoint().await;
        store.apply(30..60).await;
        disk.fail_after(writes);
        let is_built = store.machine.get_snapshot_builder().await.build_snapshot().await.is_ok();
        disk.crash(writes);
        let index = open().published.load().index.0;
        assert!(index == 59 || index == 29 && !is_built, "{writes} writes: entry {index}");
        outcomes.insert((index, files(&disk)));
        if is_built {
            break;
        }
    }
    assert_eq!(outcomes.len(), 2, "the same files for the same checkpoint: {outcomes:?}");
}

#[tokio::test]
async fn a_missing_or_short_file_refuses_the_start_which_keeps_leftovers() {
    let (disk, mut store) = memory();
    store.append(1, 1..60).await;
    store.apply(1..60).await;
    store.checkpoint().await;
    store.storage.close().await;
    let directory = disk.directory().unwrap();
    let names = directory.list("checkpoints").unwrap();
    directory.write("checkpoints/7.blocks.new", &[Bytes::from_static(b"left")]).unwrap();
    let refused = || {
        let before = files(&disk);
        let error = Store::open(Arc::new(disk.clone())).err().unwrap().to_string();
        assert!(error.contains("corrupt") && error.contains("checkpoint generation"), "{error}");
        assert_eq!(files(&disk), before);
    };
    for path in names.iter().map(|name| format!("checkpoints/{name}")) {
        let whole = directory.read(&path, None).unwrap().unwrap();
        directory.write(&path, &[whole.slice(..whole.len() - 1)]).unwrap();
        refused();
        directory.remove(std::slice::from_ref(&path)).unwrap();
        refused();
        directory.write(&path, &[whole]).unwrap();
    }
    directory.write("checkpoints/foreign", &[]).unwrap();
    assert_eq!(Store::open(Arc::new(disk.clone())).unwrap().published.load().index.0, 59);
    assert_eq!(directory.list("checkpoints").unwrap(), [names, vec!["foreign".into()]].concat());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_transfer_is_refused() {
    let (_, mut leader) = memory();
    leader.append(1, 1..60).await;
    leader.apply(1..60).await;
    let snapshot = leader.checkpoint().await;
    let whole = blocks(&snapshot.snapshot).await;
    let (_, follower) = memory();
    for number in 0..whole.len() {
        let mut bytes = whole[number].to_vec();
        let at = bytes.len() / 2;
        bytes[at] ^= 1;
        let mut writer = follower.checkpoints.receive();
        for block in &whole[..number] {
            writer.push(block.clone()).await.unwrap();
        }
        let pushed = writer.push(bytes.into()).await;
        assert!(matches!(pushed, Err(CheckpointError::Damaged(_))), "block {number}");
    }
    // Whole blocks in the wrong order, and too many.
    let mut writer = follower.checkpoints.receive();
    writer.push(whole[0].clone()).await.unwrap();
    assert!(writer.push(whole[2].clone()).await.is_err());
    writer.push(whole[1].clone()).await.unwrap();
    for block in &whole[2..] {
        writer.push(block.clone()).await.unwrap();
    }
    assert!(writer.push(whole[1].clone()).await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_older_build_never_replaces_a_newer_install() {
    let (_, mut leader) = memory();
    leader.append(1, 1..100).await;
    leader.apply(1..100).await;
    let newer = leader.checkpoint().await;

    let (disk, mut follower) = memory();
    follower.append(1, 1..40).await;
    follower.apply(1..40).await;
    let mut older = follower.machine.get_snapshot_builder().await;
    transfer(&newer, &mut follower).await.unwrap();
    let built = older.build_snapshot().await.unwrap();
    assert_eq!(built.meta.last_log_id, Some(id(1, 99)), "the current one is returned");
    let current = follower.machine.get_current_snapshot().await.unwrap().unwrap();
    assert_eq!(current.meta.last_log_id, Some(id(1, 99)));
    follower.log.purge(id(1, 99)).await.unwrap();
    follower.append(1, 100..101).await;
    follower.storage.close().await;
    drop((older, built, current, follower));
    let mut follower = Store::open(Arc::new(disk)).unwrap();
    assert_eq!(follower.published.load().index.0, 99);
    follower.expect(&[(1, 100)]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_checkpoint_of_another_cluster_is_not_installed() {
    let storage =
        quorate_storage::Storage::open(Arc::new(MemoryDisk::new()), small(), Executor::Threads)
            .unwrap();
    let other = quorate_core::Identity {
        cluster_id: quorate_core::ClusterId(1234),
        restore_epoch: quorate_core::RestoreEpoch(0),
    };
    let mut started = storage.start(other).unwrap();
    let applied = futures::stream::iter([Ok((entry(1, 1), None))]);
    started.machine.apply(applied).await.unwrap();
    let mut builder = started.machine.get_snapshot_builder().await;
    let foreign = builder.build_snapshot().await.unwrap();
    let (_, mut store) = memory();
    let installed = store.machine.install_snapshot(&foreign.meta, foreign.snapshot).await;
    assert!(installed.unwrap_err().to_string().contains("another cluster"));
    assert_eq!(store.published.load().installs, 0);
}

/// Large values and many of them, on sled: no value may become a file of its own.
#[tokio::test(flavor = "multi_thread")]
async fn large_records_stay_within_sleds_file() {
    let dir = tempfile::tempdir().unwrap();
    let options = Options::default();
    let open = || Store::open_with(sled_disk(dir.path()), options.clone(), Executor::Threads);
    let mut store = open().unwrap();
    for index in 1..80 {
        let payload = put(format!("large-{:03}", index % 30), vec![7; 200_000]);
        let payload = openraft::EntryPayload::Normal(payload);
        let entries = vec![Entry { log_id: id(1, index), payload }];
        store.submit(entries).await.unwrap().await.unwrap();
        if index % 20 == 0 {
            let from = index - 19;
            store.apply(from..index + 1).await;
            store.checkpoint().await;
            store.log.purge(id(1, index - 5)).await.unwrap();
        }
    }
    store.append(1, 80..81).await;
    store.apply(61..81).await;
    let hash = store.published.load().state.hash();
    store.storage.close().await;
    for name in crate::files::logs(dir.path()) {
        let blobs = std::fs::read_dir(dir.path().join(&name).join("blobs")).unwrap().count();
        assert_eq!(blobs, 0, "{name} has blobs");
    }
    let mut store = open().unwrap();
    assert_eq!(store.published.load().index.0, 60);
    store.apply(61..81).await;
    assert_eq!(store.published.load().state.hash(), hash);
    assert_eq!(store.read(0..u64::MAX).await.len(), 25);
}
