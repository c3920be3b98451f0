//! Two workers run the ownership loop while partitions move, change and are deleted, a coordinator
//! restarts, and a session is lost (guarantees 19 to 21).

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;
use quorate_client::{Client, OwnedPartition, OwnershipEvent, SessionOptions, WorkerProfile};
use quorate_core::{
    Epoch, Kind, Level, MemberId, Name, NetworkSpec, PartitionId, PartitionPolicy, Process,
};
use quorate_testkit::{
    SimCluster, SimOptions,
    internal::{SimProgram, simulated, until},
};
use tokio::{sync::mpsc, task::JoinHandle};

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

fn network(partitions: u32) -> NetworkSpec {
    let strategy = name("round-robin");
    NetworkSpec {
        processes: (0..6).map(|id| Process::new(name(&format!("p{id}")), "test")).collect(),
        connections: vec![],
        policy: PartitionPolicy { partitions, strategy, ..PartitionPolicy::default() },
        connection: Default::default(),
    }
}

type Runs = BTreeMap<PartitionId, (Name, Epoch)>;

/// The partitions that the workers run, as they report it. Panics if two run the same one.
#[derive(Clone, Default)]
struct Board(Arc<Mutex<Runs>>);

impl Board {
    fn begin(&self, worker: &Name, partition: &OwnedPartition) {
        assert!(!partition.processes().is_empty());
        let now = (worker.clone(), partition.epoch());
        if let Some(before) = self.0.lock().insert(partition.id().clone(), now.clone()) {
            assert!(before.0 == now.0 && before.1 <= now.1, "{before:?} still runs it: {now:?}");
        }
    }

    fn end(&self, worker: &Name, partition: &OwnedPartition) {
        let mut runs = self.0.lock();
        if runs.get(partition.id()).is_some_and(|(who, _)| who == worker) {
            runs.remove(partition.id());
        }
    }

    fn end_all(&self, worker: &Name) {
        self.0.lock().retain(|_, (who, _)| who != worker);
    }

    /// Waits until the cluster lists the same owners and epochs, and `wanted` accepts them.
    async fn until(&self, client: &Client, what: &str, wanted: impl Fn(&Runs) -> bool) {
        until(what, async || {
            let found = client.list_partitions(None).await.unwrap().value;
            let owned = found.into_iter().filter_map(|(id, partition)| {
                let owner = partition.value.owner.clone()?;
                Some((id, (owner.worker, partition.value.epoch?)))
            });
            let runs = self.0.lock();
            owned.collect::<Runs>() == *runs && wanted(&runs)
        })
        .await;
    }
}

/// Starts a worker. It abandons its session on each message, and leaves when the sender is dropped.
fn worker(program: &SimProgram, worker: Name, board: Board) -> (mpsc::Sender<()>, JoinHandle<()>) {
    let (client, (sender, mut lose)) = (program.client(), mpsc::channel(1));
    let work = async move {
        let profile = WorkerProfile { address: "w:7400".into(), ..WorkerProfile::default() };
        let mut ownership = client.own_partitions(&worker, profile, SessionOptions::default());
        loop {
            let event = tokio::select! {
                lose = lose.recv() => match lose {
                    Some(()) => {
                        ownership.session().unwrap().abandon();
                        continue;
                    }
                    None => break,
                },
                event = ownership.next() => event.unwrap(),
            };
            match event {
                OwnershipEvent::Assigned(partition) | OwnershipEvent::Changed(partition) => {
                    board.begin(&worker, &partition);
                }
                OwnershipEvent::ReleaseRequested(partition)
                | OwnershipEvent::Deleted(partition) => {
                    board.end(&worker, &partition);
                    ownership.release(&partition);
                }
                OwnershipEvent::Lost(partition) => board.end(&worker, &partition),
                OwnershipEvent::SessionLost(_) => board.end_all(&worker),
                _ => {}
            }
        }
        board.end_all(&worker);
        ownership.leave().await.unwrap();
    };
    (sender, program.spawn(work))
}

/// Moves a partition to a worker as soon as that is registered.
async fn move_to(client: &Client, id: &PartitionId, worker: &Name) {
    let request = || client.move_partitions(vec![id.clone()], Some(worker));
    until("the move is accepted", async || request().await.is_ok()).await;
}

#[tokio::test(crate = "simulated")]
async fn workers_run_the_partitions_that_they_own_and_never_the_same_one() {
    let mut cluster = SimCluster::serving(3).await;
    let (client, board, net) = (cluster.client(), Board::default(), name("net"));
    let (w1, w2) = (name("w1"), name("w2"));
    client.apply_network(&net, network(4)).await.unwrap();
    let (lose, first) = worker(&cluster.program(), w1.clone(), board.clone());
    board.until(&client, "one worker has all", |runs| runs.len() == 4).await;
    let (stay, second) = worker(&cluster.program(), w2.clone(), board.clone());
    let id = PartitionId::new(net.clone(), 0);
    let has = |worker: &Name| {
        let (id, worker) = (id.clone(), worker.clone());
        move |runs: &Runs| runs.get(&id).is_some_and(|(who, _)| *who == worker)
    };
    move_to(&client, &id, &w2).await;
    board.until(&client, "a partition moves", has(&w2)).await;

    // With fewer partitions, each gets other processes and a new epoch. A coordinator is down meanwhile.
    cluster.stop(MemberId(1)).await;
    client.apply_network(&net, network(2)).await.unwrap();
    board.until(&client, "the network has changed", |runs| runs.len() == 2).await;
    cluster.restart(MemberId(1)).await.unwrap();

    move_to(&client, &id, &w1).await;
    board.until(&client, "it moves back", has(&w1)).await;
    let before = board.0.lock()[&id].1;
    lose.send(()).await.unwrap();
    let again = |runs: &Runs| runs.len() == 2 && runs[&id].1 > before;
    board.until(&client, "it is taken over", again).await;
    move_to(&client, &id, &w1).await;
    board.until(&client, "the first worker is back", has(&w1)).await;

    drop((lose, stay));
    first.await.unwrap();
    second.await.unwrap();
    board.until(&client, "both have left", Runs::is_empty).await;
    assert_eq!(client.list_workers().await.unwrap().value, []);
}

/// Returns how many revisions a worker needs to release six partitions of a deleted network.
async fn revisions_of_six_releases(level: Level) -> u64 {
    let options = SimOptions { members: 1, ..SimOptions::default() };
    let cluster = SimCluster::start_at(level, options).await.unwrap();
    cluster.wait_until_serving().await;
    let (client, board, net) = (cluster.client(), Board::default(), name("net"));
    client.apply_network(&net, network(6)).await.unwrap();
    let (_stay, _running) = worker(&cluster.program(), name("w"), board.clone());
    board.until(&client, "the worker has all", |runs| runs.len() == 6).await;

    let deleted = client.delete_network(&net).await.unwrap().revision();
    board.until(&client, "all are released", Runs::is_empty).await;
    let view = cluster.coordinator(MemberId(1)).unwrap().view();
    let releases = view.state.history().from(deleted.next());
    releases.filter(|event| event.changes.iter().any(|it| it.key.kind == Kind::Partition)).count()
        as u64
}

#[tokio::test(crate = "simulated")]
async fn partitions_that_stop_together_are_released_in_one_write() {
    assert_eq!(revisions_of_six_releases(Level::NEWEST).await, 1);
}

#[tokio::test(crate = "simulated")]
async fn a_cluster_of_the_last_release_gets_one_release_for_each_partition() {
    assert_eq!(revisions_of_six_releases(Level::SERVED_MIN).await, 6);
}
