//! `pool` and `allocation`.

use quorate_testkit::internal::until_blocking;
use serde_json::json;

use crate::harness::{Cluster, Running, command, register_at};

#[test]
fn pools_are_created_shared_and_deleted() {
    let cluster = Cluster::start();
    let create = |capacity: &str| {
        cluster.run(&[
            "pool",
            "create",
            "batch",
            "--capacity",
            capacity,
            "--tenant",
            "reports",
            "--tenant",
            "ads weight=2 guarantee=cpu=1 limit=cpu=3",
        ])
    };
    assert!(create("cpu=4,memory=8GiB").text(0).starts_with("pool batch saved at revision"));
    let (mut worker, registered) = register_at(&cluster.endpoints, "w1", &[]);
    let session = registered["session"].as_str().unwrap();

    let request = |amount: &str| {
        let asked = ["allocation", "request", "batch", "--tenant", "reports", "--amount", amount];
        let rows = cluster.json(&[&asked[..], &["--session", session]].concat());
        rows[0]["id"].as_str().unwrap().to_owned()
    };
    let (first, second) = (request("cpu=2"), request("cpu=2.5"));
    let rows = until_blocking("the first is granted", || {
        let rows = cluster.json(&["allocation", "list", "--pool", "batch"]);
        (rows[0]["state"] == "granted").then_some(rows)
    });
    let epoch = rows[0]["epoch"].clone();
    let token: i64 = epoch.as_str().unwrap().strip_prefix("0.").unwrap().parse().unwrap();
    assert_eq!(
        rows[0],
        json!({
            "id": first, "pool": "batch", "owner": session, "amount": { "cpu_millis": 2_000 },
            "epoch": epoch, "token": token, "tenant": "reports", "state": "granted", "priority": 0,
            "until_ms": null, "revoked_for": null, "required": false,
            "holder_label": "worker w1", "holder_account": null, "holder_worker": null,
            "lease": false, "units": {}, "cause": null, "user": null, "host": null, "program": null,
            "waiting_since_ms": rows[0]["waiting_since_ms"].as_u64().unwrap(),
            "started_ms": rows[0]["started_ms"].as_u64().unwrap(),
        })
    );
    assert_eq!((&rows[1]["id"], &rows[1]["state"]), (&json!(second), &json!("waiting")));
    let pools = cluster.json(&["pool", "list"]);
    assert_eq!((&pools[0]["grants"], &pools[0]["waiting"]), (&json!(1), &json!(1)));
    assert_eq!(pools[0]["starving_after_ms"], 30_000, "by default, no request starves");
    assert_eq!(pools[0]["granted"], json!({ "cpu_millis": 2_000 }));
    assert_eq!(pools[0]["tenants"][0]["limit"], json!({ "cpu_millis": 3_000 }));
    let table = cluster.run(&["allocation", "list"]);
    assert!(table.text(0).starts_with("ID"), "{}", table.text(0));
    assert!(table.text(0).contains("cpu_millis=2500"));

    assert_eq!((&rows[1]["position"], &rows[1]["reason"]), (&json!(1), &json!("pool_full")));
    let table = cluster.run(&["allocation", "list", "--wide"]);
    assert!(table.text(0).contains("it needs 2500 cpu_millis, and 2000 of 4000 are free"));
    create("cpu=1").fails(1, &["exists with other settings"]);
    cluster.run(&["pool", "set", "batch", "--capacity", "cpu=1"]).text(0);
    cluster
        .run(&["pool", "set", "batch", "--capacity", "cpu=3", "--tenant", "ads limit=cpu=none"])
        .text(0);
    let ads = &cluster.json(&["pool", "list"])[0]["tenants"][0];
    assert_eq!((&ads["weight"], &ads["limit"]), (&json!(2), &json!({})));
    cluster.run(&["pool", "delete", "batch"]).fails(1, &["2 allocations"]);
    cluster.run(&["allocation", "release", &first, "--epoch", "0.1"]).fails(1, &["STALE_EPOCH"]);
    cluster.run(&["allocation", "release", &first]).fails(1, &["may still be using", "--token"]);
    cluster.run(&["allocation", "release", &first, "--token", "1"]).fails(1, &["STALE_EPOCH"]);
    let rows = cluster.json(&["allocation", "list"]);
    let token = rows.iter().find_map(|row| row["token"].as_i64()).unwrap().to_string();
    cluster.run(&["allocation", "release", &first, "--token", &token]).text(0);
    until_blocking("the second is granted", || {
        let rows = cluster.json(&["allocation", "list"]);
        rows.len() == 1 && rows[0]["state"] == "granted"
    });
    // What the session holds goes with it.
    worker.stop();
    until_blocking("all is free", || cluster.json(&["allocation", "list"]).is_empty());
    cluster.run(&["pool", "delete", "batch"]).text(0);
    cluster.run(&["pool", "delete", "batch"]).fails(3, &["no pool batch"]);
}

