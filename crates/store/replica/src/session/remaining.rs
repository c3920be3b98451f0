//! Asks the leader how long a session has left, without renewing it.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use quorate_core::{MemberId, SessionId};
use quorate_proto::v1;

use super::{
    Keeper, Parts,
    keep_alives::{deposed, unavailable},
};
use crate::{
    consensus::{leader_of, peer::SessionKeeper as _, while_leader},
    outcome::Unanswered,
    transport::{Lane, Peer},
};

/// A client that queries the leader for a session's remaining time to live.
pub(crate) struct Remaining {
    parts: Arc<Parts>,
    keeper: Keeper,
    /// The last leader queried, cached because each handle has its own connection.
    asked: Mutex<Option<(MemberId, Arc<dyn Peer>)>>,
}

impl Remaining {
    pub(super) fn new(parts: Arc<Parts>, keeper: Keeper) -> Self {
        Self { parts, keeper, asked: Mutex::default() }
    }

    /// Returns the session's remaining time to live. `None`: its timer has not started, or it has
    /// ended.
    pub(crate) async fn of(&self, session: SessionId) -> Result<Option<Duration>, Unanswered> {
        let (parts, from) = (&self.parts, *self.parts.raft.node_id());
        let (leader, address) =
            leader_of(&parts.raft).ok_or_else(|| unavailable(None, "there is no leader".into()))?;
        if leader.get() == from {
            return self.keeper.remaining(session);
        }
        let known = self.asked.lock().clone().filter(|(id, _)| *id == leader);
        let peer =
            known.map_or_else(|| parts.transport.peer(leader, &address, Lane::Control), |it| it.1);
        let request = v1::RemainingRequest {
            header: Some(v1::PeerHeader {
                cluster_id: parts.cluster.get(),
                from,
                to: leader.get(),
            }),
            session: Some(session.into()),
        };
        let response = while_leader(&parts.raft, leader, peer.remaining(request)).await;
        let response = response.ok_or_else(|| deposed(leader))?;
        *self.asked.lock() = response.is_ok().then_some((leader, peer));
        let response = response.map_err(|error| unavailable(Some(leader), error.to_string()))?;
        Ok(response.remaining_ms.map(Duration::from_millis))
    }
}
