//! Sends one attempt of a call, and hides the call's types from the retry loop, which is thus compiled once.

use futures::future::BoxFuture;
use prost::Message;
use quorate_proto::{
    ConvertError,
    internal::InHeader as _,
    level,
    rpc::{self, Carried, Opened, Rpc},
    v1,
};
use tonic::{Request, Status};

use super::{
    operation::{Decoder, ExtraHeader, Handling, Operation, ResponseOf},
    pipeline::Pipelined,
    sent_mark::MarkingChannel,
};

/// An operation, and room for its response.
pub(super) trait Exchange: Send {
    fn handling(&self) -> Handling;

    /// Makes one attempt. Keeps the response, and returns its header.
    fn send(&mut self, carried: Carried, channel: MarkingChannel, bytes_max: usize) -> Sending<'_>;

    /// Decodes the response of the last attempt, and keeps the result.
    fn read(&mut self) -> Result<(), ConvertError>;
}

pub(super) type Sending<'a> = BoxFuture<'a, Result<Option<v1::ResponseHeader>, Status>>;

/// One way to send a request: [`unary`], [`pipelined`] or [`streaming`].
pub(super) type Sender<R> = for<'a> fn(Attempt<'a, R>) -> Sending<'a>;

/// A request that is ready to be sent.
pub(super) struct Attempt<'a, R: Rpc> {
    channel: MarkingChannel,
    /// The maximum size of a response message.
    bytes_max: usize,
    request: Request<R::Request>,
    response: &'a mut Option<R::Response>,
}

/// The [`Exchange`] of a `Call<O, T>`.
pub(super) struct TypedExchange<O: Operation, T> {
    operation: O,
    handling: Handling,
    sender: Sender<O::Rpc>,
    decoder: Decoder<O, T>,
    response: Option<ResponseOf<O>>,
    pub(super) output: Option<T>,
}

impl<O: Operation, T> TypedExchange<O, T> {
    pub(super) fn new(
        operation: O,
        handling: Handling,
        sender: Sender<O::Rpc>,
        decoder: Decoder<O, T>,
    ) -> Self {
        Self { operation, handling, sender, decoder, response: None, output: None }
    }
}

impl<O: Operation, T: Send> Exchange for TypedExchange<O, T> {
    fn handling(&self) -> Handling {
        self.handling
    }

    fn send(&mut self, carried: Carried, channel: MarkingChannel, bytes_max: usize) -> Sending<'_> {
        let mut request = Request::new(());
        match (self.handling.header, &carried.context) {
            (Some(ExtraHeader::Context), Some(context)) => {
                context.insert_into(request.metadata_mut())
            }
            (Some(ExtraHeader::Level), _) => level::tell(request.metadata_mut()),
            _ => {}
        }
        let request = request.map(|()| self.operation.message(carried));
        (self.sender)(Attempt { channel, bytes_max, request, response: &mut self.response })
    }

    fn read(&mut self) -> Result<(), ConvertError> {
        let response = self.response.take().expect("only a successful attempt is read");
        self.output = Some(self.decoder.decode(&self.operation, response)?);
        Ok(())
    }
}

pub(super) fn unary<R: Rpc<Response: Message + Default>>(attempt: Attempt<'_, R>) -> Sending<'_> {
    Box::pin(async move {
        let client = attempt.channel.into_grpc(attempt.bytes_max);
        let response = rpc::send::<R, _>(client, attempt.request).await?;
        Ok(R::header(attempt.response.insert(response)))
    })
}

/// Sends the request on the pipelining stream if that takes it, and otherwise as a unary RPC.
pub(super) fn pipelined<R>(attempt: Attempt<'_, R>) -> Sending<'_>
where
    R: Rpc<Response: Message + Default>,
    R::Request: Pipelined<Answer = R::Response>,
{
    Box::pin(async move {
        let Attempt { channel, bytes_max, request, response } = attempt;
        match channel.pipelined(request).await {
            Ok(result) => Ok(R::header(response.insert(result?.into_inner()))),
            Err(request) => unary::<R>(Attempt { channel, bytes_max, request, response }).await,
        }
    })
}

pub(super) fn streaming<R, M>(attempt: Attempt<'_, R>) -> Sending<'_>
where
    R: Rpc<Response = Opened<M>>,
    M: Message + Default + 'static,
{
    Box::pin(async move {
        let client = attempt.channel.into_grpc(attempt.bytes_max);
        let opened = rpc::open::<R, M, _>(client, attempt.request).await?;
        Ok(R::header(attempt.response.insert(opened)))
    })
}
