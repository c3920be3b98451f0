//! Admits coordinators that an operator has added. See [`crate::bootstrap`] for the joining side.

use quorate_core::{ClusterId, Level, MemberId, internal::restore::founding_identity};
use quorate_proto::v1::{self, JoinRefusalReason, join_response::Result as Answer};

use super::Members;
use crate::{consensus::leader_of, members::Standing, outcome::Unanswered, transport::Lane};

impl Members {
    /// Handles a coordinator's join request, forwarding it to the leader if necessary.
    pub(crate) async fn join(&self, request: v1::JoinRequest) -> v1::JoinResponse {
        let result = match self.other_cluster(&request) {
            Some(message) => refuse(JoinRefusalReason::OtherCluster, message),
            None => self.open(request).await,
        };
        v1::JoinResponse { result: Some(result) }
    }

    fn other_cluster(&self, request: &v1::JoinRequest) -> Option<String> {
        let (name, cluster) = (&self.cluster_name, self.cluster);
        if request.cluster_name != *name {
            return Some(format!(
                "its cluster.name is {name:?}, yours is {:?}",
                request.cluster_name
            ));
        }
        let theirs = ClusterId(request.cluster_id);
        (request.cluster_id != 0 && theirs != cluster)
            .then(|| format!("it is cluster {cluster}, but your data belongs to cluster {theirs}"))
    }

    async fn open(&self, request: v1::JoinRequest) -> Answer {
        let unavailable = |message: String| refuse(JoinRefusalReason::Unavailable, message);
        match leader_of(&self.raft) {
            Some((leader, _)) if leader == self.me => {
                let asked = tokio::time::timeout(self.contact_max, self.open_here(&request)).await;
                match asked {
                    Ok(Ok(answer)) => answer,
                    Ok(Err(error)) => unavailable(error.to_string()),
                    Err(_) => unavailable("no quorum responded in time".into()),
                }
            }
            Some((leader, address)) if !request.passed_on => {
                let peer = self.transport.peer(leader, &address, Lane::Control);
                let passed_on = v1::JoinRequest { passed_on: true, ..request };
                match peer.join(passed_on).await {
                    Ok(answer) => answer
                        .result
                        .unwrap_or_else(|| unavailable("the leader's response is empty".into())),
                    Err(error) => unavailable(format!("the leader, member {leader}: {error}")),
                }
            }
            _ => unavailable("there is no leader".into()),
        }
    }

    async fn open_here(&self, request: &v1::JoinRequest) -> Result<Answer, Unanswered> {
        let id = MemberId(request.member_id);
        let has_record = request.cluster_id != 0;
        let busy = |_| self.unavailable("another membership change is in progress");
        let _turn = self.turn.acquire().await.map_err(busy)?;
        loop {
            let Some(now) = self.read_committed().await? else { continue };
            let Some(member) = now.find(id) else {
                let message = format!(
                    "member {id} has not been added yet: run `quorate member add {id} --peer \
                     HOST:PORT --client HOST:PORT`"
                );
                return Ok(refuse(JoinRefusalReason::NotAdded, message));
            };
            if let Some(message) = too_old(request, now.view.state.level()) {
                // This reason makes the coordinator exit and print the message.
                return Ok(refuse(JoinRefusalReason::OtherCluster, message));
            }
            let is_member = match member.standing {
                Standing::Removed => {
                    let message = format!("cluster {} has removed it", self.cluster);
                    return Ok(refuse(JoinRefusalReason::Removed, message));
                }
                Standing::Voter | Standing::Learner if !has_record => {
                    let message = format!("it is already a member of cluster {}", self.cluster);
                    return Ok(refuse(JoinRefusalReason::Lost, message));
                }
                Standing::Joining if has_record => {
                    self.admit(&now, &member).await?;
                    continue;
                }
                Standing::Voter | Standing::Learner => true,
                Standing::Joining => false,
            };
            let restore_epoch = founding_identity(&now.view.state).restore_epoch.get();
            let cluster_id = self.cluster.get();
            return Ok(Answer::Admission(v1::Admission { cluster_id, restore_epoch, is_member }));
        }
    }
}

/// Returns the refusal message if the coordinator does not support the cluster's feature level.
fn too_old(request: &v1::JoinRequest, in_force: Level) -> Option<String> {
    let known = Level::told(request.level);
    (known < in_force).then(|| {
        format!(
            "the cluster is at feature level {in_force}, but member {} supports only {known}: \
             upgrade it to the release that the other members run",
            request.member_id
        )
    })
}

fn refuse(reason: JoinRefusalReason, message: String) -> Answer {
    Answer::Refusal(v1::JoinRefusal { reason: reason.into(), message })
}
