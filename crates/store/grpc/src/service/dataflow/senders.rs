//! `SenderService`: authorizes clients that send messages to workers.
//!
//! A ticket names an account, the hash of its token and a worker's session. The issuing coordinator
//! signs it with its own key, so every other one can verify it and nothing is stored. A ticket
//! grants no permission: each check reads the token and the roles from the current state.
//!
//! Invariant: a caller learns only about networks that it may write, and never which accounts exist or what roles they
//! have.

use prost::Message as _;
use quorate_core::{AccountName, Key, KeyRange, Kind, Name, Need, Right, SessionId, State};
use quorate_platform::task;
use quorate_proto::{
    ConvertError, convert,
    v1::{self, sender_service_server::SenderService},
};
use quorate_replica::security::{AuthPolicy, Security};
use quorate_tls::Acceptor;
use tonic::{Request, Response, Status, async_trait};

use crate::{
    identity::Identity,
    service::{call::read::Reader, registry::network::refuse_set},
};

/// Maximum number of senders in one request.
const SENDERS_MAX: usize = 64;

/// Implements `SenderService`.
#[derive(Clone)]
pub(crate) struct Senders {
    reader: Reader,
    /// Recognizes coordinators' certificates, and signs and verifies tickets.
    members: Acceptor,
    auth_policy: AuthPolicy,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Ticket {
    /// Encoded [`Claims`].
    #[prost(bytes = "vec", tag = "1")]
    claims: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    signature: Vec<u8>,
    #[prost(bytes = "vec", repeated, tag = "3")]
    chain: Vec<Vec<u8>>,
}

/// The signed content of a ticket. Without an account and a token, the sender is unauthenticated.
#[derive(Clone, PartialEq, prost::Message)]
struct Claims {
    #[prost(string, tag = "1")]
    account: String,
    #[prost(bytes = "vec", tag = "2")]
    token_sha256: Vec<u8>,
    #[prost(message, optional, tag = "3")]
    worker_session: Option<v1::SessionId>,
}

impl Senders {
    pub(crate) fn new(reader: Reader, security: &Security) -> Self {
        let invariant = "the credentials were checked when they were read";
        let (_, auth_policy) = security.of_clients().expect(invariant);
        Self { reader, members: security.of_peers().expect(invariant), auth_policy }
    }

    fn verdict(
        &self,
        state: &State,
        (worker, session): (&Identity, SessionId),
        (sender, network): (&v1::LinkSender, Option<Name>),
    ) -> v1::SenderVerdict {
        let mut verdict = v1::SenderVerdict::default();
        let needs: Vec<Need> = network.iter().map(write).collect();
        if let Err(refused) = worker.check(state, &needs) {
            verdict.undecided = format!("the receiving worker is refused: {}", refused.message());
        } else if let Err(why) =
            self.identify(sender, session).and_then(|it| may(&it, state, &needs))
        {
            verdict.denied = why;
        }
        verdict
    }

    fn identify(&self, sender: &v1::LinkSender, session: SessionId) -> Result<Identity, String> {
        if !sender.ticket.is_empty() {
            let invalid = "the ticket is for another worker, or no trusted coordinator signed it";
            return self.redeem(&sender.ticket, session).ok_or_else(|| invalid.to_owned());
        }
        if self.members.lists(&sender.certificate) {
            // The client of an embedded node, which has every permission.
            return Ok(Identity::default());
        }
        let account =
            self.auth_policy.account(&self.auth_policy.naming.holder(&sender.certificate));
        Ok(Identity::of(account, None, self.auth_policy.clone()))
    }

