//! `network reset`, `rewind`, `rename` and `delete --with-state` beside running workers, and deletes of any size.

use std::{collections::BTreeMap, fs, io::Write as _};

use quorate_testkit::internal::until_blocking;
use serde_json::{Value, json};

use crate::{
    dataflow::{messages::TALLY, programs::Chain},
    harness::{Cluster, Ran, Running, command},
};

const SOURCE: &str = "[input]\nsource = { follow = 'input' }\n";

fn run(cluster: &Cluster, line: &str) -> Ran {
    cluster.run(&line.split(' ').collect::<Vec<_>>())
}

#[track_caller]
fn row(cluster: &Cluster, line: &str) -> Value {
    run(cluster, &format!("--output json {line}")).json().remove(0)
}

/// The entries below `networks/n/PREFIX`, by the rest of their keys.
fn entries(cluster: &Cluster, prefix: &str) -> BTreeMap<String, String> {
    let prefix = format!("networks/n/{prefix}");
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let entry = |row: &Value| (text(&row["key"]).split_off(prefix.len()), text(&row["value"]));
    cluster.json(&["kv", "list", &prefix]).iter().map(entry).collect()
}

/// The keys of the network, without the reports that workers keep under their sessions and withdraw within a second.
/// It also omits the receipts of callers, which belong to the id that a caller has addressed, and expire.
fn stored_keys(cluster: &Cluster) -> Vec<String> {
    let is_report = |key: &str| {
        ["problems/", "status/", "deploy/receipts/"].iter().any(|prefix| key.starts_with(prefix))
    };
    entries(cluster, "").into_keys().filter(|key| !is_report(key)).collect()
}

#[track_caller]
fn await_state(cluster: &Cluster, process: &str, expected: &str) {
    let state = || entries(cluster, &format!("state/{process}/")).remove("");
    until_blocking(expected, || state().filter(|it| it == expected));
}

fn fill(cluster: &Cluster, prefix: &str, keys: usize) {
    let puts: String =
        (0..keys).map(|at| format!("then put networks/n/{prefix}{at:03} v\n")).collect();
    cluster.run_with(&["kv", "txn"], puts.as_bytes()).text(0);
}

fn append(cluster: &Cluster, text: &str) {
    let mut input = fs::File::options().append(true).open(cluster.dir().join("input")).unwrap();
    input.write_all(text.as_bytes()).unwrap();
}

fn tally() -> (Chain, Running) {
    let chain = Chain::start(&["input", "tally"], &format!("{SOURCE}{TALLY}"));
    chain.write("input", "a\nb\nc\n");
    let worker = chain.worker();
    await_state(&chain.0, "tally", "abc");
    (chain, worker)
}

#[test]
#[ignore = "slow"]
fn a_prefix_beyond_one_transaction_is_deleted_in_steps() {
    let cluster = Cluster::start();
    for (prefix, keys) in [("a/", 50), ("a0", 1), ("b/", 7)] {
        fill(&cluster, prefix, keys);
    }
    // So that one prefix exceeds a transaction, and the other just fits.
    run(&cluster, "settings set transaction_reads_max 7").text(0);
    let [large, small] =
        ["a/", "b/"].map(|it| row(&cluster, &format!("kv delete --prefix networks/n/{it}")));
    assert_eq!((&large["deleted"], &large["in_steps"]), (&json!(50), &json!(true)));
    assert_eq!((&small["deleted"], small.get("in_steps")), (&json!(7), None));
    assert_eq!(Vec::from_iter(entries(&cluster, "").into_keys()), ["a0000"]);
}

#[test]
#[ignore = "slow"]
fn a_running_source_is_rewound_and_a_running_process_is_reset() {
    let (chain, _worker) = tally();
    let cluster = &chain.0;
    let rewound = row(cluster, "network rewind n input");
    assert_eq!(rewound["rewound"], json!([{"source": "input", "from": "6", "to": null}]));
    await_state(cluster, "tally", "abcabc");
    run(cluster, "network rewind n input --to 4").text(0);
    await_state(cluster, "tally", "abcabcc");
    run(cluster, "network rewind n input --to 2 --reset tally").text(0);
    await_state(cluster, "tally", "bc");
    // Not a number, inside a line, and beyond the end.
    for offset in ["x", "3", "99"] {
        let refused = run(cluster, &format!("network rewind n input --to {offset} --reset tally"));
        assert!(refused.code == Some(1) && refused.stderr.contains("cannot resume"), "{refused:?}");
    }
    assert_eq!(entries(cluster, "state/tally/")[""], "bc");

    assert_eq!(row(cluster, "network reset n tally --dry-run")["areas"]["state"], 1);
    await_state(cluster, "tally", "bc");
    // Another process whose id begins with this one's, and an area that no worker knows yet.
    fill(cluster, "state/tally-2/", 1);
    fill(cluster, "future/tally/", 2);
    run(cluster, "quota set 100 --network n").text(0);
    assert_eq!(row(cluster, "network reset n tally")["areas"]["future"], 2);
    assert_eq!(Vec::from_iter(entries(cluster, "state/").into_keys()), ["tally-2/000"]);
    run(cluster, "quota reset --network n").text(0);
    append(cluster, "d\n");
    await_state(cluster, "tally", "d");

    run(cluster, "network reset n --all").text(0);
    await_state(cluster, "tally", "abcd");
    run(cluster, "network reset n tallly").fails(3, &["has no process tallly"]);
    run(cluster, "network reset nn tally").fails(3, &["no network nn"]);
    run(cluster, "network reset n tally--shard-0-of-2").fails(3, &["the whole process, tally"]);
    run(cluster, "network rename n tally t--shard-0-of-2 --dry-run").fails(2, &["reserved"]);
    run(cluster, "network rewind n tally").fails(1, &["never run as a source"]);

    assert!(row(cluster, "network delete n --with-state")["keys"].as_u64() >= Some(3));
    assert_eq!(stored_keys(cluster), [""; 0]);
    until_blocking("the worker withdraws its reports", || entries(cluster, "").is_empty());
    run(cluster, "network delete n --with-state").fails(3, &["no network n"]);
}

