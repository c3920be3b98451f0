//! Consistency of reads and writes: guarantees 1 to 4.

use quorate_core::{MemberId, Revision};
use quorate_proto::{Reason, WriteOutcome, v1};
use quorate_testkit::{
    SimCluster,
    internal::{simulated, soon},
};
use tokio::{sync::watch, time::Instant};
use tonic::{Code, Status};

use crate::{
    clients::{Clients, assert_error, at_least, entry, local, prefixed},
    common::{assert_failed_in_time, deadline},
};

/// Increments a counter with a compare-and-swap on the value that was read. Returns whether it succeeded.
async fn increment(clients: &Clients, seen: Option<&String>) -> Result<bool, Status> {
    let target = Some(v1::Selector {
        kind: v1::Kind::Entry.into(),
        target: Some(v1::selector::Target::Key("counter".into())),
    });
    let test = match seen {
        None => v1::precondition::Test::Absent(true),
        Some(value) => v1::precondition::Test::Value(value.clone().into()),
    };
    let next = seen.map_or(0, |value| value.parse::<u64>().unwrap()) + 1;
    let put = v1::operation::Operation::Put(v1::PutOperation {
        key: Some(entry("counter")),
        value: next.to_string().into(),
        return_previous: false,
        ..v1::PutOperation::default()
    });
    let request = v1::TransactionRequest {
        preconditions: vec![v1::Precondition { target, test: Some(test) }],
        success: vec![v1::Operation { operation: Some(put) }],
        failure: Vec::new(),
        ..v1::TransactionRequest::default()
    };
    Ok(clients.store.clone().transaction(request).await?.into_inner().succeeded)
}

/// What a writer has seen of its increments.
#[derive(Debug, Default)]
struct Tally {
    acknowledged: u64,
    unknown: u64,
}

/// Increments through one coordinator until the counter is `goal`. Every read sees at least what
/// was acknowledged, by anybody, before it began.
async fn count(clients: Clients, acknowledged: watch::Sender<u64>, goal: u64) -> Tally {
    let mut tally = Tally::default();
    loop {
        let before = *acknowledged.borrow();
        let Ok((seen, _)) = clients.get("counter", None).await else { continue };
        let value = seen.as_ref().map_or(0, |value| value.parse().unwrap());
        assert!(value >= before, "read {value} after {before} was acknowledged");
        if value >= goal {
            return tally;
        }
        match increment(&clients, seen.as_ref()).await {
            Ok(true) => {
                tally.acknowledged += 1;
                acknowledged.send_if_modified(|newest| {
                    let newer = value + 1 > *newest;
                    *newest = (*newest).max(value + 1);
                    newer
                });
            }
            Ok(false) => {}
            Err(status) => {
                let details = quorate_proto::ErrorDetails::from_status(&status).expect("details");
                tally.unknown += u64::from(details.outcome == WriteOutcome::Unknown);
            }
        }
    }
}

/// Guarantee 1.
#[tokio::test(crate = "simulated")]
async fn reads_and_writes_are_linearizable_through_any_coordinator() {
    const GOAL: u64 = 60;
    let cluster = SimCluster::serving(3).await;
    let acknowledged = watch::Sender::new(0);
    let clients = Clients::all(&cluster);
    let writers: Vec<_> = (0..6)
        .map(|n| tokio::spawn(count(clients[n % 3].clone(), acknowledged.clone(), GOAL)))
        .collect();
    // Leadership moves while they count.
    let mut progress = acknowledged.subscribe();
    for (after, target) in [(10, 1), (20, 2), (30, 3), (40, 1)] {
        let reached = progress.wait_for(|newest| *newest >= after);
        soon("writes continue", reached).await.unwrap();
        let target = Some(MemberId(target));
        cluster.node(1).coordinator().transfer_leader(target, deadline()).await.unwrap();
    }
    let mut total = Tally::default();
    for writer in writers {
        let one = writer.await.unwrap();
        total.acknowledged += one.acknowledged;
        total.unknown += one.unknown;
    }
    let (value, _) = clients[0].get("counter", None).await.unwrap();
    let value: u64 = value.unwrap().parse().unwrap();
    // Each acknowledged increment was applied once, and each unknown one at most once.
    let possible = total.acknowledged..=total.acknowledged + total.unknown;
    assert!(value >= GOAL && possible.contains(&value), "{value}, {total:?}");
    cluster.shutdown().await;
}

