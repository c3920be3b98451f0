//! When a restored or recovered cluster grants what the former holders may still have.

use std::time::Duration;

use quorate_core::{
    Command, Entry, Key, Operation, Record, Reply, SessionId, Transaction,
    internal::etcd::EtcdCommand,
};
use tokio::time::Instant;

use super::{
    offline::{self, Source},
    world::{SECOND, World, scenario},
};

async fn commit(world: &World, machine: u64, command: Command) -> Option<Reply> {
    let committed = world.coordinator(machine)?.propose(command, Instant::now() + SECOND).await;
    Some(committed.ok()?.outcome.result.unwrap())
}

async fn open(world: &World, machine: u64, ttl_ms: u64) -> SessionId {
    match commit(world, machine, Command::OpenSession { ttl_ms, label: "".into() }).await {
        Some(Reply::OpenSession { id, .. }) => id,
        other => panic!("{other:?}"),
    }
}

fn bind(key: &'static str, session: SessionId) -> Command {
    let record = Record::Entry(Entry { value: "mine".into(), session: Some(session) });
    let put = Operation::Put { key: Key::entry(key), record, return_previous: false };
    Command::Transaction(Transaction { success: vec![put], ..Transaction::default() })
}

/// Asserts that what has just become possible waited for `ttl_s`, and little longer.
#[track_caller]
fn assert_waited(since: Instant, ttl_s: u64) {
    let (waited, ttl) = (since.elapsed(), Duration::from_secs(ttl_s));
    assert!(waited > ttl && waited < ttl + 6 * SECOND, "{waited:?} for a TTL of {ttl:?}");
}

#[test]
fn nothing_is_granted_until_known_and_unknown_leases_have_expired() {
    for (seed, is_restored) in [(1, true), (2, false)] {
        scenario(seed, 3, async |world| {
            world.start(&[1, 2, 3]);
            world.settle(&[1, 2, 3], &[]).await;
            // A long lease of etcd's API is the only session that does not lengthen the wait for other keys.
            let grant = Command::Etcd(EtcdCommand::Grant { id: 0, ttl_seconds: 90 });
            commit(world, 1, grant).await.unwrap();
            let view = world.coordinator(1).unwrap().view();
            let (former, _) = view.state.sessions_after(None).last().unwrap();
            commit(world, 1, bind("known", former)).await.unwrap();
            world.check_data(&[1]).await;
            let backup = Box::new(world.coordinator(1).unwrap().view().state.clone());
            world.crash(&[1, 2, 3]);
            let source = if is_restored { Source::Backup(backup) } else { Source::Survivor };
            offline::replace(world, 1, source, false).await.unwrap();

            let started = Instant::now();
            world.has_replaced = true;
            world.start(&[1]);
            world.wipe(&[2, 3]);
            world.settle(&[1, 2, 3], &[]).await;
            // The wait survives a restart, and members that joined keep it too.
            world.crash(&[1]);
            world.start(&[1]);
            world.settle(&[1, 2, 3], &[]).await;
            assert!(started.elapsed() < 9 * SECOND, "other writes do not wait");
            let session = open(world, 2, 600_000).await;
            let assign = || Command::AssignPartitions { grants: Vec::new() };
            for machine in [1, 2, 3] {
                assert_eq!(commit(world, machine, assign()).await, None);
            }
            while commit(world, 2, bind("unknown", session)).await.is_none() {}
            assert_waited(started, 10);
            commit(world, 3, assign()).await.unwrap();

            let coordinator = world.coordinator(1).unwrap().clone();
            assert!(!coordinator.view().state.is_alive(former));
            while coordinator.view().state.get(&Key::entry("known")).is_some() {
                assert!(started.elapsed() < 120 * SECOND, "the key never expires");
                world.pass(SECOND).await;
            }
            assert!(started.elapsed() > 90 * SECOND);
        });
    }
}

#[test]
fn former_members_that_return_tell_the_new_cluster_of_a_longer_ttl() {
    scenario(3, 3, async |world| {
        world.start(&[1, 2, 3]);
        world.settle(&[1, 2, 3], &[]).await;
        world.crash(&[3]);
        let former = open(world, 1, 90_000).await;
        commit(world, 1, bind("lock", former)).await.unwrap();
        world.crash(&[1, 2]);
        offline::replace(world, 3, Source::Survivor, false).await.unwrap();

        let started = Instant::now();
        world.has_replaced = true;
        world.start(&[3]);
        world.check_data(&[3]).await;
        world.start(&[1, 2]);
        let session = open(world, 3, 600_000).await;
        while commit(world, 3, bind("lock", session)).await.is_none() {}
        assert_waited(started, 90);
    });
}
