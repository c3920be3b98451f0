//! `lock` runs a command while a lock is held, and `locks` lists holders and waiters.

use std::{path::Path, pin::pin, process::ExitCode};

use anyhow::{Context as _, Result};
use quorate_client::{
    LockError, Reason, SessionOptions,
    internal::{close_sessions, job_of, list_locks, lock_in_new_session},
};
use quorate_core::internal::LOCKS;
use tokio::sync::watch;

use super::{
    Context,
    leased::{Leased, Signals},
};
use crate::{
    args::{DEFAULT_LABEL, Lock as Args, Locks},
    failure::{Exit, Failure},
    output::{locks::ContenderRow, note},
};

/// Acquires the lock, runs the command, and returns the command's exit code.
pub(super) async fn run(context: &Context, args: Args) -> Result<ExitCode> {
    let mut signals = Signals::install().context("cannot handle signals")?;
    let client = context.client_for(job_of(Path::new(&args.command[0])))?;
    let what = format!("lock {}", args.name);
    let label = match context.global.label.as_str() {
        DEFAULT_LABEL | "" => &what,
        given => given,
    };
    let options = SessionOptions { label: Some(label.to_owned()), ..SessionOptions::new(args.ttl) };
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

/// Lists the holders and waiters of locks and elections.
pub(super) async fn list(context: &Context, args: Locks) -> Result<()> {
    let prefix = match &args.name {
        // A name has no slash, so this is a lock as the list shows it.
        Some(shown) if shown.contains('/') => format!("{}/", shown.trim_end_matches('/')),
        Some(name) => format!("{LOCKS}{name}/"),
        None => args.prefix.unwrap_or_default(),
    };
    let listed = list_locks(&context.client()?, prefix.clone().into()).await;
    let found = listed.map_err(|error| match error.reason() {
        // Any prefix is valid, so the coordinator does not know this list.
        Some(Reason::InvalidField) => {
            let prefix = if prefix.is_empty() { LOCKS } else { &prefix };
            Failure::rejected("coordinators before 0.7.0 cannot list locks")
                .hint(format!(
                    "`quorate kv list {prefix}` shows the keys of their holders and waiters"
                ))
                .into()
        }
        _ => context.explain(&error),
    })?;
    context.output.rows(&found.value.into_iter().map(ContenderRow::new).collect::<Vec<_>>())
}

fn not_taken(context: &Context, args: &Args, error: &LockError) -> anyhow::Error {
    match error {
        LockError::Timeout => {
            let message = format!("lock {} is held by another client", args.name);
            Failure::rejected(message)
                .hint(format!("`quorate locks {}` shows its holder and its waiters", args.name))
                .into()
        }
        LockError::Call(error) => context.explain(error),
        other => Failure::new(Exit::Unavailable, format!("lock {}: {other}", args.name)).into(),
    }
}
