//! An operator who turns on a network's ownership policies, and cordons, pins and resumes at random.

use std::{sync::Arc, time::Duration};

use quorate_client::{Client, dataflow::definition::OwnershipOptions};
use quorate_core::{Name, PartitionId, dataflow::definition::Spread};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::{Patience, bench::Bench};

const PAUSE: Duration = Duration::from_secs(2);
const RETRY_AFTER: Duration = Duration::from_millis(200);

/// Operates on `network` until `stop`. Does nothing in a run without `--policies`.
pub(super) async fn operate(bench: Arc<Bench>, network: &str, stop: CancellationToken) {
    let Some((client, network)) = connect(&bench, network) else { return };
    let mut rng = StdRng::seed_from_u64(bench.habits.first().map_or(0, |habit| habit.seed));
    let work = async {
        while configure(&client, &network).await.is_none() {
            sleep(RETRY_AFTER).await;
        }
        loop {
            sleep(PAUSE).await;
            // Faults make calls fail. The next one may succeed.
            act(&client, &network, &mut rng).await;
        }
    };
    stop.run_until_cancelled(work).await;
}

/// Ends all cordons, pins and holds, so that the network can settle.
pub(super) async fn withdraw(bench: &Bench, network: &str, patience: &Patience) {
    let Some((client, network)) = connect(bench, network) else { return };
    let attempt = async || {
        let partitions = partitions(&client, &network).await?;
        uncordon_all(&client).await?;
        client.unpin_partitions(&partitions).await.ok()?;
        client.resume_partitions(&partitions).await.ok()
    };
    while patience.is_left() && attempt().await.is_none() {
        sleep(RETRY_AFTER).await;
    }
}

fn connect(bench: &Bench, network: &str) -> Option<(Client, Name)> {
    bench.has_policies.then(|| bench.library().ok().zip(Name::new(network).ok()))?
}

async fn configure(client: &Client, network: &Name) -> Option<()> {
    let mut options = OwnershipOptions::default();
    (options.restart_grace_ms, options.warm_up_ms) = (Some(3_000), Some(1_000));
    (options.release_deadline_ms, options.spread) = (Some(1_500), Spread::Required);
    let mut definition = client.get_definition(network).await.ok()?.value;
    options.standbys = definition.options.ownership.standbys;
    definition.options.ownership = options;
    client.apply_definition(network, definition).await.ok().map(drop)
}

async fn act(client: &Client, network: &Name, rng: &mut StdRng) -> Option<()> {
    let workers = client.list_workers().await.ok()?.value;
    let (partitions, worker) = (partitions(client, network).await?, &workers.choose(rng)?.name);
    let some = [partitions.choose(rng)?.clone()];
    uncordon_all(client).await?;
    let done = match rng.random_range(0..4) {
        0 => client.cordon_worker(worker).await,
        1 => client.pin_partitions(&some, Some(worker)).await,
        2 => client.unpin_partitions(&some).await,
        _ => client.resume_partitions(&some).await,
    };
    done.ok().map(drop)
}

async fn partitions(client: &Client, network: &Name) -> Option<Vec<PartitionId>> {
    let found = client.list_partitions(Some(network)).await.ok()?.value;
    Some(found.into_iter().map(|(id, _)| id).collect())
}

async fn uncordon_all(client: &Client) -> Option<()> {
    for worker in client.list_cordons().await.ok()?.value {
        client.uncordon_worker(&worker).await.ok()?;
    }
    Some(())
}
