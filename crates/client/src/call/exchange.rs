//! Hides an operation's types from the retry loop, which is thus compiled once.

use futures::future::BoxFuture;
use quorate_proto::{ConvertError, internal::InHeader as _, level, v1};
use tonic::Status;

use super::{Carried, Operation, Safety};
use crate::call::sent_mark::MarkingChannel;

/// An operation, and room for its response.
pub(super) trait Exchange: Send {
    /// See [`Operation::SAFETY`].
    fn safety(&self) -> Safety;

    /// See [`Operation::IS_LONG`].
    fn is_long(&self) -> bool;

    /// Makes one attempt. Keeps the response, and returns its header.
    fn send(&mut self, carried: Carried, channel: MarkingChannel, bytes_max: usize) -> Sending<'_>;

    /// Decodes the response of the last attempt, and keeps the result.
    fn read(&mut self) -> Result<(), ConvertError>;
}

pub(super) type Sending<'a> = BoxFuture<'a, Result<Option<v1::ResponseHeader>, Status>>;

/// The [`Exchange`] of an operation of type `O`.
pub(super) struct TypedExchange<O: Operation> {
    operation: O,
    response: Option<O::Answer>,
    pub(super) output: Option<O::Output>,
}

impl<O: Operation> TypedExchange<O> {
    pub(super) fn new(operation: O) -> Self {
        Self { operation, response: None, output: None }
    }
}

impl<O: Operation> Exchange for TypedExchange<O> {
    fn safety(&self) -> Safety {
        O::SAFETY
    }

    fn is_long(&self) -> bool {
        O::IS_LONG
    }

    fn send(&mut self, carried: Carried, channel: MarkingChannel, bytes_max: usize) -> Sending<'_> {
        Box::pin(async move {
            let context = carried.context.as_ref().filter(|_| O::HAS_CONTEXT_HEADER).cloned();
            let mut request = tonic::Request::new(self.operation.request(carried));
            if let Some(context) = context {
                context.insert_into(request.metadata_mut());
            }
            if O::HAS_LEVEL_HEADER {
                level::tell(request.metadata_mut());
            }
            let response = O::send(channel, bytes_max, request).await?.into_inner();
            Ok(O::header(self.response.insert(response)))
        })
    }

    fn read(&mut self) -> Result<(), ConvertError> {
        let response = self.response.take().expect("only a successful attempt is read");
        self.output = Some(self.operation.read(response)?);
        Ok(())
    }
}
