//! Request pipelining: multiplexes small store calls over one stream.
//!
//! ```text
//! callers --> queue --> queued calls, batched in one message --> coordinator
//! callers <-- by id <-- responses, batched in one message <----------+
//! ```
//!
//! Each connection has one such stream, opened on first use. Unary RPCs are used instead
//! behind a proxy that has no route for the stream, and for large requests, which would
//! cause head-of-line blocking. With a coordinator in this process, the stream carries the messages
//! without encoding them.
//!
//! Proxies constrain the stream in two ways. They may hold back its response headers until the first response, so calls do
//! not wait for those. And nginx counts all of it as one request body, so a stream is replaced before it reaches that limit.
//!
//! Invariant: a call is marked as sent when it is handed to the stream, which happens only on an open connection. If the
//! stream breaks, calls in flight fail as unary RPCs would.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::Poll,
};

use futures::{StreamExt as _, TryFutureExt as _, stream};
use http::HeaderValue;
use parking_lot::Mutex;
use prost::Message;
use quorate_core::ClusterId;
use quorate_platform::task::inherit;
use quorate_proto::v1::{
    self, pipelined_answer::Answer, pipelined_call::Request as AnyRequest,
    store_service_client::StoreServiceClient,
};
use tokio::{
    runtime::Handle,
    sync::{
        mpsc::{self, error::SendError},
        oneshot,
    },
    time::Instant,
};
use tonic::{Code, Status};

use crate::{
    call::{authorized::AuthorizedChannel, sent_mark::SentMark},
    error::is_too_large_for_proxy,
    internal::{Direct, Embedding, Responses, when_some},
};

/// The maximum size of a pipelined request, in bytes.
const REQUEST_BYTES_MAX: usize = 64 << 10;
/// The batch size, in bytes, at which a message is sent.
const MESSAGE_BYTES: usize = 256 << 10;
/// The bytes after which a stream takes no further message. With a last full message, that stays below 1 MiB, the default of
/// nginx's `client_max_body_size`.
const STREAM_BYTES: usize = 512 << 10;
/// What a call adds to a stream beyond its own encoding: its tag and length, and the prefix of a gRPC message.
const FRAMING_BYTES_MAX: usize = 9;
/// The maximum number of queued calls. Further callers block (backpressure).
const QUEUE_MAX: usize = 1_024;

/// A request that can be pipelined.
pub(crate) trait Pipelined: Message + Sized + Send + 'static {
    /// The response type.
    type Answer: Send + 'static;

    /// Wraps the request for the stream.
    fn wrap(self) -> AnyRequest;

    /// Unwraps a request. Returns `None` if it has another type.
    fn unwrap_request(wrapped: AnyRequest) -> Option<Self>;

    /// Unwraps a response. Returns `None` if it has another type.
    fn unwrap_response(answer: Answer) -> Option<Self::Answer>;
}

macro_rules! pipelined {
    ($($request:ident -> $answer:ident as $name:ident),*) => {$(
        impl Pipelined for v1::$request {
            type Answer = v1::$answer;

            fn wrap(self) -> AnyRequest {
                AnyRequest::$name(self)
            }

            fn unwrap_request(wrapped: AnyRequest) -> Option<Self> {
                match wrapped {
                    AnyRequest::$name(request) => Some(request),
                    _ => None,
                }
            }

            fn unwrap_response(answer: Answer) -> Option<v1::$answer> {
                match answer {
                    Answer::$name(answer) => Some(answer),
                    _ => None,
                }
            }
        }
    )*};
}
pipelined!(
    RangeRequest -> RangeResponse as Range,
    PutRequest -> PutResponse as Put,
    DeleteRequest -> DeleteResponse as Delete,
    TransactionRequest -> TransactionResponse as Transaction
);

/// The pipelining stream of one connection.
#[derive(Debug)]
pub(crate) struct Pipeline {
    channel: AuthorizedChannel,
    message_bytes_max: usize,
    /// Set once the coordinator is known not to support pipelining.
    is_unsupported: AtomicBool,
    /// The runtime for the stream's task. `None` uses the first caller's runtime.
    runtime: Option<Handle>,
    direct: Option<Arc<dyn Direct>>,
    /// The stream's input queue, and the token that the stream was opened with.
    queue: Mutex<Option<Queue>>,
}

