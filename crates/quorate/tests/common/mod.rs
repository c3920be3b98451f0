//! Helpers for shards and singletons, shared by the targets `suite` and `embedded`.

use quorate::{
    Client, Route, Router, Shard, ShardEvent, ShardGuard, Shards, Singleton, SingletonContext,
};
use quorate_testkit::internal::{soon, until};
use tokio::sync::mpsc;

/// Serves the set "carts" at the address of this copy.
pub(crate) async fn serve(client: &Client, count: u32, copy: usize) -> Shards {
    client.shards("carts", count).serve_at(format!("copy{copy}:80")).await.unwrap()
}

pub(crate) async fn event(shards: &mut Shards) -> ShardEvent {
    soon("a shard event", shards.next()).await.unwrap()
}

/// Expects that the next event is `Gained`.
pub(crate) async fn gained(shards: &mut Shards) -> Shard {
    match event(shards).await {
        ShardEvent::Gained(shard) => shard,
        other => panic!("expected Gained, got {other:?}"),
    }
}

/// Routes a key, and expects that this copy owns its shard.
pub(crate) async fn local(router: &Router, key: &str) -> ShardGuard {
    let Route::Local(shard) = router.route(key).await.unwrap() else { panic!("not local") };
    shard
}

/// Waits until the copies own all shards, in shares that differ by at most one.
pub(crate) async fn even(copies: &[Shards], count: usize) {
    until("even shares", async || {
        let shares: Vec<_> = copies.iter().map(|copy| copy.owned().len()).collect();
        let spread = shares.iter().max().unwrap() - shares.iter().min().unwrap();
        shares.iter().sum::<usize>() == count && spread <= 1
    })
    .await;
}

/// Ends the session of a worker that waits for its name, as an outage does, and waits until it has another.
pub(crate) async fn end_waiting_session(client: &Client) {
    let waiting = async || {
        let sessions = client.list_sessions().await.unwrap().value;
        sessions.iter().find(|it| it.held == 0 && it.label.starts_with("worker ")).map(|it| it.id)
    };
    client.end_session(until("a worker waits", waiting).await).await.unwrap();
    until("it has another session", waiting).await;
}

/// What has happened to the job of a copy.
#[derive(Debug)]
pub(crate) enum Job {
    Started(usize, SingletonContext),
    Dropped(usize),
}

struct OnDrop(usize, mpsc::UnboundedSender<Job>);

impl Drop for OnDrop {
    fn drop(&mut self) {
        drop(self.1.send(Job::Dropped(self.0)));
    }
}

/// Campaigns for the singleton "sweep", with a job that runs until it is cancelled.
pub(crate) fn candidate(
    client: &Client,
    copy: usize,
    log: &mpsc::UnboundedSender<Job>,
) -> Singleton {
    let log = log.clone();
    client.singleton("sweep", move |context| {
        let log = log.clone();
        async move {
            log.send(Job::Started(copy, context))?;
            let _on_drop = OnDrop(copy, log);
            std::future::pending().await
        }
    })
}

/// Expects that the next event is the start of a job.
pub(crate) async fn started(jobs: &mut mpsc::UnboundedReceiver<Job>) -> (usize, SingletonContext) {
    match soon("a job starts", jobs.recv()).await.unwrap() {
        Job::Started(copy, context) => (copy, context),
        Job::Dropped(copy) => panic!("the job of {copy} was dropped"),
    }
}
