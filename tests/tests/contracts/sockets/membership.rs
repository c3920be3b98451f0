//! Members that join: they start as learners, no write is lost, and no id is used twice.
//!
//! A new member finds its cluster by address, and the simulated transport routes only by id.

use std::{
    collections::BTreeSet,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use quorate_core::{Key, Kind, MemberId, Reason};
use quorate_node::{
    BootstrapError, Coordinator, Node, StartError,
    config::Listeners,
    coordinator::{Freshness, Role},
    members::{self, MemberChange, MemberInfo, Standing},
};
use quorate_testkit::{
    TestCluster,
    internal::{soon, until},
    put,
};
use tokio::task::JoinHandle;

use crate::{
    common::deadline,
    membership::{asked, change, refused, remove},
    sockets::cluster::{restart, start_cluster},
};

fn add(member: &quorate_node::config::Member) -> MemberChange {
    let (peer, client) = (member.peer.clone(), member.client.clone());
    MemberChange::Add { id: Some(member.id), peer, client }
}

fn promote(id: u64) -> MemberChange {
    MemberChange::Promote { id: MemberId(id) }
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
async fn grow(cluster: &mut TestCluster, at: &Coordinator, id: u64) {
    let member = cluster.newcomer(id).unwrap();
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

fn coordinators(cluster: &TestCluster) -> Vec<Coordinator> {
    cluster.nodes().map(|node| node.coordinator().clone()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn growing_to_five_and_shrinking_to_one_under_load_loses_no_write() {
    let mut cluster = start_cluster(1).await;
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
        cluster.stop(MemberId(id)).await.unwrap();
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

#[tokio::test(flavor = "multi_thread")]
async fn a_learner_is_promoted_only_when_it_is_reachable_and_has_caught_up() {
    let mut cluster = start_cluster(1).await;
    let at = cluster.node(1).coordinator().clone();
    let member = cluster.newcomer(2).unwrap();
    change(&at, &add(&member)).await.unwrap();
    refused(change(&at, &promote(2)).await, Reason::PreconditionFailed, "not joined yet");
    cluster.restart(MemberId(2)).await.unwrap();
    let is_learner = |it: &MemberInfo| it.id == MemberId(2) && it.standing == Standing::Learner;
    until("member 2 joins", async || members::list(&at.view()).iter().any(is_learner)).await;
    cluster.stop(MemberId(2)).await.unwrap();
    // The leader considers a member unreachable after an election timeout.
    tokio::time::sleep(Duration::from_millis(cluster.config(1).raft.election_ms_max + 100)).await;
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

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_member_is_replaced_and_its_id_is_never_used_again() {
    let mut cluster = start_cluster(3).await;
    let dead = cluster.node(3).peer_address().to_string();
    cluster.stop(MemberId(3)).await.unwrap();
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
    let taken = cluster.node(4).peer_address().to_string();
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
    let back = Node::start_on(cluster.config(3), Listeners::local().await.unwrap()).await.unwrap();
    let said = removal(&back).await;
    back.shutdown().await;
    assert!(said.contains("member 3 was removed"), "{said}");
    let again = Node::start_on(cluster.config(3), Listeners::local().await.unwrap()).await;
    let Err(StartError::Bootstrap(error @ BootstrapError::Removed { .. })) = again else {
        panic!("it starts again");
    };
    assert!(error.to_string().contains("quorate member rejoin"), "{error}");
    assert!(at.propose(put("k", "v"), deadline()).await.is_ok(), "the cluster is undisturbed");
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wiped_member_is_refused_and_rejoins_under_a_new_id() {
    let mut cluster = start_cluster(2).await;
    let at = cluster.node(1).coordinator().clone();
    grow(&mut cluster, &at, 3).await;
    at.propose(put("k", "v"), deadline()).await.unwrap();
    cluster.stop(MemberId(3)).await.unwrap();
    std::fs::remove_dir_all(cluster.config(3).node.data_dir).unwrap();
    let wiped = Node::start_on(cluster.config(3), Listeners::local().await.unwrap()).await;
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

#[tokio::test(flavor = "multi_thread")]
async fn membership_changes_succeed_during_leader_changes() {
    let mut cluster = start_cluster(3).await;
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
            cluster.stop(MemberId(id)).await.unwrap();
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