type Queue = (mpsc::Sender<QueuedCall>, Option<Arc<HeaderValue>>);

/// A queued call.
#[derive(Debug)]
struct QueuedCall {
    wrapped: AnyRequest,
    deadline: Instant,
    cluster: Option<ClusterId>,
    mark: SentMark,
    answer: oneshot::Sender<CallResult>,
}

/// The result delivered to a caller.
#[derive(Debug)]
enum CallResult {
    Answer(Box<Answer>),
    Failure(Status),
    /// The coordinator does not support pipelining: send the request as a unary RPC.
    Unsupported(AnyRequest),
}

impl Pipeline {
    pub(crate) fn new(
        channel: AuthorizedChannel,
        message_bytes_max: usize,
        embedding: &Embedding,
    ) -> Self {
        let direct = embedding.direct.clone();
        let runtime =
            direct.as_ref().map(|it| it.runtime()).or(embedding.runtime.as_ref()).cloned();
        Self {
            channel,
            message_bytes_max,
            is_unsupported: AtomicBool::new(false),
            queue: Mutex::default(),
            runtime,
            direct,
        }
    }

    /// Sends a request on the stream and waits for its response.
    ///
    /// # Errors
    /// Returns the request if it must be sent as a unary RPC.
    pub(crate) async fn call<M: Pipelined>(
        &self,
        request: M,
        deadline: Instant,
        cluster: Option<ClusterId>,
        mark: SentMark,
    ) -> Result<Result<M::Answer, Status>, M> {
        let allowed = self.direct.as_ref().map_or(usize::MAX, |it| it.request_bytes_max());
        if self.is_unsupported.load(Ordering::Relaxed)
            || request.encoded_len() > REQUEST_BYTES_MAX.min(allowed)
        {
            return Err(request);
        }

        let (answer, result) = oneshot::channel();
        let waiting = QueuedCall { wrapped: request.wrap(), deadline, cluster, mark, answer };
        if let Err(SendError(QueuedCall { wrapped, .. })) = self.queue().send(waiting).await {
            // The stream or its runtime has ended. A unary RPC will surface the cause.
            return M::unwrap_request(wrapped).map_or_else(|| Ok(Err(broken())), Err);
        }

        let wrong =
            || Status::internal("the coordinator's response is for a different kind of call");
        match result.await {
            Ok(CallResult::Answer(answer)) => Ok(M::unwrap_response(*answer).ok_or_else(wrong)),
            Ok(CallResult::Failure(status)) => Ok(Err(status)),
            Ok(CallResult::Unsupported(wrapped)) => {
                self.is_unsupported.store(true, Ordering::Relaxed);
                M::unwrap_request(wrapped).map_or_else(|| Ok(Err(wrong())), Err)
            }
            Err(_) => Ok(Err(broken())),
        }
    }

    /// Returns the stream's input queue, opening the stream if necessary.
    fn queue(&self) -> mpsc::Sender<QueuedCall> {
        let mut queue = self.queue.lock();
        let token = self.channel.token();
        match &*queue {
            // A stream is authenticated by the token it was opened with, so a new token needs a new
            // stream.
            Some((open, with)) if !open.is_closed() && *with == token => open.clone(),
            _ => {
                let (sender, waiting) = mpsc::channel(QUEUE_MAX);
                let client = StoreServiceClient::new(self.channel.clone())
                    .max_decoding_message_size(self.message_bytes_max);
                let runtime = self.runtime.clone().unwrap_or_else(Handle::current);
                runtime
                    .spawn(inherit(run(Opener { client, direct: self.direct.clone() }, waiting)));
                queue.insert((sender, token)).0.clone()
            }
        }
    }
}

fn broken() -> Status {
    Status::unavailable("the connection to the coordinator was lost")
}

/// Opens the streams of one queue.
struct Opener {
    client: StoreServiceClient<AuthorizedChannel>,
    direct: Option<Arc<dyn Direct>>,
}

