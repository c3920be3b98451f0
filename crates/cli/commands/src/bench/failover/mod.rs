//! `bench failover`: how long the partitions of lost workers have no owner.
//!
//! ```text
//! plan (pure) -> sessions, workers, networks -> all owned -> restarts -> some abandon their sessions
//!                                                   -> all of them down -> all owned again
//! one stream of workers and partitions -> ledger (pure): checks every revision
//! one stream for each worker ----------> ledger: compares it with the first, returns release requests
//! ```
//!
//! The workers are simulated by a session and a stream each. They run nothing, so they
//! release a partition as soon as that is requested. Times are taken when this program receives a
//! change.

mod deliveries;
mod ledger;
mod plan;
mod stage;

use std::{
    collections::BTreeSet,
    time::{Duration, UNIX_EPOCH},
};

use anyhow::Result;
use quorate_core::Name;
use tokio::time::Instant;

use self::stage::Stage;
use crate::{
    args::BenchFailover,
    context::Context,
    failure::Failure,
    output::failover::{FailoverReport, Phase},
};

/// Measures failover.
///
/// # Errors
/// Fails if the cluster rejects a request or is unreachable, or if progress stalls. Invariant
/// violations are only counted.
pub(crate) async fn failover(
    context: &Context,
    args: &BenchFailover,
) -> Result<(FailoverReport, Option<String>)> {
    if args.kill >= args.workers {
        let message = format!("--kill {} of --workers {}: one must stay", args.kill, args.workers);
        return Err(Failure::usage(message).into());
    }
    let mut stage = Stage::set(context, args).await?;
    let measured = measure(&mut stage, args).await;
    stage.clear().await?;
    let mut report = measured?;
    let ledger = stage.ledger();
    report.errors = ledger.errors;
    report.revisions_checked = ledger.revisions;
    Ok((report, ledger.first_error.clone()))
}

async fn measure(stage: &mut Stage<'_>, args: &BenchFailover) -> Result<FailoverReport> {
    let (began, partitions) = (Instant::now(), u64::from(args.partitions));
    stage.register(0..args.workers).await?;
    let registered = Instant::now();
    stage.subscribe(0..args.workers).await?;
    let mut phases = vec![end_phase(stage, args, "register").await?];
    let applying = Instant::now();
    stage.apply().await?;
    let owned = stage.until("owned", partitions, |ledger| ledger.owned as u64).await?;
    stage.until("delivered", partitions, |it| it.delivered() as u64).await?;
    phases.push(end_phase(stage, args, "place").await?);
    phases.push(end_phase(stage, args, "idle").await?);
    for number in 0..args.restarts {
        restart(stage, number % args.workers, partitions).await?;
    }
    phases.push(end_phase(stage, args, "restart").await?);
    let lost = victims(stage, args)?;
    stage.abandon(&lost);
    let killed = Instant::now();
    let first_down = stage.until("the first to expire", 1, |it| it.down(&lost) as u64).await?;
    let all = lost.len() as u64;
    let last_down = stage.until("expired", all, |it| it.down(&lost) as u64).await?;
    let placed = stage.until("placed again", partitions, |it| it.owned as u64).await?;
    let delivered = stage.until("delivered again", partitions, |it| it.delivered() as u64).await?;
    phases.push(end_phase(stage, args, "failover").await?);
    Ok(FailoverReport {
        op: "failover",
        workers: args.workers,
        killed: args.kill,
        partitions: args.partitions,
        replaced: stage.ledger().replaced,
        errors: 0,
        revisions_checked: 0,
        register_ms: millis(registered - began),
        place_ms: millis(owned - applying),
        first_expiry_ms: millis(first_down - killed),
        last_expiry_ms: millis(last_down - killed),
        replaced_after_expiry_ms: millis(placed.saturating_duration_since(last_down)),
        replaced_after_first_expiry_ms: millis(placed - first_down),
        delivered_after_expiry_ms: millis(delivered - last_down),
        phases,
    })
}

async fn end_phase(
    stage: &mut Stage<'_>,
    args: &BenchFailover,
    name: &'static str,
) -> Result<Phase> {
    stage.pause(args.pause.unwrap_or_default()).await?;
    Ok(Phase { name, end_unix_ms: millis(UNIX_EPOCH.elapsed()?) })
}

/// Stops a worker, and starts it again once others own its partitions. Returns when it has got its share back.
async fn restart(stage: &mut Stage<'_>, number: u32, partitions: u64) -> Result<()> {
    let name = stage.plan().worker(number)?;
    let had_any = stage.ledger().deliveries.owned_by(&name) > 0;
    stage.leave(&name).await?;
    stage.until("taken over", partitions, |it| it.delivered() as u64).await?;
    stage.register(number..number + 1).await?;
    stage.subscribe(number..number + 1).await?;
    stage.until("returned", had_any.into(), |it| it.deliveries.owned_by(&name) as u64).await?;
    stage
        .until("settled", partitions, |it| it.delivered().saturating_sub(it.moving) as u64)
        .await?;
    Ok(())
}

/// Picks the workers to kill, spread evenly over all workers.
fn victims(stage: &Stage<'_>, args: &BenchFailover) -> Result<BTreeSet<Name>> {
    let number = |at: u32| u64::from(at) * u64::from(args.workers) / u64::from(args.kill);
    let all = (0..args.kill).map(|at| u32::try_from(number(at)).unwrap_or(u32::MAX));
    all.map(|number| stage.plan().worker(number)).collect()
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
