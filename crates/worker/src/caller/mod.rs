//! Submits messages to a network from outside, and reports their results.
//!
//! Like a process, a caller retains each message until it is fully processed, and redelivers it if
//! the receiving worker is lost. It abandons messages only when it is dropped or denied access. It
//! resumes once access is restored.

mod access;

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use quorate_client::{Client, Error};
use quorate_core::{
    Name,
    internal::{Shard, logical_id},
};
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::timeout,
};
use tokio_util::task::AbortOnDropHandle;

use crate::{
    directory::{Directory, Feed, PORT, WatchedNews, follow},
    flow::{
        DoneNumbers, FlowLimits, Outgoing, OutletWiring, ProcessId, ProcessName, RootEvent, RunId,
        Share, WindowLimits, WindowName, Wiring,
    },
    host::{LinkHealth, Peers},
    link::Identity,
    message::{Cause, Message, MessageId, OUTCOME_UNKNOWN, Origin},
    shared_flow::SharedFlow,
};

/// Capacity of the queue of submitted messages that are held back by backpressure.
const WAITING_MAX: usize = 64;
/// Capacity of the queue of watch events.
const EVENTS_MAX: usize = 64;

/// The limits of a caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CallerOptions {
    /// Maximum number of in-flight messages. The worker applies its own limit too.
    pub messages_max: u64,
    /// Maximum total size of the in-flight messages, in bytes.
    pub bytes_max: u64,
    /// Maximum size of one message (key and data), in bytes.
    pub message_bytes_max: usize,
}

impl Default for CallerOptions {
    fn default() -> Self {
        Self { messages_max: 1_000, bytes_max: 64 << 20, message_bytes_max: 1 << 20 }
    }
}

/// The reason why a caller could not be created.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CallerError {
    /// The cluster is unreachable, has no such network, or denies the caller.
    #[error(transparent)]
    Cluster(#[from] Error),
    /// The network has no such process.
    #[error("network {network} has no process {process}")]
    NoProcess {
        /// The name of the network.
        network: Name,
        /// The name of the missing process.
        process: Name,
    },
}

/// The reason why a request got no response.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RequestError {
    /// The message, or one of its downstream messages, failed.
    #[error("failed: {0}")]
    Failed(Cause),
    /// The message and all its downstream messages were processed, but no process responded.
    #[error("finished without a response")]
    Unanswered,
    /// The request timed out. The message may or may not be processed.
    #[error("no response within {0:?}")]
    TimedOut(Duration),
    /// The message is larger than the limit.
    #[error("the message has {bytes} bytes; the maximum is {max}")]
    TooLarge {
        /// The size of the key and data, in bytes.
        bytes: usize,
        /// The limit, in bytes.
        max: usize,
    },
    /// The caller lacks a permission or a credential. A message that was already in flight may have been handled.
    #[error("{0}")]
    Denied(Cause),
    /// The message's worker was lost, and the network changed before this caller reconnected. The message may have been
    /// processed, wholly or in part. It is not in the dead-letter queue.
    #[error("{}", OUTCOME_UNKNOWN)]
    OutcomeUnknown,
}

impl RequestError {
    fn of_failure(why: Cause) -> Self {
        if &*why == OUTCOME_UNKNOWN { Self::OutcomeUnknown } else { Self::Failed(why) }
    }
}

/// A producer that submits messages to one process of a network, and redelivers them after a worker
/// failure. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Caller {
    requests: mpsc::Sender<Submission>,
    message_bytes_max: usize,
    links: LinkHealth,
    oldest: Arc<AtomicU64>,
    _task: Arc<AbortOnDropHandle<()>>,
}

/// A handle to the result of a submitted message.
#[derive(Debug)]
#[must_use = "this future reports the result of the message"]
pub struct Sending {
    answered: oneshot::Receiver<Bytes>,
    finished: oneshot::Receiver<Option<RequestError>>,
}

