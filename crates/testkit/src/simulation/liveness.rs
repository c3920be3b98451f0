//! Checks that the cluster serves while a fault lasts.
//!
//! If a majority of the members run without a pause, can all connect to each other and have working disks, then from
//! [`RECOVERY_MAX`] on, without retries:
//!
//! - writes and reads succeed through a majority of the members;
//! - they succeed through every member with a working disk that is connected to the leader;
//! - with three members, they succeed through all, if all run with working disks and one is connected to both others.
//!   So every connected majority serves. Five may need an election and then a takeover, which takes longer;
//! - a member through which they fail does not report itself ready.

use std::time::Duration;

use futures::future::join_all;
use quorate_control::coordinator::Coordinator;
use quorate_core::MemberId;
use quorate_grpc::service::is_serving;
use quorate_replica::outcome::{Freshness, Unanswered};
use tokio::time::{Instant, sleep, sleep_until};

use crate::{SimCluster, put};

/// How long the cluster may take to adapt to a fault, with the default timeouts.
const RECOVERY_MAX: Duration = Duration::from_secs(10);
/// How long a check takes if a majority is connected.
pub(super) const DURATION: Duration = Duration::from_secs(13);
const CALL_MAX: Duration = Duration::from_secs(1);
/// How long a fault lasts that leaves no majority connected.
const OUTAGE: Duration = Duration::from_secs(4);

/// Watches a fault that began just now. `hung`: the members whose disks do not work.
pub(super) async fn check(cluster: &SimCluster, hung: &[MemberId]) -> Result<(), String> {
    let began = Instant::now();
    let healthy: Vec<MemberId> = cluster.awake().filter(|id| !hung.contains(id)).collect();
    let majority = cluster.members().count() / 2 + 1;
    let connects = |one, other| cluster.network().connects(one, other);
    let Some(connected) = clique(&healthy, majority, &connects) else {
        sleep(OUTAGE).await;
        return Ok(());
    };
    sleep(RECOVERY_MAX).await;
    while began.elapsed() + 2 * CALL_MAX <= DURATION {
        let failure =
            |what| format!("{connected:?} are connected and their disks work, but {what}");
        round(cluster, &healthy, majority).await.map_err(failure)?;
        sleep(CALL_MAX / 4).await;
    }
    sleep_until(began + DURATION).await;
    Ok(())
}

async fn round(cluster: &SimCluster, healthy: &[MemberId], majority: usize) -> Result<(), String> {
    let members: Vec<_> = cluster.awake().filter_map(|id| cluster.coordinator(id).ok()).collect();
    let results = join_all(members.iter().map(|member| write_and_read(member))).await;
    let served = members.iter().zip(&results).filter(|(_, result)| result.is_ok());
    let served: Vec<MemberId> = served.map(|(member, _)| member.member_id()).collect();
    if served.len() < majority {
        return Err(format!("only {served:?} serve"));
    }
    let leader = cluster.leader_among(&served, CALL_MAX).await.map_err(|it| it.to_string())?;
    let connects = |one, other| one == other || cluster.network().connects(one, other);
    let is_hub =
        |id: &&MemberId| cluster.members().all(|it| healthy.contains(&it) && connects(**id, it));
    let hub = healthy.iter().find(is_hub).filter(|_| majority == 2);
    for (member, result) in members.into_iter().zip(results) {
        let (id, Err(error)) = (member.member_id(), result) else { continue };
        if healthy.contains(&id) && cluster.network().connects(id, leader) {
            return Err(format!("member {id} is connected to the leader and fails: {error}"));
        }
        if let Some(hub) = hub {
            return Err(format!(
                "member {hub} is connected to all, and member {id} fails: {error}"
            ));
        }
        if is_serving(member) {
            return Err(format!("member {id} reports itself ready and fails: {error}"));
        }
    }
    Ok(())
}

async fn write_and_read(member: &Coordinator) -> Result<(), Unanswered> {
    member.propose(put("liveness", "x"), Instant::now() + CALL_MAX).await?;
    member.read(Freshness::Linearizable, Instant::now() + CALL_MAX).await.map(drop)
}

/// Any `size` of these members that are all connected to each other.
fn clique(
    ids: &[MemberId],
    size: usize,
    connects: &impl Fn(MemberId, MemberId) -> bool,
) -> Option<Vec<MemberId>> {
    if size == 0 {
        return Some(Vec::new());
    }
    ids.iter().enumerate().find_map(|(at, id)| {
        let later: Vec<_> = ids[at + 1..].iter().copied().filter(|it| connects(*id, *it)).collect();
        Some([vec![*id], clique(&later, size - 1, connects)?].concat())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_star_is_no_clique() {
        let ids: Vec<MemberId> = (1..=5).map(MemberId).collect();
        let star = |one: MemberId, _| one.get() == 1;
        assert_eq!(clique(&ids, 3, &star), None);
        let with_edge = |one: MemberId, other: MemberId| star(one, other) || one.get() == 4;
        assert_eq!(clique(&ids, 3, &with_edge), Some([1, 4, 5].map(MemberId).to_vec()));
    }
}
