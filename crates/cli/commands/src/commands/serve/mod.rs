//! `serve`: one coordinator in this process.

mod dead_holders;
mod reload;
mod systemd;

use std::{path::Path, thread, time::Duration};

use anyhow::{Context as _, Result};
use quorate_node::{
    Node, StartError,
    config::{self, Config, Listeners},
    internal,
};
use quorate_platform::log;
use tokio::{
    runtime::{Builder, Handle},
    sync::{oneshot, watch},
};

use super::config::{load, missing_certificate};
use crate::{
    RUNTIME_SHUTDOWN_TIMEOUT,
    args::{LogFormat, Serve},
    build_profile, descriptors,
    dev::lifeline,
    failure::{Exit, Failure},
    logging,
    signals::{StopSignal, exit_after},
};

/// The shutdown timeout. A failed disk can block the store forever, and acknowledged writes are
/// already durable.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);

/// How often freed memory is returned to the system.
const PURGE_INTERVAL: Duration = Duration::from_secs(2);

/// The command that brings back a member that may no longer participate, as errors spell it.
const REJOIN: &str = "quorate member rejoin --config FILE";

const NO_CERTIFICATES: &str = "`quorate certificate init --coordinators HOST,...` creates the files for TLS. If only \
    trusted machines can reach this one, you can instead replace all security keys with security.mode = \"plain\"";

/// Runs a coordinator until shutdown is requested or a fatal error occurs.
///
/// Consensus has a thread of its own: calls cannot delay a heartbeat, and its tasks wake each other without a system call.
pub(super) async fn run(args: Serve) -> Result<()> {
    let (services, (done, result)) = (Handle::current(), oneshot::channel());
    let runtime = Builder::new_current_thread().enable_all().build()?;
    thread::Builder::new().name("quorate-raft".into()).spawn(move || {
        let served = runtime.block_on(serve(args, services));
        runtime.shutdown_timeout(RUNTIME_SHUTDOWN_TIMEOUT);
        drop(done.send(served));
    })?;
    result.await.context("the consensus thread panicked")?
}

async fn start(config: Config, services: Handle) -> Result<Node, StartError> {
    config.validate().map_err(|error| StartError::Config(error.to_string()))?;
    let sockets = Listeners::bind(&config.listen).await?.into();
    internal::serve(config, sockets, services, watch::Sender::default()).await
}

async fn serve(args: Serve, services: Handle) -> Result<()> {
    // This comes first, so that `dev` does not remove a configuration that has been read.
    let dev_ended = if args.stop_with_stdin { None } else { lifeline::attach(&args.config)? };
    let config = load(&args.config, args.data_dir.as_deref())?;
    let reloader = reload::Reloader::install(&args)?;
    let options = options_of(&args.config, args.data_dir.as_deref());
    let rejoin = REJOIN.replace("--config FILE", &options);
    let format = args.logging.log_format.unwrap_or(match config.log.format {
        config::LogFormat::Text => LogFormat::Text,
        config::LogFormat::Json => LogFormat::Json,
    });
    logging::install(args.logging.log.as_ref().unwrap_or(&config.log.filter), format)?;
    // Only `dev` passes `--stop-with-stdin`, and its cluster is not for production.
    if let Some(warning) = build_profile::unoptimised_warning().filter(|_| !args.stop_with_stdin) {
        log::warn!("{warning}");
    }
    descriptors::raise_limit();
    use_small_pages();

    let mut stop = StopSignal::install()?;
    if args.stop_with_stdin {
        stop = stop.with_stdin()?;
    } else if let Some(ended) = dev_ended {
        stop = stop.with_channel("its `quorate dev` has ended", ended);
    }
    systemd::notify("STATUS=waiting for its cluster");
    let dir = config.node.data_dir.display().to_string();
    let hint = match missing_certificate(&config) {
        Some(_) => NO_CERTIFICATES.to_owned(),
        None => format!("its data directory is {dir}"),
    };
    let node = tokio::select! {
        started = start(config, services.clone()) => started.map_err(|error| {
            let error = error.to_string().replace(REJOIN, &rejoin);
            Failure::rejected(format!("this coordinator cannot start: {error}")).hint(hint)
        })?,
        why = stop.requested() => {
            log::info!(why, "stopped before it joined a cluster");
            return Ok(());
        }
    };
    let witness = services.spawn(dead_holders::end_sessions(node.coordinator().clone()));
    services.spawn(return_freed_memory());
    let failed = tokio::select! {
        fatal = node.failed() => Some(fatal),
        never = reloader.run(&node) => match never {},
        never = systemd::report_readiness(&node) => match never {},
        why = stop.requested() => {
            log::info!(why, "shutdown requested");
            None
        }
    };
    witness.abort();
    systemd::notify("STOPPING=1");
    exit_after(SHUTDOWN_TIMEOUT, if failed.is_some() { Exit::Rejected as i32 } else { 0 })?;
    node.shutdown().await;
    match failed {
        None => Ok(()),
        Some(fatal) => {
            let fatal = fatal.to_string().replace(REJOIN, &rejoin);
            Err(Failure::rejected(format!("this coordinator has stopped: {fatal}"))
                .hint(format!("its data directory is {dir}"))
                .into())
        }
    }
}

/// Returns freed memory to the system periodically. The allocator does so only while it is in use, so an idle coordinator would
/// keep what its last burst of work has freed.
async fn return_freed_memory() {
    loop {
        tokio::time::sleep(PURGE_INTERVAL).await;
        quorate_platform::heap::purge();
    }
}

/// Disables transparent huge pages. The allocator touches only small parts of them, so they would
/// add about 33% to a coordinator's memory.
fn use_small_pages() {
    if let Err(error) = quorate_platform::process::disable_huge_pages() {
        log::debug!(%error, "cannot disable transparent huge pages");
    }
}

/// The options that select a coordinator's files, for commands in hints.
pub(super) fn options_of(config: &Path, data_dir: Option<&Path>) -> String {
    let data_dir = data_dir.map(|dir| format!(" --data-dir {}", quoted(dir)));
    format!("--config {}{}", quoted(config), data_dir.unwrap_or_default())
}

/// Quotes a path for a shell, if necessary.
fn quoted(path: &Path) -> String {
    let path = path.display().to_string();
    let plain = |letter: char| letter.is_alphanumeric() || "/._-+:@%=,".contains(letter);
    if path.chars().all(plain) { path } else { format!("'{}'", path.replace('\'', r"'\''")) }
}

#[test]
fn a_path_is_quoted_where_a_shell_needs_it() {
    assert_eq!(quoted(Path::new("/var/lib/quorate-3/a.toml")), "/var/lib/quorate-3/a.toml");
    assert_eq!(quoted(Path::new("/my data/it's")), r"'/my data/it'\''s'");
}
