//! Holders of leases on a pool's named units, beside the tenants of the workload `allocation`.
//!
//! Owns the holders: each acquires a unit and lets go in time, ignores its revocation, freezes, or is killed. When it
//! believed that it held the unit is recorded as for a lock. Must not know the rules.

use std::{sync::Arc, time::Duration};

use quorate_client::{Client as Library, PoolGrant, SessionOptions};
use quorate_core::{PoolChange, TenantChange};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

use super::{
    allocation::name,
    bench::{Bench, apart, live},
    lock::now_ns,
};
use crate::history::{
    KeyId, What,
    lock::{Holding, HoldingEnd},
};

const POOL: &str = "units";
/// One per holder. `owner` is guaranteed all units, so it preempts the others.
const TENANTS: [&str; 4] = ["owner", "borrower", "borrower", "borrower"];
const TTL: Duration = Duration::from_secs(2);
const WAIT: Duration = Duration::from_secs(3);
/// Longer than the grace period, the allowance after it and the TTL together.
const STUBBORN: Duration = Duration::from_secs(6);

pub(super) fn start(
    bench: &Arc<Bench>,
    seed: u64,
    clients: &mut JoinSet<()>,
    stop: &CancellationToken,
) {
    for (number, tenant) in (1..).zip(TENANTS) {
        let (bench, stop) = (bench.clone(), stop.clone());
        clients.spawn(apart(move || {
            let mut rng = StdRng::seed_from_u64(seed.wrapping_add(number));
            live(&stop, async || life(&bench, tenant, &mut rng).await);
        }));
    }
}

/// Holds one unit once. Returns what a killed holder leaves behind.
async fn life(bench: &Bench, tenant: &str, rng: &mut StdRng) -> Option<(Library, PoolGrant)> {
    sleep(Duration::from_millis(rng.random_range(50..500))).await;
    let client = bench.library().ok()?;
    let acquire = client.pool(POOL).acquire([("gpu", 1)]).tenant(tenant);
    let Ok(grant) = acquire.session(SessionOptions::new(TTL)).timeout(WAIT).await else {
        // The pool may be missing. If this fails, the next holder tries.
        drop(client.pool(POOL).create(&pool()).await);
        client.close().await;
        return None;
    };
    let (from_ns, fate) = (now_ns(), rng.random_range(0..10));
    let (mut until_ns, end) = (
        None,
        Instant::now()
            + if fate == 0 { STUBBORN } else { Duration::from_millis(rng.random_range(20..600)) },
    );
    if fate == 1 {
        // The thread, and with it the keep-alives.
        std::thread::sleep(TTL.mul_f64(rng.random_range(0.5..2.0)));
    }
    // The clock is read first, so a delay cannot extend the belief.
    while let (now, true) = (now_ns(), grant.is_held()) {
        until_ns = Some(now);
        if end <= Instant::now() || fate != 0 && grant.revocation().is_some() {
            break;
        }
        sleep(Duration::from_millis(5)).await;
    }
    let end = match fate {
        _ if !grant.is_held() => HoldingEnd::Lost,
        2 => HoldingEnd::Killed,
        _ => HoldingEnd::Released,
    };
    let lock = KeyId(grant.units("gpu").first()?.parse().ok()?);
    let (holder, epoch) = (bench.fresh_process(), grant.epoch().revision);
    bench.recorder.add(What::Holding(Holding {
        holder,
        lock,
        epoch,
        from_ns,
        until_ns: until_ns?,
        end,
    }));
    if end == HoldingEnd::Killed {
        return Some((client, grant));
    }
    // If the cluster is unreachable, the grant ends with its session.
    drop(grant.release().await);
    client.close().await;
    None
}

fn pool() -> PoolChange {
    let (mut pool, mut owner) = (PoolChange::default(), TenantChange::default());
    owner.guarantee.insert(name("gpu"), 2);
    pool.units.insert(name("gpu"), vec!["0".to_owned(), "1".to_owned()]);
    pool.tenants = [(name("owner"), owner), (name("borrower"), TenantChange::default())].into();
    pool.grace_ms = Some(300);
    pool
}
