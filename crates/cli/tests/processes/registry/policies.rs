//! The ownership policies, observed loads and recovery actions, as an operator uses them.

use std::fs;

use quorate_client::{Client, ClientConfig, SessionOptions, WorkerProfile};
use quorate_core::{Epoch, LoadId, Name, PartitionId, Resources, SessionId};
use quorate_node::config::ReservedPort;
use quorate_proto::v1::{self, ReportType, holder_service_client::HolderServiceClient};
use quorate_testkit::internal::until_blocking;
use serde_json::{Value, json};
use tonic::transport::Endpoint;

use crate::harness::{Cluster, NETWORK, NOWHERE, Running, command, register_at, run};

/// Applies a network of two partitions, and returns its file.
fn apply(cluster: &Cluster, name: &str, ownership: &str) -> String {
    let file = cluster.dir().join(format!("{name}.toml"));
    fs::write(&file, format!("[policy]\npartitions = 2\n[ownership]\n{ownership}\n{NETWORK}"))
        .unwrap();
    cluster.json(&["network", "apply", file.to_str().unwrap()]);
    file.to_str().unwrap().to_owned()
}

#[track_caller]
fn owners_become(cluster: &Cluster, expected: &Value) {
    until_blocking(&format!("the owners are {expected}"), || {
        let rows = cluster.json(&["partition", "list"]);
        rows.iter().map(|it| it["owner"].clone()).collect::<Value>() == *expected
    });
}

#[test]
#[ignore = "slow"]
fn a_cordon_and_a_pin_outlast_restarts() {
    let cluster = Cluster::start();
    assert!(cluster.run(&["worker", "cordon", "w2"]).stderr.contains("there is no worker w2"));
    let (mut first, mut second) = (cluster.register("w1", &[]), cluster.register("w2", &[]));
    apply(&cluster, "net", "");
    owners_become(&cluster, &json!(["w1", "w1"]));
    second.stop();
    assert_eq!(cluster.json(&["worker", "cordons"]), [json!({ "name": "w2" })]);
    let _second = cluster.register("w2", &[]);
    assert_eq!(cluster.json(&["worker", "list"])[1]["state"], "draining");

    cluster.run(&["partition", "pin", "net/0", "net/1"]).text(0);
    cluster.run(&["worker", "uncordon", "w2"]).text(0);
    cluster.run(&["worker", "uncordon", "w2"]).fails(3, &["NOT_FOUND"]);
    first.stop();
    owners_become(&cluster, &json!(["w2", "w2"]));
    let _first = cluster.register("w1", &[]);
    owners_become(&cluster, &json!(["w1", "w1"]));
    assert!(
        cluster.run(&["partition", "explain", "net/0"]).text(0).contains("pinned to worker w1")
    );
    assert_eq!(cluster.json(&["partition", "unpin", "net/0", "net/1"])[0]["changed"], 2);
    assert_eq!(cluster.json(&["partition", "holds"]), [Value::Null; 0]);
}

#[test]
#[ignore = "slow"]
fn a_restart_grace_is_shown_with_its_deadline_and_an_operator_ends_it() {
    let cluster = Cluster::start();
    let mut first = cluster.register("w1", &[]);
    // Longer than the test, so that only the operator can end it.
    let file = apply(&cluster, "net", "restart_grace_ms = 600000");
    owners_become(&cluster, &json!(["w1", "w1"]));
    first.stop();
    let _second = cluster.register("w2", &[]);
    let shown: [&[&str]; 2] = [&["partition", "explain", "net/0"], &["network", "plan", &file]];
    for command in shown {
        let hold = cluster.json(command)[0]["holds"][0].clone();
        assert_eq!((&hold["policy"], &hold["worker"]), (&"restart_grace".into(), &"w1".into()));
        assert!((1..=600_000).contains(&hold["left_ms"].as_u64().unwrap()), "{hold}");
        assert!(cluster.run(command).text(0).contains("waits for worker w1 to restart"));
    }
    cluster.run(&["partition", "resume", "net/0"]).text(0);
    owners_become(&cluster, &json!(["w2", null]));
    cluster.run(&["worker", "leave", "w1"]).text(0);
    owners_become(&cluster, &json!(["w2", "w2"]));

    let text = fs::read_to_string(&file).unwrap();
    fs::write(&file, text.replace("600000", "0")).unwrap();
    assert!(cluster.run(&["network", "apply", &file]).stderr.contains("restart_grace_ms"));
}

