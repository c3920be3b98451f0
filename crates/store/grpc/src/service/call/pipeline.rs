//! Pipelining: many store calls multiplexed on one stream.
//!
//! ```text
//! requests --> calls under way --> whatever is done by now --> one message
//! ```
//!
//! Each call is served, and counted in the metrics, like a unary RPC. Invariants: every accepted
//! call gets a response unless the stream breaks, and a panic aborts only its own call.

use std::{collections::VecDeque, panic::AssertUnwindSafe, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{
    FutureExt as _, Stream, StreamExt as _, future::BoxFuture, stream::FuturesUnordered,
};
use prost::Message as _;
use quorate_control::activity::{PanicPlace, Panics, panic_message};
use quorate_core::ClusterId;
use quorate_proto::{
    ErrorDetails, Reason,
    v1::{self, pipelined_answer::Answer, pipelined_call::Request as Asked},
};
use quorate_replica::config::Limits;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status};

use super::{
    CallLayer, audit::Audit, caller::Caller, meant_cluster, request_memory::Pool, slow::SlowLog,
};
use crate::{
    identity::Identity,
    metrics::RpcMetrics,
    rpc::{deadline, response_memory::Share, trace::Stage},
    service::{Context, keys::store::Store},
};

/// How long a client may take to close its stream after being notified that this coordinator is
/// stopping.
const ENDING_MAX: Duration = Duration::from_secs(1);
/// Size of batched responses at which a message is sent.
const MESSAGE_BYTES: usize = 256 << 10;

/// State shared by all pipeline streams.
#[derive(Clone)]
pub(crate) struct Pipelines {
    pub(crate) metrics: RpcMetrics,
    pub(crate) panics: Panics,
    pub(crate) audit: Audit,
    slow: Arc<SlowLog>,
    pub(crate) limits: Limits,
    /// The memory budget for requests, shared with unary RPCs.
    memory: Pool,
    /// Maximum number of in-flight calls on one stream. Further ones wait.
    pub(crate) calls_max: usize,
    /// Cancelled when this coordinator is about to stop.
    pub(crate) stop: CancellationToken,
}

impl Pipelines {
    pub(crate) fn new(context: &Context, audit: Audit, layer: &CallLayer) -> Self {
        let calls_max = context.config.limits.connection_streams_max;
        Self {
            metrics: context.metrics.rpc.clone(),
            panics: context.coordinator.panics().clone(),
            audit,
            slow: layer.slow.clone(),
            memory: layer.memory.calls.clone(),
            limits: context.config.limits.clone(),
            calls_max: usize::try_from(calls_max).unwrap_or(usize::MAX),
            stop: context.shutdown.clone(),
        }
    }
}

/// The state of one pipeline stream.
struct Pipeline<R> {
    store: Arc<Store>,
    identity: Identity,
    share: Share,
    requests: R,
    /// Whether more requests may come.
    is_open: bool,
    /// Why a message was too large to decode. The stream ends with it, after the responses to earlier calls.
    refusal: Option<Status>,
    /// Deadline for the client to close the stream, set when it is notified that this coordinator
    /// is stopping.
    end_at: Option<Instant>,
    /// Received calls that wait for a free slot.
    waiting: VecDeque<v1::PipelinedCall>,
    in_flight: FuturesUnordered<BoxFuture<'static, v1::PipelinedAnswer>>,
}

/// Serves the calls of a stream.
pub(crate) fn serve(
    store: Arc<Store>,
    identity: Identity,
    share: Share,
    requests: impl Stream<Item = Result<v1::PipelineRequest, Status>> + Send + Unpin,
) -> impl Stream<Item = Result<v1::PipelineResponse, Status>> + Send {
    let pipeline = Pipeline {
        store,
        identity,
        share,
        requests,
        is_open: true,
        refusal: None,
        end_at: None,
        waiting: VecDeque::new(),
        in_flight: FuturesUnordered::new(),
    };

    futures::stream::unfold(pipeline, |mut pipeline| async {
        let response = match pipeline.next().await {
            Some(response) => Ok(response),
            None => Err(pipeline.refusal.take()?),
        };
        Some((response, pipeline))
    })
}

impl<R: Stream<Item = Result<v1::PipelineRequest, Status>> + Unpin> Pipeline<R> {
    /// Returns the next response message, or `None` when the stream is done.
    async fn next(&mut self) -> Option<v1::PipelineResponse> {
        loop {
            while self.in_flight.len() < self.store.pipelines.calls_max {
                let Some(call) = self.waiting.pop_front() else { break };
                self.in_flight.push(
                    answer(self.store.clone(), self.identity.clone(), self.share.clone(), call)
                        .boxed(),
                );
            }

            tokio::select! {
                biased;
                Some(first) = self.in_flight.next() => {
                    let answers = self.gather(first);
                    return Some(v1::PipelineResponse { answers, ending: self.end_at.is_some() });
                }
                () = self.store.pipelines.stop.cancelled(), if self.is_open && self.end_at.is_none() => {
                    self.end_at = Some(Instant::now() + ENDING_MAX);
                    return Some(v1::PipelineResponse { answers: Vec::new(), ending: true });
                }
                // Read no more while calls wait, so that flow control slows the client down.
                request = self.requests.next(), if self.is_open && self.waiting.is_empty() => {
                    match request {
                        Some(Ok(request)) => self.waiting.extend(request.calls),
                        end => {
                            self.is_open = false;
                            self.refusal = end.and_then(Result::err).filter(is_too_large);
                        }
                    }
                }
                () = until(self.end_at), if self.end_at.is_some() && self.is_open => self.is_open = false,
                else => return None,
            }
        }
    }

