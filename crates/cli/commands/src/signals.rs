//! Shutdown requests: signals, EOF on standard input, and forced exits.

use std::{
    io::{self, Read},
    process, thread,
    time::Duration,
};

use anyhow::{Context as _, Result};
use quorate_platform::log;
use tokio::{
    runtime::Builder,
    signal::unix::{Signal, SignalKind, signal},
    sync::oneshot,
};

use crate::logging;

/// How long the process may keep running after a stop signal. It may be blocked on a reader that
/// does not read.
const GRACE: Duration = Duration::from_secs(1);

/// Runs `work` until a stop signal arrives, which counts as success. Meant for work that otherwise
/// ends only by failing. The process exits at most a second after the signal, even if it is
/// blocked.
///
/// # Errors
/// Fails if `work` fails, or if the signal handlers cannot be installed.
pub(crate) async fn until_stopped(work: impl Future<Output = Result<()>>) -> Result<()> {
    let mut stop = StopSignal::install().context("cannot handle signals")?;
    exit_after_stop_signal().context("cannot handle signals")?;
    tokio::select! {
        biased;
        _ = stop.requested() => Ok(()),
        ended = work => ended,
    }
}

/// Makes SIGHUP harmless: logrotate and service managers send it to ask for files to be reopened.
///
/// # Errors
/// Fails if the signal handler cannot be installed.
pub(crate) fn ignore_hangup() -> io::Result<()> {
    // Tokio's handler stays installed after the stream is dropped.
    signal(SignalKind::hangup()).map(drop)
}

/// Exits the process `GRACE` after a stop signal. Uses its own thread, because work that is blocked
/// on a full pipe cannot notice the signal.
fn exit_after_stop_signal() -> io::Result<()> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let mut stop = {
        let _entered = runtime.enter();
        StopSignal::install()?
    };
    let wait = move || {
        runtime.block_on(stop.requested());
        thread::sleep(GRACE);
        process::exit(0);
    };
    thread::Builder::new().name("stop".to_owned()).spawn(wait).map(drop)
}

/// Exits the process with `code` if it is still running after `limit`. Uses its own thread, so that
/// no hung task can prevent the exit.
///
/// # Errors
/// Fails if the thread cannot be started.
pub(crate) fn exit_after(limit: Duration, code: i32) -> io::Result<()> {
    let end = move || {
        thread::sleep(limit);
        log::error!(seconds = limit.as_secs(), "graceful shutdown timed out; exiting");
        logging::flush();
        process::exit(code);
    };
    thread::Builder::new().name("end".to_owned()).spawn(end).map(drop)
}

/// A listener for Ctrl-C, SIGTERM and, optionally, the end of the process that this one serves.
#[derive(Debug)]
pub(crate) struct StopSignal {
    interrupt: Signal,
    terminate: Signal,
    /// A further stop request, with the name of its cause.
    parent_ended: Option<(&'static str, oneshot::Receiver<()>)>,
}

impl StopSignal {
    /// Installs the signal handlers, so that these signals no longer terminate the process.
    ///
    /// # Errors
    /// Fails if the handlers cannot be installed.
    pub(crate) fn install() -> io::Result<Self> {
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            parent_ended: None,
        })
    }

    /// Also treats EOF on standard input as a stop request. This process then stops when the
    /// process that holds the pipe's write end exits, for whatever reason.
    ///
    /// # Errors
    /// Fails if the thread cannot be started.
    pub(crate) fn with_stdin(self) -> io::Result<Self> {
        let (ended, receiver) = oneshot::channel();
        // A blocking read cannot be cancelled, so it has a thread of its own, which ends with the
        // process.
        thread::Builder::new().name("stdin".to_owned()).spawn(move || {
            let mut ignored = [0; 256];
            while matches!(io::stdin().read(&mut ignored), Ok(1..)) {}
            // The receiver is gone if the process is already stopping.
            let _ = ended.send(());
        })?;
        Ok(self.with_channel("end of standard input", receiver))
    }

    /// Also treats a message on a channel, or its closing, as a stop request.
    pub(crate) fn with_channel(self, cause: &'static str, ended: oneshot::Receiver<()>) -> Self {
        Self { parent_ended: Some((cause, ended)), ..self }
    }

    /// Waits for a stop request, and returns the name of its cause.
    pub(crate) async fn requested(&mut self) -> &'static str {
        let parent_ended = async {
            match &mut self.parent_ended {
                Some((cause, receiver)) => {
                    let _ = receiver.await;
                    *cause
                }
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            _ = self.interrupt.recv() => "SIGINT",
            _ = self.terminate.recv() => "SIGTERM",
            cause = parent_ended => cause,
        }
    }
}
