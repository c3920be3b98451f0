//! A single call: endpoint selection, timeouts and retries.
//!
//! One generic [`Call`] makes every RPC. A method of the client builds the request, chooses how the call may be retried, and
//! decodes the response. The build derives everything else from the `.proto` files ([`rpc`]):
//!
//! ```text
//! pub fn retry_connection(&self, id: &ConnectionId) -> Call<connection::Retry, bool> {
//!     let request = v1::RetryConnectionRequest { connection: id.to_string(), context: None };
//!     Call::write(self, connection::Retry(request)).decode(|response| Ok(response.changed))
//! }
//! ```
//!
//! Each attempt fills in the request's `context` or `read`:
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
mod operation;
pub(crate) mod pages;
mod pipeline;
pub(crate) mod probe;
pub(crate) mod sent_mark;
mod snapshot_read;
pub(crate) mod watermark;

use std::{fmt, future::IntoFuture, sync::Arc, time::Duration};

use futures::future::BoxFuture;
use prost::Message;
use quorate_core::{Revision, Serial, SessionId};
pub use quorate_proto::rpc::{self, Audited, Carried, Read, Rpc};
use quorate_proto::{
    ConvertError,
    convert::{Consistency, Header},
    rpc::Opened,
};
use tokio::time::Instant;

pub use self::operation::Operation;
pub(crate) use self::operation::{ExtraHeader, RequestOf, ResponseOf, Safety};
use self::{
    exchange::{Sender, TypedExchange},
    operation::{Decoder, Handling},
    pipeline::Pipelined,
};
use crate::{client::Client, config::Endpoint, error::Error, sessions::session::Opening};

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

/// A call that is in progress.
pub(crate) type Running<T> = BoxFuture<'static, Result<Response<T>, Error>>;

/// A call that has not been sent yet. Set its options, then await it.
///
/// `O` is the operation, and `T` is the value in its [`Response`].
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
#[must_use = "a call does nothing unless it is awaited"]
pub struct Call<O: Operation, T = ()> {
    pub(crate) client: Client,
    pub(crate) operation: O,
    handling: Handling,
    sender: Sender<O::Rpc>,
    decoder: Decoder<O, T>,
    /// Replaces [`Call::run`] when the call is awaited.
    runner: Option<fn(Self) -> Running<T>>,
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
    /// The sequence number of an abandoned write, which this call uses up.
    voids: Option<(SessionId, Serial)>,
}

/// The constructors of unary calls. Each is named after its `Safety`.
impl<O: Operation> Call<O>
where
    ResponseOf<O>: Message + Default,
{
    pub(crate) fn read(client: &Client, operation: O) -> Self {
        Self::unary(client, Safety::Read, operation)
    }

    pub(crate) fn probe(client: &Client, operation: O) -> Self {
        Self::unary(client, Safety::Probe, operation)
    }

    pub(crate) fn write(client: &Client, operation: O) -> Self {
        Self::unary(client, Safety::Write, operation)
    }

    pub(crate) fn control(client: &Client, operation: O) -> Self {
        Self::unary(client, Safety::Control, operation)
    }

    pub(crate) fn repeatable(client: &Client, operation: O) -> Self {
        Self::unary(client, Safety::Repeatable, operation)
    }

    pub(crate) fn unary(client: &Client, safety: Safety, operation: O) -> Self {
        Self::with_sender(client, safety, operation, exchange::unary::<O::Rpc>)
    }

    /// Allows the request on the [`pipeline`] stream.
    pub(crate) fn pipelined(self) -> Self
    where
        RequestOf<O>: Pipelined<Answer = ResponseOf<O>>,
    {
        Self { sender: exchange::pipelined::<O::Rpc>, ..self }
    }
}

impl<O: Operation> Call<O> {
    /// Creates a call whose response is a stream. It ends with the first message, and its timeout applies only to that.
    pub(crate) fn streaming<M>(client: &Client, safety: Safety, operation: O) -> Self
    where
        O::Rpc: Rpc<Response = Opened<M>>,
        M: Message + Default + 'static,
    {
        Self::with_sender(client, safety, operation, exchange::streaming::<O::Rpc, M>)
    }

