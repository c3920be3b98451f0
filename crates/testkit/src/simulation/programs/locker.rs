//! Competes for a lock, in every way of acquiring and giving up one that the library has.

use std::{sync::Arc, time::Duration};

use quorate_client::{Lock, Session, SessionOptions};
use rand::RngExt;
use tokio::time::timeout;

use super::{Run, spread};
use crate::simulation::story::Claim;

/// The name of the lock.
pub(crate) const LOCK: &str = "lock/shared";

pub(super) async fn main(mut run: Run) {
    let client = run.program.client_with(spread);
    loop {
        run.rest(20..300).await;
        // Without a margin, only the allowance for clock rates separates two holders.
        let margin = run.random.random::<bool>().then_some(Duration::ZERO);
        let options = SessionOptions { margin, ..SessionOptions::new(run.ttl) };
        let Ok(session) = client.open_session(options).await.map(Arc::new) else { continue };
        // The story must not keep the session alive.
        let weak = Arc::downgrade(&session);
        run.believe(Claim::Session(session.id()), move || {
            weak.upgrade().is_some_and(|it| it.is_valid())
        });
        while session.is_valid() && !run.random.random_ratio(1, 12) {
            if let Some(lock) = acquire(&mut run, &session).await {
                hold(&mut run, Arc::new(lock)).await;
            }
            run.rest(20..500).await;
        }
        if run.random.random() {
            // If this fails, the session expires.
            drop(session.close().await);
        }
    }
}

async fn acquire(run: &mut Run, session: &Session) -> Option<Lock> {
    let limit = run.draw(0..2_000);
    match run.random.random_range(0..6) {
        0 => session.try_lock_at(LOCK).await.ok()?,
        1 => session.lock_at_within(LOCK, limit).await.ok(),
        2 => timeout(limit, session.lock_at(LOCK)).await.ok()?.ok(),
        _ => session.lock_at(LOCK).await.ok(),
    }
}

async fn hold(run: &mut Run, lock: Arc<Lock>) {
    let weak = Arc::downgrade(&lock);
    run.believe(Claim::Lock(LOCK, lock.epoch()), move || {
        weak.upgrade().is_some_and(|it| it.is_held())
    });
    run.rest(20..2_000).await;
    if let Some(lock) = Arc::into_inner(lock).filter(|_| run.random.random()) {
        // If this fails, the library or the session's end releases it.
        drop(lock.release().await);
    }
}