#[test]
#[ignore = "slow"]
fn a_rename_keeps_state_offset_and_the_order_of_dead_letters() {
    let (chain, _worker) = tally();
    let cluster = &chain.0;
    chain.write("broken", "");
    cluster.run_with(&["network", "send", "n", "tally"], b"1\n2\n3\n4\n5\n6\n").text(1);
    fs::remove_file(cluster.dir().join("broken")).unwrap();

    run(cluster, "network rename n tally input").fails(1, &["has both"]);
    assert_eq!(row(cluster, "network rename n tally sum")["definition_changed"], true);
    run(cluster, "network rename n input lines2").text(0);
    run(cluster, "network failed n --retry").text(0);
    append(cluster, "d\n");
    await_state(cluster, "sum", "abc123456d");
    let left = stored_keys(cluster);
    assert!(!left.iter().any(|it| it.contains("/tally") || it.contains("/input")), "{left:?}");

    // With the old file, the old ids start from zero.
    let apply = format!("network apply {}", cluster.dir().join("n.toml").display());
    run(cluster, &apply).fails(1, &["a network named n exists", "--name n replaces"]);
    run(cluster, &format!("{apply} --name n")).fails(1, &["lacks process lines2", "offset"]);
    run(cluster, &format!("{apply} --force")).text(0);
    await_state(cluster, "tally", "abcd");
    run(cluster, "network rename n sum tally").fails(1, &["already stored", "--replace"]);
    assert_eq!(row(cluster, "network rename n sum tally --replace")["definition_changed"], false);
    cluster.run_with(&["network", "send", "n", "tally"], b"e\n").text(0);
    await_state(cluster, "tally", "abc123456de");
}

#[test]
#[ignore = "slow"]
fn nothing_runs_on_half_moved_state() {
    let (chain, worker) = tally();
    let cluster = &chain.0;
    fill(cluster, "state/tally/", 40);
    // The longer id makes this last key too long.
    let longest = format!("{:z<4096}", "networks/n/state/tally/");
    cluster.run(&["kv", "put", &longest, "v"]).text(0);
    let before = entries(cluster, "state/");
    let rename = "network rename n tally tally2";
    run(cluster, rename)
        .fails(1, &["stays suspended until `quorate network rename n tally tally2`"]);
    assert_eq!(entries(cluster, "state/tally/").len(), 1);
    run(cluster, "network reset n tally2").fails(1, &["unfinished command", rename]);
    until_blocking("the alert's cause", || run(cluster, "network top n").text(0).contains(rename));

    run(cluster, "network rename n tally2 tally").text(0);
    assert_eq!(entries(cluster, "state/"), before);
    worker.json_where(|line| line["event"] == "stopped");
    assert_ne!(worker.json_where(|line| line["event"] == "started")["process"], "tally2");

    run(cluster, rename).fails(1, &["stays suspended"]);
    // The renamed keys now fit.
    run(cluster, "settings set key_bytes_max 5000").text(0);
    assert_eq!(row(cluster, rename)["moved"], 1);
    cluster.run_with(&["network", "send", "n", "tally2"], b"d\n").text(0);
    await_state(cluster, "tally2", "abcd");
    assert_eq!(entries(cluster, "state/tally2/").len(), before.len());
}

