//! Singletons (guarantee 31), and the names of locks and elections.

use quorate::{
    Client, Singleton, SingletonContext,
    store::{Reason, SessionOptions},
};
use tokio::sync::mpsc;

use crate::rig::{TTL, remote, single, soon};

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

/// A job that runs until it is cancelled.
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

pub(crate) async fn started(jobs: &mut mpsc::UnboundedReceiver<Job>) -> (usize, SingletonContext) {
    match soon("a job starts", jobs.recv()).await.unwrap() {
        Job::Started(copy, context) => (copy, context),
        Job::Dropped(copy) => panic!("the job of {copy} was dropped"),
    }
}

#[tokio::test]
async fn a_job_ends_before_its_successor_starts_and_is_fenced() {
    let (_rig, node) = single().await;
    let (log, mut jobs) = mpsc::unbounded_channel();
    let first = candidate(&node.client(), 0, &log);
    let (_, old) = started(&mut jobs).await;
    let _second = candidate(&remote(&node), 1, &log);
    assert!(old.transaction().put("k", "1").commit().await.unwrap().value.succeeded);
    assert_eq!(node.client().leader("sweep").await.unwrap().unwrap().epoch, old.epoch());

    first.stop().await;
    assert!(matches!(jobs.recv().await, Some(Job::Dropped(0))));
    let (copy, new) = started(&mut jobs).await;
    assert!(copy == 1 && new.epoch() > old.epoch() && !old.is_held());
    let stale = old.transaction().put("k", "2").commit().await.unwrap_err();
    assert_eq!(stale.reason(), Some(Reason::SessionExpired));
}

#[tokio::test]
async fn a_job_is_cancelled_when_the_cluster_is_gone() {
    let (_rig, node) = single().await;
    let (log, mut jobs) = mpsc::unbounded_channel();
    let _job = candidate(&remote(&node).with_session_ttl(TTL), 0, &log);
    let (_, context) = started(&mut jobs).await;
    node.shutdown().await;
    assert!(matches!(soon("the end", jobs.recv()).await, Some(Job::Dropped(0))));
    assert!(!context.is_held());
}

#[tokio::test]
async fn a_job_that_fails_or_panics_starts_again() {
    let (_rig, node) = single().await;
    let (log, mut epochs) = mpsc::unbounded_channel();
    let runs = std::sync::atomic::AtomicU32::new(0);
    let _job = node.client().singleton("sweep", move |context| {
        log.send(context.epoch()).unwrap();
        let run = runs.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        async move {
            assert_ne!(run, 1, "a planned panic");
            Err("a planned failure".into())
        }
    });
    let mut seen = Vec::new();
    while seen.len() < 3 {
        seen.extend(soon("a run", epochs.recv()).await);
    }
    assert!(seen.is_sorted_by(|earlier, later| earlier < later));
}

#[tokio::test]
async fn locks_and_elections_have_the_shared_names_and_raw_calls_keep_theirs() {
    let (_rig, node) = single().await;
    let session = node.client().open_session(SessionOptions::default()).await.unwrap();
    let raw: &quorate::store::RawSession = &session;
    let lock = session.lock("billing").await.unwrap();
    assert!(lock.key().text().starts_with("lock/billing/"));
    assert!(session.try_lock("billing").await.unwrap().is_none());
    assert!(raw.try_lock("lock/billing").await.unwrap().is_none());
    assert!(raw.lock("billing").await.unwrap().key().text().starts_with("billing/"));
    let leadership = session.campaign("sweep", "me").await.unwrap();
    assert!(leadership.key().text().starts_with("elections/sweep/"));
    assert_eq!(node.client().watch_leader("sweep").next().await.unwrap().unwrap().value, "me");
}