    /// Sets how the response becomes the result. Without this, the result is `()`.
    pub(crate) fn decode<T>(
        self,
        decode: fn(ResponseOf<O>) -> Result<T, ConvertError>,
    ) -> Call<O, T> {
        self.with_decoder(Decoder::Response(decode))
    }

    /// Like [`Self::decode`], for a result that also depends on the request.
    pub(crate) fn decode_with<T>(
        self,
        decode: fn(&O, ResponseOf<O>) -> Result<T, ConvertError>,
    ) -> Call<O, T> {
        self.with_decoder(Decoder::WithOperation(decode))
    }

    fn with_sender(client: &Client, safety: Safety, operation: O, sender: Sender<O::Rpc>) -> Self {
        Self {
            client: client.for_call(),
            operation,
            handling: Handling { safety, is_long: false, header: None },
            sender,
            decoder: Decoder::Response(|_| Ok(())),
            runner: None,
            options: Options::default(),
        }
    }

    fn with_decoder<T>(self, decoder: Decoder<O, T>) -> Call<O, T> {
        let Self { client, operation, handling, sender, runner, options, .. } = self;
        debug_assert!(
            runner.is_none(),
            "a runner is set after the decoder, whose result it returns"
        );
        Call { client, operation, handling, sender, decoder, runner: None, options }
    }
}

impl<O: Operation, T: Send + 'static> Call<O, T> {
    /// Marks the call as long-running, like planning. One attempt may then use its whole timeout.
    pub(crate) fn long(mut self) -> Self {
        self.handling.is_long = true;
        self
    }

    /// Adds a header to each attempt.
    pub(crate) fn with_header(mut self, header: ExtraHeader) -> Self {
        self.handling.header = Some(header);
        self
    }

    /// Makes `runner` execute the call, which then can take other steps before or instead of [`Self::run`].
    pub(crate) fn with_runner(mut self, runner: fn(Self) -> Running<T>) -> Self {
        self.runner = Some(runner);
        self
    }

    /// Sends the operation's own request, with retries.
    pub(crate) fn run(self) -> Running<T> {
        let Self { client, operation, handling, sender, decoder, options, .. } = self;
        let mut exchange = TypedExchange::new(operation, handling, sender, decoder);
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
    pub(crate) fn step<S: Operation, U>(&self, step: Call<S, U>) -> Call<S, U> {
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

    /// Sends the call with the sequence number of an abandoned write.
    pub(crate) fn voiding(mut self, session: SessionId, serial: Serial) -> Self {
        self.options.voids = Some((session, serial));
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

impl<O: Operation<Rpc: Read>, T> Call<O, T> {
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

impl<O: Operation<Rpc: Audited>, T> Call<O, T> {
    /// Sets a human-readable audit reason of at most 1,024 bytes. It is stored with the revision
    /// and delivered to watchers.
    pub fn reason(mut self, reason: impl Into<Arc<str>>) -> Self {
        self.options.reason = Some(reason.into());
        self
    }
}

impl<O: Operation, T: Send + 'static> IntoFuture for Call<O, T> {
    type Output = Result<Response<T>, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        match self.runner {
            Some(runner) => runner(self),
            None => self.run(),
        }
    }
}

// Not derived, because that would require the result to be `Clone`.
impl<O: Operation, T> Clone for Call<O, T> {
    fn clone(&self) -> Self {
        Self {
            client: self.client.clone(),
            operation: self.operation.clone(),
            decoder: self.decoder.clone(),
            options: self.options.clone(),
            ..*self
        }
    }
}

impl<O: Operation, T> fmt::Debug for Call<O, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut call = f.debug_struct("Call");
        call.field("operation", &self.operation).field("options", &self.options);
        call.finish_non_exhaustive()
    }
}
