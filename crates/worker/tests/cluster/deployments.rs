//! A changed definition waits for the messages in flight, also for those that a lost worker has left.

use std::{sync::atomic::Ordering, time::Duration};

use futures::future::join_all;
use quorate_client::{
    entries,
    internal::{Waited, await_pause, deployment_status, submit_once},
};
use quorate_testkit::internal::{soon, until};
use quorate_worker::{Caller, CallerOptions, RequestError, Sending};
use tokio::{runtime::Runtime, task::block_in_place};

use crate::{LOOPBACK, name, rig::Rig};

const BEFORE: [&str; 3] = ["log", "count", "sink"];
const AFTER: [&str; 4] = ["log", "pass", "count", "sink"];

/// 300 messages are counted, and wait for the sink.
async fn with_backlog(stages: &[&str]) -> Rig {
    let rig = Rig::start().await;
    rig.set_down(true);
    rig.feed(0..300);
    rig.apply("", stages).await;
    rig.reaches("state/", 300).await;
    rig
}

async fn waits_for(rig: &Rig, text: &str) {
    let status =
        async || deployment_status(&rig.cluster.client, &name("net")).await.unwrap().unwrap();
    until(text, async || status().await.waits_for.contains(text)).await;
}

async fn processes(rig: &Rig) -> usize {
    rig.cluster.client.get_definition(&name("net")).await.unwrap().value.spec.processes.len()
}

