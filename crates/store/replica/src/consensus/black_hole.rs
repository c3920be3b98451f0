//! Detects that large packets from this follower to its leader are lost, as with a wrong MTU.
//!
//! The leader cannot notice: a large forwarded write breaks its connection and never enters the log, so replication
//! does not stall (`progress`). Only failed probes are evidence. One that takes long may be on a slow link.

use std::collections::BTreeSet;

use futures::{FutureExt as _, StreamExt as _, future::join_all, stream};
use openraft::async_runtime::watch::WatchReceiver;
use quorate_core::MemberId;
use quorate_proto::v1;
use tokio::time::{sleep, timeout};

use super::{acknowledgements::is_quorum, leader_of, membership::Members};
use crate::transport::Lane;
use quorate_platform::log;

/// The fault, as the log and `quorate status` describe it.
pub(crate) const CAUSE: &str = "small messages reach the leader but large ones do not, so forwarded writes fail; check the MTU";

/// More than a jumbo frame holds.
const LARGE_BYTES: usize = 10_000;
/// How long a probe may take, in contact timeouts. The transport drops a connection without progress sooner.
const PROBE_MAX: u32 = 8;

#[derive(Debug, PartialEq, Eq)]
enum Probe {
    Arrived,
    Failed,
    Undecided,
}

/// Waits until forwarded writes are lost and another voter should lead, and returns that voter.
///
/// While there is none, it keeps probing, so that `Store::stall` reports the fault for as long as it lasts.
pub(super) async fn next_target(members: &Members) -> MemberId {
    let contact = &members.contact;
    loop {
        let has_lost_writes = if contact.black_hole().is_some() {
            contact.forwarding_broke().now_or_never().is_some()
        } else {
            contact.forwarding_broke().await;
            true
        };

        let found = detect(members).await;
        let before = contact.replace_black_hole(found);
        let Some(leader) = found else { continue };
        if found != before {
            log::warn!(%leader, "{CAUSE}");
        }

        if has_lost_writes && let Some(to) = better_leader(members, leader).await {
            log::warn!(%to, "moving leadership to a voter that large messages reach");
            contact.replace_black_hole(None);
            return to;
        }
    }
}

/// Returns the leader if small messages reach it and large ones do not.
async fn detect(members: &Members) -> Option<MemberId> {
    let (leader, address) = leader_of(&members.raft).filter(|(id, _)| *id != members.me)?;
    // The usual cause of a broken connection is that the leader has crashed.
    sleep(members.contact_max).await;

    // The small probes rule out a link that loses everything.
    for (bytes, expected) in
        [(0, Probe::Arrived), (LARGE_BYTES, Probe::Failed), (0, Probe::Arrived)]
    {
        let still_leads = members.contact.leader() == Some(leader);
        if !still_leads || probe(members, leader, &address, bytes).await != expected {
            return None;
        }
    }
    Some(leader)
}

/// Returns a voter that should lead, if this member's large messages reach a quorum without the leader.
///
/// It is never this member: if only its link to the leader is bad, a third member can serve both.
async fn better_leader(members: &Members, leader: MemberId) -> Option<MemberId> {
    let stored = members.raft.server_metrics().borrow_watched().membership_config.clone();
    let others = stored.voter_ids().map(MemberId).filter(|id| ![leader, members.me].contains(id));
    let others: Vec<_> = others.filter_map(|id| Some((id, stored.get_node(&id.get())?))).collect();
    let probes = others.into_iter().map(|(id, address)| async move {
        (probe(members, id, &address.peer, LARGE_BYTES).await == Probe::Arrived).then_some(id)
    });
    let reached: BTreeSet<_> = join_all(probes).await.into_iter().flatten().collect();

    let is_connected = |id| MemberId(id) == members.me || reached.contains(&MemberId(id));
    let is_voter = stored.voter_ids().any(|id| id == members.me.get());
    let still_leads = members.contact.leader() == Some(leader);
    let is_better = is_voter && still_leads && is_quorum(stored.membership(), is_connected);
    reached.first().copied().filter(|_| is_better)
}

/// Opens a stream for commands with a first message of over `bytes`. Every release ignores that message's commands.
async fn probe(members: &Members, to: MemberId, address: &str, bytes: usize) -> Probe {
    let header =
        v1::PeerHeader { cluster_id: members.cluster.get(), from: members.me.get(), to: to.get() };
    let padding = v1::ForwardedCommand { id: 0, command: vec![0; bytes].into() };
    let greeting = v1::ProposeRequest { header: Some(header), commands: vec![padding] };

    // A follower sends nothing else on this lane, so a probe neither waits for other calls nor breaks them.
    let peer = members.transport.peer(to, address, Lane::Install);
    let opening = peer.propose(stream::iter([greeting]).boxed());
    match timeout(PROBE_MAX * members.contact_max, opening).await {
        Ok(Ok(_)) => Probe::Arrived,
        Ok(Err(_)) => Probe::Failed,
        Err(_) => Probe::Undecided,
    }
}
