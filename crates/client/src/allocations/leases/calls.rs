//! The unary calls of `PoolService`.

use quorate_core::{AllocationId, PoolChange, SessionId, internal::lease::Use};
use quorate_proto::{ConvertError, convert::pool::allocation_id, v1};

use super::Waiting;
use crate::{
    call::{Call, Carried, Operation, Write, rpc},
    client::Client,
    error::Error,
};

pub(super) fn change_request(name: &str, change: &PoolChange) -> v1::ChangePoolRequest {
    let mut request = v1::ChangePoolRequest::from(change);
    request.name = name.to_owned();
    request
}

macro_rules! changes {
    ($($(#[$doc:meta])+ $name:ident = $method:ident;)+) => {$(
        $(#[$doc])+
        #[derive(Debug, Clone)]
        pub struct $name(pub(super) v1::ChangePoolRequest);

        impl Write for $name {}

        impl Operation for $name {
            type Output = ();
            rpc!(Write, pool_service_client::PoolServiceClient.$method(ChangePoolRequest) -> PoolResponse);

            fn request(&self, carried: Carried) -> Self::Request {
                let mut request = self.0.clone();
                request.context = carried.context;
                request
            }

            fn read(&self, _answer: Self::Answer) -> Result<(), ConvertError> {
                Ok(())
            }
        }
    )+};
}

changes! {
    /// Creates or replaces a pool.
    CreatePool = create;
    /// Changes some settings of a pool.
    SetPool = set;
}

/// Creates a pool unless it exists. Returns whether it did.
#[derive(Debug, Clone)]
pub struct CreatePoolIfAbsent(pub(super) v1::ChangePoolRequest);

impl Write for CreatePoolIfAbsent {}

impl Operation for CreatePoolIfAbsent {
    type Output = bool;
    rpc!(Write, pool_service_client::PoolServiceClient.create_if_absent(ChangePoolRequest) -> PoolResponse);

    fn request(&self, carried: Carried) -> Self::Request {
        let mut request = self.0.clone();
        request.context = carried.context;
        request
    }

    fn read(&self, answer: Self::Answer) -> Result<bool, ConvertError> {
        Ok(answer.created)
    }
}

#[derive(Debug, Clone)]
pub(super) struct Enqueue(pub(super) v1::LeaseRequest, pub(super) SessionId);

impl Operation for Enqueue {
    type Output = AllocationId;
    rpc!(Repeatable, pool_service_client::PoolServiceClient.enqueue(EnqueueRequest) -> PoolResponse);

    fn request(&self, carried: Carried) -> Self::Request {
        let mut request = v1::EnqueueRequest::default();
        (request.request, request.session) = (Some(self.0.clone()), Some(self.1.into()));
        request.context = carried.context;
        request
    }

    fn read(&self, answer: Self::Answer) -> Result<AllocationId, ConvertError> {
        allocation_id(&answer.allocation, "allocation")
    }
}

/// Reports what a worker uses of its grants.
///
/// # Errors
/// Fails if the cluster is unavailable, or the session has ended.
pub async fn report_use(client: &Client, session: SessionId, uses: Vec<Use>) -> Result<(), Error> {
    Call::new(client, ReportUse(session, uses)).await.map(drop)
}

#[derive(Debug, Clone)]
struct ReportUse(SessionId, Vec<Use>);

impl Operation for ReportUse {
    type Output = ();
    rpc!(Repeatable, pool_service_client::PoolServiceClient.report_use(ReportUseRequest) -> PoolResponse);

    fn request(&self, carried: Carried) -> Self::Request {
        let message = |it: &Use| {
            let mut message = v1::AllocationUse::default();
            (message.allocation, message.basis) = (it.id.to_string(), it.basis.get());
            message.amount = Some((&it.amount).into());
            message
        };
        let mut request = v1::ReportUseRequest::default();
        (request.session, request.context) = (Some(self.0.into()), carried.context);
        request.uses = self.1.iter().map(message).collect();
        request
    }

    fn read(&self, _answer: Self::Answer) -> Result<(), ConvertError> {
        Ok(())
    }
}

/// Returns why one request waits, if that can be found out now.
pub(super) async fn wait_of(client: &Client, id: &AllocationId) -> Option<Waiting> {
    let call = ListWaits { pool: id.pool.to_string(), only: Some(id.clone()), after: None };
    Call::new(client, call).await.ok()?.value.0.pop()
}

#[derive(Debug, Clone)]
pub(super) struct ListWaits {
    pub(super) pool: String,
    pub(super) only: Option<AllocationId>,
    pub(super) after: Option<AllocationId>,
}

impl Operation for ListWaits {
    /// A page, and whether more follow.
    type Output = (Vec<Waiting>, bool);
    rpc!(Read, pool_service_client::PoolServiceClient.list_waits(ListWaitsRequest) -> ListWaitsResponse);

    fn request(&self, carried: Carried) -> Self::Request {
        let text =
            |id: &Option<AllocationId>| id.as_ref().map(ToString::to_string).unwrap_or_default();
        let mut request = v1::ListWaitsRequest::default();
        (request.pool, request.read) = (self.pool.clone(), Some(carried.read.into()));
        (request.allocation, request.after) = (text(&self.only), text(&self.after));
        request
    }

    fn read(&self, answer: Self::Answer) -> Result<Self::Output, ConvertError> {
        let read = |it: v1::Wait| {
            let id = allocation_id(&it.allocation, "waits.allocation")?;
            Ok(Waiting { id, position: it.position, reason: it.reason, message: it.message })
        };
        Ok((answer.waits.into_iter().map(read).collect::<Result<_, ConvertError>>()?, answer.more))
    }
}