    /// Batches `first` with the other responses that are ready. The writes of one log entry
    /// complete together.
    fn gather(&mut self, first: v1::PipelinedAnswer) -> Vec<v1::PipelinedAnswer> {
        let mut bytes = first.encoded_len();
        let mut answers = vec![first];
        while bytes < MESSAGE_BYTES
            && let Some(Some(next)) = self.in_flight.next().now_or_never()
        {
            bytes += next.encoded_len();
            answers.push(next);
        }
        answers
    }
}

/// Returns whether a message must not be sent again. After other errors, the client resends its calls on a new stream.
fn is_too_large(status: &Status) -> bool {
    let reason = ErrorDetails::from_status(status).and_then(|details| details.reason);
    status.code() == Code::InvalidArgument && reason == Some(Reason::LimitExceeded)
}

async fn until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}

async fn answer(
    store: Arc<Store>,
    identity: Identity,
    stream: Share,
    call: v1::PipelinedCall,
) -> v1::PipelinedAnswer {
    let common = &store.pipelines;
    let path = path(call.request.as_ref());
    let mut timed = common.slow.begin(path, Stage::Work, identity.clone());
    let timeout = (call.timeout_ms > 0).then(|| Duration::from_millis(call.timeout_ms.into()));
    let deadline = timed.began + deadline::allowed(timeout, &common.limits);
    let share = stream.of_call();
    let caller = Caller {
        identity,
        deadline,
        share: share.clone(),
        trace: timed.trace.clone(),
        opening: None,
    };

    let answered = AssertUnwindSafe(ask(&store, ClusterId(call.cluster_id), call.request, caller))
        .catch_unwind()
        .await;
    let answer = answered.unwrap_or_else(|panic| {
        common.panics.caught(PanicPlace::Call, panic_message(&*panic));
        Err(Status::internal("a bug in this coordinator ended the call"))
    });
    stream.adopt(&share);

    if let Err(status) = &answer {
        common.audit.answered(&timed.identity, path, status);
    }
    let code = answer.as_ref().err().map_or(Code::Ok, Status::code);
    timed.code = code;
    common.metrics.answered(path, code, timed.began.elapsed());

    let answer = answer.unwrap_or_else(|status| {
        Answer::Failure(v1::PipelinedFailure {
            code: code.into(),
            message: status.message().to_owned(),
            details: Bytes::copy_from_slice(status.details()),
        })
    });
    v1::PipelinedAnswer { id: call.id, answer: Some(answer) }
}

/// Returns the unary method that a call counts as.
fn path(asked: Option<&Asked>) -> &'static str {
    match asked {
        Some(Asked::Range(_)) => "/quorate.v1.StoreService/Range",
        Some(Asked::Put(_)) => "/quorate.v1.StoreService/Put",
        Some(Asked::Delete(_)) => "/quorate.v1.StoreService/Delete",
        Some(Asked::Transaction(_)) => "/quorate.v1.StoreService/Transaction",
        None => "/quorate.v1.StoreService/Pipeline",
    }
}

/// Dispatches a call. Each branch is boxed separately, so that a call allocates only the future of
/// its own kind.
async fn ask(
    store: &Store,
    meant: ClusterId,
    asked: Option<Asked>,
    caller: Caller,
) -> Result<Answer, Status> {
    meant_cluster::check(meant, store.writer.coordinator(), caller.deadline).await?;
    let bytes = asked.as_ref().map_or(0, Asked::encoded_len);
    caller.trace.with(|record| record.request_bytes = bytes);
    let _reservation = store.pipelines.memory.reserve(&caller.identity, bytes)?;

    match asked {
        Some(Asked::Range(it)) => store.serve_range(it, caller).boxed().await.map(Answer::Range),
        Some(Asked::Put(it)) => store.serve_put(it, caller).boxed().await.map(Answer::Put),
        Some(Asked::Delete(it)) => store.serve_delete(it, caller).boxed().await.map(Answer::Delete),
        Some(Asked::Transaction(it)) => {
            store.serve_transaction(it, caller).boxed().await.map(Answer::Transaction)
        }
        None => Err(Status::unimplemented("this coordinator does not support the call")),
    }
}
