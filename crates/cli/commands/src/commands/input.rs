//! The lines of a file or of standard input.

use std::{
    io,
    ops::ControlFlow,
    os::fd::AsFd as _,
    path::{Path, PathBuf},
    thread,
};

use anyhow::{Context as _, Result};
use bytes::Bytes;
use quorate_worker::internal::read_lines;
use tokio::{fs::File, sync::mpsc};

use crate::{failure::Failure, output};

/// How many lines are read ahead. The reader waits when the queue is full.
const QUEUED_MAX: usize = 64;

/// A line, or why it cannot be read.
pub(super) type Line = Result<Bytes, String>;

/// Starts a thread that reads the lines of `path`. An error is the channel's last item.
pub(super) async fn open(path: &Path, bytes_max: usize) -> Result<mpsc::Receiver<Result<Line>>> {
    let (file, name) = if path == Path::new("-") {
        let stdin = io::stdin().as_fd().try_clone_to_owned();
        (stdin.context("cannot read standard input")?.into(), PathBuf::from("standard input"))
    } else {
        let failure = |error| Failure::usage(format!("cannot read {}: {error}", path.display()));
        (File::open(path).await.map_err(failure)?.into_std().await, path.to_owned())
    };
    let (sender, receiver) = mpsc::channel(QUEUED_MAX);
    let read = move || {
        let deliver = |line| match sender.blocking_send(Ok(line)) {
            Ok(()) => ControlFlow::Continue(()),
            Err(_) => ControlFlow::Break(()),
        };
        let warn = |text: &str| output::note(&format!("{}: {text}", name.display()));
        let result = read_lines(file, &name, bytes_max, deliver, warn);
        if let Err(error) = result.with_context(|| format!("cannot read {}", name.display())) {
            // The command may have ended for another reason.
            let _ = sender.blocking_send(Err(error));
        }
    };
    // A blocking read cannot be cancelled, so this thread ends with the process at the latest.
    thread::Builder::new().name("input".to_owned()).spawn(read)?;
    Ok(receiver)
}
