//! The calls with which senders and workers authorize their links.

use bytes::Bytes;
use quorate_core::{Name, SessionId};
use quorate_proto::{ConvertError, v1};

use crate::{
    call::{Call, Carried, Operation, rpc},
    client::Client,
};

/// Fails unless this client may send messages into a network.
pub fn authorize(client: &Client, network: &Name) -> Call<Authorize> {
    Call::new(client, Authorize(network.clone()))
}

/// Requests a ticket for links to the worker with this session. Returns `None` if the client's
/// certificate already identifies it.
#[must_use]
pub fn issue_ticket(client: &Client, worker: SessionId) -> Option<Call<IssueTicket>> {
    let security = client.security();
    let has_certificate = security.certificates()?.now().certificate().is_some();
    (security.token().is_some() || !has_certificate).then(|| Call::new(client, IssueTicket(worker)))
}

/// Checks, on behalf of the worker with this session, whether up to 64 senders are authorized.
pub fn check(client: &Client, worker: SessionId, senders: Vec<v1::LinkSender>) -> Call<Check> {
    Call::new(client, Check(worker, senders))
}

/// See [`authorize`].
#[derive(Debug, Clone)]
pub struct Authorize(Name);

impl Operation for Authorize {
    type Output = ();
    rpc!(Read, sender_service_client::SenderServiceClient.authorize(AuthorizeSenderRequest) -> AuthorizeSenderResponse);

    fn request(&self, _carried: Carried) -> Self::Request {
        v1::AuthorizeSenderRequest { network: self.0.to_string() }
    }

    fn read(&self, _answer: Self::Answer) -> Result<(), ConvertError> {
        Ok(())
    }
}

/// See [`issue_ticket`].
#[derive(Debug, Clone)]
pub struct IssueTicket(SessionId);

impl Operation for IssueTicket {
    type Output = Bytes;
    rpc!(Read, sender_service_client::SenderServiceClient.issue_ticket(IssueTicketRequest) -> IssueTicketResponse);

    fn request(&self, _carried: Carried) -> Self::Request {
        v1::IssueTicketRequest { worker_session: Some(self.0.into()) }
    }

    fn read(&self, answer: Self::Answer) -> Result<Bytes, ConvertError> {
        Ok(answer.ticket)
    }
}

/// See [`check`].
#[derive(Debug, Clone)]
pub struct Check(SessionId, Vec<v1::LinkSender>);

impl Operation for Check {
    type Output = Vec<v1::SenderVerdict>;
    rpc!(Read, sender_service_client::SenderServiceClient.check(CheckSendersRequest) -> CheckSendersResponse);

    fn request(&self, _carried: Carried) -> Self::Request {
        v1::CheckSendersRequest { worker_session: Some(self.0.into()), senders: self.1.clone() }
    }

    fn read(&self, answer: Self::Answer) -> Result<Self::Output, ConvertError> {
        if answer.verdicts.len() != self.1.len() {
            return Err(ConvertError::new("verdicts", "must have one entry per sender"));
        }
        Ok(answer.verdicts)
    }
}
