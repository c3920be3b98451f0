//! What distinguishes one call from another: its request, how it may be retried, and how its response is decoded.

use std::fmt::Debug;

use quorate_proto::{
    ConvertError,
    rpc::{Carried, Rpc},
};

/// What a [`Call`](super::Call) asks for.
///
/// Every [`Rpc`] is an operation. This library has a few more, whose arguments it needs in another form than the request
/// message, for example to read a key without sending anything. There is no need to implement it elsewhere.
pub trait Operation: Debug + Clone + Send + Sync + 'static {
    /// The RPC that serves it.
    type Rpc: Rpc;

    /// Builds the request for one attempt.
    #[doc(hidden)]
    fn message(&self, carried: Carried) -> RequestOf<Self>;
}

impl<R: Rpc> Operation for R {
    type Rpc = R;

    fn message(&self, carried: Carried) -> R::Request {
        self.request(carried)
    }
}

pub(crate) type RequestOf<O> = <<O as Operation>::Rpc as Rpc>::Request;
pub(crate) type ResponseOf<O> = <<O as Operation>::Rpc as Rpc>::Response;

/// How the attempts of a call are made. The library decides this, while the user sets the call's options.
#[derive(Debug, Clone, Copy)]
pub(super) struct Handling {
    pub(super) safety: Safety,
    /// Whether one attempt may use the call's whole timeout.
    pub(super) is_long: bool,
    pub(super) header: Option<ExtraHeader>,
}

/// Whether a call may be retried, and which checks apply to its response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Safety {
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

/// A request header that only some calls have.
#[derive(Debug, Clone, Copy)]
pub(crate) enum ExtraHeader {
    /// The label and reason, for a request that has no field for them.
    Context,
    /// The library's feature level, for a response that depends on it.
    Level,
}

/// Turns a response into the result of a call. It is a plain function, so that creating a call allocates nothing.
pub(super) enum Decoder<O: Operation, T> {
    Response(fn(ResponseOf<O>) -> Result<T, ConvertError>),
    WithOperation(fn(&O, ResponseOf<O>) -> Result<T, ConvertError>),
}

impl<O: Operation, T> Decoder<O, T> {
    pub(super) fn decode(&self, operation: &O, response: ResponseOf<O>) -> Result<T, ConvertError> {
        match self {
            Self::Response(decode) => decode(response),
            Self::WithOperation(decode) => decode(operation, response),
        }
    }
}

impl<O: Operation, T> Clone for Decoder<O, T> {
    fn clone(&self) -> Self {
        match *self {
            Self::Response(decode) => Self::Response(decode),
            Self::WithOperation(decode) => Self::WithOperation(decode),
        }
    }
}