impl Sending {
    /// Waits until the message and all its downstream messages are processed.
    ///
    /// # Errors
    /// [`RequestError::Failed`] with the first reason, [`RequestError::Denied`] or [`RequestError::OutcomeUnknown`].
    pub async fn finished(self) -> Result<(), RequestError> {
        match self.finished.await {
            Ok(None) => Ok(()),
            Ok(Some(error)) => Err(error),
            Err(_) => Err(RequestError::Failed("the caller is closed".into())),
        }
    }

    /// Waits until the message and all its downstream messages are processed, and returns the
    /// response, if any. Cancel safe: may be called again until it has returned.
    ///
    /// # Errors
    /// [`RequestError::Failed`] with the first reason, [`RequestError::Denied`] or [`RequestError::OutcomeUnknown`].
    pub async fn ended(&mut self) -> Result<Option<Bytes>, RequestError> {
        match (&mut self.finished).await {
            Ok(None) => Ok(self.answered.try_recv().ok()),
            Ok(Some(error)) => Err(error),
            Err(_) => Err(RequestError::Failed("the caller is closed".into())),
        }
    }

    /// Waits for the first response.
    ///
    /// # Errors
    /// Fails if processing ends without a response.
    pub async fn answer(self) -> Result<Bytes, RequestError> {
        let Self { answered, finished } = self;
        // The sender is dropped when processing ends.
        match answered.await {
            Ok(answer) => Ok(answer),
            Err(_) => match finished.await {
                Ok(Some(error)) => Err(error),
                _ => Err(RequestError::Unanswered),
            },
        }
    }
}

struct Submission {
    /// The id of a dead letter that is retried.
    retried: Option<MessageId>,
    key: Bytes,
    data: Bytes,
    waiter: Waiter,
}

/// The channels that report a message's response and result.
struct Waiter {
    answered: Option<oneshot::Sender<Bytes>>,
    finished: oneshot::Sender<Option<RequestError>>,
}

impl Waiter {
    fn finish(self, error: Option<RequestError>) {
        // The receiver may have been dropped.
        let _ = self.finished.send(error);
    }
}

impl Caller {
    /// Creates a caller for `process`. The process need not be running yet: messages wait for it.
    ///
    /// # Errors
    /// Fails if the network has no such process, the client may not send to it, or the cluster is
    /// unreachable.
    pub async fn new(
        client: &Client,
        network: &Name,
        process: &Name,
        options: CallerOptions,
    ) -> Result<Self, CallerError> {
        access::authorize(client, network, client.config().timeout).await?;
        let found = client.get_network(network).await?;
        let spec = &found.value.network.value.spec;
        let Some(shard) = spec.processes.iter().find(|it| logical_id(&it.id) == process.as_str())
        else {
            let (network, process) = (network.clone(), process.clone());
            return Err(CallerError::NoProcess { network, process });
        };
        let CallerOptions { messages_max, bytes_max, message_bytes_max } = options;
        let caller = WindowLimits { messages_max, bytes_max };
        let limits = FlowLimits { memory_bytes_max: bytes_max, hops_max: u32::MAX, caller };
        let flow = SharedFlow::new(limits);
        let run = RunId(rand::random());
        let name = ProcessName { network: network.clone(), process: process.clone() };
        let id = flow.with(|flow| flow.start_caller(name.clone(), run));
        let cluster_id = found.header.cluster_id.get();
        let identity =
            Identity { cluster_id, own: None, message_bytes_max, client: client.clone() };
        let (requests, submissions) = mpsc::channel(WAITING_MAX);
        let (watch_sender, watch_events) = mpsc::channel(EVENTS_MAX);
        let feeds = [Feed::Workers, Feed::Network(network.clone())];
        let (peers, (deny, denial)) = (Peers::new(flow.clone(), identity), watch::channel(None));
        let monitor = access::monitor(client.clone(), network.clone(), peers.health(), deny);
        let mut work = CallerTask {
            peers,
            denial,
            _monitor: AbortOnDropHandle::new(tokio::spawn(monitor)),
            flow,
            id,
            run,
            to: name,
            shards: Shard::of(&shard.id).count,
            limits: caller,
            directory: Directory::default(),
            watch_events,
            _watches: feeds.iter().map(|feed| follow(client, feed, &watch_sender)).collect(),
            submissions,
            last: 0,
            oldest: Arc::default(),
            waiters: BTreeMap::new(),
            done: DoneNumbers::default(),
        };
        // Creates the outlets now, to buffer messages that are submitted before an owner is known.
        work.wire();
        let (links, oldest) = (work.peers.health(), work.oldest.clone());
        let task = Arc::new(AbortOnDropHandle::new(tokio::spawn(work.run())));
        Ok(Self { requests, message_bytes_max, links, oldest, _task: task })
    }

