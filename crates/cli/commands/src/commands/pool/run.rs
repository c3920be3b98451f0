//! `pool run`: runs a command while it holds a grant.

use std::{path::Path, process::ExitCode};

use anyhow::{Context as _, Result};
use futures::FutureExt as _;
use quorate_client::{
    AcquireError, LockLoss, SessionOptions,
    allocations::leases::Waiting,
    internal::{close_sessions, for_job, job_field, job_of},
};
use quorate_core::internal::lease::command_variables;
use tokio::sync::watch;

use super::usage::{follow_policy, report_use};
use crate::{
    args::{DEFAULT_LABEL, PoolRun},
    commands::{
        Context,
        leased::{Leased, Signals},
    },
    failure::Failure,
    output::{note, pools::JOB_LABEL, text},
};

/// Acquires the grant, runs the command, and returns the command's exit code.
pub(super) async fn run(context: &Context, args: PoolRun) -> Result<ExitCode> {
    let mut signals = Signals::install().context("cannot handle signals")?;
    let job = job_of(Path::new(&args.command[0]));
    let client = context.client_for(job.clone())?;
    let label = Some(match context.global.label.as_str() {
        DEFAULT_LABEL => {
            let described = text::job(&job.user, &job.host, &job.program);
            job_field(&format!("{JOB_LABEL}{}: {described}", args.pool))
        }
        given => given.to_owned(),
    });
    let amount = args.amount.iter().map(|(name, amount)| (name.as_str(), amount));
    let mut acquire = client.pool(args.pool.as_str()).acquire(amount).priority(args.priority);
    acquire = for_job(acquire, job)
        .session(SessionOptions { label, ..SessionOptions::new(args.ttl) })
        .on_wait(|it| note(&waiting(it)));
    acquire = args.tenant.iter().fold(acquire, |all, it| all.tenant(it.as_str()));
    let mut acquire = args.wait.into_iter().fold(acquire, |all, it| all.timeout(it)).into_future();
    let grant = tokio::select! {
        grant = &mut acquire => grant.map_err(|error| not_granted(context, &error))?,
        signal = signals.next() => {
            close_sessions(&client).await;
            return Err(Failure::rejected(format!("stopped by {} while waiting for the allocation", signal.name)).into());
        }
    };
    let units = command_variables(grant.all_units());
    let mut environment = vec![
        ("QUORATE_GRANT_ID", grant.id().to_string()),
        ("QUORATE_GRANT_TOKEN", grant.epoch().token().to_string()),
        ("QUORATE_GRANT_EPOCH", grant.epoch().to_string()),
        ("QUORATE_GRANT_SESSION", grant.session().id().to_string()),
    ];
    environment.extend(units.iter().map(|(name, value)| (name.as_str(), value.clone())));
    let policy = watch::Sender::default();
    let (supervisor, started) = watch::channel(None);
    let leased = Leased {
        what: format!("allocation {}", grant.id()),
        command: &args.command,
        environment: &environment,
        session: grant.session(),
        keeps_daemons: args.keep_daemons,
        grant: Some(&grant),
        policy: policy.subscribe(),
        supervisor,
    };
    let result = tokio::select! {
        result = leased.run(grant.lost().map(LockLoss::Session), &mut signals) => result,
        never = follow_policy(&client, &grant, &policy) => match never {},
        never = report_use(&grant, policy.subscribe(), started) => match never {},
    };
    if let Err(error) = grant.release().await {
        note(&format!(
            "warning: allocation {} ends only when its session expires: {error}",
            grant.id()
        ));
    }
    result
}

fn waiting(wait: &Waiting) -> String {
    format!("request {} waits at position {}: {}", wait.id, wait.position, wait.message)
}

fn not_granted(context: &Context, error: &AcquireError) -> anyhow::Error {
    match error {
        AcquireError::Call(error) => context.explain(error),
        AcquireError::Timeout(None) => Failure::rejected(error.to_string())
            .hint("the cluster gave no reason, and may be unreachable")
            .into(),
        other => Failure::rejected(other.to_string()).into(),
    }
}