/// One stream, and the calls in flight on it.
struct Stream {
    /// `None` once it takes no more calls.
    requests: Option<mpsc::Sender<v1::PipelineRequest>>,
    /// Resolves when the transport first asks for a message, which shows that its connection is open.
    connected: Option<oneshot::Receiver<()>>,
    responses: Responses,
    in_flight: BTreeMap<u64, oneshot::Sender<CallResult>>,
    /// The requests that were sent before the first response, in case a proxy has no route for the stream.
    unconfirmed: Option<BTreeMap<u64, AnyRequest>>,
    last_id: u64,
    bytes_left: usize,
}

/// Why a stream takes no more calls.
enum Stop {
    /// It has carried its share of bytes.
    Full,
    /// The coordinator is stopping, or the queue has no sender left.
    Ending,
    Failed(Status),
}

/// Serves a queue until a stream ends or all senders are dropped.
async fn run(opener: Opener, mut waiting: mpsc::Receiver<QueuedCall>) {
    let mut first = None;
    let failure = loop {
        let mut stream = opener.open();
        let stop = stream.pump(&mut first, &mut waiting).await;
        if let Stop::Failed(failure) = stop {
            stream.fail(&failure);
            break failure;
        }

        // New calls do not wait for those in flight here.
        tokio::spawn(inherit(stream.finish()));
        if matches!(stop, Stop::Ending) {
            break broken();
        }
        first = waiting.recv().await;
        if first.is_none() {
            return;
        }
    };

    // These calls were never sent, so they can still become unary RPCs.
    waiting.close();
    let unsent = stream::iter(first).chain(stream::poll_fn(|context| waiting.poll_recv(context)));
    let mut unsent = std::pin::pin!(unsent);
    while let Some(QueuedCall { wrapped, answer, .. }) = unsent.next().await {
        drop(answer.send(CallResult::of_failure(&failure, Some(wrapped))));
    }
}

impl CallResult {
    /// Returns what a stream's failure means for one call. `request` is given if the coordinator cannot have served it.
    fn of_failure(failure: &Status, request: Option<AnyRequest>) -> Self {
        let is_unimplemented = failure.code() == Code::Unimplemented;
        match request {
            Some(request) if is_unimplemented => Self::Unsupported(request),
            // Of a unary RPC, these would say that it was not applied. But the stream may have delivered this call.
            _ if is_unimplemented || is_too_large_for_proxy(failure) => {
                Self::Failure(Status::unavailable(failure.message()))
            }
            _ => Self::Failure(failure.clone()),
        }
    }
}

impl Opener {
    fn open(&self) -> Stream {
        let (requests, mut queued) = mpsc::channel(1);
        let (on_poll, connected) = oneshot::channel();
        let mut on_poll = Some(on_poll);
        let outgoing = stream::poll_fn(move |context| -> Poll<Option<v1::PipelineRequest>> {
            if let Some(on_poll) = on_poll.take() {
                // An error means that the stream is no longer used.
                let _ = on_poll.send(());
            }
            queued.poll_recv(context)
        });

        let (responses, bytes_left) = match &self.direct {
            Some(direct) => {
                let opened = std::future::ready(direct.pipeline(outgoing.boxed()));
                (opened.try_flatten_stream().boxed(), usize::MAX)
            }
            None => {
                let mut client = self.client.clone();
                let opened = async move { Ok(client.pipeline(outgoing).await?.into_inner()) };
                (opened.try_flatten_stream().boxed(), STREAM_BYTES)
            }
        };
        Stream {
            requests: Some(requests),
            connected: Some(connected),
            responses,
            in_flight: BTreeMap::new(),
            unconfirmed: Some(BTreeMap::new()),
            last_id: 0,
            bytes_left,
        }
    }
}

