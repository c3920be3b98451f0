//! Locks and elections over real sessions.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use quorate_client::{
    ErrorKind, Lock, LockError, LockLoss, Reason, SessionLoss, SessionOptions, entries,
};
use quorate_core::{Epoch, MemberId};
use quorate_testkit::{
    SimCluster,
    internal::{simulated, soon},
};
use tokio::time::{Instant, sleep};

#[tokio::test(crate = "simulated")]
async fn a_lock_has_one_holder_and_growing_epochs_across_leader_changes() {
    let cluster = SimCluster::serving(3).await;
    let (busy, last) = (Arc::new(AtomicBool::new(false)), Arc::new(Mutex::new(None::<Epoch>)));
    let turns = Arc::new(AtomicU32::new(0));
    let contenders = (0..4).map(|_| {
        let (client, busy, last, turns) =
            (cluster.client(), busy.clone(), last.clone(), turns.clone());
        tokio::spawn(async move {
            let session = client.open_session(SessionOptions::default()).await.unwrap();
            for _ in 0..10 {
                let lock = session.lock_at("locks/one").await.unwrap();
                assert!(!busy.swap(true, Ordering::SeqCst), "two clients hold the lock");
                let before = last.lock().replace(lock.epoch());
                assert!(before.is_none_or(|before| before < lock.epoch()), "epochs grow");
                sleep(Duration::from_millis(10)).await;
                assert!(lock.is_held());
                busy.store(false, Ordering::SeqCst);
                turns.fetch_add(1, Ordering::SeqCst);
                lock.release().await.unwrap();
            }
            session.close().await.unwrap();
        })
    });
    let contenders: Vec<_> = contenders.collect();
    let client = cluster.client();
    for target in [1, 2, 3].map(MemberId) {
        client.transfer_leader(Some(target)).await.unwrap();
    }
    futures::future::try_join_all(contenders).await.unwrap();
    assert_eq!(turns.load(Ordering::SeqCst), 40);
    assert_eq!(client.count(entries("locks/")).await.unwrap().value, 0, "no key is left");
}

/// Guarantees 13 and 17.
#[tokio::test(crate = "simulated")]
async fn an_isolated_holder_loses_its_lock_before_the_next_one_gets_it() {
    let cluster = SimCluster::serving(3).await;
    let (program, ttl) = (cluster.program(), SessionOptions::default().ttl);
    let cut_off = program.client();
    let session = cut_off.open_session(SessionOptions::default()).await.unwrap();
    let lock = session.lock_at("locks/one").await.unwrap();
    let other = cluster.client().open_session(SessionOptions::default()).await.unwrap();
    let waiting = tokio::spawn(async move {
        let lock = other.lock_at("locks/one").await.unwrap();
        (Instant::now(), lock)
    });
    sleep(ttl).await;
    assert!(lock.is_held() && !waiting.is_finished(), "keep-alives renew the lease");

    program.isolate();
    let isolated_at = Instant::now();
    let gone = soon("the lock is lost", lock.lost()).await;
    let lost_at = Instant::now();
    assert_eq!((gone, lock.is_held()), (LockLoss::Session(SessionLoss::Unheard), false));
    let (taken_at, next) = soon("the waiter gets the lock", waiting).await.unwrap();
    assert!(lost_at < taken_at, "it was notified {:?} too late", lost_at - taken_at);
    let expiry_max = ttl * 101 / 100 + Duration::from_secs(1);
    assert!(taken_at - isolated_at <= expiry_max, "{:?}", taken_at - isolated_at);
    assert!(lock.epoch() < next.epoch());
    // A late write of the former holder is fenced.
    program.heal();
    let late = cut_off.transaction().guard_session(&session).put("effect", "late").commit().await;
    let error = late.unwrap_err();
    assert_eq!((error.kind(), error.reason()), {
        (ErrorKind::Rejected, Some(Reason::SessionExpired))
    });
    next.release().await.unwrap();
}

#[tokio::test(crate = "simulated")]
async fn a_held_lock_excludes_others_until_its_key_is_deleted_or_its_session_is_closed() {
    let cluster = SimCluster::serving(3).await;
    let client = cluster.client();
    let open = || client.open_session(SessionOptions::default());
    let (first, second) = (open().await.unwrap(), open().await.unwrap());
    let lock: Lock = first.try_lock_at("locks/a").await.unwrap().expect("the lock is free");
    assert!(first.try_lock_at("locks/a").await.unwrap().is_none(), "not twice by one session");
    assert!(second.try_lock_at("locks/a").await.unwrap().is_none());
    let within = second.lock_at_within("locks/a", Duration::from_millis(200)).await;
    assert!(matches!(within, Err(LockError::Timeout)), "{within:?}");
    assert_eq!(client.count(entries("locks/a/")).await.unwrap().value, 1, "nobody else queues");
    assert!(second.try_lock_at("locks").await.unwrap().is_some(), "locks/a is a different lock");

    let slip = client.delete(lock.key()).await.unwrap_err();
    assert_eq!(slip.reason(), Some(Reason::PreconditionFailed));
    client.transaction().guard_session(&first).delete(lock.key()).commit().await.unwrap();
    assert_eq!(soon("the lock is lost", lock.lost()).await, LockLoss::Removed);
    assert!(!lock.is_held() && first.is_valid());

    // Closing a session releases its locks.
    let held = first.lock_at("locks/b").await.unwrap();
    let waiting =
        tokio::spawn(async move { second.lock_at("locks/b").await.map(|lock| lock.epoch()) });
    first.close().await.unwrap();
    assert_eq!(held.lost().await, LockLoss::Session(SessionLoss::Closed));
    let epoch = soon("the waiter gets the lock", waiting).await.unwrap().unwrap();
    assert!(epoch > held.epoch());
}

