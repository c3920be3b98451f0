//! What a stateful process writes to the store: few records.

use std::num::NonZeroU64;

use quorate_client::entries;
use quorate_core::Record;
use quorate_testkit::internal::until;

use crate::rig::Rig;

async fn count(rig: &Rig, area: &str) -> u64 {
    rig.cluster.client.count(entries(format!("networks/net/{area}/"))).await.unwrap().value
}

/// Counts messages that stay unfinished, stops the worker, and overwrites their records.
async fn corrupt(rig: &mut Rig, area: &str) {
    rig.set_down(true);
    rig.feed(0..3);
    rig.apply("", &["log", "count", "sink"]).await;
    rig.reaches("state/", 3).await;
    rig.cluster.stop("w1").await;
    let found = rig.cluster.client.range(entries(format!("networks/net/{area}/"))).await.unwrap();
    assert!(!found.value.records.is_empty());
    for (key, _) in found.value.records {
        rig.cluster.client.put(key, &b"\x01\x01\x01\x01\xfd\0\0\0\0\0\0\0\x10"[..]).await.unwrap();
    }
    rig.set_down(false);
    rig.worker("w2");
    rig.alerts("state_corrupt/net/count", &format!("{area}/count/")).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn handling_goes_on_during_a_commit_and_nothing_leaves_before_it() {
    let rig = Rig::start().await;
    let set_quota = async |bytes| {
        rig.cluster.client.set_quota("networks/net/state/", NonZeroU64::new(bytes)).await.unwrap();
    };
    set_quota(1).await;
    rig.set_down(true);
    rig.apply("", &["log", "count", "sink"]).await;
    rig.feed(0..400);
    until("all are handled", async || rig.counted() == 400).await;
    rig.set_down(false);
    rig.alerts("process_stuck/net/count", "quota").await;
    assert_eq!((rig.distinct_ids(), rig.sum("state/").await), (0, 0));
    set_quota(0).await;
    rig.reaches("position/", 400).await;
    assert_eq!((rig.distinct_ids(), rig.sum("state/").await), (400, 400));
    assert!((1..=2).contains(&count(&rig, "commits").await), "the blocked commit, and the rest");
    rig.feed(400..401);
    rig.reaches("position/", 401).await;
    assert_eq!((count(&rig, "commits").await, count(&rig, "marks").await), (1, 0));
    rig.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_redelivered_forget_does_not_erase_later_state() {
    let mut rig = Rig::start().await;
    rig.set_down(true);
    rig.controls.input.lock().extend(["1", "2", "forget", "3", "4", "5"].map(String::from));
    rig.apply("", &["log", "count", "sink"]).await;
    rig.reaches("state/", 3).await;
    rig.cluster.kill("w1").await;
    rig.set_down(false);
    rig.worker("w2");
    rig.reaches("position/", 6).await;
    assert_eq!((rig.sum("state/").await, rig.distinct_ids(), rig.counted()), (3, 6, 5));
    rig.controls.input.lock().push_back("forget".into());
    rig.reaches("position/", 7).await;
    assert_eq!(count(&rig, "state").await, 0);
    rig.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn commits_fit_lowered_limits_and_a_refused_value_fails_alone() {
    let rig = Rig::start().await;
    // So that a commit needs several transactions, and a state of 5,000 bytes is refused.
    rig.set("transaction_operations_max", "24").await;
    rig.set("value_bytes_max", "2000").await;
    rig.feed(0..300);
    rig.apply("", &["log", "key", "count", "sink"]).await;
    rig.reaches("position/", 300).await;
    let (caller, mut sent) = (rig.caller("count").await, Vec::new());
    // A later message that has read the refused value is handled again.
    for (key, data) in [("a", ""), ("b", ""), ("a", "grow"), ("b", ""), ("a", ""), ("a", "")] {
        sent.push((data, caller.send(key, data).await.unwrap()));
    }
    for (data, sending) in sent {
        assert_eq!(sending.finished().await.is_ok(), data.is_empty());
    }
    assert_eq!((rig.sum("state/count/a").await, rig.sum("state/").await), (3, 305));
    assert!(matches!(&rig.letters().await[..], [it] if it.message.why.contains("value_bytes_max")));
    rig.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_corrupt_record_stops_the_process_until_it_is_deleted() {
    let mut rig = Rig::start().await;
    corrupt(&mut rig, "commits").await;
    assert_eq!((rig.sum("state/").await, rig.counted()), (3, 3));
    rig.cluster.client.delete(entries("networks/net/commits/")).await.unwrap();
    rig.reaches("position/", 3).await;
    rig.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn messages_with_a_stored_mark_are_not_counted_again_even_if_it_is_corrupt() {
    // A first run shows the ids that the source gives its messages.
    let mut rig = Rig::start().await;
    rig.feed(0..3);
    rig.apply("", &["log", "sink"]).await;
    rig.reaches("position/", 3).await;
    rig.cluster.stop("w1").await;
    let first_run = std::mem::take(&mut *rig.controls.delivered.lock());

    // The source goes back to its beginning with the same salt, so it sends the same ids again.
    let client = rig.cluster.client.clone();
    let source = client.get("networks/net/source/log").await.unwrap().value.unwrap();
    let Record::Entry(source) = &source.value else { panic!("not an entry") };
    let salt = str::from_utf8(&source.value).unwrap().split(' ').nth(1).unwrap();
    client.put("networks/net/source/log", format!("0 {salt}")).await.unwrap();
    client.put("networks/net/position/log", "0 0").await.unwrap();

    let marks: [&[u8]; 2] =
        [b"\x01\x02\x03\x01\x03out\x01k\x06stored\x00", b"\x01\x01\x01\x01\xfd"];
    for (message, mark) in first_run.iter().zip(marks) {
        client.put(format!("networks/net/marks/count/{}", message.id), mark).await.unwrap();
    }
    rig.apply_undrained(&["log", "count", "sink"]).await;
    rig.worker("w2");
    rig.reaches("position/", 3).await;

    assert_eq!((rig.sum("state/").await, rig.distinct_ids()), (1, 3));
    assert!(rig.controls.delivered.lock().iter().any(|message| message.data == "stored"));
    rig.alerts("state_corrupt/net/count", "marks/count/").await;
    rig.cluster.end().await;
}
