//! The keep-alive requests that wait for a response, each on its own stream.
//!
//! A request is *late* once it has waited for the keeper's timeout. It goes on waiting, until its response could extend no lease.
//!
//! Invariant: a connection has at most one late request, so a long outage does not use up its streams.

use std::{future::poll_fn, sync::Arc, task::Poll, time::Duration};

use futures::{FutureExt as _, future::BoxFuture};
use quorate_core::SessionId;
use quorate_proto::v1;
use tokio::time::Instant;

use super::{Link, lease::Lease, stream::KeepAliveStream};
use crate::{call::connection::Connection, error::Error};

/// The stream, which can take another request, and the sessions that have ended.
type Response = Result<(KeepAliveStream, Vec<SessionId>), Error>;

/// What was sent, where and when.
#[derive(Clone)]
pub(super) struct Request {
    pub(super) connection: Arc<Connection>,
    pub(super) leases: Vec<Arc<Lease>>,
    /// The reading of the leases' clock. It is taken before sending, so that the transit time counts against them.
    pub(super) t0: Duration,
    pub(super) sent_at: Instant,
}

/// The waiting requests, oldest first. Dropping it cancels them.
#[derive(Default)]
pub(super) struct InFlight(Vec<Waiting>);

struct Waiting {
    request: Request,
    response: BoxFuture<'static, Response>,
    /// The longest TTL of its sessions.
    ttl: Duration,
    is_late: bool,
}

impl InFlight {
    /// Renews some leases, of which the longest has this TTL. There must be at least one.
    pub(super) fn send(
        &mut self,
        link: &Arc<Link>,
        mut stream: KeepAliveStream,
        leases: Vec<Arc<Lease>>,
        ttl: Duration,
    ) {
        let sessions = leases.iter().map(|lease| lease.id().into()).collect();
        let (t0, sent_at) = (leases[0].now(), Instant::now());
        let request = Request { connection: stream.connection().clone(), leases, t0, sent_at };

        let link = link.clone();
        let response = async move {
            let ended = stream.renew(&link, v1::KeepAliveRequest { sessions }).await?;
            Ok((stream, ended))
        };
        self.0.push(Waiting { request, response: response.boxed(), ttl, is_late: false });
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn connections(&self) -> Vec<Arc<Connection>> {
        self.0.iter().map(|it| it.request.connection.clone()).collect()
    }

    pub(super) fn late(&self) -> impl Iterator<Item = &Request> {
        self.0.iter().filter(|it| it.is_late).map(|it| &it.request)
    }

    /// Waits for the next response, and removes its request. Cancel safe.
    pub(super) async fn next_response(&mut self) -> (Request, Response) {
        poll_fn(|context| {
            for at in 0..self.0.len() {
                if let Poll::Ready(response) = self.0[at].response.poll_unpin(context) {
                    return Poll::Ready((self.0.remove(at).request, response));
                }
            }
            Poll::Pending
        })
        .await
    }

    /// Returns when [`Self::check_deadlines`] is next due.
    pub(super) fn next_deadline(&self, timeout: Duration) -> Option<Instant> {
        self.0.iter().map(|it| it.deadline(timeout)).min()
    }

    /// Returns the requests that have just become late, and cancels those that are no longer worth waiting for.
    pub(super) fn check_deadlines(&mut self, timeout: Duration) -> Vec<Request> {
        let (now, mut newly_late) = (Instant::now(), Vec::new());
        for mut waiting in std::mem::take(&mut self.0) {
            if waiting.deadline(timeout) <= now {
                if std::mem::replace(&mut waiting.is_late, true) {
                    continue;
                }
                newly_late.push(waiting.request.clone());
                if self.late().any(|it| Arc::ptr_eq(&it.connection, &waiting.request.connection)) {
                    continue;
                }
            }
            self.0.push(waiting);
        }
        newly_late
    }
}

impl Waiting {
    fn deadline(&self, timeout: Duration) -> Instant {
        self.request.sent_at + if self.is_late { self.ttl } else { timeout }
    }
}
