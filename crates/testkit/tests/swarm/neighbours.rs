//! What else runs in the cluster: another service, and in each copy a singleton, a grant of a pool and a worker with links.

use std::sync::Arc;

use quorate::{Client, JobError, Singleton, SingletonContext};
use quorate_client::{OwnershipEvent, SessionOptions, WorkerProfile, internal::LinkKeeper};
use quorate_core::{
    ConnectionObservation, PoolChange,
    fixtures::{chain, name},
    internal::link::broken,
};
use quorate_platform::task;
use tokio::time::{sleep, timeout};

use crate::{
    copy::Copy,
    plan::{Callback, Feature},
    world::{SECOND, World},
};

pub(crate) async fn prepare(world: &World, client: &Client) {
    if world.has(Feature::Grants) {
        let mut pool = PoolChange::default();
        pool.capacity.insert(name("gpu"), 1);
        client.pool("gpus").create(&pool).await.unwrap();
    }
    if world.has(Feature::SecondSet) {
        let shards = client.shards("other", 16).serve_at("other:80").await.unwrap();
        task::spawn(async move {
            let _served = shards;
            std::future::pending::<()>().await;
        });
    }
    if world.has(Feature::Links) {
        let mut spec = chain("chain", 3).spec;
        spec.policy.strategy = name("round-robin");
        client.apply_network(&name("chain"), spec).await.unwrap();
    }
}

pub(crate) fn start(copy: &Arc<Copy>, client: &Client) -> Option<Singleton> {
    if copy.world.has(Feature::Grants) {
        task::spawn(use_grants(copy.clone(), client.clone()));
    }
    if copy.world.has(Feature::Links) {
        task::spawn(keep_links(copy.clone(), client.clone()));
    }
    let copy = copy.world.has(Feature::Singleton).then(|| copy.clone())?;
    Some(client.singleton("janitor", move |context| job(copy.clone(), context)))
}

async fn job(copy: Arc<Copy>, context: SingletonContext) -> Result<(), JobError> {
    while timeout(SECOND, context.stopping()).await.is_err() {
        copy.world.work(Callback::Job, copy.place(0)).await?;
        if context.is_held() {
            copy.world.oracle.lock().holds("singleton", context.epoch());
        }
    }
    Ok(())
}

async fn use_grants(copy: Arc<Copy>, client: Client) {
    loop {
        sleep(SECOND).await;
        let Ok(grant) = client.pool("gpus").acquire([("gpu", 1)]).await else { continue };
        for _ in (0..20).take_while(|_| grant.is_held()) {
            copy.world.oracle.lock().holds("grant", grant.epoch());
            sleep(SECOND).await;
        }
    }
}

/// Shards have no connections, so links need a network of their own.
async fn keep_links(copy: Arc<Copy>, client: Client) {
    let worker = name(&copy.identity);
    let profile = WorkerProfile { address: format!("{worker}:81"), ..WorkerProfile::default() };
    let profile = profile.serving([&name("chain")]);
    let mut ownership = client.own_partitions(&worker, profile, SessionOptions::default());
    let mut keeper = None;
    loop {
        match timeout(10 * SECOND, ownership.next()).await {
            Ok(Ok(OwnershipEvent::Registered(session))) => {
                keeper = Some(LinkKeeper::start(&client, &worker, session));
            }
            Ok(Ok(OwnershipEvent::ReleaseRequested(it))) => ownership.release(&it),
            Ok(Err(_)) => sleep(SECOND).await,
            _ => {}
        }
        let Some(keeper) = &keeper else { continue };
        for (id, link) in keeper.links() {
            let is_broken = copy.run == 1 && !id.is_local();
            let seen = if is_broken { broken("planted") } else { ConnectionObservation::Up };
            keeper.observe(&id, Some(link.epoch), seen);
            copy.world.oracle.lock().count("link reports");
        }
    }
}
