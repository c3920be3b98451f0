//! `pool run`: runs a command while it holds a grant.

use std::{fs, process::ExitCode, time::Duration};

use anyhow::{Context as _, Result};
use futures::FutureExt as _;
use quorate_client::{
    AcquireError, Client, LockLoss, PoolGrant, SessionOptions, internal::close_sessions,
    leases::Waiting, pools::pool_of,
};
use quorate_core::{Key, KeyRange, internal::lease::unit_variables};
use rustix::process::Pid;
use tokio::{sync::watch, time::sleep};

use crate::{
    args::PoolRun,
    commands::{Context, leased::Leased},
    failure::Failure,
    output::note,
    signals::StopSignal,
};

/// The bounds of the interval at which the command's use is measured.
const MEASURE_MIN: Duration = Duration::from_millis(100);
const MEASURE_MAX: Duration = Duration::from_secs(10);

/// Acquires the grant, runs the command, and returns the command's exit code.
pub(super) async fn run(context: &Context, args: PoolRun) -> Result<ExitCode> {
    let mut stop = StopSignal::install().context("cannot handle signals")?;
    let client = context.client()?;
    let label = Some(format!("pool run {}", args.pool));
    let amount = args.amount.iter().map(|(name, amount)| (name.as_str(), amount));
    let mut acquire = client.pool(args.pool.as_str()).acquire(amount).priority(args.priority);
    acquire = acquire
        .session(SessionOptions { label, ..SessionOptions::new(args.ttl) })
        .on_wait(|it| note(&waiting(it)));
    acquire = args.tenant.iter().fold(acquire, |all, it| all.tenant(it.as_str()));
    let mut acquire = args.wait.into_iter().fold(acquire, |all, it| all.timeout(it)).into_future();
    let grant = tokio::select! {
        grant = &mut acquire => grant.map_err(|error| not_granted(context, &error))?,
        signal = stop.requested() => {
            close_sessions(&client).await;
            return Err(Failure::rejected(format!("stopped by {signal} while waiting for the grant")).into());
        }
    };
    let units = unit_variables(grant.all_units());
    let mut environment = vec![
        ("QUORATE_GRANT_ID", grant.id().to_string()),
        ("QUORATE_GRANT_EPOCH", grant.epoch().to_string()),
        ("QUORATE_GRANT_SESSION", grant.session().id().to_string()),
    ];
    environment.extend(units.iter().map(|(name, value)| (name.as_str(), value.clone())));
    let (what, (group, started)) = (format!("grant {}", grant.id()), watch::channel(None));
    let leased = Leased {
        what,
        command: &args.command,
        environment: &environment,
        session: grant.session(),
        grant: Some(&grant),
        group,
    };
    let result = tokio::select! {
        result = leased.run(grant.lost().map(LockLoss::Session), &mut stop) => result,
        never = report_use(&client, &grant, started) => match never {},
    };
    if let Err(error) = grant.release().await {
        note(&format!("warning: grant {} ends only when its session expires: {error}", grant.id()));
    }
    result
}

fn waiting(wait: &Waiting) -> String {
    format!("request {} waits at position {}: {}", wait.id, wait.position, wait.message)
}

fn not_granted(context: &Context, error: &AcquireError) -> anyhow::Error {
    match error {
        AcquireError::Call(error) => context.explain(error),
        other => Failure::rejected(other.to_string()).into(),
    }
}

/// In a pool with an idle timeout, reports whether the command consumes CPU time.
async fn report_use(
    client: &Client,
    grant: &PoolGrant,
    group: watch::Receiver<Option<Pid>>,
) -> std::convert::Infallible {
    let (key, mut ticks, mut reported) = (Key::pool(&grant.id().pool), Some(0), None);
    loop {
        let page = client
            .range(KeyRange::Single(key.clone()))
            .await
            .map(|it| it.value.records)
            .unwrap_or_default();
        let timeout_ms = page
            .first()
            .and_then(|(key, it)| pool_of(key, it))
            .map_or(0, |(_, it)| it.value.policy.idle_timeout_ms);
        if timeout_ms == 0 {
            sleep(MEASURE_MAX).await;
            continue;
        }
        sleep((Duration::from_millis(timeout_ms) / 4).clamp(MEASURE_MIN, MEASURE_MAX)).await;
        let now = (*group.borrow()).and_then(cpu_ticks);
        let is_used = now.is_none() || std::mem::replace(&mut ticks, now) != now;
        if reported != Some(is_used) {
            reported = grant.report_use(is_used).await.ok().map(|()| is_used);
        }
    }
}

/// Returns the CPU time of a process group, in clock ticks, where there is a `/proc`.
fn cpu_ticks(group: Pid) -> Option<u64> {
    let ticks = |stat: String| {
        // After the command's name: its state, parent and group, and from the twelfth on its own and its children's times.
        let fields: Vec<_> = stat.rsplit_once(')')?.1.split_whitespace().collect();
        let times =
            fields.get(11..15).filter(|_| fields[2].parse() == Ok(group.as_raw_nonzero().get()))?;
        times.iter().map(|it| it.parse::<u64>().ok()).sum::<Option<u64>>()
    };
    let stats = fs::read_dir("/proc")
        .ok()?
        .filter_map(|it| fs::read_to_string(it.ok()?.path().join("stat")).ok());
    Some(stats.filter_map(ticks).sum())
}
