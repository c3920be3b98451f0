//! A single call: endpoint selection, timeouts and retries.
//!
//! ```text
//!            +--------------------- another endpoint, or a pause ---------------------+
//!            v                                                                        |
//!   pick -> send -> response -> same cluster? not older than seen? -> Ok              |
//!                \-> failed: a read, or certainly not applied, or has a serial? --yes--+
//!                                                                     \-no--> Err
//! ```
//!
//! An attempt that cannot be retried, or is long-running, gets the call's whole timeout. It is sent
//! only to a coordinator known to be responsive (`probe`), because a frozen one would use up
//! that timeout.
//!
//! Invariants: no call outlasts its deadline. A write is retried only if no earlier attempt can
//! have been applied, or with the same sequence number (serial). Once an attempt may have been
//! applied, no error reports the write as not applied, unless the cluster returned the outcome of
//! that sequence number.

mod attempts;
pub(crate) mod authorized;
pub(crate) mod connection;
pub(crate) mod direct;
mod endpoint;
pub(crate) mod endpoint_pool;
mod exchange;
mod http2;
pub(crate) mod in_flight;
mod leader;
pub(crate) mod log_limit;
mod not_a_future;
pub(crate) mod pages;
mod pipeline;
pub(crate) mod probe;
pub(crate) mod sent_mark;
mod snapshot_read;
pub(crate) mod watermark;

use std::{
    future::{Future, IntoFuture},
    sync::Arc,
    time::Duration,
};

use futures::future::BoxFuture;
use quorate_core::Revision;
use quorate_proto::{
    ConvertError,
    convert::{Consistency, Header},
    v1,
};
use tokio::time::Instant;
use tonic::Status;

use crate::{
    call::{exchange::TypedExchange, sent_mark::MarkingChannel},
    client::Client,
    config::Endpoint,
    error::Error,
    sessions::session::Opening,
};

/// A call's result, with its response header.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response<T> {
    /// The responding coordinator, and the revision that was read or that the write created.
    pub header: Header,
    /// The result.
    pub value: T,
}

impl<T> Response<T> {
    /// Returns the revision that was read or that the write created.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.header.revision
    }

    /// Returns the result without the header.
    #[must_use]
    pub fn into_value(self) -> T {
        self.value
    }
}

/// Whether an operation may be retried, and which checks apply to its response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Safety {
    /// Read-only. The response must meet the requested consistency.
    Read,
    /// Read-only query of a coordinator's own status.
    Probe,
    /// A write. Applied at most once if it has a sequence number.
    Write,
    /// A change without a sequence number. Retried only if it was certainly not applied.
    Control,
    /// An idempotent change without a sequence number. Safe to retry.
    Repeatable,
}

/// Request metadata that is sent along with an operation's arguments.
#[derive(Debug, Clone, Default)]
pub struct Carried {
    /// The consistency level of a read.
    pub read: Consistency,
    /// The deduplication and audit data of a write.
    pub context: Option<v1::WriteContext>,
}

/// An RPC: how to build and send its request, and how to decode its response.
///
/// Implemented by this library's operations; there is no need to implement it elsewhere.
pub trait Operation: Clone + Send + Sync + 'static {
    /// The retry policy.
    const SAFETY: Safety;
    /// Whether the operation is long-running, like planning. If so, one attempt may use the call's
    /// whole timeout.
    const IS_LONG: bool = false;
    /// Whether the label and reason travel in a header, because the request has no field for them.
    #[doc(hidden)]
    const HAS_CONTEXT_HEADER: bool = false;
    /// Whether the request advertises the library's feature level, because the response depends on it.
    #[doc(hidden)]
    const HAS_LEVEL_HEADER: bool = false;
    /// The request message.
    type Request: Send + 'static;
    /// The response message.
    type Answer: Send + 'static;
    /// The decoded result.
    type Output: Send + 'static;

    /// Builds the request.
    fn request(&self, carried: Carried) -> Self::Request;

    /// Sends the request.
    fn send(
        channel: MarkingChannel,
        message_bytes_max: usize,
        request: tonic::Request<Self::Request>,
    ) -> impl Future<Output = Result<tonic::Response<Self::Answer>, Status>> + Send;

    /// Returns the response header.
    fn header(answer: &Self::Answer) -> Option<v1::ResponseHeader>;

    /// Decodes the response.
    ///
    /// # Errors
    /// Returns [`ConvertError`] if the response is malformed.
    fn read(&self, answer: Self::Answer) -> Result<Self::Output, ConvertError>;

    /// Runs a call. Lists override this to read in pages.
    #[doc(hidden)]
    fn run_call(call: Call<Self>) -> BoxFuture<'static, Result<Response<Self::Output>, Error>> {
        call.run()
    }
}

