//! The RPCs that clients call, as types, so that one generic call can make any of them.
//!
//! The build generates them from the `.proto` files (`build/rpcs.rs`). Each service is a module, and each of its RPCs is a
//! type that holds the request: `StoreService.Put` is [`store::Put`]. RPCs that stream their requests have no type.
//!
//! This module must not know about retries or endpoints.

#![expect(clippy::clone_on_copy, reason = "the generated code is the same for all messages")]

use std::fmt::Debug;

use prost::Message;
use tonic::Streaming;

pub use crate::unary::{open, send};
use crate::{convert::Consistency, v1};

include!(concat!(env!("OUT_DIR"), "/rpcs.rs"));

/// A request to one RPC.
pub trait Rpc: Debug + Clone + Send + Sync + 'static {
    /// The path of the RPC, such as `/quorate.v1.StoreService/Put`.
    #[doc(hidden)]
    const PATH: &'static str;
    /// The request message.
    #[doc(hidden)]
    type Request: Message + 'static;
    /// The response message, or [`Opened`] for a stream of them.
    #[doc(hidden)]
    type Response: Send + 'static;

    /// Returns the message for one attempt, with the part of `carried` that it has a field for.
    #[doc(hidden)]
    fn request(&self, carried: Carried) -> Self::Request;

    /// Returns the header of a response.
    #[doc(hidden)]
    fn header(response: &Self::Response) -> Option<v1::ResponseHeader>;
}

/// An RPC whose caller chooses the consistency.
pub trait Read: Rpc {}

/// An RPC whose caller and reason are recorded for auditing.
pub trait Audited: Rpc {}

// Its request has no field for the context, which travels in a header instead.
impl Audited for cluster::TransferLeader {}

/// A list that `ListService` serves in pages.
pub trait Paged: Rpc<Response: Default> {
    /// Wraps the list's request for `ListService`.
    fn wrap(request: Self::Request) -> v1::list_page_request::List;

    /// Unwraps a page. Returns `None` if it belongs to another list.
    fn unwrap(page: v1::list_page_response::List) -> Option<Self::Response>;

    /// Appends the items of a page, and returns the number of items so far.
    fn append(joined: &mut Self::Response, page: Self::Response) -> usize;
}

/// The parts of a request that can differ between the attempts of a call.
#[derive(Debug, Clone, Default)]
pub struct Carried {
    /// The consistency level of a read.
    pub read: Consistency,
    /// The deduplication and audit data of a write.
    pub context: Option<v1::WriteContext>,
}

/// A stream of responses whose first message has arrived.
#[derive(Debug)]
pub struct Opened<M> {
    /// The first message, which has the response header.
    pub first: M,
    /// The other messages.
    pub rest: Streaming<M>,
}