impl Stream {
    /// Sends and receives for as long as the stream takes calls. `first` is a call that has left the queue and is not sent yet.
    async fn pump(
        &mut self,
        first: &mut Option<QueuedCall>,
        waiting: &mut mpsc::Receiver<QueuedCall>,
    ) -> Stop {
        while self.bytes_left > 0 {
            let can_send = first.is_some() && self.connected.is_none();
            tokio::select! {
                biased;
                response = self.responses.next() => match self.receive(response) {
                    Ok(false) => {}
                    Ok(true) => return Stop::Ending,
                    Err(failure) => return Stop::Failed(failure),
                },
                // If the transport drops the request instead, the responses end with the cause.
                _ = when_some(self.connected.as_mut()) => self.connected = None,
                permit = when_some(self.requests.clone().map(mpsc::Sender::reserve_owned)), if can_send => {
                    match permit {
                        Ok(permit) => drop(permit.send(self.message(first.take(), waiting))),
                        Err(_) => self.requests = None,
                    }
                }
                next = waiting.recv(), if first.is_none() => match next {
                    Some(next) => *first = Some(next),
                    None => return Stop::Ending,
                },
            }
        }
        Stop::Full
    }

    /// Closes the stream for requests, and delivers the responses that are still due.
    async fn finish(mut self) {
        self.requests = None;
        while !self.in_flight.is_empty() {
            // A frozen coordinator behind a proxy would keep the stream for ever.
            let abandoned = async {
                for caller in self.in_flight.values_mut() {
                    caller.closed().await;
                }
            };
            let response = tokio::select! {
                biased;
                response = self.responses.next() => response,
                () = abandoned => return,
            };
            if let Err(failure) = self.receive(response) {
                return self.fail(&failure);
            }
        }
    }

    /// Builds the next message from `first` and any other queued calls.
    fn message(
        &mut self,
        first: Option<QueuedCall>,
        waiting: &mut mpsc::Receiver<QueuedCall>,
    ) -> v1::PipelineRequest {
        let now = Instant::now();
        let mut next = first;
        let mut bytes = 0;
        let mut calls = Vec::new();
        while let Some(QueuedCall { wrapped, deadline, cluster, mark, answer }) = next {
            // Skip a call whose caller has given up.
            if !answer.is_closed() {
                self.last_id += 1;
                self.in_flight.insert(self.last_id, answer);
                if let Some(unconfirmed) = &mut self.unconfirmed {
                    unconfirmed.insert(self.last_id, wrapped.clone());
                }
                mark.set();

                // On the wire, 0 means that the call names no timeout.
                let timeout = deadline.saturating_duration_since(now);
                let timeout_ms = u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX).max(1);
                let call = v1::PipelinedCall {
                    id: self.last_id,
                    timeout_ms,
                    cluster_id: cluster.map_or(0, ClusterId::get),
                    request: Some(wrapped),
                };
                bytes += call.encoded_len() + FRAMING_BYTES_MAX;
                calls.push(call);
            }
            next = if bytes < MESSAGE_BYTES { waiting.try_recv().ok() } else { None };
        }

        self.bytes_left = self.bytes_left.saturating_sub(bytes);
        v1::PipelineRequest { calls }
    }

    /// Delivers the answers of a response. Returns whether the coordinator is stopping.
    fn receive(
        &mut self,
        response: Option<Result<v1::PipelineResponse, Status>>,
    ) -> Result<bool, Status> {
        let response = response.ok_or_else(broken)??;
        self.unconfirmed = None;
        for answer in response.answers {
            self.complete(answer);
        }
        Ok(response.ending)
    }

    fn complete(&mut self, answer: v1::PipelinedAnswer) {
        // A response that no caller waits for is dropped.
        let Some(caller) = self.in_flight.remove(&answer.id) else { return };

        let result = match answer.answer {
            Some(Answer::Failure(failure)) => {
                let code = Code::from_i32(failure.code);
                CallResult::Failure(Status::with_details(code, failure.message, failure.details))
            }
            Some(answer) => CallResult::Answer(Box::new(answer)),
            None => CallResult::Failure(Status::internal("the coordinator's response is empty")),
        };
        drop(caller.send(result));
    }

    fn fail(self, failure: &Status) {
        let mut unconfirmed = self.unconfirmed.unwrap_or_default();
        for (id, caller) in self.in_flight {
            drop(caller.send(CallResult::of_failure(failure, unconfirmed.remove(&id))));
        }
    }
}
