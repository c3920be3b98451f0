//! `lock`: runs a command while a lock is held.

use std::{process::ExitCode, time::Duration};

use anyhow::{Context as _, Result};
use quorate_client::{Lock, LockError, Session, SessionOptions};
use quorate_core::internal::LOCKS;
use quorate_replica::log;
use tokio::sync::watch;

use super::{Context, leased::Leased};
use crate::{
    args::Lock as Args,
    failure::{Exit, Failure},
    signals::StopSignal,
};

/// Acquires the lock, runs the command, and returns the command's exit code.
pub(super) async fn run(context: &Context, args: Args) -> Result<ExitCode> {
    let mut stop = StopSignal::install().context("cannot handle signals")?;
    let client = context.client()?;
    let label = Some(format!("lock {}", args.name));
    let options = SessionOptions { label, ..SessionOptions::new(args.ttl) };
    let session = client.open_session(options).await.map_err(|error| context.explain(&error))?;
    let result = under_lock(context, &session, &args, &mut stop).await;
    // If closing fails, the session expires after its TTL.
    if let Err(error) = session.close().await {
        log::debug!(%error, "cannot close the session");
    }
    result
}

async fn under_lock(
    context: &Context,
    session: &Session,
    args: &Args,
    stop: &mut StopSignal,
) -> Result<ExitCode> {
    let lock = tokio::select! {
        lock = acquire(session, args) => lock.map_err(|error| not_taken(context, args, &error))?,
        signal = stop.requested() => {
            return Err(Failure::rejected(format!("stopped by {signal} while waiting for the lock")).into());
        }
    };
    let environment = &[
        ("QUORATE_LOCK_NAME", args.name.to_string()),
        ("QUORATE_LOCK_EPOCH", lock.epoch().to_string()),
        ("QUORATE_LOCK_KEY", String::from_utf8_lossy(&lock.key().bytes).into_owned()),
        ("QUORATE_LOCK_SESSION", session.id().to_string()),
    ];
    let (what, group) = (format!("lock {}", args.name), watch::Sender::default());
    let leased = Leased { what, command: &args.command, environment, session, grant: None, group };
    let code = leased.run(lock.lost(), stop).await?;
    if let Err(error) = lock.release().await {
        // Closing the session, which comes next, releases the lock too.
        log::debug!(%error, "cannot release the lock");
    }
    Ok(code)
}

async fn acquire(session: &Session, args: &Args) -> Result<Lock, LockError> {
    let name = format!("{LOCKS}{}", args.name);
    match args.wait {
        None => session.lock(&name).await,
        Some(Duration::ZERO) => {
            session.try_lock(&name).await.and_then(|lock| lock.ok_or(LockError::Timeout))
        }
        Some(limit) => session.lock_within(&name, limit).await,
    }
}

fn not_taken(context: &Context, args: &Args, error: &LockError) -> anyhow::Error {
    match error {
        LockError::Timeout => {
            let message = format!("lock {} is held by another client", args.name);
            let key = format!("{LOCKS}{}/", args.name);
            Failure::rejected(message)
                .hint(format!("`quorate kv list {key}` shows its holder and its waiters"))
                .into()
        }
        LockError::Call(error) => context.explain(error),
        other => Failure::new(Exit::Unavailable, format!("lock {}: {other}", args.name)).into(),
    }
}