/// A read-only operation.
pub trait Read: Operation {}

/// An operation that changes the stored state.
pub trait Write: Operation {}

/// An operation whose caller and reason are recorded for auditing.
pub trait Audited: Operation {}

impl<O: Write> Audited for O {}

/// Implements the parts of [`Operation`] that identify the RPC. `with others` allows the request on
/// the pipelining stream. `in pages` reads a list through [`pages`]. `direct` tries
/// [`direct`] first.
macro_rules! rpc {
    (Read, direct, $($rest:tt)+) => {
        crate::call::rpc!(Read, $($rest)+);

        fn run_call(
            call: crate::Call<Self>,
        ) -> futures::future::BoxFuture<'static, Result<crate::Response<Self::Output>, crate::Error>> {
            crate::call::direct::run(call)
        }
    };
    (Read, in pages, $($procedure:tt)+) => {
        crate::call::rpc!(@procedure Read, [], $($procedure)+);

        fn run_call(
            call: crate::Call<Self>,
        ) -> futures::future::BoxFuture<'static, Result<crate::Response<Self::Output>, crate::Error>> {
            Box::pin(crate::call::pages::whole(call))
        }
    };
    ($safety:ident, with others, $($procedure:tt)+) => {
        crate::call::rpc!(@procedure $safety, [pipelined], $($procedure)+);
    };
    (@procedure $safety:ident, [$($first:ident)?],
        $module:ident::$client:ident.$method:ident($request:ident) -> $answer:ident) => {
        const SAFETY: crate::call::Safety = crate::call::Safety::$safety;
        type Request = quorate_proto::v1::$request;
        type Answer = quorate_proto::v1::$answer;

        async fn send(
            channel: crate::call::sent_mark::MarkingChannel,
            message_bytes_max: usize,
            request: tonic::Request<Self::Request>,
        ) -> Result<tonic::Response<Self::Answer>, tonic::Status> {
            $(let request = match channel.$first(request).await {
                Ok(answer) => return answer,
                Err(request) => request,
            };)?
            Box::pin(async move {
                quorate_proto::v1::$module::$client::new(channel)
                    .max_decoding_message_size(message_bytes_max)
                    .$method(request)
                    .await
            })
            .await
        }

        fn header(answer: &Self::Answer) -> Option<quorate_proto::v1::ResponseHeader> {
            answer.header
        }
    };
    ($safety:ident, $($procedure:tt)+) => {
        crate::call::rpc!(@procedure $safety, [], $($procedure)+);
    };
}
pub(crate) use rpc;

/// A call that has not been sent yet. Set its options, then await it.
///
/// Where a future is needed, add `into_future()`. The future borrows nothing.
///
/// ```no_run
/// # async fn example(client: quorate_client::Client) {
/// let written = tokio::spawn(client.put("color", "blue").into_future());
/// let read = futures::future::join_all(["a", "b"].map(|key| client.get(key).into_future())).await;
/// # }
/// ```
///
/// Without it, the compiler's error says so:
///
/// ```compile_fail,E0277
/// # fn example(client: quorate_client::Client) {
/// tokio::spawn(client.put("color", "blue"));
/// # }
/// ```
#[derive(Debug, Clone)]
#[must_use = "a call does nothing unless it is awaited"]
pub struct Call<O> {
    pub(crate) client: Client,
    pub(crate) operation: O,
    options: Options,
}

