//! The running coordinators of a local cluster: in this process, or as processes.

use anyhow::Result;
use quorate_core::MemberId;
use quorate_node::{Node, config::Config};
use quorate_platform::log;
use tokio::{sync::oneshot, task::JoinSet, time};

use super::{
    layout::Layout,
    lifeline::{Lifeline, POLL_INTERVAL},
    processes::Processes,
};
use crate::{
    args::{Dev, LogFormat},
    failure::Failure,
};

/// The running coordinators.
#[derive(Debug)]
pub(super) enum Coordinators {
    /// In this process.
    InProcess(Tasks),
    /// As child processes.
    Processes(Processes),
}

/// Coordinators in this process, one task each.
#[derive(Debug)]
pub(super) struct Tasks {
    /// Each task ends on a stop request, or with its coordinator's fatal error.
    tasks: JoinSet<Result<(), Failure>>,
    /// Dropping these stops the tasks.
    stops: Vec<oneshot::Sender<()>>,
}

impl Coordinators {
    /// Starts the coordinators. They form or join their cluster in the background.
    ///
    /// # Errors
    /// Fails if a process cannot be started.
    pub(super) fn start(layout: &Layout, args: &Dev) -> Result<Self> {
        if args.processes {
            return Ok(Self::Processes(Processes::start(layout, &log_arguments(args))?));
        }
        let (mut tasks, mut stops) = (JoinSet::new(), Vec::new());
        for member in &layout.members {
            let (stop, stopped) = oneshot::channel();
            stops.push(stop);
            tasks.spawn(run(member.id(), member.config.clone(), stopped));
        }
        Ok(Self::InProcess(Tasks { tasks, stops }))
    }

    /// Returns the coordinators' process ids. Empty if they run in this process.
    pub(super) fn pids(&self) -> &[(MemberId, u32)] {
        match self {
            Self::InProcess(_) => &[],
            Self::Processes(processes) => &processes.pids,
        }
    }

    /// Waits until the cluster cannot continue: an in-process coordinator failed, or the last process
    /// exited, including those that the user restarted.
    pub(super) async fn failed(&mut self, lifeline: &Lifeline, layout: &Layout) -> Failure {
        match self {
            Self::InProcess(Tasks { tasks, .. }) => match tasks.join_next().await {
                Some(Ok(Err(failure))) => failure,
                Some(Err(error)) => Failure::rejected(format!("a coordinator failed: {error}")),
                Some(Ok(Ok(()))) | None => std::future::pending().await,
            },
            Self::Processes(processes) => loop {
                let last = match processes.ended().await {
                    Some((id, status)) => {
                        log::info!(member = %id, %status, "a coordinator's process has ended");
                        format!("coordinator {id}, with {status}")
                    }
                    None => {
                        time::sleep(POLL_INTERVAL).await;
                        "a restarted coordinator".to_owned()
                    }
                };
                if processes.running() == 0 && lifeline.end_if_unused(layout) {
                    let message = format!("all coordinators have stopped; the last one was {last}");
                    return Failure::rejected(message).hint(match layout.is_temporary() {
                        true => "its data was temporary; with --dir, a cluster survives this",
                        false => {
                            "its data is kept, and coordinators that you have started since run on"
                        }
                    });
                }
            },
        }
    }

    /// Stops all coordinators and waits for them.
    pub(super) async fn stop(self) {
        match self {
            Self::InProcess(Tasks { mut tasks, stops }) => {
                drop(stops);
                while let Some(ended) = tasks.join_next().await {
                    if let Ok(Err(error)) = ended {
                        log::warn!(%error, "a coordinator did not stop cleanly");
                    }
                }
            }
            Self::Processes(processes) => processes.stop().await,
        }
    }
}

/// Runs one coordinator until it is stopped or fails.
async fn run(
    id: MemberId,
    server: Config,
    mut stopped: oneshot::Receiver<()>,
) -> Result<(), Failure> {
    let node = tokio::select! {
        started = Node::start(server) => started
            .map_err(|error| Failure::rejected(format!("coordinator {id} cannot start: {error}")))?,
        _ = &mut stopped => return Ok(()),
    };
    let failed = tokio::select! {
        fatal = node.failed() => Err(Failure::rejected(format!("coordinator {id} failed: {fatal}"))),
        _ = &mut stopped => Ok(()),
    };
    node.shutdown().await;
    failed
}

/// Returns the arguments that pass this process's logging options on to the children.
fn log_arguments(args: &Dev) -> Vec<String> {
    let format = match args.logging.log_format.unwrap_or(LogFormat::Text) {
        LogFormat::Text => "text",
        LogFormat::Json => "json",
    };
    let filter = args.logging.log.as_deref().unwrap_or(super::LOG_DEFAULT);
    ["--log", filter, "--log-format", format].map(str::to_owned).into()
}
