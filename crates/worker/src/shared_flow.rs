//! A flow that many tasks use: each waits for what concerns it.

use std::{
    future::poll_fn,
    sync::Arc,
    task::{Poll, Waker},
};

use bytes::Bytes;
use parking_lot::Mutex;

use crate::flow::{Flow, FlowLimits, Frame, LinkId, ProcessId, RootEvent, Undeliverable, Work};

/// See the module. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct SharedFlow(Arc<Mutex<Flow>>);

impl SharedFlow {
    pub(crate) fn new(limits: FlowLimits) -> Self {
        Self(Arc::new(Mutex::new(Flow::new(limits))))
    }

    /// Does something with it, and wakes those who can go on.
    pub(crate) fn with<T>(&self, act: impl FnOnce(&mut Flow) -> T) -> T {
        let mut flow = self.0.lock();
        let result = act(&mut flow);
        let wakers = flow.take_wakers();
        drop(flow);
        wakers.into_iter().for_each(Waker::wake);
        result
    }

    /// The next messages for an instance of a process. None: it is one no more.
    pub(crate) async fn work(
        &self,
        process: ProcessId,
        instance: usize,
        max: usize,
    ) -> Option<Vec<Work>> {
        let begin = |flow: &mut Flow| Some(flow.begin(process, instance, max));
        self.next(process, instance, |flow| begin(flow).filter(|work| !work.is_empty())).await
    }

    /// The oldest message for an instance whose key `claim` accepts. None: it is an instance no more.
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

    /// The next frame for a link. None: the link is down.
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

    /// Waits until messages may come in from outside through a process, or something happened to earlier ones. None: it
    /// runs no more.
    pub(crate) async fn root(&self, process: ProcessId, wants_room: bool) -> Option<RootNews> {
        poll_fn(|context| {
            self.with(|flow| {
                if !flow.runs(process, 0) {
                    return Poll::Ready(None);
                }
                let events: Vec<_> = flow.root_events(process).into();
                let has_room = flow.has_room(process);
                if events.is_empty() && !(wants_room && has_room) {
                    flow.park_root(process, context.waker());
                    return Poll::Pending;
                }
                Poll::Ready(Some(RootNews { events, has_room }))
            })
        })
        .await
    }

    /// Waits until something holds of processes that are about to move.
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

/// What there is to know for whoever hands messages in.
#[derive(Debug)]
pub(crate) struct RootNews {
    /// What happened to earlier messages, by number.
    pub(crate) events: Vec<(u64, RootEvent)>,
    /// Whether another one may come in.
    pub(crate) has_room: bool,
}
