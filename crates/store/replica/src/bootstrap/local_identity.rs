//! This member's identity: what it reports to peers, and the cluster id that it persists.
//!
//! Invariant: a cluster id, once recorded, is never replaced.

use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use quorate_core::{ClusterId, Level, MemberId, RestoreEpoch};
use quorate_proto::v1;
use quorate_storage::{Mark, NodeIdentity, Published, Storage};
use tokio::sync::watch;

use super::{BootstrapError, OldPeers};
use crate::{
    clock::Clock,
    config::{Cluster, Member},
    members::{self, Standing},
    transport::{PeerError, PeerErrorKind},
};
use quorate_platform::log;

/// The local identity, which serves the `Identify` and `Prepare` requests.
pub(crate) struct LocalIdentity {
    me: MemberId,
    cluster: Cluster,
    members_hash: u64,
    storage: Storage,
    draw: fn() -> u64,
    clock: Arc<dyn Clock>,
    process: u64,
    recording: Mutex<()>,
    recorded: watch::Sender<Option<NodeIdentity>>,
    published: OnceLock<Arc<Published>>,
    waits_for: Mutex<String>,
    old_peers: Arc<OldPeers>,
}

impl LocalIdentity {
    /// `draw` generates random numbers, for the cluster id and the process id.
    pub(crate) fn new(
        me: MemberId,
        cluster: Cluster,
        storage: Storage,
        (draw, clock): (fn() -> u64, Arc<dyn Clock>),
    ) -> Self {
        let members_hash = members_hash(&cluster.initial_members);
        let recorded = watch::Sender::new(storage.identity());
        let (recording, published, waits_for) = (Mutex::new(()), OnceLock::new(), Mutex::default());
        Self {
            old_peers: Arc::new(OldPeers::new(level_min(&storage))),
            me,
            cluster,
            members_hash,
            storage,
            draw,
            process: draw(),
            clock,
            recording,
            recorded,
            published,
            waits_for,
        }
    }

    pub(super) fn me(&self) -> MemberId {
        self.me
    }

    /// Returns the random id that distinguishes this process from another with the same data.
    pub(crate) fn process(&self) -> u64 {
        self.process
    }

    /// Returns the lowest feature level at which this member serves.
    pub(crate) fn level_min(&self) -> Level {
        level_min(&self.storage)
    }

    pub(crate) fn old_peers(&self) -> &Arc<OldPeers> {
        &self.old_peers
    }

    pub(super) fn members(&self) -> &[Member] {
        &self.cluster.initial_members
    }

    /// Returns the peer addresses at which this member asks to join. Empty for an initial member.
    pub(super) fn join_addresses(&self) -> Vec<String> {
        self.cluster.join_addresses(self.me)
    }

    pub(super) fn cluster_name(&self) -> &str {
        self.cluster.name.as_str()
    }

    /// Whether this member proposes the cluster id, which the lowest initial member does.
    pub(super) fn proposes(&self) -> bool {
        self.members().iter().map(|member| member.id).min() == Some(self.me)
    }

    /// Stores a human-readable description of what this member waits for before it is part of a
    /// cluster.
    pub(super) fn wait_for(&self, what: String) {
        *self.waits_for.lock().unwrap_or_else(PoisonError::into_inner) = what;
    }

