//! Authorizes the sender on a link for each network. Coordinators decide, since a worker cannot
//! read accounts.
//!
//! Invariants: no edge opens before a coordinator has allowed its network. All open links are checked again every
//! [`RECHECK_EVERY`]. Only a verdict ends a link, so messages keep flowing while no coordinator responds.

use std::{
    collections::BTreeSet,
    sync::{Arc, OnceLock, Weak},
    time::Duration,
};

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_client::{Client, Error, dataflow::senders};
use quorate_core::SessionId;
use quorate_proto::v1;
use tokio::time::sleep;
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};
use tonic::Status;

use super::CHECK_TIMEOUT;

const RECHECK_EVERY: Duration = Duration::from_secs(1);
/// The most senders that a coordinator checks in one call.
const BATCH_MAX: usize = 64;
/// Maximum number of networks on one link.
const NETWORKS_MAX: usize = 4_096;
/// Passed in place of a network to only authenticate the sender.
const NO_NETWORK: &str = "";

/// The authorizer of a worker's inbound links. Clones share their state.
#[derive(Debug, Clone)]
pub(crate) struct Authorizer {
    checker: Arc<Checker>,
    _rechecks: Arc<AbortOnDropHandle<()>>,
}

#[derive(Debug)]
struct Checker {
    client: Client,
    session: SessionId,
    grants: Mutex<Vec<Weak<Grant>>>,
}

/// The credentials of one link's sender, and the networks that it is authorized for.
#[derive(Debug, Default)]
struct Grant {
    certificate: Bytes,
    ticket: Bytes,
    networks: Mutex<BTreeSet<String>>,
    refusal: OnceLock<Status>,
    revoked: CancellationToken,
}

/// An authenticated sender. It is checked regularly until this is dropped.
#[derive(Debug)]
pub(super) struct Permit {
    authorizer: Authorizer,
    grant: Arc<Grant>,
}

impl Authorizer {
    pub(crate) fn start(client: Client, session: SessionId) -> Self {
        let checker = Arc::new(Checker { client, session, grants: Mutex::default() });
        let rechecks = tokio::spawn(checker.clone().recheck_forever());
        Self { checker, _rechecks: Arc::new(AbortOnDropHandle::new(rechecks)) }
    }

    /// Authenticates a sender by its ticket or, if that is empty, by the certificate from its TLS handshake.
    pub(super) async fn admit(&self, certificate: Bytes, ticket: Bytes) -> Result<Permit, Status> {
        let has_ticket = !ticket.is_empty();
        if !has_ticket && certificate.is_empty() {
            return Err(Status::unauthenticated(
                "authentication required: provide a client certificate or a token",
            ));
        }
        let grant = Arc::new(Grant { certificate, ticket, ..Grant::default() });
        let permit = Permit { authorizer: self.clone(), grant };
        if has_ticket {
            permit.allow(NO_NETWORK).await?;
        }
        let mut grants = self.checker.grants.lock();
        grants.retain(|it| it.strong_count() > 0);
        grants.push(Arc::downgrade(&permit.grant));
        Ok(permit)
    }
}

impl Permit {
    /// Checks the networks of the edges that a frame opens.
    pub(super) async fn allow_opening(&self, frame: &v1::LinkFrame) -> Result<(), Status> {
        for opening in &frame.opening {
            self.allow(&opening.network).await?;
        }
        Ok(())
    }

    /// Waits until the sender has lost a permission that it has used.
    pub(super) async fn revoked(&self) -> Status {
        self.grant.revoked.cancelled().await;
        self.grant.refusal.get().expect("it is set before the token is cancelled").clone()
    }

    async fn allow(&self, network: &str) -> Result<(), Status> {
        let (is_known, count) = {
            let networks = self.grant.networks.lock();
            (networks.contains(network), networks.len())
        };
        if is_known {
            return Ok(());
        } else if count >= NETWORKS_MAX {
            return Err(Status::failed_precondition("the link has too many networks"));
        }
        match self.authorizer.checker.check(vec![self.grant.sender(network)]).await {
            Ok(verdicts) => verdicts.iter().try_for_each(enforce)?,
            Err(error) => {
                let why = format!("the worker cannot check permissions: {error}");
                return Err(Status::failed_precondition(why));
            }
        }
        self.grant.networks.lock().insert(network.to_owned());
        Ok(())
    }
}

impl Grant {
    fn sender(&self, network: &str) -> v1::LinkSender {
        let mut sender = v1::LinkSender { network: network.to_owned(), ..Default::default() };
        (sender.certificate, sender.ticket) = (self.certificate.clone(), self.ticket.clone());
        sender
    }

    /// Returns the checks that must keep passing. A check for a network includes authentication.
    fn senders(&self) -> Vec<v1::LinkSender> {
        let networks = self.networks.lock();
        let needed = networks.iter().filter(|it| *it != NO_NETWORK || networks.len() == 1);
        needed.map(|network| self.sender(network)).collect()
    }
}

impl Checker {
    async fn check(&self, senders: Vec<v1::LinkSender>) -> Result<Vec<v1::SenderVerdict>, Error> {
        let checked = senders::check(&self.client, self.session, senders).timeout(CHECK_TIMEOUT);
        checked.await.map(|response| response.value)
    }

    async fn recheck_forever(self: Arc<Self>) {
        loop {
            sleep(RECHECK_EVERY).await;
            let grants: Vec<_> = self.grants.lock().iter().filter_map(Weak::upgrade).collect();
            let senders = grants
                .iter()
                .flat_map(|grant| grant.senders().into_iter().map(move |sender| (grant, sender)));
            for batch in senders.collect::<Vec<_>>().chunks(BATCH_MAX) {
                let senders = batch.iter().map(|(_, sender)| sender.clone()).collect();
                // The worker reports an outage elsewhere, and stops when its session expires.
                let Ok(verdicts) = self.check(senders).await else { break };
                for ((grant, _), verdict) in batch.iter().zip(&verdicts) {
                    if let Err(refusal) = enforce(verdict) {
                        grant.refusal.get_or_init(|| refusal);
                        grant.revoked.cancel();
                    }
                }
            }
        }
    }
}

fn enforce(verdict: &v1::SenderVerdict) -> Result<(), Status> {
    if !verdict.denied.is_empty() {
        return Err(Status::permission_denied(&verdict.denied));
    } else if !verdict.undecided.is_empty() {
        return Err(Status::failed_precondition(&verdict.undecided));
    }
    Ok(())
}
