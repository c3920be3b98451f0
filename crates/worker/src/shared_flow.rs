//! Shares a flow among tasks, and turns its wakers into futures.

use std::{
    future::poll_fn,
    sync::Arc,
    task::{Poll, Waker},
};

use bytes::Bytes;
use parking_lot::Mutex;

use crate::flow::{Flow, FlowLimits, Frame, LinkId, ProcessId, RootEvent, Undeliverable, Work};

/// A flow behind a mutex, with async methods that wait for work. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct SharedFlow(Arc<Mutex<Flow>>);

impl SharedFlow {
    pub(crate) fn new(limits: FlowLimits) -> Self {
        Self(Arc::new(Mutex::new(Flow::new(limits))))
    }

    /// Runs `act` under the lock, then wakes the tasks that can proceed.
    pub(crate) fn with<T>(&self, act: impl FnOnce(&mut Flow) -> T) -> T {
        let mut flow = self.0.lock();
        let result = act(&mut flow);
        let wakers = flow.take_wakers();
        drop(flow);
        wakers.into_iter().for_each(Waker::wake);
        result
    }

    /// Waits for an instance's next messages. Returns `None` once the instance is removed.
    pub(crate) async fn work(
        &self,
        process: ProcessId,
        instance: usize,
        max: usize,
    ) -> Option<Vec<Work>> {
        let begin = |flow: &mut Flow| Some(flow.begin(process, instance, max));
        self.next(process, instance, |flow| begin(flow).filter(|work| !work.is_empty())).await
    }

    /// Waits for an instance's oldest message whose key `claim` accepts. Returns `None` once the
    /// instance is removed.
    pub(crate) async fn claim(
        &self,
        process: ProcessId,
        instance: usize,
        claim: impl Fn(&Bytes) -> bool,
    ) -> Option<Work> {
        self.next(process, instance, |flow| flow.begin_claimed(process, instance, &claim)).await
    }

    async fn next<T>(
        &self,
        process: ProcessId,
        instance: usize,
        begin: impl Fn(&mut Flow) -> Option<T>,
    ) -> Option<T> {
        poll_fn(|context| {
            self.with(|flow| {
                if !flow.runs(process, instance) {
                    return Poll::Ready(None);
                }
                let work = begin(flow);
                if work.is_none() {
                    flow.park(process, instance, context.waker());
                    return Poll::Pending;
                }
                Poll::Ready(work)
            })
        })
        .await
    }

    /// Waits for outputs of a process that can reach no receiver.
    pub(crate) async fn undeliverable(&self, process: ProcessId) -> Vec<Undeliverable> {
        poll_fn(|context| self.with(|flow| flow.poll_undeliverable(process, context.waker()))).await
    }

    /// Waits for a link's next frame. Returns `None` once the link is down.
    pub(crate) async fn frame(&self, link: LinkId, bytes_max: u64) -> Option<Frame> {
        poll_fn(|context| {
            self.with(|flow| {
                if !flow.is_up(link) {
                    return Poll::Ready(None);
                }
                match flow.take_frame(link, bytes_max) {
                    Some(frame) => Poll::Ready(Some(frame)),
                    None => {
                        flow.park_link(link, context.waker());
                        Poll::Pending
                    }
                }
            })
        })
        .await
    }

    /// Waits for events about submitted messages or, if `wants_capacity`, for capacity to submit
    /// another. Returns `None` once the process has stopped.
    pub(crate) async fn root(
        &self,
        process: ProcessId,
        wants_capacity: bool,
    ) -> Option<RootUpdate> {
        poll_fn(|context| {
            self.with(|flow| {
                if !flow.runs(process, 0) {
                    return Poll::Ready(None);
                }
                let events: Vec<_> = flow.root_events(process).into();
                let has_room = flow.has_room(process);
                if events.is_empty() && !(wants_capacity && has_room) {
                    flow.park_root(process, context.waker());
                    return Poll::Pending;
                }
                Poll::Ready(Some(RootUpdate { events, has_room }))
            })
        })
        .await
    }

    /// Waits until the condition `holds` is true for processes that are about to move.
    pub(crate) async fn moving(&self, holds: impl Fn(&mut Flow) -> bool) {
        poll_fn(|context| {
            self.with(|flow| {
                if holds(flow) {
                    return Poll::Ready(());
                }
                flow.park_move(context.waker());
                Poll::Pending
            })
        })
        .await;
    }
}

/// An update for a submitter of messages, such as a source or caller.
#[derive(Debug)]
pub(crate) struct RootUpdate {
    /// Responses and results of submitted messages, by sequence number.
    pub(crate) events: Vec<(u64, RootEvent)>,
    /// Whether another message may be submitted.
    pub(crate) has_room: bool,
}