#[test]
#[ignore = "slow"]
fn a_worker_gets_only_the_networks_that_it_serves() {
    let cluster = Cluster::start();
    let _ours = cluster.register("ours", &["--networks", "own"]);
    apply(&cluster, "foreign", "");
    apply(&cluster, "own", "");
    owners_become(&cluster, &json!([null, null, "ours", "ours"]));
    let _theirs = cluster.register("theirs", &["--networks", "foreign"]);
    owners_become(&cluster, &json!(["theirs", "theirs", "ours", "ours"]));
}

#[test]
#[ignore = "slow"]
fn reported_loads_are_listed_beside_the_declared_ones() {
    let cluster = Cluster::start();
    let _worker = cluster.register("w1", &[]);
    apply(&cluster, "net", "");
    owners_become(&cluster, &json!(["w1", "w1"]));
    let session =
        SessionId::parse(cluster.json(&["worker", "list"])[0]["session"].as_str().unwrap())
            .unwrap();
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let client = Client::new(ClientConfig::new(cluster.endpoints.split(','))).unwrap();
        let load = (LoadId::Partition(PartitionId::parse("net/0").unwrap()), 950_000);
        client.report_loads(session, vec![load]).await.unwrap();
    });
    until_blocking("the report is written", || {
        cluster.json(&["partition", "list"])[0]["observed_load_ppm"] == 950_000
    });
    assert!(cluster.run(&["partition", "list"]).text(0).contains("95.0%"));

    // The only worker has its fair share, whatever it reports.
    let workers = cluster.run(&["worker", "list"]).text(0).to_owned();
    assert_eq!(
        (workers.matches('%').count(), workers.contains(" 100.0% ")),
        (1, true),
        "{workers}"
    );
}

#[test]
#[ignore = "slow"]
fn the_list_shows_what_owners_report() {
    let (cluster, runtime) = (Cluster::start(), tokio::runtime::Runtime::new().unwrap());
    until_blocking("the level is raised", || {
        cluster.json(&["status"]).iter().all(|it| it["level"] == it["level_known"])
    });
    let (mut holder, session) = runtime.block_on(async {
        let client = Client::new(ClientConfig::new(cluster.endpoints.split(','))).unwrap();
        let session = client.open_session(SessionOptions::default()).await.unwrap();
        let url = format!("http://{}", cluster.endpoints.split(',').next().unwrap());
        let mut holder = HolderServiceClient::new(Endpoint::new(url).unwrap().connect_lazy());
        let declare =
            v1::DeclareRequest { session: Some(session.id().into()), ..Default::default() };
        holder.declare(declare).await.unwrap();
        let (address, capacity) = ("w1:1".to_owned(), Resources::default());
        let profile = WorkerProfile { address, capacity, labels: [].into() };
        client.register_worker(&Name::new("w1").unwrap(), &session, profile).await.unwrap();
        (holder, session)
    });
    let mut report = |index: usize, kind: ReportType, error: &str| {
        let epoch = cluster.json(&["partition", "list"])[index]["epoch"].clone();
        let mut report = v1::PartitionReport::default();
        (report.partition, report.error) = (format!("net/{index}"), error.to_owned());
        report.r#type = kind.into();
        report.epoch = Some(Epoch::parse(epoch.as_str().unwrap()).unwrap().into());
        let mut request = v1::ReportPartitionsRequest::default();
        (request.session, request.reports) = (Some(session.id().into()), vec![report]);
        runtime.block_on(holder.report(request)).unwrap();
    };
    let shown = || -> Value {
        let rows = cluster.json(&["partition", "list", "--network", "net"]);
        rows.iter().map(|it| json!([it["status"], it["error"]])).collect()
    };
    let text = |arguments: &[&str]| cluster.run(arguments).text(0).to_owned();

    apply(&cluster, "net", "");
    owners_become(&cluster, &json!(["w1", "w1"]));
    report(0, ReportType::Serving, "");
    assert_eq!(shown(), json!([["serving", null], ["loading", null]]));
    assert!(text(&["partition", "list"]).contains("loading"));
    report(1, ReportType::Serving, "");
    assert!(!text(&["partition", "list"]).contains("STATUS"));

    // So that it is not granted again.
    cluster.run(&["worker", "drain", "w1", "--force"]).text(0);
    report(1, ReportType::Failed, "no disk");
    assert_eq!(shown(), json!([["serving", null], ["failed", "no disk"]]));
    assert!(text(&["partition", "list"]).contains("failed: no disk"));
    assert!(text(&["partition", "explain", "net/1"]).contains("Status: failed: no disk"));
}

