//! Membership changes: members join as learners, and no change loses the quorum or a write, or reuses an id.

use std::{
    collections::BTreeSet,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use quorate_control::coordinator::Coordinator;
use quorate_core::{Key, Kind, MemberId, Origin, Reason, Rejection};
use quorate_node::{Node, StartError};
use quorate_replica::{
    bootstrap::BootstrapError,
    members::{self, MemberChange, MemberInfo, Standing},
    outcome::{Freshness, Role},
};
use quorate_testkit::{
    SimCluster,
    internal::{simulated, soon, until},
    put,
};
use tokio::{task::JoinHandle, time::Instant};

use crate::common::{deadline, election_max, restart};

fn add(member: &quorate_node::config::Member) -> MemberChange {
    let (peer, client) = (member.peer.clone(), member.client.clone());
    MemberChange::Add { id: Some(member.id), peer, client }
}

fn promote(id: u64) -> MemberChange {
    MemberChange::Promote { id: MemberId(id) }
}

fn remove(id: u64) -> MemberChange {
    MemberChange::Remove { id: MemberId(id), force: false }
}

/// The label and reason that every change records.
fn asked() -> Origin {
    Origin { label: "ops".into(), reason: "the rack moves".into() }
}

/// Retries until there is a response. Membership changes are idempotent.
async fn change(at: &Coordinator, change: &MemberChange) -> Result<MemberInfo, Rejection> {
    let attempt = async || at.change_members(change, &asked(), deadline()).await.ok();
    until("the change gets a response", attempt).await
}

#[track_caller]
fn refused(answer: Result<MemberInfo, Rejection>, reason: Reason, says: &str) {
    let rejection = answer.unwrap_err();
    assert_eq!(rejection.reason, reason, "{rejection}");
    assert!(rejection.message.contains(says), "{rejection}");
}

/// Promotes a learner as soon as it has caught up.
async fn promote_in_time(at: &Coordinator, id: u64) {
    let promoted = until("the learner catches up", async || {
        let result = change(at, &promote(id)).await;
        result.inspect_err(|it| assert_eq!(it.reason, Reason::PreconditionFailed)).ok()
    });
    assert_eq!(promoted.await.standing, Standing::Voter);
}

/// Adds a member, starts it and makes it a voter, through `at`.
async fn grow(cluster: &mut SimCluster, at: &Coordinator, id: u64) {
    let member = cluster.newcomer(id);
    assert_eq!(change(at, &add(&member)).await.unwrap().standing, Standing::Joining);
    cluster.restart(MemberId(id)).await.unwrap();
    promote_in_time(at, id).await;
}

/// Waits until a removed member fails, and returns its error.
async fn removal(node: &Node) -> String {
    soon("the member notices its removal", node.failed()).await.to_string()
}

/// Writers that continue through all membership changes.
struct Load {
    through: Arc<Mutex<Vec<Coordinator>>>,
    ended: Arc<AtomicBool>,
    writers: Vec<JoinHandle<BTreeSet<String>>>,
}

impl Load {
    fn start(writers: usize, through: Vec<Coordinator>) -> Self {
        let (through, ended) = (Arc::new(Mutex::new(through)), Arc::new(AtomicBool::new(false)));
        let writer = |number: usize| {
            let (through, ended) = (Arc::clone(&through), Arc::clone(&ended));
            tokio::spawn(async move {
                let mut acknowledged = BTreeSet::new();
                for count in 0_usize.. {
                    if ended.load(Ordering::Relaxed) {
                        break;
                    }
                    let at = {
                        let all = through.lock().unwrap();
                        all[(number + count) % all.len()].clone()
                    };
                    let key = format!("{number}/{count}");
                    if at.propose(put(key.clone(), "v"), deadline()).await.is_ok() {
                        acknowledged.insert(key);
                    }
                    // A single member commits in no simulated time, so the clock would never advance.
                    tokio::time::sleep(Duration::from_millis(1)).await;
                }
                acknowledged
            })
        };
        let writers = (0..writers).map(writer).collect();
        Self { through, ended, writers }
    }

    /// Sends all further writes through these members.
    fn go_through(&self, nodes: Vec<Coordinator>) {
        *self.through.lock().unwrap() = nodes;
    }

    /// Stops the writers, and returns the keys of all acknowledged writes.
    async fn end(self) -> BTreeSet<String> {
        self.ended.store(true, Ordering::Relaxed);
        let mut all = BTreeSet::new();
        for writer in self.writers {
            all.extend(writer.await.unwrap());
        }
        all
    }
}

fn peer_address(cluster: &SimCluster, id: u64) -> String {
    let members = members::list(&cluster.node(id).coordinator().view());
    members.into_iter().find(|member| member.id == MemberId(id)).unwrap().peer
}

fn coordinators(cluster: &SimCluster) -> Vec<Coordinator> {
    cluster.nodes().map(|node| node.coordinator().clone()).collect()
}

#[tokio::test(crate = "simulated")]
async fn growing_to_five_and_shrinking_to_one_under_load_loses_no_write() {
    let mut cluster = SimCluster::serving(1).await;
    let load = Load::start(4, coordinators(&cluster));
    for id in 2..=5 {
        // Through the newest member, so followers are covered too.
        let at = coordinators(&cluster).pop().unwrap();
        grow(&mut cluster, &at, id).await;
        load.go_through(coordinators(&cluster));
    }
    let last = cluster.node(5).coordinator().clone();
    let view = last.read(Freshness::Linearizable, deadline()).await.unwrap();
    let standings: Vec<_> = members::list(&view).iter().map(|member| member.standing).collect();
    assert_eq!(standings, [Standing::Voter; 5]);

    // The founder, which is the leader, is removed first.
    for id in 1..=4 {
        load.go_through(coordinators(&cluster).split_off(1));
        let removed = change(&last, &remove(id)).await.unwrap();
        assert_eq!(removed.standing, Standing::Removed);
        let said = removal(cluster.node(id)).await;
        cluster.stop(MemberId(id)).await;
        assert!(said.contains(&format!("member {id} was removed")), "{said}");
    }
    let acknowledged = load.end().await;
    assert!(acknowledged.len() > 100, "only {} writes", acknowledged.len());
    let view = last.read(Freshness::Linearizable, deadline()).await.unwrap();
    let lost: Vec<_> = acknowledged
        .iter()
        .filter(|key| view.state.get(&Key::entry((*key).clone())).is_none())
        .collect();
    assert_eq!(lost, [] as [&String; 0], "of {}", acknowledged.len());
    assert_eq!(members::list(&view).len(), 1);
    // Each change records its label and reason, whichever member received it.
    let history = view.state.history();
    let of_members: Vec<_> = history
        .from(history.oldest())
        .filter(|event| event.changes.iter().any(|change| change.key.kind == Kind::Member))
        .map(|event| &event.origin)
        .collect();
    assert!(of_members.len() >= 8, "four were added, four removed: {}", of_members.len());
    assert!(of_members.into_iter().all(|origin| *origin == asked()));
    refused(change(&last, &remove(5)).await, Reason::PreconditionFailed, "only voter");
    cluster.shutdown().await;
}

#[tokio::test(crate = "simulated")]
async fn a_learner_is_promoted_only_when_it_is_reachable_and_has_caught_up() {
    let mut cluster = SimCluster::serving(1).await;
    let at = cluster.node(1).coordinator().clone();
    let member = cluster.newcomer(2);
    change(&at, &add(&member)).await.unwrap();
    refused(change(&at, &promote(2)).await, Reason::PreconditionFailed, "not joined yet");
    cluster.restart(MemberId(2)).await.unwrap();
    let is_learner = |it: &MemberInfo| it.id == MemberId(2) && it.standing == Standing::Learner;
    until("member 2 joins", async || members::list(&at.view()).iter().any(is_learner)).await;
    cluster.stop(MemberId(2)).await;
    wait_until_missed().await;
    refused(change(&at, &promote(2)).await, Reason::PreconditionFailed, "is unreachable");
    assert_eq!(at.status().role, Role::Leader, "a refused promotion costs no quorum");

    for number in 0..200 {
        at.propose(put(format!("k{number}"), "v"), deadline()).await.unwrap();
    }
    restart(&mut cluster, 2).await;
    promote_in_time(&at, 2).await;
    change(&at, &promote(2)).await.expect("a promotion is idempotent");
    cluster.shutdown().await;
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
async fn a_dead_member_is_replaced_and_its_id_is_never_used_again() {
    let mut cluster = SimCluster::serving(3).await;
    let dead = peer_address(&cluster, 3);
    cluster.stop(MemberId(3)).await;
    let at = cluster.node(2).coordinator().clone();
    grow(&mut cluster, &at, 4).await;
    for _ in 0..2 {
        assert_eq!(change(&at, &remove(3)).await.unwrap().standing, Standing::Removed);
    }
    let again = |id, peer: &str| MemberChange::Add {
        id,
        peer: peer.to_owned(),
        client: "127.0.0.1:9".to_owned(),
    };
    refused(
        change(&at, &again(Some(MemberId(3)), &dead)).await,
        Reason::AlreadyExists,
        "cannot be used again",
    );
    refused(
        change(&at, &again(Some(MemberId(1)), &dead)).await,
        Reason::AlreadyExists,
        "different addresses",
    );
    let taken = peer_address(&cluster, 4);
    refused(
        change(&at, &again(Some(MemberId(5)), &taken)).await,
        Reason::AlreadyExists,
        "member 4 has this address",
    );
    refused(change(&at, &again(None, "nowhere")).await, Reason::InvalidField, "peer_address");
    refused(change(&at, &promote(3)).await, Reason::NotFound, "removed");
    refused(change(&at, &promote(7)).await, Reason::NotFound, "there is no member 7");
    // Without an id it gets the next one, and keeps it on a retry.
    for _ in 0..2 {
        let next = change(&at, &again(None, &dead)).await.unwrap();
        assert_eq!((next.id, next.standing), (MemberId(5), Standing::Joining));
    }
    change(&at, &remove(5)).await.unwrap();
    assert_eq!(change(&at, &again(None, &dead)).await.unwrap().id, MemberId(6));

    // The removed member starts from its old disk.
    cluster.restart(MemberId(3)).await.unwrap();
    let said = removal(cluster.node(3)).await;
    assert!(said.contains("member 3 was removed"), "{said}");
    let again = cluster.restart(MemberId(3)).await;
    let Err(StartError::Bootstrap(error @ BootstrapError::Removed { .. })) = again else {
        panic!("it starts again");
    };
    assert!(error.to_string().contains("quorate member rejoin"), "{error}");
    assert!(at.propose(put("k", "v"), deadline()).await.is_ok(), "the cluster is undisturbed");
    cluster.shutdown().await;
}

#[tokio::test(crate = "simulated")]
async fn a_wiped_member_is_refused_and_rejoins_under_a_new_id() {
    let mut cluster = SimCluster::serving(2).await;
    let at = cluster.node(1).coordinator().clone();
    grow(&mut cluster, &at, 3).await;
    at.propose(put("k", "v"), deadline()).await.unwrap();
    cluster.stop(MemberId(3)).await;
    // The same id and configuration, with an empty disk.
    cluster.newcomer(3);
    let wiped = cluster.restart(MemberId(3)).await;
    let Err(StartError::Bootstrap(error @ BootstrapError::Lost { .. })) = wiped else {
        panic!("it starts with an empty disk");
    };
    assert!(error.to_string().contains("quorate member rejoin"), "{error}");
    change(&at, &remove(3)).await.unwrap();
    grow(&mut cluster, &at, 4).await;
    let view = cluster.node(4).coordinator().read(Freshness::Linearizable, deadline()).await;
    assert!(view.unwrap().state.get(&Key::entry("k")).is_some());
    cluster.shutdown().await;
}

#[tokio::test(crate = "simulated")]
async fn membership_changes_succeed_during_leader_changes() {
    let mut cluster = SimCluster::serving(3).await;
    let (first, second) = (cluster.node(1).coordinator(), cluster.node(2).coordinator());
    let (first, at) = (first.clone(), second.clone());
    let moves = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&moves);
    let moving = tokio::spawn(async move {
        let mut tick = tokio::time::interval(Duration::from_millis(500));
        for target in [1, 2, 3].into_iter().cycle() {
            tick.tick().await;
            // A transfer may fail during a membership change.
            if first.transfer_leader(Some(MemberId(target)), deadline()).await.is_ok() {
                counted.fetch_add(1, Ordering::Relaxed);
            }
        }
    });
    let done = async {
        for id in [4, 5] {
            grow(&mut cluster, &at, id).await;
            let removed = change(&at, &remove(id)).await.unwrap();
            assert_eq!(removed.standing, Standing::Removed);
            removal(cluster.node(id)).await;
            cluster.stop(MemberId(id)).await;
        }
    };
    soon("the changes succeed", done).await;
    moving.abort();
    assert!(moves.load(Ordering::Relaxed) > 2, "leadership moved meanwhile");
    let left = members::list(&at.read(Freshness::Linearizable, deadline()).await.unwrap());
    let voters = left.iter().filter(|member| member.standing == Standing::Voter);
    assert_eq!(voters.map(|member| member.id.get()).collect::<Vec<_>>(), [1, 2, 3]);
    cluster.shutdown().await;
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