#[test]
#[ignore = "slow"]
fn a_network_that_names_a_pool_requires_what_its_partitions_need() {
    const FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../config/networks/nightly.toml");
    let cluster = Cluster::start();
    let missing = ["policy.pool: there is no pool batch"];
    cluster.run(&["network", "apply", FILE]).fails(1, &missing);
    // As the file says.
    let create = ["pool", "create", "batch", "--capacity", "cpu=8,memory=16GiB"];
    let tenants = ["--tenant", "reports", "--tenant", "ads weight=2"];
    cluster.run(&[&create[..], &tenants].concat()).text(0);
    cluster.run(&["network", "apply", FILE]).text(0);
    let shown = cluster.run(&["network", "get", "nightly"]);
    let says = "Its partitions take their resources from pool batch, as tenant reports.";
    assert!(shown.text(0).contains(says), "{}", shown.text(0));
    let shown = &cluster.json(&["network", "get", "nightly"])[0];
    assert_eq!((&shown["pool"], &shown["tenant"]), (&json!("batch"), &json!("reports")));
    let rows = until_blocking("all is asked for", || {
        let rows = cluster.json(&["allocation", "list"]);
        (rows.len() == 3).then_some(rows)
    });
    for row in &rows {
        assert_eq!((&row["required"], &row["state"]), (&json!(true), &json!("waiting")));
    }
    let table = cluster.run(&["allocation", "list"]);
    assert_eq!(table.text(0).matches("(required)").count(), 3, "{}", table.text(0));
    let id = rows[0]["id"].as_str().unwrap();
    let kept = ["network nightly requires allocation"];
    cluster.run(&["allocation", "release", id]).fails(1, &kept);
    let kept = ["network nightly names pool batch"];
    cluster.run(&["pool", "delete", "batch"]).fails(1, &kept);
    let history = cluster.json(&["history"]);
    let why = (&json!("distributor"), &json!("requirements of 3 partitions of nightly"));
    assert!(history.iter().any(|row| (&row["label"], &row["reason"]) == why), "{history:?}");

    let mut worker = command();
    worker.env("QUORATE_ENDPOINTS", &cluster.endpoints).args(["--output", "json"]);
    worker.args(["worker", "register", "--name", "w1"]);
    let mut worker = Running::start(&mut worker);
    until_blocking("all is granted", || {
        let rows = cluster.json(&["allocation", "list", "--pool", "batch"]);
        rows.iter().all(|row| row["state"] == "granted")
    });
    cluster.run(&["network", "delete", "nightly"]).text(0);
    assert!(cluster.json(&["allocation", "list"]).is_empty());
    cluster.run(&["pool", "delete", "batch"]).text(0);
    worker.stop();
}

/// Creates the pool `gpus` with two units, both guaranteed to `owner`.
fn create_gpus(cluster: &Cluster, grace: &str) {
    let tenants = ["--tenant", "borrower", "--tenant", "owner guarantee=gpu=2"];
    cluster
        .run(
            &[
                &["pool", "create", "gpus", "--capacity", "gpu=[a,b]", "--grace", grace][..],
                &tenants,
            ]
            .concat(),
        )
        .text(0);
}

fn pool_run<'a>(tenant: &'a str, amount: &'a str, script: &'a str) -> Vec<&'a str> {
    vec!["pool", "run", "gpus", "--tenant", tenant, "--amount", amount, "--", "sh", "-c", script]
}

#[test]
fn each_command_gets_a_higher_fencing_token() {
    let cluster = Cluster::start();
    create_gpus(&cluster, "3s");
    let token = || {
        let ran = cluster.run(&pool_run("owner", "gpu=1", "echo $QUORATE_GRANT_TOKEN"));
        ran.text(0).trim().parse::<i64>().unwrap()
    };
    assert!(token() < token());
}

#[test]
fn a_unit_that_looks_like_a_range_is_rejected() {
    let cluster = Cluster::start();
    let create = |units| cluster.run(&["pool", "create", "gpus", "--capacity", units]);
    create("gpu=[0..3]").fails(2, &["the range 0..3 is not expanded", "[0,1,2,3]"]);
    create("gpu=[0-3,5]").fails(2, &["the range 0-3 is not expanded"]);
    assert!(cluster.json(&["pool", "list"]).is_empty());

    create("gpu=[0-0,0-1,a-2]").text(0);
    cluster.run(&["pool", "set", "gpus", "--capacity", "gpu=[0-3]"]).fails(2, &["0-3"]);
}

#[test]
fn listing_an_unknown_pool_or_network_fails_as_not_found() {
    let cluster = Cluster::start();
    for list in [
        "allocation list --pool nothing",
        "partition list --network nothing",
        "partition holds --network nothing",
        "connection list --network nothing",
    ] {
        cluster.run(&list.split(' ').collect::<Vec<_>>()).fails(3, &["nothing"]);
    }
}

