//! Membership from a list of seeds: a coordinator without an id founds, joins or rejoins a cluster.
//!
//! ```text
//! has Raft data ----------------------------------------------------------> starts as that member
//! empty: probes the seeds -+- a cluster has a leader --> enrolls ---------> starts as a new learner
//!                          +- a plan names its token --> accepts it -+
//!                          +- all seeds are empty -----> accepts the +-> a majority has accepted:
//!                          |                             plan of all     starts as a first voter
//!                          +- otherwise waits, and says for what
//! ```
//!
//! Each data directory has a random token. A plan lists the tokens of all seeds with their member
//! ids, and its hash is the cluster id, so every seed computes the same plan and none is special.
//!
//! Invariants:
//! - A plan is made only after two probe rounds found the same tokens, all without a plan or data.
//!   So there was an instant at which no seed belonged to a cluster.
//! - A token accepts at most one plan, durably. A coordinator that abandons a plan draws a new token.
//! - A member id belongs to one data directory: a founder's through its token, a learner's through
//!   the leader's enrollment. A wiped coordinator is always a new member.
//!
//! A member whose seeds belong to another cluster may have to yield to it: see `separation`.
//!
//! The leader's side is in `consensus::membership`. This module must not know about sockets.

mod announcer;
mod decision;
mod discovery;
mod plan;
mod separation;
mod service;

use std::{io, net::SocketAddr, sync::Arc};

use parking_lot::Mutex;
use prost::Message as _;
use quorate_proto::v1::{FoundingRecord, ProbeResponse};
use quorate_storage::{Disk, NodeIdentity};
use tokio::sync::watch;

pub use self::discovery::FOUNDING_FILE;
pub(crate) use self::{announcer::announce, discovery::Discovery, separation::admit};
use self::{decision::Responses, service::SeedState};
use crate::{
    clock::Clock,
    config::{Advertise, Member, OwnAddress, Seeds},
    transport::seed::SeedClient,
};

/// A coordinator with seeds that has become a member.
pub(crate) struct SeededMember {
    pub(crate) identity: NodeIdentity,
    /// The initial voters, if this member is one of them and its log is still empty.
    pub(crate) founders: Option<Vec<Member>>,
    pub(crate) context: Arc<Context>,
}

/// State shared by discovery and the running member.
pub(crate) struct Context {
    pub(crate) seeds: watch::Sender<Seeds>,
    pub(crate) state: Arc<SeedState>,
    pub(crate) client: Arc<SeedClient>,
    pub(crate) own: watch::Sender<OwnAddress>,
    disk: Arc<dyn Disk>,
    clock: Arc<dyn Clock>,
    endpoints: Endpoints,
    /// The seed at which this coordinator has reached itself.
    own_seed: Mutex<Option<String>>,
}

impl Context {
    /// Returns the distinct addresses of the seeds.
    pub(crate) fn seeds(&self) -> Vec<String> {
        self.seeds.borrow().distinct()
    }

    pub(crate) fn cluster_name(&self) -> String {
        self.state.get().cluster_name
    }

    /// Whether this coordinator has reached itself at one of its seeds.
    pub(crate) fn is_seed(&self) -> bool {
        self.own_seed.lock().as_ref().is_some_and(|it| self.seeds.borrow().addresses.contains(it))
    }

    /// Updates this coordinator's addresses. `seed` is the seed address at which it reached itself,
    /// if any.
    fn locate(&self, seed: Option<&str>) {
        *self.own_seed.lock() = seed.map(str::to_owned);
        let own = self.endpoints.addresses(seed, self.seeds().is_empty());
        self.state.update(|state| {
            state.peer_address = own.peer.clone().unwrap_or_default();
            state.client_address = own.client.clone().unwrap_or_default();
        });
        self.own.send_replace(own);
    }

    /// Probes all seeds, and detects which of them is this coordinator.
    async fn probe_seeds(&self) -> Responses {
        let responses = self.probe(self.seeds()).await;
        let process = self.state.get().process;
        let is_me = |response: &Result<ProbeResponse, _>| {
            response.as_ref().is_ok_and(|there| there.process == process)
        };
        if let Some((seed, _)) = responses.iter().find(|(_, response)| is_me(response)) {
            self.locate(Some(seed));
        }
        responses
    }

    async fn probe(&self, addresses: impl IntoIterator<Item = String>) -> Responses {
        let request = &self.state.request();
        let probes = addresses.into_iter().map(|address| async move {
            let response = self.client.probe(&address, request).await;
            (address, response)
        });
        futures::future::join_all(probes).await.into_iter().collect()
    }

    fn update_record(&self, change: impl FnOnce(&mut FoundingRecord)) -> io::Result<()> {
        let mut record = self.state.get().founding.unwrap_or_default();
        change(&mut record);
        self.disk.write_file(FOUNDING_FILE, &record.encode_to_vec())?;
        self.state.update(|state| state.founding = Some(record));
        Ok(())
    }
}

/// The addresses that a coordinator knows without probing: configured and bound.
#[derive(Debug, Clone)]
pub(crate) struct Endpoints {
    pub(crate) advertise: Advertise,
    /// The bound peer socket.
    pub(crate) peer: SocketAddr,
    /// The bound client socket, if there is one.
    pub(crate) client: Option<SocketAddr>,
}

impl Endpoints {
    fn addresses(&self, seed: Option<&str>, is_alone: bool) -> OwnAddress {
        let specific = |at: SocketAddr| (!at.ip().is_unspecified()).then(|| at.to_string());
        let peer = (self.advertise.peer.clone())
            .or_else(|| seed.map(str::to_owned))
            .or_else(|| specific(self.peer))
            .or_else(|| is_alone.then(|| format!("localhost:{}", self.peer.port())));
        let client = self.advertise.client.clone().or_else(|| {
            let Some(client) = self.client else { return Some(String::new()) };
            let host = peer.as_deref().and_then(|peer| peer.rsplit_once(':'));
            specific(client).or_else(|| Some(format!("{}:{}", host?.0, client.port())))
        });
        OwnAddress { peer, client, listens: None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_addresses_come_from_advertise_then_the_seed_then_the_socket() {
        let find = |advertised: Option<&str>, peer: &str, client: Option<&str>, seed| {
            let endpoints = Endpoints {
                advertise: Advertise { peer: advertised.map(str::to_owned), client: None },
                peer: peer.parse().unwrap(),
                client: client.map(|client| client.parse().unwrap()),
            };
            let own = endpoints.addresses(seed, false);
            [own.peer, own.client].map(|address| address.unwrap_or_else(|| "unknown".into()))
        };
        assert_eq!(find(Some("x:1"), "0.0.0.0:2", Some("[::]:3"), Some("a:2")), ["x:1", "x:3"]);
        assert_eq!(find(None, "10.0.0.7:2", Some("0.0.0.0:3"), Some("a:2")), ["a:2", "a:3"]);
        assert_eq!(find(None, "10.0.0.7:2", None, None), ["10.0.0.7:2", ""]);
        assert_eq!(find(None, "0.0.0.0:2", Some("0.0.0.0:3"), None), ["unknown", "unknown"]);
    }
}
