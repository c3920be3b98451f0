//! The calls with which senders and workers authorize their links.

use bytes::Bytes;
use quorate_core::{Name, SessionId};
use quorate_proto::{ConvertError, rpc::sender, v1};

use crate::{call::Call, client::Client};

/// Fails unless this client may send messages into a network.
pub fn authorize(client: &Client, network: &Name) -> Call<sender::Authorize> {
    let request = v1::AuthorizeSenderRequest { network: network.to_string() };
    Call::read(client, sender::Authorize(request))
}

/// Requests a ticket for links to the worker with this session. Returns `None` if the client's
/// certificate already identifies it.
#[must_use]
pub fn issue_ticket(
    client: &Client,
    worker: SessionId,
) -> Option<Call<sender::IssueTicket, Bytes>> {
    let security = client.security();
    let has_certificate = security.certificates()?.now().certificate().is_some();
    if has_certificate && security.token().is_none() {
        return None;
    }
    let request = v1::IssueTicketRequest { worker_session: Some(worker.into()) };
    Some(Call::read(client, sender::IssueTicket(request)).decode(|response| Ok(response.ticket)))
}

/// Checks, on behalf of the worker with this session, whether up to 64 senders are authorized.
pub fn check(
    client: &Client,
    worker: SessionId,
    senders: Vec<v1::LinkSender>,
) -> Call<sender::Check, Vec<v1::SenderVerdict>> {
    let request = v1::CheckSendersRequest { worker_session: Some(worker.into()), senders };
    Call::read(client, sender::Check(request)).decode_with(|sender::Check(request), response| {
        if response.verdicts.len() != request.senders.len() {
            return Err(ConvertError::new("verdicts", "must have one entry per sender"));
        }
        Ok(response.verdicts)
    })
}
