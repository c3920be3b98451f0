//! Calls a component's code for one instance, and contains its faults: panics, hangs, and outputs
//! that are oversized or would reach no process.
//!
//! Invariant: no call begins unless the worker holds the lease on the partition.

use std::{panic::AssertUnwindSafe, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::FutureExt as _;
use tokio::{sync::watch, time::timeout};

use super::{
    AnyProcess, Failure, FailureKind, InstanceOptions, Output, Pause, ProcessContext, ProcessMaker,
    SavedState, pause::CallCounter, pipeline::Pipeline,
};
use crate::{
    backoff::Backoff, directory::Placement, flow::Work, message::Message, problems::Retrying,
    store::next_epoch,
};

const RETRY_MAX: Duration = Duration::from_secs(10);

/// The wrapper around one instance's component, which recreates it after a fault.
pub(super) struct Handler {
    maker: ProcessMaker,
    context: ProcessContext,
    placement: watch::Receiver<Placement>,
    timeout: Option<Duration>,
    /// `None` after a panic or a timeout: the next call creates a new one.
    process: Option<Box<dyn AnyProcess>>,
    calls: CallCounter,
    /// The pause that cancels a call in progress. If `None`, calls run to completion.
    cancelled_by: Option<Arc<Pause>>,
    pipeline: Pipeline,
}

/// The failed attempts at one message or batch.
#[derive(Debug)]
pub(super) struct Attempts {
    crashes: u32,
    backoff: Backoff,
    retrying: Retrying,
}

impl Handler {
    pub(super) fn new(options: &InstanceOptions, calls: CallCounter) -> Self {
        let (maker, context) = (options.maker.clone(), options.context.clone());
        let process = make(&maker, &context).ok();
        let cancelled_by = maker.hosting.is_none().then(|| options.pause.clone());
        let pipeline = Pipeline::new(maker.pipeline_depth, maker.keeps_state);
        let placement = options.placement.clone();
        Self {
            maker,
            context,
            placement,
            timeout: options.timeout,
            process,
            calls,
            cancelled_by,
            pipeline,
        }
    }

    /// Pipelines messages from `rest`, the remainder of a batch. Call it before handling the first
    /// of them, and with an empty slice at the end.
    pub(super) fn send_ahead(&mut self, rest: &[Work], state: Option<&SavedState>) {
        self.pipeline.advance(rest, |message| {
            let (counted, value) = state.map(|state| state.read(message)).unwrap_or_default();
            // Whether a timer still fires is decided only when its turn comes.
            let process = self.process.as_mut().filter(|_| counted.is_none() && message.hops > 0);
            process.map(|process| process.send_ahead(message, value.as_ref())).is_some()
        });
    }

    /// Handles a batch or, for other components, a single message.
    pub(super) async fn call(
        &mut self,
        messages: &[&Message],
        state: Option<Bytes>,
    ) -> Result<Output, Failure> {
        let result = self.try_call(messages, state).await;
        self.context.startup.record(&result);
        result.map_err(|failure| match failure.kind {
            FailureKind::Crash if !self.pipeline.crashed() => Failure::retry(failure),
            _ => failure,
        })
    }

    async fn try_call(
        &mut self,
        messages: &[&Message],
        state: Option<Bytes>,
    ) -> Result<Output, Failure> {
        while !self.context.partition.borrow_and_update().may_act() {
            next_epoch(&mut self.context.partition).await;
        }
        let mut process =
            self.process.take().map_or_else(|| make(&self.maker, &self.context), Ok)?;
        let (mut output, is_batch) = (Output::new(state), self.maker.batch.is_some());
        output.epoch = self.context.partition.borrow().epoch();
        output.units = Some(self.context.units.clone());
        let call = AssertUnwindSafe(async {
            if is_batch {
                process.handle_batch(messages, &mut output).await
            } else {
                process.handle(messages[0], &mut output).await
            }
        });
        let call = async {
            tokio::select! {
                biased;
                result = call.catch_unwind() => result.map_err(|_| Failure::crash("the process panicked")),
                () = until_paused(self.cancelled_by.as_deref()) => Err(Failure::retry("its partition moves")),
            }
        };
        self.calls.step();
        let returned = match self.timeout {
            None => call.await,
            Some(max) => timeout(max, call).await.unwrap_or_else(|_| {
                Err(Failure::crash(format!(
                    "timed out: no result within timeout_ms = {}",
                    max.as_millis()
                )))
            }),
        };
        self.calls.step();
        let result = returned?;
        self.process = Some(process);
        result?;
        if is_batch {
            output.check_batch()?;
        }
        let (bytes, max) = (output.largest(), self.context.message_bytes_max);
        if bytes > max {
            let why =
                format!("an output has {bytes} bytes; the worker's message_bytes_max allows {max}");
            return Err(Failure::refuse(why));
        }
        let placement = self.placement.borrow();
        for port in output.ports() {
            placement.check_port(port).map_err(Failure::refuse)?;
        }
        Ok(output)
    }
}

async fn until_paused(pause: Option<&Pause>) {
    match pause {
        Some(pause) => pause.until_set().await,
        None => std::future::pending().await,
    }
}

fn make(maker: &ProcessMaker, context: &ProcessContext) -> Result<Box<dyn AnyProcess>, Failure> {
    let made = std::panic::catch_unwind(AssertUnwindSafe(|| maker.make(context)));
    made.map_err(|_| Failure::cannot_start("the component panicked while it was created"))
}

impl Attempts {
    pub(super) fn new() -> Self {
        Self { crashes: 0, backoff: Backoff::up_to(RETRY_MAX), retrying: Retrying::default() }
    }

    /// Counts a failure, and returns whether it was the last attempt.
    pub(super) fn is_final(&mut self, failure: &Failure, attempts_max: u32) -> bool {
        self.crashes += u32::from(failure.kind == FailureKind::Crash);
        match failure.kind {
            FailureKind::Final => true,
            FailureKind::Crash => self.crashes >= attempts_max,
            FailureKind::Retry | FailureKind::Start => false,
        }
    }

    /// Waits before the next attempt, unless the process is paused.
    pub(super) async fn back_off(&mut self, options: &InstanceOptions, failure: &Failure) {
        let wait = async {
            let text = format!("a message is being retried: {failure}");
            self.retrying.failed(&options.context.problems, text);
            self.backoff.wait().await;
        };
        tokio::select! {
            biased;
            () = options.pause.until_set() => {}
            () = wait => {}
        }
    }
}
