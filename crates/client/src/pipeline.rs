//! Small calls of the store, many on one stream.
//!
//! ```text
//! callers --> queue --> what waits goes in one message --> coordinator
//! callers <-- by id <------- what is done comes in one message <--+
//! ```
//!
//! A connection has one such stream, opened when it is first needed. A coordinator of the first release has
//! none, and large requests would hold up the others: those are sent alone.
//!
//! Invariant: a call is marked as sent when it is handed to the stream. One that has no answer when the
//! stream breaks fails as it would alone.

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
use quorate_proto::v1::{
    self, pipelined_answer::Answer, pipelined_call::Request as Asked,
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

use crate::{authorized::AuthorizedChannel, internal::Embedding, sent_mark::SentMark};

/// The largest request that goes on the stream, bytes.
const REQUEST_BYTES_MAX: usize = 64 << 10;
/// Bytes of requests after which a message is sent.
const MESSAGE_BYTES: usize = 256 << 10;
/// Calls that wait for the stream, at most; further callers wait themselves.
const QUEUE_MAX: usize = 1_024;

/// A request that can go on the stream.
pub(crate) trait Pipelined: Message + Sized + Send + 'static {
    /// Its answer.
    type Answer: Send + 'static;

    /// As it goes there.
    fn ask(self) -> Asked;

    /// Takes it back.
    fn unasked(asked: Asked) -> Option<Self>;

    /// The answer, if it is one to such a request.
    fn answered(answer: Answer) -> Option<Self::Answer>;
}

