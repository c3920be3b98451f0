//! Responds to probes and enrollments, from the moment the peer address is bound.
//!
//! Holds no storage, so an open connection does not keep the data directory locked.

use std::{
    collections::BTreeSet,
    sync::{Arc, OnceLock},
};

use async_trait::async_trait;
use openraft::async_runtime::watch::WatchReceiver as _;
use parking_lot::Mutex;
use quorate_core::{ClusterId, MemberId};
use quorate_proto::v1::{self, ProbeResponse};
use quorate_storage::Membership;

use crate::{
    config::is_address,
    consensus::membership::Members,
    members::{self, Standing},
    store::SeparateClusters,
    transport::{
        PeerError, PeerErrorKind,
        seed::{ENROLL_TIMEOUT, Seed, SeedClient},
    },
};

/// Maximum number of known members. One is enough to prevent founding.
const KNOWN_MEMBERS_MAX: usize = 16;

/// The state that this coordinator reports in response to probes.
pub(crate) struct SeedState {
    state: Mutex<ProbeResponse>,
    /// Peer addresses of members that probed this coordinator before it was a member.
    known_members: Mutex<BTreeSet<String>>,
    /// The clusters that this one has replaced. Passed to every new member, so that the list
    /// outlives the recovered disk.
    pub(super) former_clusters: Mutex<Vec<ClusterId>>,
    pub(crate) separate: Arc<SeparateClusters>,
    members: OnceLock<Members>,
    client: Arc<SeedClient>,
}

impl SeedState {
    pub(super) fn new(state: ProbeResponse, client: Arc<SeedClient>) -> Self {
        let (known_members, members) = (Mutex::default(), OnceLock::new());
        Self {
            state: Mutex::new(state),
            known_members,
            former_clusters: Mutex::default(),
            separate: Arc::default(),
            members,
            client,
        }
    }

    /// Attaches the running member. From now on, probes report the leader and removals, and
    /// enrollments are served while it leads.
    pub(crate) fn attach(&self, members: Members) {
        self.members.get_or_init(|| members);
    }

    /// Reports the stored membership, until the running member is attached.
    pub(crate) fn set_membership(&self, membership: &Membership) {
        self.update(|state| state.is_alone = Some(is_alone(state.member_id, membership)));
    }

    /// Like [`Self::get`], with what the running member knows.
    pub(super) fn report(&self) -> ProbeResponse {
        let mut state = self.get();
        if let Some(members) = self.members.get() {
            let logged = members.raft.metrics().borrow_watched().membership_config.clone();
            // It is empty until consensus has published its first metrics.
            if logged.nodes().next().is_some() {
                state.is_alone = Some(is_alone(state.member_id, logged.membership()));
            }
            state.is_suspended = members.contact.is_suspended();
            state.leader_address = members.leader_address().unwrap_or_default();
        }
        state
    }

    /// Records the cluster of the coordinator at an address, for the alert about separate clusters.
    pub(super) fn note_cluster(&self, address: &str, cluster_id: u64, is_restored: bool) {
        let me = self.state.lock();
        // Where one of the two was restored, they are rivals, which have their own alert.
        let is_separate = ![0, me.cluster_id].contains(&cluster_id)
            && me.cluster_id != 0
            && !me.is_restored
            && !is_restored;
        self.separate.record(address, is_separate.then_some(ClusterId(cluster_id)));
    }

    pub(super) fn get(&self) -> ProbeResponse {
        self.state.lock().clone()
    }

    pub(super) fn update(&self, change: impl FnOnce(&mut ProbeResponse)) {
        change(&mut self.state.lock());
    }

    /// Builds a probe request from this coordinator.
    pub(super) fn request(&self) -> v1::ProbeRequest {
        let (state, mut request) = (self.state.lock(), v1::ProbeRequest::default());
        request.cluster_name.clone_from(&state.cluster_name);
        request.peer_address.clone_from(&state.peer_address);
        (request.cluster_id, request.member_id) = (state.cluster_id, state.member_id);
        request.is_restored = state.is_restored;
        request
    }

    pub(super) fn known_members(&self) -> Vec<String> {
        self.known_members.lock().iter().cloned().collect()
    }

    pub(super) fn forget_member(&self, address: &str) {
        self.known_members.lock().remove(address);
    }
}

/// A learner that catches up may pass through a membership of one, which is not itself.
fn is_alone(member_id: u64, membership: &Membership) -> bool {
    membership.nodes().map(|(id, _)| *id).eq([member_id])
}

#[async_trait]
impl Seed for SeedState {
    async fn probe(&self, request: v1::ProbeRequest) -> Result<ProbeResponse, PeerError> {
        let mut response = self.report();
        if request.cluster_name == response.cluster_name && is_address(&request.peer_address) {
            self.note_cluster(&request.peer_address, request.cluster_id, request.is_restored);
        }
        if let Some(members) = self.members.get() {
            let standing =
                members::standing(&members.published.load(), MemberId(request.member_id));
            response.removed_sender =
                request.cluster_id == response.cluster_id && standing == Some(Standing::Removed);
        } else if response.cluster_id == 0 {
            let mut known = self.known_members.lock();
            let is_member =
                request.cluster_id != 0 && request.cluster_name == response.cluster_name;
            if is_member && is_address(&request.peer_address) && known.len() < KNOWN_MEMBERS_MAX {
                known.insert(request.peer_address);
            }
            response.known_member = known.first().cloned().unwrap_or_default();
        }
        Ok(response)
    }

    async fn enroll(&self, request: v1::EnrollRequest) -> Result<v1::EnrollResponse, PeerError> {
        let refused = |message: String| PeerError::new(PeerErrorKind::NotReady, message);
        let members = self.members.get().filter(|it| it.cluster.get() == request.cluster_id);
        let members = members.ok_or_else(|| refused("it is not the leader".into()))?;
        let (peer, client) = (&request.peer_address, &request.client_address);
        if !is_address(peer) || !(client.is_empty() || is_address(client)) {
            let message = format!("addresses must be host:port, but are {peer:?} and {client:?}");
            return Err(PeerError::new(PeerErrorKind::Invalid, message));
        }
        let problem = match self.client.probe(peer, &self.request()).await {
            Ok(there) if there.process == request.process && there.cluster_id == 0 => None,
            Ok(_) => Some("another coordinator responds there".to_owned()),
            Err(error) => Some(error),
        };
        if let Some(problem) = problem {
            return Err(refused(format!("it cannot reach this coordinator at {peer}: {problem}")));
        }
        match tokio::time::timeout(ENROLL_TIMEOUT, members.enroll(request)).await {
            Ok(Ok(mut response)) => {
                response.former_cluster_ids =
                    self.former_clusters.lock().iter().map(|id| id.get()).collect();
                Ok(response)
            }
            Ok(Err(error)) => Err(refused(error.to_string())),
            Err(_) => Err(refused("no quorum responded in time".into())),
        }
    }
}
