//! Defines the workers' network, and keeps its partitions in motion.

use quorate_client::{Client, Error};
use quorate_core::{NetworkSpec, PartitionPolicy, Process, ProcessEdge};
use rand::{RngExt, seq::IndexedRandom as _};

use super::{ROLES, Role, Run, name, spread, worker::worker_name};

/// The name of the network.
pub(super) const NETWORK: &str = "net";

const PROCESSES: u32 = 6;

pub(super) async fn main(mut run: Run) {
    let client = run.program.client_with(spread);
    while client.apply_network(&name(NETWORK), chain(PROCESSES)).await.is_err() {
        run.rest(100..300).await;
    }
    while run.is_under_load() {
        run.rest(300..3_000).await;
        // The cluster rejects many of these, such as a move to a worker that is down.
        drop(intervene(&mut run, &client).await);
    }
    std::future::pending().await
}

async fn intervene(run: &mut Run, client: &Client) -> Result<(), Error> {
    let workers: Vec<_> =
        (0..ROLES.len()).filter(|number| ROLES[*number] == Role::Worker).collect();
    let worker = worker_name(workers[run.random.random_range(0..workers.len())]);
    match run.random.random_range(0..8) {
        0 | 1 => {
            let spec = chain(run.random.random_range(1..=PROCESSES));
            client.apply_network(&name(NETWORK), spec).await?;
        }
        2 => {
            drop(client.drain_worker(&worker).await);
            run.rest(100..2_000).await;
            client.undrain_worker(&worker).await?;
        }
        _ => {
            let partitions = client.list_partitions(None).await?.value;
            let moved = partitions.choose(&mut run.random).map(|(id, _)| id.clone());
            let target = run.random.random::<bool>().then_some(&worker);
            client.move_partitions(Vec::from_iter(moved), target).await?;
        }
    }
    Ok(())
}

/// A chain of processes in so many partitions.
fn chain(partitions: u32) -> NetworkSpec {
    let id = |at: u32| name(&format!("process{at}"));
    let edge = |at| ProcessEdge { from: id(at - 1), to: id(at), rate: 1 };
    NetworkSpec {
        processes: (0..PROCESSES).map(|at| Process::new(id(at), "none")).collect(),
        connections: (1..PROCESSES).map(edge).collect(),
        policy: PartitionPolicy { partitions, ..PartitionPolicy::default() },
        connection: Default::default(),
    }
}