/// Lets the sink work, and checks that 400 messages arrive once each.
async fn ends_exactly(rig: Rig, process_count: usize) {
    rig.set_down(false);
    rig.deployed().await;
    rig.feed(300..400);
    rig.reaches("position/", 400).await;
    let found = (rig.sum("state/").await, rig.distinct_ids(), rig.letters().await.len());
    assert_eq!((found, processes(&rig).await), ((400, 400, 0), process_count));
    rig.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_step_is_inserted_under_a_backlog_by_a_caller_with_a_short_deadline() {
    let rig = with_backlog(&BEFORE).await;
    let call = rig.cluster.client.apply_network(&name("net"), Rig::definition("", &AFTER).spec);
    call.timeout(Duration::from_secs(5)).await.unwrap();
    waits_for(&rig, "finish 300 messages in flight (process sink: ").await;
    rig.alerts("deployment_stalled/net", "the database is down").await;
    assert_eq!(processes(&rig).await, 3);
    ends_exactly(rig, 4).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn in_flight_messages_of_a_stopped_or_killed_worker_finish_under_the_old_definition() {
    for (source, is_killed) in [("log", false), ("log", true), ("posts", false)] {
        let mut rig = with_backlog(&[source, "count", "sink"]).await;
        if is_killed {
            rig.cluster.kill("w1").await
        } else {
            rig.cluster.stop("w1").await
        }
        rig.submit(&[source, "pass", "count", "sink"]).await;
        waits_for(&rig, "left unfinished: start a worker").await;
        rig.worker("w2");
        ends_exactly(rig, 4).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn deduplication_records_show_what_a_worker_of_0_2_left() {
    let mut rig = with_backlog(&BEFORE).await;
    rig.cluster.kill("w1").await;
    rig.cluster.client.delete("networks/net/sent/log").await.unwrap();
    rig.submit(&AFTER).await;
    waits_for(&rig, "process log left unfinished").await;
    rig.worker("w2");
    ends_exactly(rig, 4).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_caller_redelivers_under_the_old_definition_after_a_kill() {
    let mut rig = Rig::start().await;
    rig.set_down(true);
    rig.apply("", &["pass1", "count", "sink"]).await;
    let (caller, mut sent) = (rig.caller("pass1").await, Vec::new());
    for number in 0..50 {
        sent.push(caller.send("k", number.to_string()).await.unwrap());
    }
    rig.reaches("state/", 50).await;
    rig.cluster.kill("w1").await;
    rig.submit(&["pass1", "pass2", "count", "sink"]).await;
    waits_for(&rig, "process pass1 left unfinished").await;
    rig.worker("w2");
    rig.set_down(false);
    for one in sent {
        one.finished().await.unwrap();
    }
    rig.deployed().await;
    assert_eq!((rig.sum("state/").await, rig.distinct_ids()), (50, 50));
    rig.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_caller_that_a_deployment_gave_up_on_gets_outcome_unknown_for_its_resend() {
    let mut rig = Rig::start().await;
    rig.set_down(true);
    rig.apply("", &["pass1", "count", "sink"]).await;
    let caller = rig.caller("pass1").await;
    let counted = caller.send("k", "0").await.unwrap();
    rig.reaches("state/", 1).await;
    rig.cluster.kill("w1").await;
    rig.submit(&["pass1", "pass2", "count", "sink"]).await;
    waits_for(&rig, "process pass1 left unfinished").await;

    // No saved state knows this one, so only its first process can refuse it.
    let uncounted = caller.send("k", "1").await.unwrap();
    let silent = std::net::TcpListener::bind(LOOPBACK).unwrap();
    rig.cluster.address = Some(silent.local_addr().unwrap().to_string());
    rig.worker("w2");
    rig.deployed().await;
    assert_eq!((processes(&rig).await, rig.sum("state/").await), (4, 1));

    rig.cluster.stop("w2").await;
    rig.cluster.address = None;
    rig.set_down(false);
    rig.worker("w3");
    for sent in [counted, uncounted] {
        assert_eq!(soon("the refusal", sent.finished()).await, Err(RequestError::OutcomeUnknown));
    }
    until("the absence ends", async || {
        let absences = rig.cluster.client.range(entries("networks/net/deploy/absent/"));
        let found = absences.all().await.unwrap().value;
        matches!(&found[0].1.value, quorate_core::Record::Entry(entry) if entry.value.is_empty())
    })
    .await;
    caller.send("k", "2").await.unwrap().finished().await.unwrap();
    assert_eq!((rig.sum("state/").await, rig.distinct_ids(), rig.letters().await.len()), (2, 1, 0));
    rig.cluster.end().await;
}

/// A caller whose tasks run only inside `block_on`.
struct Frozen {
    runtime: Runtime,
    caller: Caller,
    sent: Vec<Sending>,
}

impl Frozen {
    /// The caller's 50 messages are counted, and wait for the sink.
    async fn with_backlog(stages: &[&str]) -> (Rig, Self) {
        let mut rig = Rig::without_workers().await;
        // All of them may fail, and a full queue would hold up the drain.
        rig.cluster.limits.failed_messages_max = 100;
        rig.worker("w1");
        rig.set_down(true);
        rig.apply("", stages).await;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let send = async {
            let client = rig.cluster.client_with(rig.cluster.pki.certificate("admin"));
            let (network, process) = (name("net"), name("pass1"));
            let caller =
                Caller::new(&client, &network, &process, CallerOptions::default()).await.unwrap();
            let mut sent = Vec::new();
            for number in 0..50 {
                sent.push(caller.send("k", number.to_string()).await.unwrap());
            }
            let counters = stages.iter().filter(|stage| stage.starts_with("count")).count();
            rig.reaches("state/", 50 * counters as u64).await;
            (caller, sent)
        };
        let (caller, sent) = block_in_place(|| runtime.block_on(send));
        (rig, Self { runtime, caller, sent })
    }

    /// Lets the caller run, and send one more message. Returns how many of its messages failed.
    fn thaw(self) -> usize {
        let Self { runtime, caller, mut sent } = self;
        let finish = async move {
            sent.push(caller.send("k", "new").await.unwrap());
            let results = join_all(sent.into_iter().map(Sending::finished)).await;
            results.iter().filter(|result| result.is_err()).count()
        };
        block_in_place(move || runtime.block_on(soon("the results", finish)))
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_change_waits_for_the_frozen_caller_of_a_killed_worker() {
    let (mut rig, frozen) = Frozen::with_backlog(&["pass1", "count", "sink"]).await;
    rig.cluster.kill("w1").await;
    rig.submit(&["pass1", "pass2", "count", "sink"]).await;
    waits_for(&rig, "current definition (caller ").await;
    rig.set_down(false);
    rig.worker("w2");
    waits_for(&rig, "to reconnect to worker w2").await;
    waits_for(&rig, " at 127.0.0.1:").await;

    assert_eq!(frozen.thaw(), 0);
    rig.deployed().await;
    assert_eq!((rig.sum("state/").await, rig.distinct_ids()), (51, 51));
    rig.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_frozen_caller_gets_the_results_that_it_missed_before_a_change() {
    for refuses in [false, true] {
        let (mut rig, frozen) = Frozen::with_backlog(&["pass1", "count", "sink"]).await;
        // The worker closes the silent link after 4 s.
        tokio::time::sleep(Duration::from_secs(5)).await;
        rig.controls.refuses.store(refuses, Ordering::SeqCst);
        rig.set_down(false);
        rig.apply("", &["pass1", "pass2", "count", "sink"]).await;
        rig.controls.refuses.store(false, Ordering::SeqCst);
        rig.cluster.stop("w1").await;
        rig.worker("w2");

        let failed = if refuses { 50 } else { 0 };
        assert_eq!(frozen.thaw(), failed);
        let delivered = rig.controls.delivered.lock().len();
        assert_eq!((rig.sum("state/").await, delivered), (51, 51 - failed));
        rig.cluster.end().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn saved_state_refuses_a_late_caller_that_has_no_absence() {
    let (mut rig, frozen) = Frozen::with_backlog(&["pass1", "count", "sink"]).await;
    rig.cluster.kill("w1").await;
    // What a next owner of release 0.6 does after 30 s.
    rig.cluster.client.delete(entries("networks/net/deploy/callers/")).await.unwrap();
    rig.set_down(false);
    rig.worker("w2");
    rig.apply("", &["pass1", "pass2", "count", "sink"]).await;
    // Neither another caller nor a restart hides the change.
    rig.caller("pass1").await.send("k", "other").await.unwrap().finished().await.unwrap();
    rig.cluster.stop("w2").await;
    rig.worker("w3");

    assert_eq!(frozen.thaw(), 50);
    assert_eq!(
        (rig.sum("state/").await, rig.distinct_ids(), rig.letters().await.len()),
        (52, 2, 0)
    );
    rig.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_caller_that_has_left_or_whose_worker_has_stopped_leaves_no_record() {
    let mut rig = Rig::start().await;
    rig.apply("", &["pass1", "sink"]).await;
    let records = async |rig: &Rig| {
        rig.cluster.client.count(entries("networks/net/deploy/callers/")).await.unwrap().value
    };
    let callers = [rig.caller("pass1").await, rig.caller("pass1").await];
    for caller in &callers {
        caller.send("k", "0").await.unwrap().finished().await.unwrap();
    }
    assert_eq!(records(&rig).await, 2);

    let [leaving, _staying] = callers;
    drop(leaving);
    until("one record is left", async || records(&rig).await == 1).await;
    rig.cluster.stop("w1").await;
    assert_eq!(records(&rig).await, 0);
    rig.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_pause_waits_for_what_a_caller_redelivers_after_a_kill() {
    let mut rig = Rig::start().await;
    rig.set_down(true);
    rig.apply("", &["pass1", "count", "sink"]).await;
    let (caller, mut sent) = (rig.caller("pass1").await, Vec::new());
    for number in 0..50 {
        sent.push(caller.send("k", number.to_string()).await.unwrap());
    }
    rig.reaches("state/", 50).await;
    rig.cluster.client.put("networks/net/suspend/pause", "").await.unwrap();
    waits_for(&rig, "messages in flight").await;
    rig.cluster.kill("w1").await;
    rig.worker("w2");
    rig.set_down(false);
    let paused = await_pause(&rig.cluster.client, &name("net"), |_| ()).await.unwrap();
    assert!(matches!(paused, Waited::Done));
    assert_eq!(rig.distinct_ids(), 50);
    rig.apply("", &["pass1", "pass2", "count", "sink"]).await;
    rig.cluster.client.delete("networks/net/suspend/pause").await.unwrap();
    for one in sent {
        one.finished().await.unwrap();
    }
    assert_eq!((rig.sum("state/").await, rig.distinct_ids()), (50, 50));
    rig.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_pause_holds_a_caller_while_workers_restart() {
    let mut rig = Rig::start().await;
    rig.apply("", &["pass1", "count", "sink"]).await;
    let caller = rig.caller("pass1").await;
    caller.send("k", "0").await.unwrap().finished().await.unwrap();
    rig.cluster.client.put("networks/net/suspend/pause", "").await.unwrap();
    let drained = async |rig: &Rig| {
        let status = async || deployment_status(&rig.cluster.client, &name("net")).await.unwrap();
        until("it is drained", async || status().await.unwrap().waits_for.is_empty()).await;
    };
    drained(&rig).await;
    let held = tokio::spawn(async move { caller.send("k", "1").await.unwrap().finished().await });
    for pair in ["w1", "w2", "w3", "w4", "w5", "w6"].windows(2) {
        rig.worker(pair[1]);
        rig.cluster.stop(pair[0]).await;
        drained(&rig).await;
    }
    assert_eq!((rig.sum("state/").await, held.is_finished()), (1, false));
    rig.cluster.client.delete("networks/net/suspend/pause").await.unwrap();
    held.await.unwrap().unwrap();
    assert_eq!(rig.sum("state/").await, 2);
    rig.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_former_definition_cancels_a_deployment() {
    let rig = with_backlog(&BEFORE).await;
    rig.submit(&AFTER).await;
    waits_for(&rig, "in flight").await;
    rig.apply("", &BEFORE).await;
    ends_exactly(rig, 3).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn force_removes_a_stuck_sink_without_dead_letters() {
    let rig = with_backlog(&BEFORE).await;
    let call = rig.cluster.client.apply_definition(&name("net"), Rig::definition("", &BEFORE[..2]));
    assert!(!call.force().await.unwrap().value.is_pending);
    rig.reaches("position/", 300).await;
    assert_eq!((rig.sum("state/").await, rig.letters().await.len()), (300, 0));
    rig.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_finished_network_without_workers_changes_at_once() {
    let mut rig = with_backlog(&BEFORE).await;
    rig.set_down(false);
    rig.reaches("position/", 300).await;
    rig.cluster.stop("w1").await;
    let applied =
        submit_once(&rig.cluster.client, &name("net"), &Rig::definition("", &AFTER), false).await;
    assert!(!applied.unwrap().unwrap().value.is_pending);
    rig.worker("w2");
    ends_exactly(rig, 4).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_message_that_saved_nothing_does_not_see_later_state() {
    let mut rig = Rig::start().await;
    rig.set_down(true);
    rig.controls.input.lock().extend(["order", "large", "delivery+"].map(String::from));
    rig.apply("", &["log", "stock", "sink"]).await;
    rig.reaches("state/", 10).await;
    rig.cluster.kill("w1").await;
    rig.set_down(false);
    rig.worker("w2");
    rig.reaches("position/", 3).await;
    let sizes: Vec<_> = rig.controls.delivered.lock().iter().map(|it| it.data.len()).collect();
    assert_eq!((rig.sum("state/").await, sizes), (10, vec!["declined".len(), 2 << 20, 9]));
    rig.cluster.end().await;
}
