//! Reports whether the command of `pool run` uses its grant, for its pool's idle timeout.

use std::{future::pending, time::Duration};

use quorate_client::{Client, PoolGrant, Start, WatchOptions, internal::Mirror};
use quorate_core::{Filter, Key, Kind, Pool, PoolPolicy, RecordValue as _};
use quorate_supervisor::descendants;
use rustix::process::Pid;
use tokio::{sync::watch, time::sleep};

use crate::output::note;

/// The bounds of the interval at which the command's use is measured.
const MEASURE_MIN: Duration = Duration::from_millis(100);
const MEASURE_MAX: Duration = Duration::from_secs(10);

/// Publishes the policy of a grant's pool whenever it changes.
pub(super) async fn follow_policy(
    client: &Client,
    grant: &PoolGrant,
    policy: &watch::Sender<PoolPolicy>,
) -> ! {
    let key = Key::pool(&grant.id().pool);
    let filter =
        Filter { kinds: vec![Kind::Pool], key_prefix: key.bytes.clone(), ..Filter::default() };
    let options =
        WatchOptions { start: Start::Snapshot, filter, resync: true, ..WatchOptions::default() };
    let mut watch = client.watch(options);
    let mut mirror = Mirror::default();

    let error = loop {
        match watch.next().await {
            Ok(event) => mirror.apply(event, |_, _, _| {}),
            Err(error) => break error,
        };
        if let Some(pool) = mirror.records().get(&key).and_then(|it| Pool::of(&it.value)) {
            policy.send_if_modified(|it| std::mem::replace(it, pool.policy) != pool.policy);
        }
    };
    note(&format!("warning: cannot follow the settings of pool {}: {error}", grant.id().pool));
    pending().await
}

/// While the pool has an idle timeout, reports whether the descendants of the supervisor process consume CPU time.
pub(super) async fn report_use(
    grant: &PoolGrant,
    mut policy: watch::Receiver<PoolPolicy>,
    supervisor: watch::Receiver<Option<Pid>>,
) -> ! {
    let mut ticks = Some(0);
    let mut reported = None;
    loop {
        let timeout = Duration::from_millis(policy.borrow_and_update().idle_timeout_ms);
        tokio::select! {
            Ok(()) = policy.changed() => continue,
            () = sleep((timeout / 4).clamp(MEASURE_MIN, MEASURE_MAX)), if !timeout.is_zero() => {}
            else => pending::<!>().await,
        }

        let processes = (*supervisor.borrow()).and_then(descendants);
        let now = processes.map(|all| all.iter().map(|it| it.cpu_ticks).sum::<u64>());
        // What cannot be measured counts as use.
        let is_used = now.is_none() || std::mem::replace(&mut ticks, now) != now;
        if reported != Some(is_used) {
            reported = grant.report_use(is_used).await.ok().map(|()| is_used);
        }
    }
}
