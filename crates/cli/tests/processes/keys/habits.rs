//! What users of etcdctl and of shells type.

use crate::harness::Cluster;

#[test]
#[ignore = "slow"]
fn etcdctls_spellings_are_understood_and_slips_are_warned_of() {
    let cluster = Cluster::start();
    for key in ["a", "ab", "a", "b/1", "b/2", "c/1"] {
        cluster.run(&["kv", "put", key, "1"]).text(0);
    }
    let keys = |line: &str| {
        let rows = cluster.run(&line.split(' ').collect::<Vec<_>>()).json();
        rows.iter().map(|row| row["key"].as_str().unwrap().to_owned()).collect::<Vec<_>>()
    };
    for line in
        ["kv get b/ --prefix", "kv get --prefix b/", "kv list --prefix b/", "kv list b/ --prefix"]
    {
        assert_eq!(keys(&format!("{line} -o json")), ["b/1", "b/2"], "{line}");
    }

    let watched = |selection: &[&str]| {
        let lines = cluster.json(&[&["watch", "--from", "1", "--count", "2"], selection].concat());
        let changes = lines.iter().filter_map(|line| line["changes"].as_array()).flatten();
        changes.map(|change| change["key"].as_str().unwrap().to_owned()).collect::<Vec<_>>()
    };
    assert_eq!(watched(&["a"]), ["a", "a"]);
    assert_eq!(watched(&["a", "--prefix"]), ["a", "ab"]);

    cluster.run(&["kv", "del", "--prefix"]).fails(2, &["needs a value"]);
    cluster.run(&["kv", "del", "", "--prefix"]).fails(2, &["empty prefix"]);
    cluster.run(&["kv", "del", "a", "--prefix", "b/"]).fails(2, &["not both"]);
    for line in [
        &["kv", "del", "b/", "--prefix"][..],
        &["kv", "del", "--prefix", "c/"],
        &["kv", "del", "a"],
    ] {
        cluster.run(line).text(0);
    }
    assert_eq!(keys("kv list -o json"), ["ab"]);

    let quoted = cluster.run(&["kv", "txn", "if value ab = '1'", "then get ab", "else get ab"]);
    quoted.fails(2, &["line 1", "only straight double quotes", "'1'"]);
    assert_eq!(cluster.run(&["kv", "txn", r#"then put ab "'1'""#]).stderr, "");
    let empty = cluster.run_with(&["kv", "import"], b"");
    assert!(empty.code == Some(0) && empty.stderr.contains("has no keys"), "{empty:?}");
}
