//! Requests resources for its sessions and for partitions, and lists the views at present and past revisions.

use std::sync::Arc;

use quorate_client::{Client, Error, Response, SessionOptions};
use quorate_core::{
    Holder, Kind, PartitionId, Pool, Record, RequestAllocation, Resources, Revision, Tenant,
};
use rand::RngExt;

use super::{Run, name, operator::NETWORK, spread};
use crate::simulation::story::Listing;

const POOL: &str = "gpus";
const TENANT: &str = "team";

pub(super) async fn main(mut run: Run) {
    let client = run.program.client_with(spread);
    let pool = Pool {
        capacity: gpus(3),
        tenants: [(name(TENANT), Tenant::default())].into(),
        ..Pool::default()
    };
    while client.put_pool(&name(POOL), pool.clone()).await.is_err() {
        run.rest(100..300).await;
    }

    while run.is_under_load() {
        run.rest(100..500).await;
        // Calls fail during faults, and so does a request for a partition that was just removed.
        drop(hold_and_list(&mut run, &client).await);
    }
    std::future::pending().await
}

async fn hold_and_list(run: &mut Run, client: &Client) -> Result<(), Error> {
    let session = client.open_session(SessionOptions::new(run.ttl)).await?;
    let partition = PartitionId::new(name(NETWORK), run.random.random_range(0..3));
    let holder = if run.random.random() {
        Holder::Partition(partition)
    } else {
        Holder::Session(session.id())
    };
    let request = RequestAllocation {
        pool: name(POOL),
        tenant: name(TENANT),
        amount: gpus(1),
        priority: 0,
        holder,
        epoch: None,
    };
    client.request_allocation(request).await?;
    run.rest(100..1_000).await;

    let past = run.random.random_range(0..=client.seen_revision().get());
    for at in [Revision(0), Revision(past)] {
        record(run, Kind::Route, Record::Route, client.list_routes(None).at_revision(at).await?);
        record(run, Kind::Grant, Record::Grant, client.list_grants(None).at_revision(at).await?);
        record(run, Kind::Path, Record::Path, client.list_paths(None).at_revision(at).await?);
    }

    if let [oldest, _, _, _, ..] = &client.list_grants(None).await?.value[..] {
        client.release_allocation(&oldest.id, oldest.allocation.grant().map(|it| it.epoch)).await?;
    }
    session.close().await.map(drop)
}

fn record<T>(run: &Run, kind: Kind, wrap: fn(Arc<T>) -> Record, found: Response<Vec<T>>) {
    let revision = found.revision();
    let rows = found.value.into_iter().map(Arc::new).map(wrap).collect();
    run.scene.story.told().listings.push(Listing { kind, revision, rows });
}

fn gpus(count: u64) -> Resources {
    [(name("gpu"), count)].into_iter().collect()
}