#[test]
#[ignore = "slow"]
fn a_revoked_command_is_asked_to_stop_and_killed_before_the_next_one_starts() {
    let cluster = Cluster::start();
    create_gpus(&cluster, "3s");
    cluster.run(&pool_run("owner", "gpu=3", "true")).fails(1, &["has only 2 gpu"]);
    cluster.run(&pool_run("owner", "gpu=1", "exit 9")).text(9);
    let script = "trap 'echo asked' TERM; echo $$ $QUORATE_UNITS_GPU; while :; do sleep 0.1; done 2>/dev/null";
    let mut first = Running::start(
        command()
            .env("QUORATE_ENDPOINTS", &cluster.endpoints)
            .args(pool_run("borrower", "gpu=1", script)),
    );
    let line = first.line().unwrap();
    let (pid, units) = line.split_once(' ').unwrap();
    assert_eq!(units, "a");
    let mut impatient = pool_run("borrower", "gpu=2", "true");
    impatient.splice(3..3, ["--wait", "0"]);
    cluster.run(&impatient).fails(1, &["it needs 2 gpu, and 1 of 2 are free"]);
    let script =
        format!("! kill -0 {pid} 2>/dev/null && echo $QUORATE_UNITS_GPU $CUDA_VISIBLE_DEVICES");
    assert_eq!(cluster.run(&pool_run("owner", "gpu=2", &script)).text(0), "a,b a,b\n");
    assert_eq!((first.line().as_deref(), first.ended().code()), (Some("asked"), Some(6)));
}

/// Runs `script` in one partition for each process of the network `n`, each with a GPU. Its `$0` is a log, whose path is returned.
fn run_network(cluster: &Cluster, processes: &[&str], script: &str) -> (Running, String) {
    create_gpus(cluster, "10m");
    let [log, components, network] =
        ["log", "components.toml", "n.toml"].map(|it| cluster.dir().join(it).display().to_string());
    let source = format!("[train]\nsource = {{ command = ['sh', '-c', {script:?}, {log:?}] }}\n");
    std::fs::write(&components, source).unwrap();
    let mut text = format!("[policy]\npartitions = {}\n", processes.len());
    text += "pool = 'gpus'\ntenant = 'borrower'\nwait_for_grant = true\n";
    for id in processes {
        text +=
            &format!("[[processes]]\nid = '{id}'\ncomponent = 'train'\nneeds = {{ gpu = 1 }}\n");
    }
    std::fs::write(&network, text).unwrap();
    cluster.run(&["network", "apply", &network]).text(0);
    let arguments =
        ["worker", "run", "--name", "w", "--listen", "127.0.0.1:0", "--components", &components];
    (Running::start(command().env("QUORATE_ENDPOINTS", &cluster.endpoints).args(arguments)), log)
}

fn logged(log: &str, text: &str) {
    until_blocking(text, || std::fs::read_to_string(log).is_ok_and(|it| it == text));
}

#[test]
#[ignore = "slow"]
fn a_workers_command_gets_the_fencing_token_of_its_partition() {
    let cluster = Cluster::start();
    let (_worker, log) =
        run_network(&cluster, &["train"], "echo $QUORATE_FENCING_TOKEN >>$0; exec sleep 600");
    let token =
        until_blocking("the grant", || cluster.json(&["partition", "list"])[0]["token"].as_i64());
    logged(&log, &format!("{token}\n"));
}

#[test]
#[ignore = "slow"]
fn a_worker_gives_its_command_the_grace_period_and_then_frees_the_grant() {
    let cluster = Cluster::start();
    // Saving takes longer than an ordinary stop allows.
    let script = "trap 'sleep 3; echo 1; echo saved >>$0; exit' TERM; echo $QUORATE_UNITS_GPU >>$0; \
        while :; do sleep 0.1; done";
    let (_worker, log) = run_network(&cluster, &["train"], script);
    logged(&log, "a\n");
    let mut claim = pool_run("owner", "gpu=2", "cat $0");
    claim.push(&log);
    assert_eq!(cluster.run(&claim).text(0), "a\nsaved\n");
    logged(&log, "a\nsaved\na\n");
}

#[test]
#[ignore = "slow"]
fn the_partitions_of_a_deleted_network_stop_together() {
    let cluster = Cluster::start();
    // Each command ends only when both have been asked to.
    let script = "trap 'echo term >>$0; until [ $(grep -c term $0) = 2 ]; do sleep 0.05; done; \
        echo end >>$0; exit' TERM; echo start >>$0; while :; do sleep 0.1; done";
    let (_worker, log) = run_network(&cluster, &["a", "b"], script);
    logged(&log, "start\nstart\n");
    cluster.run(&["network", "delete", "n"]).text(0);
    logged(&log, "start\nstart\nterm\nterm\nend\nend\n");
}