#[derive(Debug, Clone, Default)]
struct Options {
    consistency: Consistency,
    timeout: Option<Duration>,
    /// When the timeout began, if several calls share it.
    started: Option<Instant>,
    via: Option<Endpoint>,
    reason: Option<Arc<str>>,
    /// The session that the call opens.
    opening: Option<Arc<Opening>>,
    /// Whether a write may be applied more than once, and so needs no sequence number.
    is_idempotent: bool,
}

impl<O: Operation> Call<O> {
    pub(crate) fn new(client: &Client, operation: O) -> Self {
        Self { client: client.for_call(), operation, options: Options::default() }
    }

    /// Sends the operation's own request, with retries.
    pub(crate) fn run(self) -> BoxFuture<'static, Result<Response<O::Output>, Error>> {
        let Self { client, operation, options } = self;
        let mut exchange = TypedExchange::new(operation);
        Box::pin(async move {
            let header = attempts::run(&client, &options, &mut exchange).await?;
            let value = exchange.output.take().expect("a successful call has read its response");
            Ok(Response { header, value })
        })
    }

    /// Returns the call's timeout, which is the client's unless it has its own.
    pub(crate) fn time_limit(&self) -> Duration {
        self.options.timeout.unwrap_or(self.client.config().timeout)
    }

    /// Starts the timeout, which the call and its steps then share.
    pub(crate) fn started_now(mut self) -> Self {
        self.options.started = Some(Instant::now());
        self
    }

    /// Copies this call's timeout, endpoint, consistency and reason to `step`.
    pub(crate) fn step<S>(&self, step: Call<S>) -> Call<S> {
        Call { options: self.options.clone(), ..step }
    }

    /// Makes the call open a session in the same log entry.
    pub(crate) fn opening(mut self, opening: Arc<Opening>) -> Self {
        self.options.opening = Some(opening);
        self
    }

    /// Retries a write without a sequence number. The caller knows that a repeated or late attempt does no harm.
    pub(crate) fn idempotent(mut self) -> Self {
        self.options.is_idempotent = true;
        self
    }

    /// Sets the timeout for the whole call, including retries. It is propagated to the coordinator.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.options.timeout = Some(timeout);
        self
    }

    /// Sends the call only to `endpoint`, which must be one of the client's endpoints.
    pub fn via(mut self, endpoint: &Endpoint) -> Self {
        self.options.via = Some(endpoint.clone());
        self
    }
}

impl<O: Read> Call<O> {
    /// Reads the coordinator's local state, without a quorum round trip. Reads stay monotonic: the
    /// coordinator may have to wait until it reaches the highest revision that this client has
    /// seen.
    pub fn local(self) -> Self {
        self.consistency(Consistency::Local)
    }

    /// Reads at `revision` or later, as soon as the coordinator has reached it.
    pub fn at_least(self, revision: Revision) -> Self {
        self.consistency(Consistency::AtLeast(revision))
    }

    /// Sets the read consistency. The default is linearizable.
    pub fn consistency(mut self, consistency: Consistency) -> Self {
        self.options.consistency = consistency;
        self
    }
}

impl<O: Audited> Call<O> {
    /// Sets a human-readable audit reason of at most 1,024 bytes. It is stored with the revision
    /// and delivered to watchers.
    pub fn reason(mut self, reason: impl Into<Arc<str>>) -> Self {
        self.options.reason = Some(reason.into());
        self
    }
}

impl<O: Operation> IntoFuture for Call<O> {
    type Output = Result<Response<O::Output>, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        O::run_call(self)
    }
}
