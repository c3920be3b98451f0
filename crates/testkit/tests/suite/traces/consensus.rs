//! Traces of elections, writes, reads and watches.

use quorate_client::{Start, WatchEvent, WatchOptions};
use quorate_testkit::internal::{DEADLINE, simulated};
use tokio::time::{Instant, sleep};

use super::{SECOND, Stage, check};

#[tokio::test(crate = "simulated")]
async fn election() {
    let mut stage = Stage::new().await;
    stage.cluster.network().partition(&[stage.leader], &stage.followers);
    stage.cluster.crash(stage.leader);
    let recording = stage.cluster.record();
    recording.note(stage.leader, "loses its power");
    stage.cluster.leader(DEADLINE).await.unwrap();
    check("election", &recording.finish(&stage.names(), &["pre-vote", "vote", "role"]));
}

#[tokio::test(crate = "simulated")]
async fn step_down() {
    let stage = Stage::new().await;
    let client = stage.cluster.client_through(stage.leader);
    let recording = stage.cluster.record();
    recording.note(stage.leader, "is cut off from B and C");
    stage.cluster.network().partition(&[stage.leader], &stage.followers);
    let refused = client.get("key").timeout(SECOND * 2).await.unwrap_err();
    recording.note(stage.program.id(), format!("reads through A: {:?}", refused.reason().unwrap()));
    recording.note(stage.leader, "is connected again");
    stage.cluster.network().heal();
    sleep(3 * SECOND).await;
    check("step_down", &recording.finish(&stage.names(), &["role"]));
}

#[tokio::test(crate = "simulated")]
async fn leadership_transfer() {
    let stage = Stage::new().await;
    let (leader, recording) = (stage.cluster.coordinator(stage.leader), stage.cluster.record());
    recording.note(stage.leader, "is asked to transfer leadership to B");
    let target = Some(stage.followers[0]);
    leader.unwrap().transfer_leader(target, Instant::now() + DEADLINE).await.unwrap();
    let topics = ["transfer-leader", "pre-vote", "vote", "role"];
    check("leadership_transfer", &recording.finish(&stage.names(), &topics));
}

#[tokio::test(crate = "simulated")]
async fn false_alarm() {
    let stage = Stage::new().await;
    let recording = stage.cluster.record();
    recording.note(stage.followers[0], "suspects that A has failed");
    stage.cluster.doubt_leader(stage.followers[0]).unwrap();
    sleep(SECOND).await;
    check("false_alarm", &recording.finish(&stage.names(), &["pre-vote", "vote", "role"]));
}

#[tokio::test(crate = "simulated")]
async fn forwarded_write() {
    let stage = Stage::new().await;
    let client = stage.client(stage.followers[0]).await;
    let recording = stage.cluster.record();
    client.put("key", "value").await.unwrap();
    let topics = ["Put", "propose", "append", "apply"];
    check("forwarded_write", &recording.finish(&stage.names(), &topics));
}

#[tokio::test(crate = "simulated")]
async fn confirmed_read() {
    let stage = Stage::new().await;
    let client = stage.client(stage.followers[0]).await;
    let recording = stage.cluster.record();
    client.get("first").await.unwrap();
    let topics = ["Range", "read-index", "heartbeat", "append"];
    check("confirmed_read", &recording.finish(&stage.names(), &topics));
}

#[tokio::test(crate = "simulated")]
async fn lost_response() {
    let stage = Stage::new().await;
    let client = stage.client(stage.leader).await;
    let recording = stage.cluster.record();
    recording.note(stage.program.id(), "receives nothing from A");
    stage.cluster.network().cut_one_way(stage.leader, stage.program.id());
    client.put("key", "value").await.unwrap();
    check("lost_response", &recording.finish(&stage.names(), &["Put", "Range", "apply"]));
}

#[tokio::test(crate = "simulated")]
async fn resumed_watch() {
    let mut stage = Stage::new().await;
    let (client, writer) = (stage.client(stage.followers[0]).await, stage.cluster.client());
    let start = Start::From(writer.put("key", "1").await.unwrap().revision());
    let mut watch = client.watch(WatchOptions { start, ..WatchOptions::default() });
    let (recording, program) = (stage.cluster.record(), stage.program.id());
    let mut next = async || loop {
        if let WatchEvent::Changes { revision, .. } = watch.next().await.unwrap() {
            break recording.note(program, format!("receives revision {revision}"));
        }
    };
    next().await;
    recording.note(stage.followers[0], "loses its power");
    stage.cluster.crash(stage.followers[0]);
    writer.put("key", "2").await.unwrap();
    next().await;
    check("resumed_watch", &recording.finish(&stage.names(), &["Watch", "apply"]));
}