#[test]
#[ignore = "slow"]
fn configured_actions_run_once_for_an_alert_and_are_recorded() {
    let (dir, ports) =
        (tempfile::tempdir().unwrap(), [(); 2].map(|()| ReservedPort::new().unwrap()));
    let [client, peer] = ports.each_ref().map(ReservedPort::address);
    // Frequent checks without grace periods, so that alerts are raised and acted on promptly.
    let config = format!(
        r#"
        node.id = 1
        listen = {{ client = "{client}", peer = "{peer}", metrics = "127.0.0.1:0" }}
        cluster.initial_members = [{{ id = 1, peer = "{peer}", client = "{client}" }}]
        [health]
        health_interval_ms = 100
        health_down_ms_max = 0
        health_unowned_ms_max = 0
        health_recovery_interval_ms = 500
        [health.actions]
        worker_down = "cordon"
        partition_unowned = {{ command = ["sh", "-c", "echo $ALERT_SUBJECT >> ran; exit 7"] }}
        "#
    );
    let file = dir.path().join("node.toml");
    for (typo, why) in [("worker_dwn =", "no such check"), ("disk_space =", "does not apply")] {
        fs::write(&file, config.replace("worker_down =", typo)).unwrap();
        run(NOWHERE, &["config", "check", file.to_str().unwrap()], b"").fails(2, &[why]);
    }
    fs::write(&file, config).unwrap();
    fs::write(dir.path().join("net.toml"), format!("[policy]\npartitions = 1\n{NETWORK}")).unwrap();
    let _node =
        Running::start(command().current_dir(&dir).args(["serve", "--config", "node.toml"]));
    let endpoint = client.to_string();
    let text = |args: &[&str]| run(&endpoint, args, b"").text(0).to_owned();
    text(&["status", "--wait", "60s"]);
    // A short TTL, since the test waits for both sessions to expire.
    let workers = ["w1", "w2"].map(|name| register_at(&endpoint, name, &["--ttl", "2s"]).0);
    drop(workers);
    until_blocking("both have expired", || !text(&["worker", "list"]).contains("active"));
    text(&["network", "apply", dir.path().join("net.toml").to_str().unwrap()]);
    until_blocking("all actions are among the events", || {
        let events = text(&["--output", "json", "events"]);
        let outcomes = [
            "the action cordon ran",
            "the action cordon failed: more than half",
            "the action command failed: exit status: 7",
        ];
        outcomes.iter().all(|it| events.contains(it))
    });
    assert_eq!(text(&["--output", "json", "worker", "cordons"]).lines().count(), 1);
    assert_eq!(fs::read_to_string(dir.path().join("ran")).unwrap(), "net/0\n");
}

#[test]
#[ignore = "slow"]
fn a_partition_keeps_its_number_and_pin_when_others_are_merged() {
    let cluster = Cluster::start();
    let (_first, _second) = (cluster.register("w1", &[]), cluster.register("w2", &[]));
    let file = apply(&cluster, "net", "");
    let third = "[[processes]]\nid = \"c\"\ncomponent = \"test\"\n";
    fs::write(&file, fs::read_to_string(&file).unwrap().replace("= 2", "= 3") + third).unwrap();
    cluster.json(&["network", "apply", &file]);
    cluster.run(&["partition", "pin", "net/2", "--to", "w2"]).text(0);
    cluster.run(&["partition", "merge", "net/0", "net/1"]).text(0);
    let holds = cluster.json(&["partition", "holds"]);
    let pins: Vec<_> = holds.iter().filter(|it| it["policy"] == "pin").collect();
    assert_eq!((pins.len(), &pins[0]["partition"]), (1, &"net/2".into()));
}

#[test]
#[ignore = "slow"]
fn a_move_that_would_break_required_spread_is_refused_and_explained() {
    let cluster = Cluster::start();
    let _workers = [("a1", "zone=a"), ("a2", "zone=a"), ("b1", "zone=b")]
        .map(|(name, zone)| cluster.register(name, &["--labels", zone]));
    let replicas = NETWORK.replace("component", "anti_affinity = \"g\"\ncomponent");
    let file = cluster.dir().join("net.toml");
    fs::write(&file, format!("[ownership]\nspread = \"required\"\n{replicas}")).unwrap();
    cluster.json(&["network", "apply", file.to_str().unwrap(), "--partitions", "2"]);
    let id = until_blocking("both are placed", || {
        let rows = cluster.json(&["partition", "list"]);
        let in_b = rows.iter().find(|it| it["owner"] == "b1")?["id"].as_str()?.to_owned();
        rows.iter().all(|it| it["state"] == "assigned").then_some(in_b)
    });
    for command in ["move", "pin"] {
        for target in ["a1", "a2"] {
            cluster.run(&["partition", command, &id, "--to", target]).fails(1, &["of the group g"]);
        }
    }
    assert!(cluster.run(&["partition", "explain", &id]).text(0).contains("lacks a zone without"));
}
