//! Singletons (guarantee 31), and the names of locks and elections.

use quorate::store::{Reason, SessionOptions};
use quorate_testkit::{
    SimCluster,
    internal::{simulated, soon},
};
use tokio::{sync::mpsc, time::timeout};

use crate::{
    FAILURES, TAKEOVER_MAX, TTL,
    common::{Job, candidate, started},
    connect,
};

#[tokio::test(crate = "simulated")]
async fn a_job_ends_before_its_successor_starts_and_is_fenced() {
    let cluster = SimCluster::serving(3).await;
    let (log, mut jobs) = mpsc::unbounded_channel();
    let first = candidate(&connect(&cluster), 0, &log);
    let (_, old) = started(&mut jobs).await;
    let _second = candidate(&connect(&cluster), 1, &log);
    assert!(old.transaction().put("k", "1").commit().await.unwrap().value.succeeded);
    assert_eq!(connect(&cluster).leader("sweep").await.unwrap().unwrap().epoch, old.epoch());

    first.stop().await;
    assert!(matches!(jobs.recv().await, Some(Job::Dropped(0))));
    let (copy, new) = started(&mut jobs).await;
    assert!(copy == 1 && new.epoch() > old.epoch() && !old.is_held());
    let stale = old.transaction().put("k", "2").commit().await.unwrap_err();
    assert_eq!(stale.reason(), Some(Reason::SessionExpired));
}

#[tokio::test(crate = "simulated")]
async fn the_job_of_an_isolated_copy_is_cancelled_within_the_ttl() {
    let cluster = SimCluster::serving(3).await;
    let (program, (log, mut jobs)) = (cluster.program(), mpsc::unbounded_channel());
    let _job = candidate(&program.connect(), 0, &log);
    let (_, context) = started(&mut jobs).await;
    program.isolate();
    assert!(matches!(timeout(TTL, jobs.recv()).await, Ok(Some(Job::Dropped(0)))));
    assert!(!context.is_held());
}

#[tokio::test(crate = "simulated")]
async fn a_killed_paused_or_isolated_copy_stops_leading_before_its_successor_starts() {
    for fail in FAILURES {
        let cluster = SimCluster::serving(3).await;
        let (program, (log, mut jobs)) = (cluster.program(), mpsc::unbounded_channel());
        let _first = program.run(async { candidate(&program.connect(), 0, &log) }).await;
        let (_, old) = started(&mut jobs).await;
        let (log, mut successor) = mpsc::unbounded_channel();
        let _second = candidate(&connect(&cluster), 1, &log);
        fail(&program);
        let (_, new) = timeout(TAKEOVER_MAX, started(&mut successor)).await.unwrap();
        assert!(!old.is_held() && new.is_held() && new.epoch() > old.epoch());
    }
}

#[tokio::test(crate = "simulated")]
async fn a_job_that_fails_or_panics_starts_again() {
    let cluster = SimCluster::serving(3).await;
    let (log, mut epochs) = mpsc::unbounded_channel();
    let runs = std::sync::atomic::AtomicU32::new(0);
    let _job = connect(&cluster).singleton("sweep", move |context| {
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

/// Python and the `quorate` command use the same prefixes.
#[tokio::test(crate = "simulated")]
async fn locks_and_elections_get_a_key_prefix_except_on_a_raw_session() {
    let cluster = SimCluster::serving(3).await;
    let session = connect(&cluster).open_session(SessionOptions::default()).await.unwrap();
    let raw: &quorate::store::RawSession = &session;
    let lock = session.lock("billing").await.unwrap();
    assert!(lock.key().text().starts_with("lock/billing/"));
    assert!(session.try_lock("billing").await.unwrap().is_none());
    assert!(raw.try_lock_at("lock/billing").await.unwrap().is_none());
    assert!(raw.lock_at("billing").await.unwrap().key().text().starts_with("billing/"));
    let leadership = session.campaign("sweep", "me").await.unwrap();
    assert!(leadership.key().text().starts_with("elections/sweep/"));
    assert_eq!(connect(&cluster).watch_leader("sweep").next().await.unwrap().unwrap().value, "me");
}