#[tokio::test(crate = "simulated")]
async fn an_election_has_one_leader_and_observers_see_its_value() {
    let cluster = SimCluster::serving(3).await;
    let client = cluster.client();
    let mut seen = client.watch_leader_at("elections/x");
    assert_eq!(seen.next().await.unwrap(), None);
    let first = client.open_session(SessionOptions::default()).await.unwrap();
    let leadership = first.campaign_at("elections/x", "one").await.unwrap();
    let observed = seen.next().await.unwrap().expect("a leader");
    assert_eq!((&observed.value[..], observed.epoch), (&b"one"[..], leadership.epoch()));
    leadership.proclaim("uno").await.unwrap();
    assert_eq!(&seen.next().await.unwrap().unwrap().value[..], b"uno");

    let second = cluster.client().open_session(SessionOptions::default()).await.unwrap();
    let candidate = tokio::spawn(async move {
        let leadership = second.campaign_at("elections/x", "two").await.unwrap();
        (second, leadership)
    });
    leadership.resign().await.unwrap();
    let (second, next) = soon("the second candidate leads", candidate).await.unwrap();
    assert!(next.epoch() > observed.epoch);
    assert_eq!(&client.leader_at("elections/x").await.unwrap().unwrap().value[..], b"two");
    second.close().await.unwrap();
    assert_eq!(client.leader_at("elections/x").await.unwrap(), None);
    let error = next.proclaim("late").await.unwrap_err();
    assert_eq!(error.reason(), Some(Reason::PreconditionFailed));
}

/// An entry that is left behind would block the lock for as long as its session is renewed.
#[tokio::test(crate = "simulated")]
async fn a_lock_that_is_dropped_during_an_outage_is_released_after_it() {
    let cluster = SimCluster::serving(3).await;
    let program = cluster.program();
    // The session outlasts the outage, and the outage outlasts a call's timeout.
    let options = SessionOptions::new(Duration::from_secs(30));
    let session = program.client().open_session(options).await.unwrap();
    let lock = session.lock_at("locks/one").await.unwrap();
    program.isolate();
    drop(lock);
    sleep(Duration::from_secs(8)).await;
    program.heal();
    let other = cluster.client().open_session(SessionOptions::default()).await.unwrap();
    soon("the lock is free", other.lock_at("locks/one")).await.unwrap();
    assert!(session.is_valid(), "the lock was freed by the end of its session");
}

#[tokio::test(crate = "simulated")]
async fn a_request_that_is_cancelled_before_its_confirmation_leaves_the_queue() {
    let cluster = SimCluster::serving(1).await;
    let client = cluster.client();
    let program = cluster.program();
    let options = SessionOptions::new(Duration::from_secs(30));
    let session = program.client().open_session(options).await.unwrap();
    // Opens the session for deduplication, so that the request's first call is its write.
    session.lock_at("locks/one").await.unwrap().release().await.unwrap();

    program.lose_responses();
    tokio::time::timeout(Duration::from_secs(1), session.lock_at("locks/one")).await.unwrap_err();
    assert_eq!(client.count(entries("locks/one/")).await.unwrap().value, 1);
    program.heal();

    let other = client.open_session(SessionOptions::default()).await.unwrap();
    soon("the lock is free", other.lock_at("locks/one")).await.unwrap();
    assert!(session.is_valid(), "the lock was freed by the end of its session");
}

#[tokio::test(crate = "simulated")]
async fn releasing_a_lock_whose_session_has_ended_succeeds() {
    let cluster = SimCluster::serving(1).await;
    let session = cluster.client().open_session(SessionOptions::default()).await.unwrap();
    let lock = session.lock_at("locks/one").await.unwrap();
    session.close().await.unwrap();
    lock.release().await.unwrap();
}

#[tokio::test(crate = "simulated")]
async fn a_waiter_whose_entry_was_deleted_does_not_succeed_the_holder() {
    let cluster = SimCluster::serving(3).await;
    let client = cluster.client();
    let session = client.open_session(SessionOptions::default()).await.unwrap();
    let holder = session.lock_at("locks/one").await.unwrap();
    let mut waiters = Vec::new();
    for _ in 0..2 {
        let session = session.clone();
        waiters.push(tokio::spawn(async move { session.lock_at("locks/one").await }));
        sleep(Duration::from_secs(1)).await;
    }

    let queue = client.range(entries("locks/one/")).all().await.unwrap().value;
    let both =
        client.transaction().guard_session(&session).delete(holder.key()).delete(&queue[1].0);
    both.commit().await.unwrap();
    let results = futures::future::try_join_all(waiters).await.unwrap();
    assert!(matches!(results[..], [Err(LockError::Gone(LockLoss::Removed)), Ok(_)]), "{results:?}");
}