macro_rules! pipelined {
    ($($request:ident -> $answer:ident as $name:ident),*) => {$(
        impl Pipelined for v1::$request {
            type Answer = v1::$answer;

            fn ask(self) -> Asked {
                Asked::$name(self)
            }

            fn unasked(asked: Asked) -> Option<Self> {
                match asked {
                    Asked::$name(request) => Some(request),
                    _ => None,
                }
            }

            fn answered(answer: Answer) -> Option<v1::$answer> {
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

/// The stream of one connection.
#[derive(Debug)]
pub(crate) struct Pipeline {
    channel: AuthorizedChannel,
    message_bytes_max: usize,
    /// The coordinator has no such streams.
    is_unknown: AtomicBool,
    /// Runs the stream. None: the runtime of the first caller.
    runtime: Option<Handle>,
    /// The way to the stream, and the token that it was opened with.
    queue: Mutex<Option<Queue>>,
}

type Queue = (mpsc::Sender<Waiting>, Option<Arc<HeaderValue>>);

/// A call that has no answer yet.
#[derive(Debug)]
struct Waiting {
    asked: Asked,
    timeout_ms: u32,
    mark: SentMark,
    answer: oneshot::Sender<Told>,
}

/// What a caller is told.
#[derive(Debug)]
enum Told {
    Answer(Box<Answer>),
    Failure(Status),
    /// The coordinator has no such streams: the request goes alone.
    Alone(Asked),
}

impl Pipeline {
    pub(crate) fn new(
        channel: AuthorizedChannel,
        message_bytes_max: usize,
        embedding: &Embedding,
    ) -> Self {
        let is_unknown = AtomicBool::new(false);
        let (queue, runtime) = (Mutex::default(), embedding.runtime.clone());
        Self { channel, message_bytes_max, is_unknown, queue, runtime }
    }

    /// Asks on the stream.
    ///
    /// # Errors
    /// The request, when it has to go alone.
    pub(crate) async fn call<M: Pipelined>(
        &self,
        request: M,
        timeout: Duration,
        mark: SentMark,
    ) -> Result<Result<M::Answer, Status>, M> {
        if self.is_unknown.load(Ordering::Relaxed) || request.encoded_len() > REQUEST_BYTES_MAX {
            return Err(request);
        }
        let timeout_ms = u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX).max(1);
        let (answer, told) = oneshot::channel();
        let waiting = Waiting { asked: request.ask(), timeout_ms, mark, answer };
        if let Err(SendError(Waiting { asked, .. })) = self.queue().send(waiting).await {
            // The stream has ended, or its runtime has. A call of its own finds out why.
            return M::unasked(asked).map_or_else(|| Ok(Err(broken())), Err);
        }
        let wrong =
            || Status::internal("the coordinator's response is for a different kind of call");
        match told.await {
            Ok(Told::Answer(answer)) => Ok(M::answered(*answer).ok_or_else(wrong)),
            Ok(Told::Failure(status)) => Ok(Err(status)),
            Ok(Told::Alone(asked)) => {
                self.is_unknown.store(true, Ordering::Relaxed);
                M::unasked(asked).map_or_else(|| Ok(Err(wrong())), Err)
            }
            Err(_) => Ok(Err(broken())),
        }
    }

    /// The way to the stream, which is opened if it is not there.
    fn queue(&self) -> mpsc::Sender<Waiting> {
        let (mut queue, token) = (self.queue.lock(), self.channel.token());
        match &*queue {
            // With another token the coordinator knows another caller.
            Some((open, with)) if !open.is_closed() && *with == token => open.clone(),
            _ => {
                let (sender, waiting) = mpsc::channel(QUEUE_MAX);
                let client = StoreServiceClient::new(self.channel.clone())
                    .max_decoding_message_size(self.message_bytes_max);
                self.runtime.clone().unwrap_or_else(Handle::current).spawn(run(client, waiting));
                queue.insert((sender, token)).0.clone()
            }
        }
    }
}

fn broken() -> Status {
    Status::unavailable("the connection to the coordinator was lost")
}

/// Opens the stream and serves it until it ends or nobody can ask any more.
async fn run(
    mut client: StoreServiceClient<AuthorizedChannel>,
    mut waiting: mpsc::Receiver<Waiting>,
) {
    let (requests, outgoing) = mpsc::channel(1);
    let failure = match client.pipeline(ReceiverStream::new(outgoing)).await {
        Ok(answers) => {
            let mut sent = Sent::default();
            let failure = pump(requests, answers.into_inner(), &mut waiting, &mut sent).await;
            for answer in sent.answers.into_values() {
                drop(answer.send(Told::Failure(failure.clone())));
            }
            failure
        }
        Err(status) => status,
    };
    waiting.close();
    while let Some(Waiting { asked, answer, .. }) = waiting.recv().await {
        let told = match failure.code() {
            Code::Unimplemented => Told::Alone(asked),
            _ => Told::Failure(failure.clone()),
        };
        drop(answer.send(told));
    }
}

/// Sends and receives until the stream ends: why it did.
async fn pump(
    requests: mpsc::Sender<v1::PipelineRequest>,
    mut responses: tonic::Streaming<v1::PipelineResponse>,
    waiting: &mut mpsc::Receiver<Waiting>,
    sent: &mut Sent,
) -> Status {
    let mut requests = Some(requests);
    let mut first: Option<Waiting> = None;
    loop {
        tokio::select! {
            biased;
            response = responses.next() => match response {
                Some(Ok(response)) => {
                    response.answers.into_iter().for_each(|answer| sent.tell(answer));
                    if response.ending {
                        requests = None;
                        // Who comes from now on asks elsewhere, and does not wait for what is under way here.
                        waiting.close();
                    }
                }
                Some(Err(status)) => return status,
                None => return broken(),
            },
            permit = room(requests.clone()), if first.is_some() => {
                let (Some(permit), Some(first)) = (permit, first.take()) else { return broken() };
                permit.send(sent.message(first, waiting));
            }
            next = waiting.recv(), if requests.is_some() && first.is_none() => match next {
                Some(next) => first = Some(next),
                None => requests = None,
            },
        }
        if requests.is_none() {
            while let Some(unsent) = first.take().or_else(|| waiting.try_recv().ok()) {
                drop(unsent.answer.send(Told::Failure(broken())));
            }
            if sent.answers.is_empty() {
                return broken();
            }
        }
    }
}

async fn room(
    requests: Option<mpsc::Sender<v1::PipelineRequest>>,
) -> Option<mpsc::OwnedPermit<v1::PipelineRequest>> {
    requests?.reserve_owned().await.ok()
}

/// Calls that were sent and have no answer yet.
#[derive(Debug, Default)]
struct Sent {
    answers: BTreeMap<u64, oneshot::Sender<Told>>,
    last_id: u64,
}

impl Sent {
    /// The next message: this call, and what else waits.
    fn message(
        &mut self,
        first: Waiting,
        waiting: &mut mpsc::Receiver<Waiting>,
    ) -> v1::PipelineRequest {
        let (mut next, mut bytes, mut calls) = (Some(first), 0, Vec::new());
        while let Some(Waiting { asked, timeout_ms, mark, answer }) = next {
            if !answer.is_closed() {
                self.last_id += 1;
                self.answers.insert(self.last_id, answer);
                mark.set();
                let request = Some(asked);
                let call = v1::PipelinedCall { id: self.last_id, timeout_ms, request };
                bytes += call.encoded_len();
                calls.push(call);
            }
            next = if bytes < MESSAGE_BYTES { waiting.try_recv().ok() } else { None };
        }
        v1::PipelineRequest { calls }
    }

    fn tell(&mut self, answer: v1::PipelinedAnswer) {
        // Who gave up is told nothing.
        let Some(caller) = self.answers.remove(&answer.id) else { return };
        let told = match answer.answer {
            Some(Answer::Failure(failure)) => {
                let (code, message) = (Code::from_i32(failure.code), failure.message);
                Told::Failure(Status::with_details(code, message, failure.details))
            }
            Some(answer) => Told::Answer(Box::new(answer)),
            None => Told::Failure(Status::internal("the coordinator's response is empty")),
        };
        drop(caller.send(told));
    }
}
