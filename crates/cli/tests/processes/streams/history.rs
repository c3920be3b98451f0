//! `events` and `history`: what outlives key traffic, and what they say about the rest.

use std::fs;

use quorate_testkit::internal::until_blocking;
use serde_json::json;

use crate::harness::{Cluster, NETWORK};

#[test]
#[ignore = "slow"]
fn actions_and_partitions_outlive_key_traffic_and_a_cut_is_named() {
    let cluster = Cluster::start();
    let file = cluster.dir().join("net.toml");
    fs::write(&file, NETWORK).unwrap();
    cluster.json(&["network", "apply", file.to_str().unwrap()]);
    let _worker = cluster.register("w1", &[]);
    until_blocking("the history names the owner", || {
        cluster.run(&["history", "net/0"]).text(0).contains("assigned on w1")
    });
    cluster.json(&["kv", "put", "net/0", "a key of the same name"]);
    cluster.json(&["member", "transfer", "--label", "operator", "--reason", "new disk, größer"]);
    let both = cluster.run(&["history", "net/0"]);
    assert!(both.text(0).contains("+ partition") && both.text(0).contains("+ entry"), "{both:?}");
    assert!(!both.stderr.contains("compacted"), "{both:?}");

    // A small history, so that few puts fill it.
    cluster.json(&["settings", "set", "history_bytes_max", "1M"]);
    for _ in 0..4 {
        cluster.run_with(&["kv", "put", "k", "-"], &vec![b'x'; 200_000]).text(0);
    }
    let events = cluster.run(&["events", "--type", "leader_transferred", "--output", "json"]);
    let origins: Vec<_> = events.json().iter().map(|it| json!([it["by"], it["reason"]])).collect();
    assert_eq!(origins, [json!(["operator", "new disk, größer"])]);
    assert!(!events.stderr.contains("compacted"), "{events:?}");
    let partition = cluster.run(&["history", "net/0"]);
    assert!(partition.text(0).contains("+ partition"), "{partition:?}");
    assert!(partition.stderr.contains("the history of keys begins at revision"), "{partition:?}");

    cluster.json(&["settings", "set", "history_bytes_max", "0"]);
    for (args, what) in [(&["events"][..], "events"), (&["history", "net/0"], "partition net/0")] {
        let cut = cluster.run(args);
        assert!(cut.stderr.contains(&format!("the history of {what} begins at")), "{cut:?}");
    }
}

#[test]
fn tables_hide_internal_keys_unless_they_are_asked_for_and_say_so_once() {
    let cluster = Cluster::start();
    for key in ["networks/n/commits/1", "networks/n/commits/2", "mine"] {
        cluster.json(&["kv", "put", key, "value"]);
    }

    for command in ["history", "watch --from 2 --count 1"] {
        let run = |flags: &str| {
            let line = format!("{command} {flags}");
            cluster.run(&line.split_whitespace().collect::<Vec<_>>())
        };
        let plain = run("");
        assert!(plain.text(0).contains("mine") && !plain.text(0).contains("commits"), "{plain:?}");
        assert_eq!(plain.stderr.matches("--internal shows them").count(), 1, "{plain:?}");

        for flags in ["--internal", "--prefix networks/", "--output json"] {
            let asked = run(flags);
            assert!(asked.text(0).contains("networks/n/commits/1"), "{asked:?}");
            assert!(!asked.stderr.contains("hidden"), "{asked:?}");
        }
    }
}
