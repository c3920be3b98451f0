//! `lock`: runs a command while a lock is held.

use std::{pin::pin, process::ExitCode};

use anyhow::{Context as _, Result};
use quorate_client::{
    LockError, SessionOptions,
    internal::{close_sessions, lock_in_new_session},
};
use quorate_core::internal::LOCKS;
use tokio::sync::watch;

use super::{
    Context,
    leased::{Leased, Signals},
};
use crate::{
    args::Lock as Args,
    failure::{Exit, Failure},
    output::note,
};

/// Acquires the lock, runs the command, and returns the command's exit code.
pub(super) async fn run(context: &Context, args: Args) -> Result<ExitCode> {
    let mut signals = Signals::install().context("cannot handle signals")?;
    let client = context.client()?;
    let what = format!("lock {}", args.name);
    let options = SessionOptions { label: Some(what.clone()), ..SessionOptions::new(args.ttl) };
    let name = format!("{LOCKS}{}", args.name);
    let mut acquire = pin!(lock_in_new_session(&client, options, &name, args.wait));
    let lock = tokio::select! {
        lock = &mut acquire => lock.map_err(|error| not_taken(context, &args, &error))?,
        signal = signals.next() => {
            close_sessions(&client).await;
            return Err(Failure::rejected(format!("stopped by {} while waiting for the lock", signal.name)).into());
        }
    };

    let session = lock.session();
    let leased = Leased {
        what,
        command: &args.command,
        environment: &[
            ("QUORATE_LOCK_NAME", args.name.to_string()),
            ("QUORATE_LOCK_TOKEN", lock.epoch().token().to_string()),
            ("QUORATE_LOCK_EPOCH", lock.epoch().to_string()),
            ("QUORATE_LOCK_KEY", String::from_utf8_lossy(&lock.key().bytes).into_owned()),
            ("QUORATE_LOCK_SESSION", session.id().to_string()),
        ],
        session,
        keeps_daemons: args.keep_daemons,
        grant: None,
        policy: watch::Sender::default().subscribe(),
        supervisor: watch::Sender::default(),
    };
    let result = leased.run(lock.lost(), &mut signals).await;
    if let Err(error) = session.close().await {
        note(&format!(
            "warning: lock {} is released only when its session expires: {error}",
            args.name
        ));
    }
    result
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
