//! How a coordinator joins an existing cluster.
//!
//! ```text
//! this coordinator                     the leader, asked through any member
//! ----------------                     ------------------------------------
//! empty disk: asks to be let in   -->  was added, and is no member yet: tells the cluster
//! records the cluster, durably
//! asks again, with the record     -->  makes it a learner
//! waits to be contacted
//! ```
//!
//! Invariant: only a coordinator that has persisted the cluster id becomes a member. One without
//! that record that is already a member is rejected: its disk was lost, and with it perhaps a vote
//! or acknowledged entries. So a member id belongs to one disk, from its first contact on. Raft's
//! membership is the claim on the id; openraft cannot tolerate a follower whose log has reverted.

use std::{sync::Arc, time::Duration};

use quorate_core::{ClusterId, MemberId, RestoreEpoch};
use quorate_proto::v1::{self, JoinRefusalReason, join_response::Result as Answer};
use quorate_storage::NodeIdentity;

use super::{ASK_AGAIN, BootstrapError, LocalIdentity, SAY_AGAIN};
use crate::transport::{Lane, Peer, Transport};
use quorate_platform::log;

/// The placeholder id of a peer that is known only by its address.
const ANYBODY: MemberId = MemberId(0);

/// The join client, which asks existing members to admit this coordinator.
pub(crate) struct JoinClient {
    local_identity: Arc<LocalIdentity>,
    join_peers: Vec<(String, Arc<dyn Peer>)>,
    call_timeout: Duration,
}

impl JoinClient {
    /// `call_timeout`: the timeout of each join request.
    pub(crate) fn new(
        local_identity: Arc<LocalIdentity>,
        transport: &Arc<dyn Transport>,
        call_timeout: Duration,
    ) -> Self {
        let candidate = |address: String| {
            let peer = transport.peer(ANYBODY, &address, Lane::Control);
            (address, peer)
        };
        let join_peers = local_identity.join_addresses().into_iter().map(candidate).collect();
        Self { local_identity, join_peers, call_timeout }
    }

    /// Waits until this coordinator was added, and records the cluster.
    pub(super) async fn record(&self) -> Result<NodeIdentity, BootstrapError> {
        let admission = self.ask_until(ClusterId(0), |_| true).await?;
        let cluster = ClusterId(admission.cluster_id);
        let restore_epoch = RestoreEpoch(admission.restore_epoch);
        log::info!(%cluster, "joining a cluster");
        Ok(self.local_identity.record(cluster, restore_epoch)?)
    }

    /// Waits until this coordinator, which has recorded the cluster, is a member.
    pub(crate) async fn enter(&self, cluster: ClusterId) -> Result<(), BootstrapError> {
        self.ask_until(cluster, |admission| admission.is_member).await.map(drop)
    }

    async fn ask_until(
        &self,
        cluster: ClusterId,
        enough: impl Fn(&v1::Admission) -> bool,
    ) -> Result<v1::Admission, BootstrapError> {
        let me = self.local_identity.me();
        let mut logged_at = tokio::time::Instant::now();
        loop {
            let mut why = "no member is reachable".to_owned();
            for (address, candidate) in &self.join_peers {
                match self.ask(candidate.as_ref(), cluster).await {
                    Ok(Answer::Admission(admission)) if enough(&admission) => return Ok(admission),
                    Ok(Answer::Admission(_)) => {}
                    Ok(Answer::Refusal(refusal)) => {
                        refused(me, address, &refusal)?;
                        why = format!("{address}: {}", refusal.message);
                    }
                    Err(error) => log::debug!(address, error, "no response"),
                }
            }
            self.local_identity.wait_for(format!("admission to the cluster: {why}"));
            if logged_at.elapsed() >= SAY_AGAIN {
                logged_at = tokio::time::Instant::now();
                log::info!(member = %me, why, "waiting to be admitted to the cluster");
            }
            tokio::time::sleep(ASK_AGAIN).await;
        }
    }

    async fn ask(&self, candidate: &dyn Peer, cluster: ClusterId) -> Result<Answer, String> {
        let request = v1::JoinRequest {
            member_id: self.local_identity.me().get(),
            cluster_id: cluster.get(),
            cluster_name: self.local_identity.cluster_name().to_owned(),
            passed_on: false,
            level: Some(self.local_identity.level()),
        };
        match tokio::time::timeout(self.call_timeout, candidate.join(request)).await {
            Ok(Ok(answer)) => answer.result.ok_or_else(|| "empty response".to_owned()),
            Ok(Err(error)) => Err(error.to_string()),
            Err(_) => Err("no response in time".to_owned()),
        }
    }
}

/// Fails if the refusal is permanent, so that a retry is pointless.
fn refused(me: MemberId, at: &str, refusal: &v1::JoinRefusal) -> Result<(), BootstrapError> {
    let message = refusal.message.clone();
    match refusal.reason() {
        JoinRefusalReason::Unspecified
        | JoinRefusalReason::Unavailable
        | JoinRefusalReason::NotAdded => Ok(()),
        JoinRefusalReason::Removed => Err(BootstrapError::Removed { me, message }),
        JoinRefusalReason::Lost => Err(BootstrapError::Lost { me, message }),
        JoinRefusalReason::OtherCluster => {
            Err(BootstrapError::OtherCluster { me, at: at.to_owned(), message })
        }
    }
}
