//! Two workers over the ownership loop, while partitions move, change and go, a coordinator is away, and a
//! session is lost.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use quorate_client::{Client, OwnedPartition, OwnershipEvent, SessionOptions, WorkerProfile};
use quorate_core::{Epoch, MemberId, Name, NetworkSpec, PartitionId, PartitionPolicy, Process};
use tokio::{
    sync::mpsc,
    task::JoinHandle,
    time::{Instant, sleep},
};

use crate::start_cluster;

const PATIENCE: Duration = Duration::from_secs(90);
const TTL: Duration = Duration::from_secs(2);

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

/// Who runs what, as the workers say themselves. No two run the same at a time.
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

    /// Waits until the cluster says the same, and that is as wanted.
    async fn until(&self, client: &Client, what: &str, wanted: impl Fn(&Runs) -> bool) {
        let give_up = Instant::now() + PATIENCE;
        loop {
            let found = client.list_partitions(None).await.unwrap().value;
            let owned = found.into_iter().filter_map(|(id, partition)| {
                let owner = partition.value.owner.clone()?;
                Some((id, (owner.worker, partition.value.epoch?)))
            });
            let (owned, runs) = (owned.collect::<Runs>(), self.0.lock().clone());
            if owned == runs && wanted(&runs) {
                return;
            }
            assert!(Instant::now() < give_up, "{what}: {owned:?}, but {runs:?}");
            sleep(Duration::from_millis(50)).await;
        }
    }
}

/// Loses its session when it is told to, and leaves when nobody can tell it any more.
fn worker(client: Client, worker: Name, board: Board) -> (mpsc::Sender<()>, JoinHandle<()>) {
    let (sender, mut lose) = mpsc::channel(1);
    let work = async move {
        let profile = WorkerProfile { address: "w:7400".into(), ..WorkerProfile::default() };
        let mut ownership = client.own_partitions(&worker, profile, SessionOptions::new(TTL));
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
    (sender, tokio::spawn(work))
}

/// Moves a partition to a worker as soon as that is registered.
async fn move_to(client: &Client, id: &PartitionId, worker: &Name) {
    let give_up = Instant::now() + PATIENCE;
    while let Err(error) = client.move_partitions(vec![id.clone()], Some(worker)).await {
        assert!(Instant::now() < give_up, "{worker} takes no partition: {error}");
        sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn workers_run_what_they_own_and_never_the_same() {
    let mut cluster = start_cluster().await;
    let (client, board, net) = (cluster.client().unwrap(), Board::default(), name("net"));
    let (w1, w2) = (name("w1"), name("w2"));
    client.apply_network(&net, network(4)).await.unwrap();
    let (lose, first) = worker(cluster.client().unwrap(), w1.clone(), board.clone());
    board.until(&client, "one worker has all", |runs| runs.len() == 4).await;
    let (stay, second) = worker(cluster.client().unwrap(), w2.clone(), board.clone());
    let id = PartitionId { network: net.clone(), index: 0 };
    let has = |worker: &Name| {
        let (id, worker) = (id.clone(), worker.clone());
        move |runs: &Runs| runs.get(&id).is_some_and(|(who, _)| *who == worker)
    };
    move_to(&client, &id, &w2).await;
    board.until(&client, "a partition moves", has(&w2)).await;

    // Other processes under new epochs, and fewer partitions, while a coordinator is away.
    cluster.stop(MemberId(1)).await.unwrap();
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
    cluster.shutdown().await;
}
