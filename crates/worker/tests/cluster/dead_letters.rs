//! A bad message fails alone, and what fails is kept, unless its network has chosen to drop it.

use std::sync::{Arc, atomic::Ordering};

use quorate_client::entries;
use quorate_testkit::internal::until;
use quorate_worker::{Components, Failure, Message, Output, Process, Record, Source};

use crate::rig::{Controls, Rig};

/// What `network failed --retry` does.
async fn retry(rig: &Rig) {
    retry_to(rig, "sink").await;
}

async fn retry_to(rig: &Rig, process: &str) {
    let caller = rig.caller(process).await;
    for letter in rig.letters().await {
        let result = letter.resend(&caller).await.finished().await;
        assert_eq!(result.is_err(), rig.controls.refuses.load(Ordering::SeqCst));
        letter.delete(&rig.cluster.client).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_queue_that_was_told_to_drop_counts_its_overflow_and_survives_a_retry_in_order() {
    let rig = Rig::start().await;
    rig.controls.refuses.store(true, Ordering::SeqCst);
    rig.feed(0..50);
    rig.apply("dead_letter_overflow = 'drop'", &["log", "sink"]).await;
    rig.reaches("position/", 50).await;
    rig.alerts("dead_letters_growing/net/sink", "not today").await;
    retry(&rig).await;
    let kept: Vec<_> = rig.letters().await.into_iter().map(|it| it.message.data).collect();
    assert_eq!(kept, (0..20).map(|it| it.to_string()).collect::<Vec<_>>());
    assert_eq!(rig.sum("overflow/").await, 30);
    rig.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn by_default_a_full_queue_waits_loses_nothing_and_can_be_retried() {
    let rig = Rig::start().await;
    rig.controls.refuses.store(true, Ordering::SeqCst);
    rig.feed(0..50);
    rig.apply("", &["log", "sink"]).await;
    rig.alerts("process_stuck/net/sink", "dead-letter queue is full").await;
    assert!(rig.sum("position/").await <= 20);
    retry(&rig).await;
    assert_eq!(rig.letters().await.len(), 20);
    rig.controls.refuses.store(false, Ordering::SeqCst);
    until("everything is delivered", async || {
        retry(&rig).await;
        rig.distinct_ids() == 50
    })
    .await;
    assert_eq!(rig.sum("overflow/").await, 0);
    until("the alert clears", async || rig.alert("process_stuck/net/sink").await.is_none()).await;
    rig.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_largest_message_is_kept_whole() {
    let rig = Rig::start().await;
    // So that the dead letter must be split over many entries.
    rig.set("value_bytes_max", "100000").await;
    rig.controls.refuses.store(true, Ordering::SeqCst);
    rig.apply("", &["sink"]).await;
    let data: Vec<u8> = (0..=250).cycle().take((1 << 20) - 1).collect();
    let caller = rig.caller("sink").await;
    caller.send("k", data.clone()).await.unwrap().finished().await.unwrap_err();
    rig.controls.refuses.store(false, Ordering::SeqCst);
    retry(&rig).await;
    let delivered = rig.controls.delivered.lock().remove(0);
    assert!(delivered.key == "k" && delivered.data == data);
    assert_eq!(rig.cluster.client.count(entries("networks/net/failed")).await.unwrap().value, 0);
    rig.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn bad_messages_fail_alone() {
    let rig = Rig::start().await;
    // So that a message key of 300 bytes is too long for the store.
    rig.set("key_bytes_max", "200").await;
    for line in ["hang".into(), "panic".into(), "x".repeat(17 << 20)] {
        rig.controls.input.lock().push_back(line);
        rig.feed(0..5);
    }
    rig.apply("", &["log", "hang timeout_ms = 50", "batch", "count"]).await;
    rig.reaches("position/", 18).await;
    let (caller, mut sent) = (rig.caller("count").await, Vec::new());
    for length in [1, 1, 1, 300, 1, 5_000, 1] {
        sent.push((length, caller.send("k".repeat(length), "").await.unwrap()));
    }
    for (length, sending) in sent {
        assert_eq!(sending.finished().await.is_ok(), length == 1);
    }
    let source = rig.caller("log").await;
    source.send("", "").await.unwrap().finished().await.unwrap_err();
    assert_eq!(rig.sum("state/").await, 20);
    let letters = rig.letters().await;
    for (why, count) in [
        ("timeout_ms", 1),
        ("panicked", 1),
        ("message_bytes_max", 1),
        ("key_bytes_max", 2),
        ("is a source", 1),
    ] {
        assert_eq!(
            letters.iter().filter(|it| it.message.why.contains(why)).count(),
            count,
            "{why}"
        );
    }
    rig.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn messages_on_a_removed_connection_are_kept() {
    let rig = Rig::start().await;
    rig.set_down(true);
    rig.feed(0..5);
    rig.apply("", &["log", "count", "sink"]).await;
    rig.reaches("state/", 5).await;
    // This refusal shows that earlier outputs have left.
    let caller = rig.caller("count").await;
    caller.send("k".repeat(5_000), "").await.unwrap().finished().await.unwrap_err();
    rig.apply_undrained(&["log", "count"]).await;
    rig.reaches("position/", 5).await;
    assert_eq!(rig.letters().await.iter().filter(|it| it.process == "sink").count(), 5);
    rig.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn in_flight_messages_of_a_renamed_source_are_kept_and_a_retry_counts_them_once() {
    let rig = Rig::start().await;
    rig.set_down(true);
    rig.feed(0..30);
    rig.apply("", &["posts1", "count", "sink"]).await;
    rig.reaches("state/", 30).await;
    rig.apply_undrained(&["posts2", "count", "sink"]).await;
    until("they are dead letters", async || rig.letters().await.len() == 30).await;
    rig.set_down(false);
    until("the first copies are through", async || rig.distinct_ids() == 30).await;
    rig.controls.refuses.store(true, Ordering::SeqCst);
    retry_to(&rig, "count").await;
    let letters = rig.letters().await;
    assert!(letters.iter().all(|it| it.process == "sink"), "they moved to where they failed last");
    assert_eq!((letters.len(), rig.sum("state/").await), (30, 30));
    rig.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_dead_letter_is_not_also_handled_when_it_is_redelivered() {
    redeliver_dead_letters(Rig::start().await).await;
    let begun_by_old_release = Rig::start().await;
    begun_by_old_release.cluster.client.put("networks/net/position/log", "0 0").await.unwrap();
    redeliver_dead_letters(begun_by_old_release).await;
}

async fn redeliver_dead_letters(mut rig: Rig) {
    rig.controls.refuses.store(true, Ordering::SeqCst);
    // The first message holds the offset back.
    rig.controls.input.lock().push_back("hang".into());
    rig.apply("", &["log", "hang parallelism = 2", "sink"]).await;
    rig.feed(0..5);
    until("they have failed", async || rig.letters().await.len() == 5).await;
    rig.cluster.stop("w1").await;
    rig.controls.refuses.store(false, Ordering::SeqCst);
    rig.controls.input.lock()[0] = "cured".into();
    rig.worker("w2");
    rig.reaches("position/", 6).await;
    retry(&rig).await;
    assert_eq!(rig.controls.delivered.lock().len(), 6);
    rig.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn an_output_on_a_port_without_a_connection_fails_its_message() {
    let rig = Rig::start().await;
    rig.feed(0..3);
    rig.apply("", &["log", "typo", "sink"]).await;
    rig.reaches("position/", 3).await;
    let letters = rig.letters().await;
    assert_eq!(letters.len(), 3);
    assert!(
        letters.iter().all(|it| it.process == "typo" && it.message.why.contains("port \"uot\""))
    );
    rig.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_graceful_stop_keeps_the_only_copy_of_a_message_that_waits_for_a_full_queue() {
    let mut rig = Rig::without_workers().await;
    rig.cluster.limits.failed_messages_max = 0;
    let controls = rig.controls.clone();
    let open = move |_: Option<&[u8]>| Ok(Misdirected(controls.clone()));
    rig.cluster.worker("w1", Components::default().source("posts", open).process("sink", || Idle));
    rig.feed(0..1);
    rig.apply("", &["posts", "sink"]).await;
    until("it is taken", async || rig.controls.input.lock().is_empty()).await;
    rig.cluster.stop("w1").await;

    rig.cluster.limits.failed_messages_max = 1;
    rig.worker("w2");
    until("it is listed as failed", async || rig.letters().await.len() == 1).await;
    rig.cluster.end().await;
}

/// A source without offsets that sends on a port without a connection.
struct Misdirected(Arc<Controls>);

impl Source for Misdirected {
    async fn next(&mut self) -> Result<Option<Record>, Failure> {
        Ok(self.0.input.lock().pop_front().map(|line| Record::new(line).port("uot")))
    }
}

struct Idle;

impl Process for Idle {
    async fn handle(&mut self, _: &Message, _: &mut Output) -> Result<(), Failure> {
        Ok(())
    }
}
