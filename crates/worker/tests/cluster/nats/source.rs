//! The source reads each message once and in order, whatever happens to the server and the stream, or says what it missed.

use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

use super::Server;
use crate::rig::Rig;

const FAILING: &str = "source_failing/net/input";
const SKIPPED: &str = "input_skipped/net/input";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_source_waits_for_server_and_stream_and_resumes_after_a_crash() {
    let Some(mut server) = Server::stopped("") else { return };
    let mut rig = Rig::with_file(server.source("")).await;
    rig.apply("", &["input", "count", "sink"]).await;
    rig.alerts(FAILING, &format!("cannot connect to {}", server.url())).await;
    server.start().await;
    rig.reports("stream not found").await;
    server.create("IN", json!({})).await;
    server.feed("in.a", 0..5000).await;
    rig.delivers(1).await;
    server.kill();
    server.start().await;
    server.feed("in.a", 5000..6000).await;
    rig.reaches_offset(6000).await;
    assert_eq!(rig.numbers(), Vec::from_iter(0..6000));
    assert_eq!(rig.sum("state/count/7").await, 600);
    assert_eq!(rig.alert(SKIPPED).await, None);
    rig.cluster.stop("w1").await;
    assert_eq!(server.state("IN").await["consumer_count"], 0);
    rig.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_recreated_stream_is_read_from_its_beginning_with_new_ids() {
    let Some(server) = Server::with_input("").await else { return };
    let mut rig = Rig::with_file(server.source("")).await;
    rig.apply("", &["input", "count", "sink"]).await;
    let recreate = async |numbers| {
        server.api("STREAM.DELETE.IN", Value::Null).await;
        server.create("IN", json!({})).await;
        server.feed("in.a", numbers).await;
    };
    server.feed("in.a", 0..10).await;
    rig.reaches_offset(10).await;
    recreate(10..15).await;
    rig.reaches_offset(5).await;
    rig.alerts(SKIPPED, "recreated").await;

    rig.cluster.stop("w1").await;
    recreate(15..40).await;
    rig.worker("w2");
    rig.reaches_offset(25).await;
    assert_eq!(rig.numbers(), Vec::from_iter(0..40));
    assert_eq!((rig.sum("state/count/").await, rig.distinct_ids()), (40, 40));
    rig.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_replay_keeps_its_ids_when_messages_were_deleted() {
    let Some(server) = Server::with_input("").await else { return };
    let mut rig = Rig::with_file(server.source("")).await;
    rig.set_down(true);
    rig.apply("", &["input", "count", "sink"]).await;
    server.feed("in.a", 0..100).await;
    rig.reaches("state/count/", 100).await;
    rig.cluster.kill("w1").await;
    for sequence in [3, 50, 51] {
        server.api("STREAM.MSG.DELETE.IN", json!({ "seq": sequence })).await;
    }
    server.feed("in.a", 100..110).await;
    rig.worker("w2");
    rig.reports("messages 50 to 51 expired or were deleted").await;
    rig.set_down(false);
    rig.reaches_offset(110).await;
    assert_eq!((rig.sum("state/count/").await, rig.distinct_ids()), (110, 107));

    rig.cluster.stop("w2").await;
    server.feed("in.a", 110..120).await;
    server.api("STREAM.PURGE.IN", Value::Null).await;
    rig.worker("w3");
    rig.reports("messages 111 to 120 expired").await;
    rig.reaches_offset(120).await;
    rig.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn with_a_filter_only_unread_messages_count_as_skipped() {
    let Some(server) = Server::with_input("").await else { return };
    let mut rig = Rig::with_file(server.source("source.subject = 'in.a'")).await;
    rig.apply("", &["input", "sink"]).await;
    for (subject, numbers) in [("in.b", 90..95), ("in.a", 0..5), ("in.b", 90..100)] {
        server.feed(subject, numbers).await;
    }
    rig.reaches_offset(20).await;
    rig.cluster.stop("w1").await;
    server.api("STREAM.PURGE.IN", Value::Null).await;
    for (subject, numbers) in [("in.b", 90..92), ("in.a", 5..6), ("in.b", 90..92)] {
        server.feed(subject, numbers).await;
    }
    rig.worker("w2");
    rig.reaches_offset(25).await;
    assert_eq!((rig.numbers(), rig.alert(SKIPPED).await), (Vec::from_iter(0..6), None));

    rig.cluster.stop("w2").await;
    server.feed("in.a", 6..9).await;
    server.api("STREAM.PURGE.IN", json!({ "keep": 1 })).await;
    rig.worker("w3");
    rig.alerts(SKIPPED, "26 to 27 expired or were deleted before they were read; some may").await;
    rig.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn backpressure_reaches_the_server_and_may_outlast_the_consumer() {
    let Some(server) = Server::with_input("").await else { return };
    let rig = Rig::with_file(server.source("")).await;
    server.feed("in.a", 0..10_000).await;
    rig.set_down(true);
    // A small in-flight limit, so that most of the stream stays unread.
    rig.apply("[connection]\nmessages_in_flight_max = 100", &["input", "count", "sink"]).await;
    rig.reaches("state/count/", 1).await;
    let consumer = server.api("CONSUMER.LIST.IN", Value::Null).await["consumers"][0].take();
    assert!(consumer["num_pending"].as_u64() > Some(5000), "{consumer}");
    let name = consumer["name"].as_str().unwrap();
    server.api(&format!("CONSUMER.DELETE.IN.{name}"), Value::Null).await;
    rig.set_down(false);
    rig.reaches_offset(10_000).await;
    assert_eq!(rig.numbers(), Vec::from_iter(0..10_000));
    assert_eq!(rig.alert(FAILING).await, None);
    rig.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn unusable_messages_hold_up_no_others() {
    let Some(server) = Server::with_input("max_payload: 16MB").await else { return };
    let mut rig = Rig::without_workers().await;
    rig.file = server.source("key_field = 'user.id'");
    // So that a small message is already too large.
    rig.cluster.limits.message_bytes_max = 1000;
    rig.worker("w1");
    let good = r#"{"user":{"id":"ann"}}"#;
    let payloads = [good, "plain", r#"{"user":{}}"#, &"x".repeat(9 << 20), good];
    server.publish("in.a", payloads.map(|data| ("unused".into(), data.into()))).await;

    // A header that is not UTF-8, which the client library can neither send nor receive.
    let mut raw = TcpStream::connect(server.port.address()).await.unwrap();
    let head = format!("CONNECT {{\"headers\":true}}\r\nHPUB in.a 18 {}\r\n", 18 + good.len());
    let parts = [head.as_bytes(), b"NATS/1.0\r\nA: \xff\r\n\r\n", good.as_bytes(), b"\r\n"];
    raw.read_u8().await.unwrap();
    raw.write_all(&parts.concat()).await.unwrap();
    server.holds("IN", 6).await;
    server.publish("in.a", [(String::new(), good.into())]).await;

    rig.apply("", &["input", "count"]).await;
    rig.reaches_offset(7).await;
    assert_eq!((rig.sum("state/count/ann").await, rig.sum("state/count/").await), (4, 4));
    let letters = rig.letters().await;
    let expected = [("not JSON", false), ("no such field", false), ("message_bytes_max", true)];
    assert_eq!(letters.len(), expected.len());
    for (letter, (why, is_excerpt)) in letters.iter().zip(expected) {
        assert!(letter.message.why.contains(why) && letter.is_excerpt == is_excerpt, "{letter:?}");
    }
    rig.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_stream_that_deletes_what_is_read_is_left_alone() {
    let Some(mut server) = Server::stopped("") else { return };
    server.start().await;
    server.create("IN", json!({ "retention": "workqueue" })).await;
    server.feed("in.a", 0..3).await;
    let rig = Rig::with_file(server.source("")).await;
    rig.apply("", &["input", "sink"]).await;
    rig.alerts(FAILING, "retention policy must be `limits`").await;
    assert_eq!(server.state("IN").await["messages"], 3);
    rig.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_start_position_is_fixed_at_the_first_run() {
    for (start, first) in
        [("'new'", 10), ("4", 3), ("'2020-01-01T00:00:00Z'", 0), ("2100-01-01T00:00:00Z", 10)]
    {
        let Some(server) = Server::with_input("").await else { return };
        server.feed("in.a", 0..10).await;
        let mut rig = Rig::with_file(server.source(&format!("source.start = {start}"))).await;
        rig.apply("", &["input", "sink"]).await;
        rig.reaches_offset(10).await;
        rig.cluster.stop("w1").await;
        server.feed("in.a", 10..20).await;
        rig.worker("w2");
        rig.reaches_offset(20).await;
        assert_eq!(
            (rig.numbers(), rig.alert(SKIPPED).await),
            (Vec::from_iter(first..20), None),
            "{start}"
        );
        rig.cluster.end().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn an_envelope_has_subject_and_headers_and_the_lag_counts_what_waits() {
    let Some(server) = Server::with_input("").await else { return };
    let rig = Rig::with_file(server.source("source.envelope = true\nkey_field = 'subject'")).await;
    rig.set_down(true);
    server.publish("in.a", [("k".into(), r#"{"n": 1}"#.into())]).await;
    server.feed("in.b", 1..2_000).await;
    rig.apply("", &["input", "sink"]).await;
    crate::lag::reports(&rig, quorate_worker::internal::Lag::Messages(2_000)).await;
    rig.set_down(false);
    rig.reaches_offset(2_000).await;
    let first = rig.controls.delivered.lock()[0].clone();
    let expected = json!({ "subject": "in.a", "headers": { "Message-Key": "k" }, "sequence": 1, "data": { "n": 1 } });
    assert_eq!(
        (&first.key[..], serde_json::from_slice::<Value>(&first.data).unwrap()),
        (&b"in.a"[..], expected)
    );
    rig.cluster.end().await;
}