    /// What this member waits for, or waited for last.
    pub(crate) fn waits_for(&self) -> String {
        self.waits_for.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns a receiver that is notified when the cluster id is persisted.
    pub(super) fn recorded(&self) -> watch::Receiver<Option<NodeIdentity>> {
        self.recorded.subscribe()
    }

    /// Attaches the published state, whose membership decides from now on which members are known.
    pub(crate) fn follow(&self, published: Arc<Published>) {
        // Set once per start; a second start of the same member changes nothing.
        drop(self.published.set(published));
    }

    /// Checks that an identity found on disk belongs to this member and cluster.
    pub(super) fn check(&self, found: NodeIdentity) -> Result<NodeIdentity, BootstrapError> {
        if found.member_id == self.me && found.cluster_name == self.cluster.name.as_str() {
            if !self.storage.has_data()
                && self.join_addresses().is_empty()
                && found.members_hash != self.members_hash
            {
                return Err(BootstrapError::Foreign {
                    found: "a cluster with other initial members".to_owned(),
                    wanted: "the members in cluster.initial_members".to_owned(),
                });
            }
            return Ok(found);
        }
        Err(BootstrapError::Foreign {
            found: format!("member {} of cluster {:?}", found.member_id, found.cluster_name),
            wanted: format!("member {} of cluster {:?}", self.me, self.cluster.name.as_str()),
        })
    }

    /// Checks that a peer has the same cluster name and initial members.
    pub(super) fn compare(&self, cluster_name: &str, hash: u64) -> Result<(), String> {
        let name = self.cluster.name.as_str();
        if cluster_name != name {
            return Err(format!(
                "its cluster.name is {cluster_name:?}, but this member has {name:?}"
            ));
        }
        if hash != self.members_hash {
            return Err("its cluster.initial_members differ from those of this member".to_owned());
        }
        Ok(())
    }

    /// Generates and persists a new cluster id.
    pub(super) fn record_own(&self) -> Result<NodeIdentity, BootstrapError> {
        let id = loop {
            match (self.draw)() {
                0 => {}
                id => break ClusterId(id),
            }
        };
        log::info!(cluster = %id, "proposing a new cluster");
        Ok(self.record(id, RestoreEpoch(0))?)
    }

    /// Persists a cluster id, unless one is already stored. Returns the stored identity.
    pub(super) fn record(
        &self,
        cluster_id: ClusterId,
        restore_epoch: RestoreEpoch,
    ) -> std::io::Result<NodeIdentity> {
        let _one_at_a_time = self.recording.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(found) = self.storage.identity() {
            return Ok(found);
        }
        let identity = NodeIdentity {
            member_id: self.me,
            cluster_id,
            restore_epoch,
            cluster_name: self.cluster.name.as_str().to_owned(),
            members_hash: self.members_hash,
            initialized: false,
        };
        self.storage.record_identity(&identity)?;
        self.recorded.send_replace(Some(identity.clone()));
        Ok(identity)
    }

    /// Reports this member's identity.
    pub(crate) fn identify(
        &self,
        request: &v1::IdentifyRequest,
    ) -> Result<v1::IdentifyResponse, PeerError> {
        if request.to != 0 {
            self.meant(request.to)?;
        }
        Ok(v1::IdentifyResponse {
            member_id: self.me.get(),
            cluster_id: self.cluster_id().get(),
            initialized: self.formed(),
            knows_sender: self.knows(MemberId(request.from)),
            cluster_name: self.cluster.name.as_str().to_owned(),
            members_hash: self.members_hash,
            removed_sender: self.was_removed(MemberId(request.from), request.cluster_id),
            marks: self.marks(),
            level: Some(self.level()),
            unix_ms: Some(self.clock.unix_ms()),
            process: self.process,
            sender_confirmed: None,
            vitals: None,
        })
    }

    /// The stored cluster id. 0: none yet.
    pub(crate) fn cluster_id(&self) -> ClusterId {
        self.storage.identity().map_or(ClusterId(0), |identity| identity.cluster_id)
    }

    /// Returns the highest feature level that this member supports, in wire form.
    pub(super) fn level(&self) -> u32 {
        self.storage.level().get().into()
    }

    /// Returns recent hashes of the local state. Empty until this member participates.
    fn marks(&self) -> Vec<v1::StateMark> {
        let marks = self.published.get().map(|published| published.marks());
        let mark = |mark: Mark| v1::StateMark {
            log_index: mark.index.get(),
            revision: mark.revision.get(),
            state_hash: mark.hash.0,
        };
        marks.into_iter().flatten().map(mark).collect()
    }

    /// Whether `other` was removed from this cluster. A sender with an empty disk (cluster 0) is
    /// judged by its member id alone.
    fn was_removed(&self, other: MemberId, cluster_id: u64) -> bool {
        let same =
            |identity: NodeIdentity| cluster_id == 0 || identity.cluster_id.get() == cluster_id;
        self.storage.identity().is_some_and(same)
            && self.published.get().is_some_and(|published| {
                members::standing(&published.load(), other) == Some(Standing::Removed)
            })
    }

    /// Whether the cluster was initialised, as far as this member can tell.
    fn formed(&self) -> bool {
        let recorded = self.storage.identity().is_some_and(|identity| identity.initialized);
        recorded || self.storage.has_data() || self.has_members()
    }

    /// Whether a membership was applied here since the start: the cluster was initialised.
    fn has_members(&self) -> bool {
        let view = self.published.get().map(|published| published.load());
        view.is_some_and(|view| view.membership.membership().nodes().next().is_some())
    }

    fn knows(&self, other: MemberId) -> bool {
        let initial = || self.members().iter().any(|member| member.id == other);
        match self.published.get().map(|published| published.load()) {
            Some(view) if view.membership.membership().nodes().next().is_some() => {
                view.membership.get_node(&other.get()).is_some()
            }
            _ => initial(),
        }
    }

    /// Persists a proposed cluster id, or responds with the reason for refusing it.
    pub(crate) async fn prepare(
        &self,
        request: &v1::PrepareRequest,
    ) -> Result<v1::PrepareResponse, PeerError> {
        self.meant(request.to)?;
        if request.cluster_id == 0 {
            return Err(PeerError::new(PeerErrorKind::Invalid, "cluster_id must not be 0"));
        }
        let refused = |message: String, cluster_id: u64| v1::PrepareResponse {
            recorded: false,
            cluster_id,
            message,
        };
        if let Err(reason) = self.compare(&request.cluster_name, request.members_hash) {
            return Ok(refused(reason, 0));
        }
        if self.formed() {
            let id = self.storage.identity().map_or(0, |identity| identity.cluster_id.get());
            let message = "its cluster is already formed, so the requesting member's data was \
                           lost or replaced by an old copy: run `quorate member rejoin --config \
                           FILE`";
            return Ok(refused(message.to_owned(), id));
        }
        let found =
            self.record(ClusterId(request.cluster_id), RestoreEpoch(0)).map_err(|error| {
                let message = format!("member {} cannot record the cluster id: {error}", self.me);
                PeerError::new(PeerErrorKind::NotReady, message)
            })?;
        if found.cluster_id.get() != request.cluster_id {
            let message = format!("it already belongs to cluster {}", found.cluster_id);
            return Ok(refused(message, found.cluster_id.get()));
        }
        log::info!(cluster = %found.cluster_id, from = request.from, "recorded the cluster");
        Ok(v1::PrepareResponse {
            recorded: true,
            cluster_id: found.cluster_id.get(),
            message: String::new(),
        })
    }

    fn meant(&self, to: u64) -> Result<(), PeerError> {
        if to == self.me.get() {
            return Ok(());
        }
        let message = format!("this is member {}, the message is for member {to}", self.me);
        Err(PeerError::new(PeerErrorKind::WrongCluster, message))
    }
}

/// Only a simulation opens its storage below the served levels, to stand in for an old release and write its data.
fn level_min(storage: &Storage) -> Level {
    Level::SERVED_MIN.min(storage.level())
}

/// Returns an order-independent hash of the ids and peer addresses (FNV-1a, 64 bits).
pub(crate) fn members_hash(members: &[Member]) -> u64 {
    let mut rows: Vec<String> =
        members.iter().map(|member| format!("{}={}\n", member.id, member.peer)).collect();
    rows.sort();
    fnv1a(rows.concat().as_bytes())
}

/// FNV-1a, 64 bits: the same in every release.
pub(crate) fn fnv1a(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3)
    })
}