    /// Returns the sequence number of the oldest in-flight message. For the `quorate` command only.
    #[doc(hidden)]
    #[must_use]
    pub fn oldest_unfinished(&self) -> Option<u64> {
        Some(self.oldest.load(Ordering::Relaxed)).filter(|number| *number > 0)
    }

    /// Returns why the worker that runs the process is unreachable, if it is. For the `quorate`
    /// command and the Python package only.
    #[doc(hidden)]
    #[must_use]
    pub fn link_error(&self) -> Option<String> {
        self.links.broken()
    }

    /// Submits a message, waiting under backpressure. Messages with equal keys stay in order.
    ///
    /// # Errors
    /// Fails if the message exceeds the size limit.
    pub async fn send(
        &self,
        key: impl Into<Bytes>,
        data: impl Into<Bytes>,
    ) -> Result<Sending, RequestError> {
        let (key, data) = (key.into(), data.into());
        let (bytes, max) = (key.len() + data.len(), self.message_bytes_max);
        if bytes > max {
            return Err(RequestError::TooLarge { bytes, max });
        }
        Ok(self.submit(None, key, data).await)
    }

    pub(crate) async fn submit(
        &self,
        retried: Option<MessageId>,
        key: Bytes,
        data: Bytes,
    ) -> Sending {
        let ((answer, answered), (finish, finished)) = (oneshot::channel(), oneshot::channel());
        let waiter = Waiter { answered: Some(answer), finished: finish };
        // The task runs as long as there is a caller.
        let _ = self.requests.send(Submission { retried, key, data, waiter }).await;
        Sending { answered, finished }
    }

    /// Submits a message and waits for a response, which any process may give
    /// ([`Output::answer`](crate::Output::answer)).
    ///
    /// # Errors
    /// Fails if the message fails, no process responds, or `within` elapses.
    pub async fn request(
        &self,
        key: impl Into<Bytes>,
        data: impl Into<Bytes>,
        within: Duration,
    ) -> Result<Bytes, RequestError> {
        let answer = async { self.send(key, data).await?.answer().await };
        timeout(within, answer).await.map_err(|_| RequestError::TimedOut(within))?
    }
}

/// The state of a caller's background task.
struct CallerTask {
    flow: SharedFlow,
    id: ProcessId,
    run: RunId,
    /// The logical process, and its last known number of shards.
    to: ProcessName,
    shards: u32,
    limits: WindowLimits,
    directory: Directory,
    peers: Peers,
    /// The reason why the caller is currently denied, if it is.
    denial: watch::Receiver<Option<Cause>>,
    _monitor: AbortOnDropHandle<()>,
    watch_events: mpsc::Receiver<WatchedNews>,
    _watches: Vec<AbortOnDropHandle<()>>,
    submissions: mpsc::Receiver<Submission>,
    /// The sequence number of the last submitted message.
    last: u64,
    /// The sequence number of the oldest in-flight message; 0 if there is none.
    oldest: Arc<AtomicU64>,
    waiters: BTreeMap<u64, Waiter>,
    done: DoneNumbers,
}

