//! Request pipelining: multiplexes small store calls over one stream.
//!
//! ```text
//! callers --> queue --> queued calls, batched in one message --> coordinator
//! callers <-- by id <-- responses, batched in one message <----------+
//! ```
//!
//! Each connection has one such stream, opened on first use. Unary RPCs are used instead for
//! coordinators of the first release, which lack the stream, and for large requests, which would
//! cause head-of-line blocking. With a coordinator in this process, the stream carries the messages
//! without encoding them.
//!
//! Invariant: a call is marked as sent when it is handed to the stream. If the stream breaks, calls
//! in flight fail as unary RPCs would.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use http::HeaderValue;
use parking_lot::Mutex;
use prost::Message;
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
};
use tokio_stream::{StreamExt as _, wrappers::ReceiverStream};
use tonic::{Code, Status};

use crate::{
    call::{authorized::AuthorizedChannel, sent_mark::SentMark},
    internal::{Direct, Embedding, Responses},
};

/// The maximum size of a pipelined request, in bytes.
const REQUEST_BYTES_MAX: usize = 64 << 10;
/// The batch size, in bytes, at which a message is sent.
const MESSAGE_BYTES: usize = 256 << 10;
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
    timeout_ms: u32,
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
        timeout: Duration,
        mark: SentMark,
    ) -> Result<Result<M::Answer, Status>, M> {
        let allowed = self.direct.as_ref().map_or(usize::MAX, |it| it.request_bytes_max());
        if self.is_unsupported.load(Ordering::Relaxed)
            || request.encoded_len() > REQUEST_BYTES_MAX.min(allowed)
        {
            return Err(request);
        }

        // On the wire, 0 means that the call names no timeout.
        let timeout_ms = u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX).max(1);
        let (answer, result) = oneshot::channel();
        let waiting = QueuedCall { wrapped: request.wrap(), timeout_ms, mark, answer };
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
                runtime.spawn(inherit(run(client, self.direct.clone(), waiting)));
                queue.insert((sender, token)).0.clone()
            }
        }
    }
}

fn broken() -> Status {
    Status::unavailable("the connection to the coordinator was lost")
}

/// Opens the stream and drives it until it ends or all senders are dropped.
async fn run(
    mut client: StoreServiceClient<AuthorizedChannel>,
    direct: Option<Arc<dyn Direct>>,
    mut waiting: mpsc::Receiver<QueuedCall>,
) {
    let (requests, outgoing) = mpsc::channel(1);
    let outgoing = ReceiverStream::new(outgoing);
    let opened = match direct {
        Some(direct) => direct.pipeline(Box::pin(outgoing)),
        None => client.pipeline(outgoing).await.map(|it| Box::pin(it.into_inner()) as Responses),
    };

    let failure = match opened {
        Ok(answers) => {
            let mut in_flight = InFlight::default();
            let failure = pump(requests, answers, &mut waiting, &mut in_flight).await;
            for answer in in_flight.answers.into_values() {
                drop(answer.send(CallResult::Failure(failure.clone())));
            }
            failure
        }
        Err(status) => status,
    };

    // These calls were never sent, so they can still become unary RPCs.
    waiting.close();
    while let Some(QueuedCall { wrapped, answer, .. }) = waiting.recv().await {
        let result = match failure.code() {
            Code::Unimplemented => CallResult::Unsupported(wrapped),
            _ => CallResult::Failure(failure.clone()),
        };
        drop(answer.send(result));
    }
}

/// Sends and receives until the stream ends, and returns the cause.
async fn pump(
    requests: mpsc::Sender<v1::PipelineRequest>,
    mut responses: Responses,
    waiting: &mut mpsc::Receiver<QueuedCall>,
    in_flight: &mut InFlight,
) -> Status {
    let mut requests = Some(requests);
    let mut first: Option<QueuedCall> = None;
    loop {
        tokio::select! {
            biased;
            response = responses.next() => match response {
                Some(Ok(response)) => {
                    response.answers.into_iter().for_each(|answer| in_flight.complete(answer));
                    if response.ending {
                        requests = None;
                        // New calls go elsewhere instead of waiting for the calls in flight here.
                        waiting.close();
                    }
                }
                Some(Err(status)) => return status,
                None => return broken(),
            },
            permit = reserve(requests.clone()), if first.is_some() => {
                let (Some(permit), Some(first)) = (permit, first.take()) else { return broken() };
                permit.send(in_flight.message(first, waiting));
            }
            next = waiting.recv(), if requests.is_some() && first.is_none() => match next {
                Some(next) => first = Some(next),
                None => requests = None,
            },
        }

        // The stream takes no more calls, and ends after its last response.
        if requests.is_none() {
            while let Some(unsent) = first.take().or_else(|| waiting.try_recv().ok()) {
                drop(unsent.answer.send(CallResult::Failure(broken())));
            }
            if in_flight.answers.is_empty() {
                return broken();
            }
        }
    }
}

async fn reserve(
    requests: Option<mpsc::Sender<v1::PipelineRequest>>,
) -> Option<mpsc::OwnedPermit<v1::PipelineRequest>> {
    requests?.reserve_owned().await.ok()
}

/// The calls in flight, by id.
#[derive(Debug, Default)]
struct InFlight {
    answers: BTreeMap<u64, oneshot::Sender<CallResult>>,
    last_id: u64,
}

impl InFlight {
    /// Builds the next message from `first` and any other queued calls.
    fn message(
        &mut self,
        first: QueuedCall,
        waiting: &mut mpsc::Receiver<QueuedCall>,
    ) -> v1::PipelineRequest {
        let mut next = Some(first);
        let mut bytes = 0;
        let mut calls = Vec::new();
        while let Some(QueuedCall { wrapped, timeout_ms, mark, answer }) = next {
            // Skip a call whose caller has given up.
            if !answer.is_closed() {
                self.last_id += 1;
                self.answers.insert(self.last_id, answer);
                mark.set();
                let request = Some(wrapped);
                let call = v1::PipelinedCall { id: self.last_id, timeout_ms, request };
                bytes += call.encoded_len();
                calls.push(call);
            }
            next = if bytes < MESSAGE_BYTES { waiting.try_recv().ok() } else { None };
        }

        v1::PipelineRequest { calls }
    }

    fn complete(&mut self, answer: v1::PipelinedAnswer) {
        // A response that no caller waits for is dropped.
        let Some(caller) = self.answers.remove(&answer.id) else { return };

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
}
