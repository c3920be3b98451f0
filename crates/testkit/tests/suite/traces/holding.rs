//! Traces of sessions, locks and partitions.

use quorate_client::{OwnedPartition, Ownership, OwnershipEvent, SessionOptions, WorkerProfile};
use quorate_core::{Name, NetworkSpec, PartitionPolicy, Process};
use quorate_testkit::internal::{SimProgram, simulated, until};
use tokio::time::sleep;

use super::{SECOND, Stage, check};

#[tokio::test(crate = "simulated")]
async fn session_expiry() {
    let stage = Stage::new().await;
    let (program, follower) = (&stage.program, stage.cluster.endpoint(stage.followers[0]));
    let client = program.client_with(|config| config.endpoints = vec![follower]);
    let recording = stage.cluster.record();
    let session = program.run(client.open_session(SessionOptions::default())).await.unwrap();
    sleep(4 * SECOND).await;
    recording.note(program.id(), "is paused");
    program.pause();
    recording.note(program.id(), format!("has lost its session: {:?}", session.lost().await));
    sleep(3 * SECOND).await;
    let topics = ["Open", "KeepAlive", "keep-alive", "apply"];
    check("session_expiry", &recording.finish(&stage.names(), &topics));
}

#[tokio::test(crate = "simulated")]
async fn lock_queue() {
    let stage = Stage::new().await;
    let (first, other) = (stage.client(stage.leader).await, stage.cluster.program());
    let second = other.client();
    second.put("second", "write").await.unwrap();
    let holder = first.open_session(SessionOptions::default()).await.unwrap();
    let waiter = second.open_session(SessionOptions::default()).await.unwrap();
    let recording = stage.cluster.record();
    let lock = holder.lock_at("lock").await.unwrap();
    recording.note(stage.program.id(), format!("holds the lock in epoch {}", lock.epoch()));
    let release = async {
        sleep(SECOND / 2).await;
        lock.release().await.unwrap();
    };
    let (lock, ()) = tokio::join!(waiter.lock_at("lock"), release);
    recording.note(other.id(), format!("holds the lock in epoch {}", lock.unwrap().epoch()));
    let names = [stage.names(), vec![(other.id(), "waiter")]].concat();
    let topics = ["Transaction", "Range", "Watch", "Delete", "apply"];
    check("lock_queue", &recording.finish(&names, &topics));
}

/// The worker `old` owns the only partition, and `new` is idle.
struct Fleet {
    stage: Stage,
    old: (SimProgram, Ownership),
    new: (SimProgram, Ownership),
    owned: OwnedPartition,
}

impl Fleet {
    async fn new() -> Self {
        let stage = Stage::new().await;
        let (policy, connection) = (PartitionPolicy::default(), Default::default());
        let processes = vec![Process::new(name("process"), "none")];
        let spec = NetworkSpec { processes, connections: vec![], policy, connection };
        stage.program.client().apply_network(&name("net"), spec).await.unwrap();
        let mut old = register(&stage, "old").await;
        let owned = assigned(&mut old).await;
        let new = register(&stage, "new").await;
        Self { stage, old, new, owned }
    }

    fn names(&self) -> Vec<(quorate_core::MemberId, &'static str)> {
        [self.stage.names(), vec![(self.old.0.id(), "old"), (self.new.0.id(), "new")]].concat()
    }
}

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

async fn register(stage: &Stage, worker: &str) -> (SimProgram, Ownership) {
    let (program, options) = (stage.cluster.program(), SessionOptions::default());
    let profile = WorkerProfile { address: format!("{worker}:1"), ..WorkerProfile::default() };
    let mut ownership = program.client().own_partitions(&name(worker), profile, options);
    assert!(matches!(program.run(ownership.next()).await, Ok(OwnershipEvent::Registered(_))));
    (program, ownership)
}

async fn assigned((program, ownership): &mut (SimProgram, Ownership)) -> OwnedPartition {
    match program.run(ownership.next()).await.unwrap() {
        OwnershipEvent::Assigned(partition) => partition,
        other => panic!("{other:?}"),
    }
}

#[tokio::test(crate = "simulated")]
async fn handoff() {
    let mut fleet = Fleet::new().await;
    let operator = fleet.stage.client(fleet.stage.leader).await;
    let (recording, old) = (fleet.stage.cluster.record(), fleet.old.0.id());
    operator.move_partitions(vec![fleet.owned.id().clone()], Some(&name("new"))).await.unwrap();
    assert!(matches!(fleet.old.1.next().await, Ok(OwnershipEvent::ReleaseRequested(_))));
    recording.note(old, format!("is asked to release; may act: {}", fleet.owned.may_act()));
    sleep(SECOND).await;
    fleet.old.1.release(&fleet.owned);
    recording.note(old, format!("has stopped its work; may act: {}", fleet.owned.may_act()));
    assert!(matches!(fleet.old.1.next().await, Ok(OwnershipEvent::Released(_))));
    let granted = assigned(&mut fleet.new).await;
    recording.note(fleet.new.0.id(), format!("owns it in epoch {}", granted.epoch()));
    check("handoff", &recording.finish(&fleet.names(), &["Move", "Release", "apply"]));
}

#[tokio::test(crate = "simulated")]
async fn fenced_owner() {
    let mut fleet = Fleet::new().await;
    let (program, owned) = (fleet.old.0.clone(), fleet.owned.clone());
    let recording = fleet.stage.cluster.record();
    recording.note(program.id(), format!("is paused while it owns epoch {}", owned.epoch()));
    program.pause();
    until("the lease ends", async || !owned.may_act()).await;
    recording.note(program.id(), "would now be told that it may not act");
    let granted = assigned(&mut fleet.new).await;
    recording.note(fleet.new.0.id(), format!("owns it in epoch {}", granted.epoch()));
    program.resume();
    recording.note(program.id(), "continues, and writes without asking");
    let write = program.client().transaction().guard_partition(owned.id().clone(), owned.epoch());
    let refused = write.put("key", "late").commit().await.unwrap_err();
    recording.note(program.id(), format!("is refused: {:?}", refused.reason().unwrap()));
    check("fenced_owner", &recording.finish(&fleet.names(), &["Transaction", "apply"]));
}