#[test]
#[ignore = "slow"]
fn counts_are_exact_after_a_reset_and_a_rename_with_messages_in_flight_on_two_workers() {
    // A small in-flight limit, so that connections are full when the commands run.
    const NETWORK: &str = "
        policy = { partitions = 3 }
        connection = { messages_in_flight_max = 8 }
        processes = [
          { id = 'input', component = 'input', requires = { host = 'w1' } },
          { id = 'copy', component = 'copy', requires = { host = 'w2' } },
          { id = 'tally', component = 'tally', requires = { host = 'w1' } },
        ]
        connections = [{ from = 'input', to = 'copy' }, { from = 'copy', to = 'tally' }]";
    let chain = Chain(Cluster::start());
    let cluster = &chain.0;
    let lines: Vec<_> = (0..50).map(|number| format!("{number}x")).collect();
    chain.write("input", &(lines.join("\n") + "\n"));
    chain.write("n.toml", NETWORK);
    chain.write(
        "components.toml",
        &format!("{SOURCE}[copy]\ncommand = ['cat']\nbatch = {{}}\n{TALLY}"),
    );
    let _workers = ["w1", "w2"].map(|name| {
        let line = format!("worker run --name {name} --labels host={name} --listen 127.0.0.1:0 --components components.toml");
        let mut worker = command();
        worker.current_dir(cluster.dir()).args(["--endpoints", &cluster.endpoints]);
        Running::start(worker.args(line.split(' ')))
    });
    run(cluster, &format!("network apply {}", cluster.dir().join("n.toml").display())).text(0);
    for line in
        ["network reset n --all", "network rename n copy relay", "network rename n tally sum"]
    {
        until_blocking("a message is counted", || entries(cluster, "state/").pop_first());
        run(cluster, line).text(0);
    }
    await_state(cluster, "sum", &lines.concat());
}

#[test]
#[ignore = "slow"]
fn a_rename_and_a_reset_wait_for_the_messages_of_timers_and_callers() {
    const COMPONENTS: &str = r#"
[alarm]
state = true
command = ["sh", "-c", '''
while read -r line; do
  id=$(printf %s "$line" | sed 's/.*"id":\([0-9]*\).*/\1/')
  case "$line" in
  *'"timer"'*) echo "{\"done\": $id, \"out\": [{\"data\": \"x\"}]}" ;;
  *) echo "{\"done\": $id, \"timers\": [{\"name\": \"t\", \"after_ms\": 0}]}" ;;
  esac
done''']
[hold]
batch = {}
command = ["sh", "-c", "until [ -e open ]; do sleep 0.1; done"]
[copy]
batch = {}
command = ["cat"]
[count]
state = true
command = ["sh", "-c", '''
while read -r line; do
  field() { printf %s "$line" | sed -n "s/.*\"$1\":\"*\([a-z0-9]*\).*/\1/p"; }
  echo "{\"done\": $(field id), \"save\": \"$(field state)x\", \"out\": [{\"data\": \"x\"}]}"
done''']
"#;
    let chain = Chain::start(&["alarm", "copy", "count", "hold"], COMPONENTS);
    let (cluster, _worker) = (&chain.0, chain.worker());
    cluster.run_with(&["network", "send", "n", "alarm"], b"set\n").text(0);
    await_state(cluster, "count", "x");
    // The firing is counted and not finished. Under another id, `copy` would send it again as a new message.
    let is_refused = |it: Ran| it.code == Some(1) && it.stderr.contains("still in flight");
    assert!(is_refused(run(cluster, "network rename n copy relay")));
    chain.write("open", "");
    run(cluster, "network rename n copy relay").text(0);
    until_blocking("the firing is finished", || entries(cluster, "timers/").is_empty());
    await_state(cluster, "count", "x");

    fs::remove_file(cluster.dir().join("open")).unwrap();
    let (endpoints, send) = (&cluster.endpoints, ["network", "send", "n", "relay"]);
    std::thread::scope(|scope| {
        scope.spawn(|| crate::harness::run(endpoints, &send, b"y\n").text(0).len());
        await_state(cluster, "count", "xx");
        let refused = run(cluster, "network reset n count");
        chain.write("open", "");
        assert!(is_refused(refused));
    });
    await_state(cluster, "count", "xx");
}

#[test]
#[ignore = "slow"]
fn a_paused_network_reads_nothing_across_restarts_and_commands() {
    let (chain, worker) = tally();
    let cluster = &chain.0;
    assert_eq!(row(cluster, "network pause n")["changed"], true);
    append(cluster, "d\n");
    drop(worker);
    let _worker = chain.worker();
    assert_eq!(row(cluster, "network pause n")["changed"], false);
    run(cluster, "network rename n tally total").text(0);
    run(cluster, "network pause n").text(0);
    assert!(run(cluster, "network top n").text(0).contains("The network is paused"));
    assert_eq!(entries(cluster, "state/total/")[""], "abc");
    assert_eq!(row(cluster, "network resume n")["changed"], true);
    await_state(cluster, "total", "abcd");
    let lag = || cluster.json(&["network", "top", "n"]).into_iter().find(|it| it["lag_bytes"] == 0);
    assert_eq!(until_blocking("the lag", lag)["process"], "input");
    run(cluster, "network resume nn").fails(3, &["no network nn"]);
    run(cluster, "network pause nn").fails(3, &["no network nn"]);
}
