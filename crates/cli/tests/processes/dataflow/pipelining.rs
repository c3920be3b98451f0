//! Programs of the line protocol with many waiting messages: one at a time by default, and pipelined on request.

use std::{collections::BTreeMap, fs};

use crate::dataflow::programs::Chain;

/// Sends each word `KEY-WHAT` of a message with its key. They all arrive at once.
const SPLIT: &str = r#"
[split]
command = ["sh", "-c", '''
while IFS='"' read -r _ _ _ words _ _ id _; do
  out=; for word in $words; do out="$out,{\"key\": \"${word%-*}\", \"data\": \"$word\"}"; done
  echo "{\"done\"$id \"out\": [${out#,}]}"
done''']
"#;

/// Logs each call, appends the word to the state of its key, and misbehaves as the word says.
const HANDLE: &str = r#"
handle() {
  IFS='"' read -r _ _ _ word _ _ id _ _ _ _ _ _ state _ <<END
$1
END
  echo "$word" >> calls
  case $word in
    *-retry) [ -e "$word" ] || { : > "$word"; echo "{\"retry\"${id%,}}"; return; } ;;
    *-refuse) echo "{\"failed\"${id%,}}"; return ;;
    *-crash) exit 3 ;;
    *-hang) sleep 300 ;;
    *-swap) read -r next; (handle "$next") ;;
  esac
  echo "{\"done\"$id \"save\": \"$state $word\"}"
}
"#;

/// What became of some words.
struct Outcome {
    calls: Vec<String>,
    /// The words in the state of each key.
    saved: BTreeMap<String, Vec<String>>,
    failed: Vec<String>,
}

/// `read` puts the next line into `$line`; `options` are those of the component.
fn run(words: &[String], read: &str, options: &str) -> Outcome {
    let script = format!("{HANDLE}while {read}; do handle \"$line\"; done");
    let component =
        format!("[last]\nstate = true\n{options}\ncommand = ['sh', '-c', '''{script}''']");
    let chain = Chain::start(&["split", "last"], &format!("{SPLIT}{component}"));
    let network = chain.0.dir().join("n.toml");
    // Only where a message hangs: it fails after one attempt, and sooner than by default.
    let limits = "component = 'last'\nattempts = 1\ntimeout_ms = 5000\n";
    if words.iter().any(|it| it.ends_with("-hang")) {
        let text = fs::read_to_string(&network).unwrap();
        chain.write("n.toml", &text.replace("component = 'last'\n", limits));
        chain.0.run(&["network", "apply", network.to_str().unwrap()]).text(0);
    }
    let _worker = chain.worker();
    chain.0.run_with(&["network", "send", "n", "split"], words.join(" ").as_bytes());
    let split = |text: &str| text.split_whitespace().map(str::to_owned).collect();
    let state = chain.0.json(&["kv", "list", "networks/n/state/last/"]);
    let saved = state.iter().map(|row| {
        let key = row["key"].as_str().unwrap().rsplit('/').next().unwrap();
        (key.to_owned(), split(row["value"].as_str().unwrap()))
    });
    let failed = chain.0.json(&["network", "failed", "n"]);
    let mut failed: Vec<_> = failed.iter().map(|it| it["data"].as_str().unwrap().into()).collect();
    failed.sort();
    let calls = split(&fs::read_to_string(chain.0.dir().join("calls")).unwrap());
    Outcome { calls, saved: saved.collect(), failed }
}

/// 300 words of 7 keys, some of which follow each other directly, with special ones at the given places.
fn words(special: &[(usize, &str)]) -> Vec<String> {
    let word = |at: usize| {
        let what = special.iter().find(|it| it.0 == at).map_or(at.to_string(), |it| it.1.into());
        format!("k{}-{what}", (at - at / 10) % 7)
    };
    (0..300).map(word).collect()
}

fn by_key<'a>(words: impl IntoIterator<Item = &'a String>) -> BTreeMap<String, Vec<String>> {
    let mut keys = BTreeMap::<_, Vec<_>>::new();
    for word in words {
        keys.entry(word[..2].to_owned()).or_default().push(word.clone());
    }
    keys
}

fn with_retries(words: &[String]) -> Vec<String> {
    words.iter().flat_map(|it| vec![it.clone(); 1 + usize::from(it.ends_with("-retry"))]).collect()
}

#[test]
#[ignore = "slow"]
fn by_default_a_retry_holds_back_all_keys_and_a_program_may_read_too_much() {
    let words = words(&[(50, "retry"), (201, "retry")]);
    // `head` discards whatever follows the first line in the pipe.
    for read in ["read -r line", "line=$(head -n 1) && [ \"$line\" ]"] {
        let outcome = run(&words, read, "");
        assert_eq!(outcome.calls, with_retries(&words), "{read}");
        assert_eq!(outcome.saved, by_key(&words), "{read}");
    }
}

#[test]
#[ignore = "slow"]
fn a_pipeline_keeps_key_order_and_state_through_retries_and_swapped_replies() {
    // The first word has no reply unless the second is sent ahead.
    let words = words(&[(0, "swap"), (50, "retry"), (52, "retry"), (90, "refuse")]);
    let outcome = run(&words, "read -r line", "pipeline = 16");
    assert_eq!(by_key(&outcome.calls), by_key(&with_retries(&words)));
    assert_eq!(outcome.failed, [words[90].clone()]);
    assert_eq!(outcome.saved, by_key(words.iter().filter(|it| **it != words[90])));
}

#[test]
#[ignore = "slow"]
fn a_pipeline_charges_a_crash_and_a_timeout_to_their_own_messages() {
    // The program reaches each of them while the worker waits for the retry of the word before it.
    let words = words(&[(0, "retry"), (1, "crash"), (150, "retry"), (151, "hang")]);
    let outcome = run(&words, "read -r line", "pipeline = 16");
    let mut guilty = [words[1].clone(), words[151].clone()];
    guilty.sort();
    assert_eq!(outcome.failed, guilty);
    assert_eq!(outcome.saved, by_key(words.iter().filter(|it| !guilty.contains(it))));
}