/// Guarantee 2.
#[tokio::test(crate = "simulated")]
async fn calls_fail_within_two_election_timeouts_without_a_quorum() {
    let mut cluster = SimCluster::serving(3).await;
    let clients = Clients::of(&cluster, 1);
    clients.put("before", "v").await.unwrap();
    cluster.stop(MemberId(2)).await;
    cluster.stop(MemberId(3)).await;

    let began = Instant::now();
    let (read, write) = tokio::join!(clients.get("before", None), clients.put("during", "v"));
    assert_failed_in_time(began);
    let read = assert_error(&read.unwrap_err(), Code::Unavailable, Reason::NoQuorum);
    assert_eq!(read.outcome, WriteOutcome::NotApplied);
    assert_error(&write.unwrap_err(), Code::Unavailable, Reason::NoQuorum);

    let began = Instant::now();
    let write = clients.put("during", "v").await.unwrap_err();
    assert_failed_in_time(began);
    let write = assert_error(&write, Code::Unavailable, Reason::NoQuorum);
    assert_eq!(write.outcome, WriteOutcome::NotApplied, "by now it knows that there is no leader");
    let (value, _) = clients.get("before", local()).await.unwrap();
    assert_eq!(value.as_deref(), Some("v"), "local reads still work");
    cluster.shutdown().await;
}

/// Guarantee 3.
#[tokio::test(crate = "simulated")]
async fn a_read_waits_for_its_minimum_revision_and_a_local_read_reports_its_own() {
    let cluster = SimCluster::serving(3).await;
    let clients = Clients::all(&cluster);
    for number in 0..30 {
        let wrote = clients[number % 3].put("k", &number.to_string()).await.unwrap();
        for reader in &clients {
            let (value, at) = reader.get("k", at_least(wrote)).await.unwrap();
            assert!(at >= wrote);
            assert_eq!(value, Some(number.to_string()));
            let (value, at) = reader.get("k", local()).await.unwrap();
            assert_eq!((value, at >= wrote), (Some(number.to_string()), true));
        }
    }

    let revision = clients[0].revision().await;
    let waiting = {
        let reader = clients[1].clone();
        tokio::spawn(async move { reader.get("k", at_least(revision.next())).await })
    };
    let wrote = clients[2].put("k", "last").await.unwrap();
    let (value, at) = waiting.await.unwrap().unwrap();
    assert_eq!((value.as_deref(), at >= wrote), (Some("last"), true));

    // Without a timeout, so that no timer of the client races with the server's default deadline.
    let request = v1::RangeRequest {
        selector: Some(prefixed("")),
        read: at_least(Revision(wrote.get() + 100)),
        ..v1::RangeRequest::default()
    };
    let early = clients[0].store.clone().range(request).await.unwrap_err();
    assert_error(&early, Code::DeadlineExceeded, Reason::FutureRevision);
    cluster.shutdown().await;
}

/// Guarantee 4.
#[tokio::test(crate = "simulated")]
async fn reads_are_monotonic_across_coordinators() {
    let cluster = SimCluster::serving(3).await;
    let clients = Clients::all(&cluster);
    let writer = {
        let clients = clients[0].clone();
        tokio::spawn(async move {
            for number in 0..80 {
                clients.put("other", &number.to_string()).await.unwrap();
            }
        })
    };
    let mut newest = Revision(0);
    for number in 0..40 {
        let wrote = clients[number % 3].put("own", &number.to_string()).await.unwrap();
        assert!(wrote > newest);
        let (value, at) = clients[(number + 1) % 3].get("own", None).await.unwrap();
        assert_eq!(value, Some(number.to_string()), "it reads its own write");
        assert!(at >= wrote);
        let (_, later) = clients[(number + 2) % 3].get("own", None).await.unwrap();
        assert!(later >= at);
        newest = later;
    }
    writer.await.unwrap();
    cluster.shutdown().await;
}