impl CallerTask {
    async fn run(mut self) {
        let mut next: VecDeque<Submission> = VecDeque::new();
        loop {
            let oldest = if self.waiters.is_empty() { 0 } else { self.done.low() + 1 };
            self.oldest.store(oldest, Ordering::Relaxed);

            tokio::select! {
                Some((feed, event)) = self.watch_events.recv() => {
                    if self.directory.take_in(&feed, event) {
                        self.wire();
                    }
                }
                news = self.flow.root(self.id, !next.is_empty()) => {
                    let Some(news) = news else { return };
                    news.events.into_iter().for_each(|(number, event)| self.on_event(number, event));
                    if news.has_room
                        && let Some(submission) = next.pop_front()
                    {
                        self.hand_in(submission);
                    }
                }
                Ok(()) = self.denial.changed() => self.give_up_if_denied(),
                Some(submission) = self.submissions.recv(), if next.is_empty() => next.push_back(submission),
            }
        }
    }

    /// Connects to the current owners of the process or its shards.
    fn wire(&mut self) {
        self.shards = self.directory.shard_count(&self.to).unwrap_or(self.shards);
        let network = &self.to.network;
        let outlet = |shard: Shard| {
            let to =
                ProcessName { network: network.clone(), process: shard.name(&self.to.process) };
            let window = WindowName { network: network.clone(), from: 0, to: 0 };
            OutletWiring {
                owner: self.directory.owner(&to),
                to: to.process,
                port: PORT.into(),
                share: Share::Copy,
                window: Some((window, self.limits)),
            }
        };
        let outlets = Shard::all(self.shards).map(outlet).collect();
        let wiring = Wiring { instances: 1, outlets, ..Wiring::default() };
        self.flow.with(|flow| flow.wire(self.id, &wiring));
        let peers = wiring.outlets.into_iter().filter_map(|outlet| {
            let (peer, _) = outlet.owner?;
            let address = self.directory.address(&peer)?.to_owned();
            Some((peer, address))
        });
        self.peers.set(peers.collect());
    }

    /// Fails the messages in flight, and starts a new run so that none of them is sent when access is restored.
    fn give_up_if_denied(&mut self) {
        let Some(why) = self.denial.borrow().clone() else { return };
        for waiter in std::mem::take(&mut self.waiters).into_values() {
            waiter.finish(Some(RequestError::Denied(why.clone())));
        }
        (self.run, self.last, self.done) = (RunId(rand::random()), 0, DoneNumbers::default());
        self.id = self.flow.with(|flow| {
            flow.stop(self.id);
            flow.start_caller(self.to.clone(), self.run)
        });
        self.wire();
    }

    fn hand_in(&mut self, submission: Submission) {
        let Submission { retried, key, data, waiter } = submission;
        if let Some(why) = self.denial.borrow().clone() {
            return waiter.finish(Some(RequestError::Denied(why)));
        }
        self.last += 1;
        let number = self.last;
        let origin = Origin::of_caller(self.run.0, number, self.done.low());
        let (id, origin) = match retried {
            Some(id) => (id, Origin::of_retry(self.run.0, number)),
            None => (MessageId::of_origin(origin).into_stable(), origin),
        };
        let message = Message { id, key, data, origin, hops: 1 };
        self.waiters.insert(number, waiter);
        let outgoing = vec![Outgoing { port: PORT.into(), message }];
        let given = self.flow.with(|flow| flow.hand_in(self.id, outgoing));
        debug_assert_eq!(given, Some(number), "both count from 1");
    }

    fn on_event(&mut self, number: u64, event: RootEvent) {
        match event {
            RootEvent::Answered(data) => {
                let answered = self.waiters.get_mut(&number).and_then(|it| it.answered.take());
                // The receiver may have been dropped.
                let _ = answered.map(|answered| answered.send(data));
            }
            RootEvent::Finished(failure) => {
                self.done.insert(number);
                if let Some(waiter) = self.waiters.remove(&number) {
                    waiter.finish(failure.map(RequestError::of_failure));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn a_response_survives_cancellation() {
        let (answer, answered) = oneshot::channel();
        let (finish, finished) = oneshot::channel();
        let mut sending = Sending { answered, finished };
        assert!(sending.ended().now_or_never().is_none());

        answer.send(Bytes::from("response")).unwrap();
        assert!(sending.ended().now_or_never().is_none());

        finish.send(None).unwrap();
        let response = sending.ended().now_or_never().unwrap().unwrap();
        assert_eq!(response, Some(Bytes::from("response")));
    }
}
