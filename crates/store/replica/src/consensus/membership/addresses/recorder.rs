//! On the leader, commits the addresses that members have announced.

use std::{collections::BTreeMap, sync::Arc};

use openraft::ChangeMembers;

use super::{Announced, Members, POLL_INTERVAL, Recorded, Search, recorded};
use crate::consensus::leading_term;
use quorate_platform::log;

/// The part of the address keeper that changes the membership.
pub(super) struct Recorder {
    pub(super) members: Members,
    pub(super) announced: Arc<Announced>,
    pub(super) search: Search,
}

impl Recorder {
    /// Never returns.
    pub(super) async fn run(self) {
        loop {
            self.members.ticker.every(POLL_INTERVAL).await;
            if leading_term(&self.members.raft).is_some() {
                self.correct(&recorded(&self.members)).await;
            }
        }
    }

    /// Records the announced addresses at which their members respond. Without a quorum, this waits
    /// until there is a leader again.
    async fn correct(&self, recorded: &Recorded) {
        let mut proven = BTreeMap::new();
        for (id, address) in self.announced.all() {
            if let Some(known) = recorded.get(&id).filter(|known| **known != address)
                && self.search.has_moved(id, &address, known).await
            {
                proven.insert(id.get(), address);
            }
        }
        if proven.is_empty() {
            return;
        }
        let Ok(_turn) = self.members.turn.acquire().await else { return };
        let Ok(Some(now)) = self.members.read_committed().await else { return };
        let membership = now.members.membership();
        proven.retain(|id, address| membership.get_node(id).is_some_and(|known| known != address));
        if proven.is_empty() {
            return;
        }
        for (member, address) in &proven {
            log::info!(member, %address, "recording the new address of a member");
        }
        // A failure is retried in the next pass.
        drop(self.members.submit(ChangeMembers::SetNodes(proven), &now.members).await);
    }
}
