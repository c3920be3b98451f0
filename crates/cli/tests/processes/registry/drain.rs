//! `worker drain`, `worker cordon` and `partition move` when the other workers lack room.

use quorate_testkit::internal::until_blocking;

use crate::harness::{Cluster, Running};

fn owned(cluster: &Cluster, worker: &str) -> u64 {
    let workers = cluster.json(&["worker", "list"]);
    workers.iter().find(|row| row["name"] == worker).unwrap()["partitions"].as_u64().unwrap()
}

fn register(cluster: &Cluster, name: &str, cores: u32) -> Running {
    cluster.register(name, &["--capacity", &format!("cpu={cores}")])
}

#[test]
#[ignore = "slow"]
fn a_drain_names_what_fits_nowhere_and_keeps_serving_it() {
    let cluster = Cluster::start();
    let file = cluster.dir().join("net.toml");
    let processes = (0..6).map(|at| {
        format!(
            "[[processes]]\nid = 'p{at}'\ncomponent = 'work'\nneeds = {{ cpu_millis = 1000 }}\n"
        )
    });
    std::fs::write(&file, processes.collect::<String>()).unwrap();
    cluster
        .run(&["network", "apply", file.to_str().unwrap(), "--name", "net", "--partitions", "6"])
        .text(0);
    // The drain must not depend on the balancer.
    cluster.run(&["settings", "set", "balance_enabled", "false"]).text(0);
    let _a = register(&cluster, "a", 6);
    until_blocking("a owns all", || owned(&cluster, "a") == 6);
    let _b = register(&cluster, "b", 4);

    let drain = cluster.run(&["worker", "drain", "a"]);
    assert!(drain.code == Some(1) && drain.stderr.contains("keeps serving"), "{drain:?}");
    let drain = cluster.run(&["worker", "drain", "a", "--keep-serving"]);
    assert!(
        drain.code == Some(0) && drain.stderr.contains("has room for 2 partitions"),
        "{drain:?}"
    );
    until_blocking("b is full", || owned(&cluster, "b") == 4);
    cluster.run(&["member", "transfer"]).text(0);
    let waited = cluster.run(&["worker", "drain", "a", "--wait", "--timeout", "3s"]);
    assert!(
        waited.code == Some(1) && waited.stderr.contains("still owns 2 partitions"),
        "{waited:?}"
    );
    let holds = cluster.json(&["partition", "holds"]);
    assert_eq!(holds.iter().filter(|hold| hold["policy"] == "room").count(), 2, "{holds:?}");

    let _c = register(&cluster, "c", 2);
    cluster.run(&["worker", "drain", "a", "--wait"]).text(0);
    assert_eq!(["a", "b", "c"].map(|worker| owned(&cluster, worker)), [0, 4, 2]);

    let partitions = cluster.json(&["partition", "list"]);
    let on_c = partitions.iter().find(|row| row["owner"] == "c").unwrap()["id"].as_str().unwrap();
    cluster.run(&["partition", "move", on_c]).fails(1, &["no other worker has room"]);
    cluster.run(&["partition", "pin", on_c, "--to", "b"]).fails(1, &["worker b has no room"]);

    let cordon = cluster.run(&["worker", "cordon", "c"]);
    assert!(
        cordon.code == Some(1) && cordon.stderr.contains("room for 2 partitions"),
        "{cordon:?}"
    );
    let drain = cluster.run(&["worker", "drain", "c", "--force", "-o", "json"]);
    assert!(drain.stderr.contains("they will be unowned"), "{drain:?}");
    assert_eq!(drain.json()[0]["without_room"].as_array().unwrap().len(), 2);
    until_blocking("c is empty", || owned(&cluster, "c") == 0);
    cluster.run(&["worker", "cordon", "b", "--force"]).text(0);
    until_blocking("b is empty", || owned(&cluster, "b") == 0);
}
