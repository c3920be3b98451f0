//! Floods of writes beside a quiet caller, in simulated time.
//!
//! Simulated work takes no time, so delays are counted in commands: how many of the flood are applied
//! between the moment a quiet command is submitted and its own revision.

use quorate_control::coordinator::Coordinator;
use quorate_core::{Command, KeyRange, Kind, Precondition, Revision, Test};
use quorate_replica::outcome::{Committed, Unanswered};
use quorate_testkit::{SimCluster, put};
use tokio::{
    task::{JoinHandle, yield_now},
    time::Instant,
};

use crate::cluster::{SECOND, started};

type Answer = Result<Committed, Unanswered>;

fn propose(coordinator: &Coordinator, command: Command) -> JoinHandle<Answer> {
    let coordinator = coordinator.clone();
    tokio::spawn(async move { coordinator.propose(command, Instant::now() + 30 * SECOND).await })
}

/// The leader and the two followers.
async fn members(cluster: &SimCluster) -> [Coordinator; 3] {
    let leader = cluster.leader(10 * SECOND).await.unwrap();
    let mut ids: Vec<_> = cluster.members().collect();
    ids.sort_by_key(|id| *id != leader);
    [0, 1, 2].map(|at| cluster.coordinator(ids[at]).unwrap().clone())
}

/// The revisions of the commands that were applied. All others must have been shed.
async fn applied(flood: Vec<JoinHandle<Answer>>) -> Vec<Revision> {
    let mut revisions = Vec::new();
    for answer in flood {
        match answer.await.unwrap() {
            Ok(committed) => revisions.push(committed.outcome.revision),
            Err(error) => assert!(matches!(error, Unanswered::Overloaded { .. }), "{error}"),
        }
    }
    revisions
}

/// A small transaction that tests every entry under `jobs/`.
fn scan(number: usize) -> Command {
    let Command::Transaction(mut transaction) = put("scanned", number.to_string()) else {
        unreachable!("a put is a transaction")
    };
    let target = KeyRange::Prefix(Kind::Entry, "jobs/".into());
    transaction.preconditions.push(Precondition { target, test: Test::Value("done".into()) });
    Command::Transaction(transaction)
}

#[tokio::test(start_paused = true)]
async fn sessions_and_small_writes_overtake_expensive_transactions() {
    let cluster = started(1).await;
    let [leader, follower, _] = members(&cluster).await;
    let jobs = (0..2_500).map(|number| propose(&leader, put(format!("jobs/{number}"), "done")));
    assert_eq!(applied(jobs.collect()).await.len(), 2_500, "ordinary load is not shed");
    for (noisy, quiet) in [(&leader, &leader), (&leader, &follower), (&follower, &follower)] {
        let before = cluster.converge(10 * SECOND).await.unwrap().revision;
        let flood: Vec<_> = (0..100).map(|number| propose(noisy, scan(number))).collect();
        yield_now().await;
        let open = Command::OpenSession { ttl_ms: 3_600_000, label: "quiet".into() };
        let quiet = applied(vec![propose(quiet, open), propose(quiet, put("quiet", "v"))]).await;
        let flood = applied(flood).await;
        assert!((60..70).contains(&flood.len()), "{} were admitted", flood.len());
        assert_eq!(quiet.len(), 2);
        let ahead = flood.iter().filter(|revision| quiet.iter().any(|it| *revision < it)).count();
        assert!(ahead <= 3, "{ahead} were ahead");
        let after = cluster.converge(10 * SECOND).await.unwrap().revision;
        assert_eq!(after.get() - before.get(), flood.len() as u64 + 2, "nothing shed was applied");
    }
    cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_flood_of_large_values_sheds_and_delays_only_its_own_caller() {
    let cluster = started(2).await;
    let [leader, follower, other] = members(&cluster).await;
    let large = put("large", vec![7; 500_000]);
    for (noisy, quiet) in [(&leader, &follower), (&follower, &other)] {
        // Opens its connection to the leader.
        propose(quiet, put("small", "v")).await.unwrap().unwrap();
        let flood: Vec<_> = (0..150).map(|_| propose(noisy, large.clone())).collect();
        yield_now().await;
        let quiet = propose(quiet, large.clone()).await.unwrap().unwrap().outcome.revision;
        // Callers that have gone are not proposed, and leave nothing behind.
        flood.iter().take(120).skip(20).for_each(JoinHandle::abort);
        let kept = flood.into_iter().enumerate().filter(|(at, _)| !(20..120).contains(at));
        let flood = applied(kept.map(|(_, answer)| answer).collect()).await;
        assert!((21..50).contains(&flood.len()), "{} were admitted", flood.len());
        let ahead = flood.iter().filter(|revision| **revision < quiet).count();
        assert!(ahead <= 9, "{ahead} were ahead");
        assert_eq!(noisy.status().proposals_waiting, 0);
    }
    cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn what_waits_behind_a_full_window_goes_to_the_next_leader() {
    let mut cluster = started(3).await;
    let [leader, follower, _] = members(&cluster).await;
    let large = put("large", vec![7; 400_000]);
    propose(&follower, large.clone()).await.unwrap().unwrap();
    let flood: Vec<_> = (0..12).map(|_| propose(&follower, large.clone())).collect();
    yield_now().await;
    cluster.crash(leader.member_id());
    let answers = futures::future::join_all(flood).await;
    let failed = answers.iter().filter(|answer| !matches!(answer, Ok(Ok(_)))).count();
    assert!(failed <= 3, "only what was in flight is in doubt: {answers:?}");
    cluster.shutdown().await;
}
