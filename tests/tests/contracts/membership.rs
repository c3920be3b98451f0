//! Membership changes and leadership transfers when a voter is down.

use std::time::Duration;

use quorate_core::{MemberId, Origin, Reason, Rejection};
use quorate_node::{
    Coordinator,
    coordinator::Freshness,
    members::{self, MemberChange, MemberInfo, Standing},
};
use quorate_testkit::{
    SimCluster,
    internal::{simulated, until},
    put,
};
use tokio::time::Instant;

use crate::common::{deadline, election_max};

pub(crate) fn remove(id: u64) -> MemberChange {
    MemberChange::Remove { id: MemberId(id), force: false }
}

/// The label and reason that every change records.
pub(crate) fn asked() -> Origin {
    Origin { label: "ops".into(), reason: "the rack moves".into() }
}

/// Retries until there is a response. Membership changes are idempotent.
pub(crate) async fn change(
    at: &Coordinator,
    change: &MemberChange,
) -> Result<MemberInfo, Rejection> {
    let attempt = async || at.change_members(change, &asked(), deadline()).await.ok();
    until("the change gets a response", attempt).await
}

#[track_caller]
pub(crate) fn refused(answer: Result<MemberInfo, Rejection>, reason: Reason, says: &str) {
    let rejection = answer.unwrap_err();
    assert_eq!(rejection.reason, reason, "{rejection}");
    assert!(rejection.message.contains(says), "{rejection}");
}

#[tokio::test(crate = "simulated")]
async fn a_removal_that_would_lose_the_quorum_is_refused_unless_forced() {
    let mut cluster = SimCluster::serving(3).await;
    let at = cluster.node(1).coordinator().clone();
    at.transfer_leader(Some(MemberId(1)), deadline()).await.unwrap();
    cluster.stop(MemberId(3)).await;
    wait_until_missed().await;
    refused(change(&at, &remove(2)).await, Reason::PreconditionFailed, "bring member 3 back");
    at.propose(put("k", "v"), deadline()).await.expect("nothing was changed");

    let forced = tokio::spawn({
        let at = at.clone();
        async move {
            let force = MemberChange::Remove { id: MemberId(2), force: true };
            at.change_members(&force, &asked(), deadline()).await
        }
    });
    // Member 2 may be gone before it is asked whether it serves.
    cluster.restart(MemberId(3)).await.unwrap();
    let removed = forced.await.unwrap().unwrap().unwrap();
    assert_eq!(removed.standing, Standing::Removed);
    let left = members::list(&at.read(Freshness::Linearizable, deadline()).await.unwrap());
    assert_eq!(left.iter().map(|member| member.id.get()).collect::<Vec<_>>(), [1, 3]);
    cluster.shutdown().await;
}

/// Waits until the leader considers a stopped member unreachable, which takes an election timeout.
async fn wait_until_missed() {
    tokio::time::sleep(election_max() + Duration::from_millis(100)).await;
}

#[tokio::test(crate = "simulated")]
async fn a_transfer_without_a_target_picks_a_reachable_voter() {
    let mut cluster = SimCluster::serving(3).await;
    let at = cluster.node(2).coordinator().clone();
    at.transfer_leader(Some(MemberId(2)), deadline()).await.unwrap();
    // With equal logs, the lowest id would be chosen.
    cluster.stop(MemberId(1)).await;
    wait_until_missed().await;
    assert_eq!(at.transfer_leader(None, deadline()).await, Ok(MemberId(3)));
    cluster.stop(MemberId(3)).await;
    let began = Instant::now();
    at.transfer_leader(None, deadline()).await.expect_err("no other voter runs");
    assert!(began.elapsed() < Duration::from_secs(10), "it failed after {:?}", began.elapsed());
    cluster.shutdown().await;
}
