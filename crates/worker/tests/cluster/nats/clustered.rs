//! Three servers of version 2.10, whose path `QUORATE_NATS_2_10` has.

use std::{path::PathBuf, time::Duration};

use quorate_node::config::ReservedPort;
use quorate_testkit::internal::until;
use serde_json::{Value, json};

use super::{Server, in_key_order};
use crate::rig::Rig;

/// The servers, with a stream of three replicas. None: the test is skipped.
async fn cluster(stream: &str, config: &Value) -> Option<(Vec<Server>, [ReservedPort; 3])> {
    let Some(program) =
        std::env::var_os("QUORATE_NATS_2_10").map(PathBuf::from).filter(|it| it.is_file())
    else {
        quorate_skip::dependency("QUORATE_NATS_2_10 names no server (see .ci/install-tools)");
        return None;
    };
    let (ports, mut servers) = ([(); 3].map(|()| ReservedPort::new().unwrap()), Vec::new());
    let routes = ports.each_ref().map(|it| format!("\"nats://{}\"", it.address())).join(", ");
    for (at, port) in ports.iter().enumerate() {
        let listen = port.address();
        let mut server = Server::stopped(&format!(
            "server_name: n{at}\ncluster {{ name: c, listen: \"{listen}\", routes: [{routes}] }}"
        ))?;
        server.program = program.clone();
        server.start().await;
        servers.push(server);
    }
    until("the stream exists", async || {
        let request = servers[0]
            .client()
            .request(format!("$JS.API.STREAM.CREATE.{stream}"), config.to_string().into());
        let Ok(Ok(response)) = tokio::time::timeout(Duration::from_secs(3), request).await else {
            return false;
        };
        serde_json::from_slice::<Value>(&response.payload).unwrap()["error"].is_null()
    })
    .await;
    Some((servers, ports))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_rejected_message_is_stored_once_there_is_room_also_by_the_next_worker() {
    let mut config = json!({ "name": "OUT", "subjects": ["out.*"], "num_replicas": 3, "discard": "new", "max_msgs": 15 });
    let Some((servers, _ports)) = cluster("OUT", &config).await else { return };
    let mut rig = Rig::with_file(servers[0].sink("output")).await;
    rig.feed(0..40);
    rig.apply("", &["log", "key", "output"]).await;
    rig.alerts("process_stuck/net/output", "maximum messages exceeded").await;
    config["max_msgs"] = 30.into();
    servers[0].api("STREAM.UPDATE.OUT", config.clone()).await;
    servers[0].holds("OUT", 30).await;
    rig.cluster.kill("w1").await;
    config["max_msgs"] = 100.into();
    servers[0].api("STREAM.UPDATE.OUT", config).await;
    rig.worker("w2");
    rig.reaches("position/log", 40).await;
    assert_eq!(in_key_order(&servers[0].read("OUT").await), Vec::from_iter(0..40));
    rig.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_source_reads_several_subjects() {
    let config = json!({ "name": "IN", "subjects": ["in.*"], "num_replicas": 3 });
    let Some((servers, _ports)) = cluster("IN", &config).await else { return };
    let rig = Rig::with_file(servers[0].source("source.subject = ['in.a', 'in.c']")).await;
    for (at, subject) in (0..).zip(["in.a", "in.b", "in.c", "in.b"]) {
        servers[0].feed(subject, 10 * at..10 * at + 10).await;
    }
    rig.apply("", &["input", "sink"]).await;
    rig.reaches_offset(40).await;
    assert_eq!(rig.numbers(), Vec::from_iter((0..10).chain(20..30)));
    rig.cluster.end().await;
}
