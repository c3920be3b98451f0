//! Finds the endpoint of the leader, so that writes need not be forwarded.
//!
//! Every response names the leader's term. After two writes in a term, the client asks its endpoints for their status, one
//! after the other, until one is the leader. So a client that writes once opens no further connection. Reads, watches and
//! keep-alives stay where they are.
//!
//! Invariant: the result is only a preference. Any endpoint serves a write, and a failure ends the preference for that term.

use std::sync::Arc;

use parking_lot::Mutex;
use quorate_core::Term;
use quorate_platform::task::inherit;
use quorate_proto::v1::{self, cluster_service_client::ClusterServiceClient};
use tokio::time::timeout;

use super::endpoint_pool::EndpointIndex;
use crate::sessions::session::Link;

/// What a client knows about the leader of the newest term in which it has written.
#[derive(Debug, Default)]
pub(crate) struct KnownLeader(Mutex<Known>);

#[derive(Debug, Default)]
struct Known {
    term: Term,
    is_sought: bool,
    endpoint: Option<EndpointIndex>,
}

impl KnownLeader {
    pub(super) fn endpoint(&self) -> Option<EndpointIndex> {
        self.0.lock().endpoint
    }

    /// Records a write. Returns whether it is time to look for the leader.
    fn note_write(&self, term: Term) -> bool {
        let mut known = self.0.lock();
        if term > known.term {
            *known = Known { term, ..Known::default() };
            return false;
        }
        !std::mem::replace(&mut known.is_sought, true)
    }

    fn found(&self, endpoint: EndpointIndex, term: Term) {
        let mut known = self.0.lock();
        if term >= known.term {
            *known = Known { term, is_sought: true, endpoint: Some(endpoint) };
        }
    }

    pub(super) fn failed(&self, endpoint: EndpointIndex) {
        self.0.lock().endpoint.take_if(|known| *known == endpoint);
    }
}

/// Records that `endpoint` has served a write in `term`, and starts the search if that is due.
pub(super) fn note_write(link: &Arc<Link>, endpoint: EndpointIndex, term: Term) {
    if link.pool.len() > 1
        && link.pool.leader.note_write(term)
        && let Some(runtime) = link.embedding.runtime()
    {
        runtime.spawn(inherit(search(link.clone(), endpoint)));
    }
}

async fn search(link: Arc<Link>, first: EndpointIndex) {
    let pool = &link.pool;
    for endpoint in pool.starting_with(first) {
        let mut cluster = ClusterServiceClient::new(pool.connection(endpoint).channel.clone());
        let status = timeout(link.config.attempt_timeout, cluster.status(v1::StatusRequest {}));
        let Ok(Ok(status)) = status.await else { continue };

        let status = status.into_inner();
        let own_cluster = link.watermark.cluster_id().map(|id| id.get());
        if let Some(header) = status.header
            && status.role() == v1::MemberRole::Leader
            && Some(header.cluster_id) == own_cluster
        {
            return pool.leader.found(endpoint, Term(header.term));
        }
    }
}