    fn redeem(&self, ticket: &[u8], session: SessionId) -> Option<Identity> {
        let Ticket { claims, signature, chain } = Ticket::decode(ticket).ok()?;
        self.members.verifies(&claims, &signature, &chain).then_some(())?;
        let Claims { account, token_sha256, worker_session } = Claims::decode(&claims[..]).ok()?;
        let (account, token) = (AccountName::new(&account).ok(), token_sha256.try_into().ok());
        (worker_session == Some(session.into()))
            .then(|| Identity::of(account, token, self.auth_policy.clone()))
    }
}

#[async_trait]
impl SenderService for Senders {
    async fn authorize(
        &self,
        request: Request<v1::AuthorizeSenderRequest>,
    ) -> Result<Response<v1::AuthorizeSenderResponse>, Status> {
        let (request, caller) = self.reader.open(request);
        let network = convert::name(&request.network, "network")?;
        let (view, header) =
            self.reader.view(None, &caller, &[write(&network), read_workers()]).await?;
        refuse_set(&view.state, &network)?;
        Ok(Response::new(v1::AuthorizeSenderResponse { header: Some(header.into()) }))
    }

    async fn issue_ticket(
        &self,
        request: Request<v1::IssueTicketRequest>,
    ) -> Result<Response<v1::IssueTicketResponse>, Status> {
        let (request, caller) = self.reader.open(request);
        let (_, header) = self.reader.view(None, &caller, &[read_workers()]).await?;
        let worker_session = Some(session(request.worker_session)?.into());
        let mut response =
            v1::IssueTicketResponse { header: Some(header.into()), ..Default::default() };
        let (account, token) = (caller.identity.account(), caller.identity.token());
        // A ticket for a certificate could outlive it.
        if account.is_none() || token.is_some() {
            let account = account.map(ToString::to_string).unwrap_or_default();
            let token_sha256 = token.map(Vec::from).unwrap_or_default();
            let claims = Claims { account, token_sha256, worker_session }.encode_to_vec();
            let signed = self.members.sign(&claims);
            let (signature, chain) = signed.map_err(|it| Status::unimplemented(it.to_string()))?;
            response.ticket = Ticket { claims, signature, chain }.encode_to_vec().into();
        }
        Ok(Response::new(response))
    }

    async fn check(
        &self,
        request: Request<v1::CheckSendersRequest>,
    ) -> Result<Response<v1::CheckSendersResponse>, Status> {
        let (request, caller) = self.reader.open(request);
        let (view, header) = self.reader.view(None, &caller, &[read_workers()]).await?;
        let session = session(request.worker_session)?;
        if request.senders.len() > SENDERS_MAX {
            return Err(ConvertError::new("senders", format!("at most {SENDERS_MAX}")).into());
        }
        let this = self.clone();
        // Verifying many signatures takes milliseconds.
        let verdicts = task::spawn_blocking(move || {
            let verdicts = request.senders.iter().map(|sender| {
                let is_named = !sender.network.is_empty() || sender.ticket.is_empty();
                let network = is_named.then_some(&sender.network);
                let network = network.map(|it| convert::name(it, "senders.network")).transpose()?;
                Ok(this.verdict(&view.state, (&caller.identity, session), (sender, network)))
            });
            verdicts.collect::<Result<Vec<_>, ConvertError>>()
        });
        Ok(Response::new(v1::CheckSendersResponse {
            header: Some(header.into()),
            verdicts: verdicts.await.map_err(|it| Status::internal(it.to_string()))??,
        }))
    }
}

/// Checks a sender's permissions. The error names what it lacks, in the same words whether or not
/// its account exists.
fn may(sender: &Identity, state: &State, needs: &[Need]) -> Result<(), String> {
    let Err(refused) = sender.check(state, needs) else { return Ok(()) };
    let is_authenticated = sender.token().is_none() || sender.attribution(state).is_ok();
    let Some(need) = needs.first().filter(|_| is_authenticated) else {
        return Err(refused.message().to_owned());
    };
    let account = sender.account().cloned().unwrap_or_else(AccountName::anonymous);
    Err(format!("account {account} lacks the permission {:?}", need.permission().to_string()))
}

fn write(network: &Name) -> Need {
    Need::new(Right::Write, KeyRange::Single(Key::network(network)))
}

fn read_workers() -> Need {
    Need::read(KeyRange::all(Kind::Worker))
}

fn session(id: Option<v1::SessionId>) -> Result<SessionId, ConvertError> {
    id.map(Into::into).ok_or_else(|| ConvertError::new("worker_session", "required"))
}
