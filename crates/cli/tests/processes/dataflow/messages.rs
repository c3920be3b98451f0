//! What the commands say and do when keys, state or messages are at risk.

use std::{fs, process::Command};

use quorate_testkit::internal::until_blocking;
use serde_json::json;

use crate::{dataflow::programs::Chain, harness::Running};

/// `tally` appends each message to the state of its key, and refuses everything while the file `broken` exists.
pub(crate) const TALLY: &str = r#"
[tally]
state = true
command = ["sh", "-c", '''
while read -r line; do
  field() { printf %s "$line" | sed -n "s/.*\"$1\":\"*\([a-z0-9]*\).*/\1/p"; }
  if [ -e broken ]; then echo "{\"failed\": $(field id), \"why\": \"out of stock\"}"
  else echo "{\"done\": $(field id), \"save\": \"$(field state)$(field data)\"}"; fi
done''']
"#;

const BATCHES: &str = r#"
[drops]
command = ["cat"]
batch = {}

[line]
command = ["sed", "/3/d"]
batch = { keys = "line" }

[group]
command = ["sed", "/4/p"]
batch = { keys = "group" }
"#;

fn state(chain: &Chain, key: &str) -> String {
    chain.0.run(&["kv", "get", &format!("networks/n/state/{key}")]).text(0).trim_end().to_owned()
}

fn top_shows(chain: &Chain, text: &str) {
    until_blocking(text, || chain.0.run(&["network", "top", "n"]).text(0).contains(text));
}

#[test]
#[ignore = "slow"]
fn batch_commands_keep_keys_or_fail_their_messages() {
    let chain = Chain::start(&["drops", "line", "group", "tally"], &format!("{BATCHES}{TALLY}"));
    let _worker = chain.worker();
    chain
        .0
        .run_with(&["network", "send", "n", "line", "--keyed"], b"a\t1\nb\t2\na\t3\nb\t4\na\t5\n")
        .text(0);
    let dropped = chain.0.run_with(&["network", "send", "n", "drops", "--keyed"], b"a\t6\n");
    assert!(dropped.code == Some(1) && dropped.stderr.contains("batch.keys"), "{dropped:?}");
    assert_eq!(["tally/a", "tally/b"].map(|key| state(&chain, key)), ["15", "244"]);
    chain.0.run(&["kv", "get", "networks/n/state/tally/"]).fails(3, &["no key"]);
}

#[test]
#[ignore = "slow"]
fn dead_letters_survive_a_failed_retry_and_a_rename() {
    let chain = Chain::start(&["tally"], TALLY);
    let mut send = Command::new("sh");
    send.args(["-c", "exec \"$0\" --endpoints \"$1\" network send n tally \"$2\" 2>&1"]);
    chain.write("first", "0\n");
    let mut send = Running::start(
        send.args([env!("CARGO_BIN_EXE_quorate"), &chain.0.endpoints])
            .arg(chain.0.dir().join("first")),
    );
    while !send.line().unwrap().starts_with("waiting for a worker to run tally") {}
    let _worker = chain.worker();
    assert!(send.ended().success());

    chain.write("broken", "");
    chain.0.run_with(&["network", "send", "n", "tally"], b"1\n2\n3\n4\n5\n6\n").text(1);
    top_shows(&chain, "out of stock");
    let retry = ["network", "failed", "n", "--retry"];
    let retried = chain.0.run(&[&retry[..], &["--output", "json"]].concat());
    let row: serde_json::Value = serde_json::from_str(retried.text(1)).unwrap();
    assert_eq!(row, json!({"messages": 6, "failed_again": 6, "skipped": 0}));
    fs::remove_file(chain.0.dir().join("broken")).unwrap();

    chain.write("n.toml", "[[processes]]\nid = 'sum'\ncomponent = 'tally'\n");
    let file = chain.0.dir().join("n.toml");
    let apply = ["network", "apply", file.to_str().unwrap()];
    chain.0.run(&apply).fails(1, &["lacks process tally", "network rename n tally NEW"]);
    chain.0.run(&[&apply[..], &["--force"]].concat()).text(0);
    assert!(chain.0.run(&retry).stderr.contains("--to NEW"));
    chain.0.run(&[&retry[..], &["--process", "tally", "--to", "sum"]].concat()).text(0);
    chain.0.run(&[&retry[..], &["--process", "smu"]].concat()).fails(3, &["has no process smu"]);
    assert_eq!(state(&chain, "sum/"), "123456");
    assert!(chain.0.json(&["network", "failed", "n"]).is_empty());
}
