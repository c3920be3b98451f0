//! The unary calls of `PoolService`.

use quorate_core::{AllocationId, PoolChange, SessionId, internal::lease::Use};
use quorate_proto::{
    ConvertError,
    convert::{each, pool::allocation_id},
    rpc::pool,
    v1,
};

use super::Waiting;
use crate::{call::Call, client::Client, error::Error};

pub(super) fn change_request(name: &str, change: &PoolChange) -> v1::ChangePoolRequest {
    v1::ChangePoolRequest { name: name.to_owned(), ..change.into() }
}

/// Queues a request for a session.
pub(super) fn enqueue(
    client: &Client,
    request: &v1::LeaseRequest,
    session: SessionId,
) -> Call<pool::Enqueue, AllocationId> {
    let request = v1::EnqueueRequest {
        request: Some(request.clone()),
        session: Some(session.into()),
        context: None,
    };
    Call::repeatable(client, pool::Enqueue(request))
        .decode(|response| allocation_id(&response.allocation, "allocation"))
}

/// Reports what a worker uses of its grants.
///
/// # Errors
/// Fails if the cluster is unavailable, or the session has ended.
pub async fn report_use(client: &Client, session: SessionId, uses: Vec<Use>) -> Result<(), Error> {
    let message = |used: &Use| v1::AllocationUse {
        allocation: used.id.to_string(),
        basis: used.basis.get(),
        amount: Some((&used.amount).into()),
    };
    let uses = uses.iter().map(message).collect();
    let request = v1::ReportUseRequest { session: Some(session.into()), uses, context: None };
    Call::repeatable(client, pool::ReportUse(request)).await.map(drop)
}

/// Returns why one request waits, if that can be found out now.
pub(super) async fn wait_of(client: &Client, id: &AllocationId) -> Option<Waiting> {
    let request = v1::ListWaitsRequest {
        pool: id.pool.to_string(),
        allocation: id.to_string(),
        ..Default::default()
    };
    let (mut waits, _) = list_waits(client, request).await.ok()?.value;
    waits.pop()
}

/// Reads a page of waits, and whether more follow.
pub(super) fn list_waits(
    client: &Client,
    request: v1::ListWaitsRequest,
) -> Call<pool::ListWaits, (Vec<Waiting>, bool)> {
    Call::read(client, pool::ListWaits(request))
        .decode(|response| Ok((each(response.waits, "waits", waiting)?, response.more)))
}

fn waiting(wait: v1::Wait) -> Result<Waiting, ConvertError> {
    let id = allocation_id(&wait.allocation, "allocation")?;
    Ok(Waiting { id, position: wait.position, reason: wait.reason, message: wait.message })
}
