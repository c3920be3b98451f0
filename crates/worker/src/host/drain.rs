//! Drains processes before they move or the worker stops.
//!
//! When `move_max` has elapsed, the processes are paused: cancellable calls are cancelled, and
//! every existing result is committed and acknowledged, so that it is not produced again. A call
//! that cannot be cancelled is awaited, and its downstream messages get more time. Its process
//! stays paused, which bounds the number of such rounds.

use std::{pin::pin, sync::Arc, time::Duration};

use futures::future::join_all;
use quorate_client::OwnedPartition;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout, timeout_at},
};

use super::{callers::Callers, running::Running};
use crate::{
    flow::{Flow, ProcessId, ProcessName},
    process::Pause,
    shared_flow::SharedFlow,
};

/// How often paused processes are checked.
const POLL: Duration = Duration::from_millis(10);
/// The time allowed for committing the last results, and for acknowledging them.
const REPORT_MAX: Duration = Duration::from_secs(1);
/// A call that returns this long after the pause is late: its downstream messages get more time.
const LATE: Duration = Duration::from_millis(100);
/// A process whose call returns this long after the pause begins no further call.
const SLOW: Duration = Duration::from_secs(1);

/// A process that is being drained.
struct Draining {
    name: ProcessName,
    pause: Arc<Pause>,
    partition: watch::Receiver<OwnedPartition>,
    /// How long after the last pause the process was still in a call.
    overrun: Duration,
    stays_paused: bool,
}

/// Stops the sources among `running`. The returned future closes the inlets, and waits until the
/// in-flight messages are finished or time runs out.
pub(super) fn drain(
    running: &[&Running],
    flow: SharedFlow,
    max: Duration,
) -> impl Future<Output = ()> + use<> {
    let ids: Vec<ProcessId> = running.iter().map(|it| it.id).collect();
    let (mut processes, mut sources) = (Vec::new(), Vec::new());
    for running in running {
        if running.is_source {
            running.stop_source();
            sources.push(running.ended.clone());
        } else {
            running.pause.set_flushing(true);
            processes.push(Draining::new(running));
        }
    }
    let partitions: Vec<_> = running.iter().map(|it| it.follow_partition()).collect();
    let callers: Vec<_> = running.iter().filter_map(|running| running.callers.clone()).collect();
    let drained = async move {
        let deadline = Instant::now() + max;
        let (mut finished, mut time) = (pin!(finish(&flow, &ids, sources, max)), max);
        while timeout(time, &mut finished).await.is_err() {
            flow.with(|flow| flow.prepare_move(&ids));
            let overrun = pause(&mut processes).await;
            if overrun < LATE {
                tracing::info!(
                    "a partition is moving with messages in flight; some will be redelivered"
                );
                break;
            }
            for process in &mut processes {
                process.stays_paused |= process.overrun >= overrun.min(SLOW);
                process.pause.set(process.stays_paused);
            }
            time = overrun.min(max) + REPORT_MAX;
        }
        // A sender that does not confirm redelivers the messages whose acknowledgement it missed.
        if timeout(REPORT_MAX, confirm(&flow, &ids, Flow::is_confirmed)).await.is_err() {
            // A caller that has not reconnected by now has most likely ended.
            let others = confirm(&flow, &ids, Flow::is_confirmed_except_by_lost_callers);
            let _ = timeout_at(deadline, others).await;
        }
        // The next owner need not await the callers whose messages are finished.
        let _ = timeout(REPORT_MAX, join_all(callers.iter().map(Callers::flush))).await;
    };
    // A worker that is stopping reads no ownership events, and its calls must not outlive its lease.
    let lost = async move {
        while partitions.is_empty() || partitions.iter().any(|it| it.borrow().may_act()) {
            sleep(POLL).await;
        }
    };
    async {
        tokio::select! {
            () = drained => {}
            () = lost => {}
        }
    }
}

impl Draining {
    fn new(running: &Running) -> Self {
        Self {
            name: running.name.clone(),
            pause: running.pause.clone(),
            partition: running.follow_partition(),
            overrun: Duration::ZERO,
            stays_paused: false,
        }
    }
}

/// Waits until processes have finished what they have begun.
async fn finish(
    flow: &SharedFlow,
    ids: &[ProcessId],
    sources: Vec<watch::Receiver<()>>,
    max: Duration,
) {
    let mut sources_end = pin!(async move {
        for mut source in sources {
            // An error means that the source has ended.
            while source.changed().await.is_ok() {}
        }
    });
    // The inlets stay open at first: a source's messages may come back here from other partitions.
    let have_ended = timeout(max / 2, &mut sources_end).await.is_ok();
    flow.with(|flow| flow.prepare_move(ids));
    if !have_ended {
        sources_end.await;
    }
    flow.moving(|flow| flow.is_idle(ids)).await;
}

/// Asks the senders to confirm that they have received all acknowledgements, and waits until
/// `is_enough` holds.
async fn confirm(flow: &SharedFlow, ids: &[ProcessId], is_enough: fn(&Flow, &[ProcessId]) -> bool) {
    let is_confirmed = |flow: &mut Flow| {
        flow.confirm(ids);
        is_enough(flow, ids)
    };
    flow.moving(is_confirmed).await;
}

/// Pauses processes and waits until they have reported their results. Returns the longest overrun of a call, or zero if the
/// worker has lost a partition.
async fn pause(processes: &mut [Draining]) -> Duration {
    for process in &mut *processes {
        process.pause.set(true);
        process.overrun = Duration::ZERO;
    }
    let (began, mut longest) = (Instant::now(), Duration::ZERO);
    while processes.iter().any(|it| it.pause.is_working()) {
        sleep(POLL).await;
        if !processes.iter().all(|it| it.partition.borrow().may_act()) {
            return Duration::ZERO;
        }
        let elapsed = began.elapsed();
        for it in processes.iter_mut().filter(|it| it.pause.is_calling()) {
            if it.overrun < SLOW && elapsed >= SLOW {
                let ProcessName { network, process } = &it.name;
                tracing::warn!(%network, %process, "waiting for a handler to return before its partition moves");
            }
            (it.overrun, longest) = (elapsed, elapsed);
        }
        if elapsed > longest + REPORT_MAX {
            break;
        }
    }
    longest
}
