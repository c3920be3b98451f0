//! Nothing is left of a run, however it ends. Needs namespaces and the `quorate` binary beside this
//! program.
#![expect(clippy::unwrap_used, reason = "a test that cannot set itself up fails")]

use std::{
    fs,
    io::{BufRead, BufReader},
    path::Path,
    process::{Child, Command, Stdio},
    time::Instant,
};

use quorate_testkit::internal::{DEADLINE, until_blocking};

const HARNESS: &str = env!("CARGO_BIN_EXE_quorate-jepsen");

/// A run in this directory whose clients have been answered; none: it cannot be run here.
fn running(store: &Path) -> Option<Child> {
    let mut child = Command::new(HARNESS)
        .args(["run", "--nodes", "3", "--time", "600", "--nemesis", "disk,pause", "--store"])
        .arg(store)
        .env("QUORATE_BIN", quorate_tests::cluster::binary().unwrap())
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut said = BufReader::new(child.stderr.take().unwrap()).lines().map_while(Result::ok);
    let began = Instant::now();
    let mut log = Vec::new();
    let works = said
        .by_ref()
        .inspect(|line| log.push(line.clone()))
        .find(|line| line.starts_with("t=") && !line.contains(" ok=0 "));
    if works.is_none() {
        let code = child.wait().unwrap().code();
        let log = log.join("\n");
        assert_eq!(code, Some(3), "the run ended early: {log}");
        if log.contains("are not permitted here") {
            quorate_skip::platform(log);
        } else {
            quorate_skip::dependency(log);
        }
        return None;
    }
    assert!(began.elapsed() < DEADLINE, "the cluster took too long to start");
    // Whatever it says from now on must not fill the pipe.
    std::thread::spawn(move || said.for_each(drop));
    Some(child)
}

/// Processes, by their command lines, that have to do with this directory.
fn processes(store: &Path) -> Vec<String> {
    let store = store.display().to_string();
    let entries = fs::read_dir("/proc").unwrap().filter_map(Result::ok);
    let lines = entries.filter_map(|entry| fs::read(entry.path().join("cmdline")).ok());
    let texts = lines.map(|line| String::from_utf8_lossy(&line).replace('\0', " "));
    texts.filter(|text| text.contains(&store)).collect()
}

fn nothing_is_left(store: &Path) {
    until_blocking("all processes end", || processes(store).is_empty());
    let mounts = fs::read_to_string("/proc/self/mounts").unwrap();
    assert!(!mounts.contains(&store.display().to_string()), "{mounts}");
    assert!(!Path::new("/run/netns/node1").exists(), "a network namespace of a host is left");
}

fn ends_after(signal: &str, code: Option<i32>) {
    let directory = tempfile::tempdir().unwrap();
    let store = directory.path().join("run");
    let Some(mut child) = running(&store) else { return };
    assert!(processes(&store).len() > 3, "the harness and its coordinators run");
    let kill = Command::new("kill").args(["-s", signal, &child.id().to_string()]).status();
    assert!(kill.unwrap().success());
    assert_eq!(child.wait().unwrap().code(), code, "{signal}");
    nothing_is_left(&store);
    let history = fs::read_to_string(store.join("history.jsonl")).unwrap();
    assert!(history.contains("\"kind\":\"interrupted\""), "what was seen is saved");
}

#[test]
#[ignore = "slow"]
fn nothing_is_left_however_a_run_ends() {
    for (signal, code) in [("INT", Some(2)), ("TERM", Some(2)), ("KILL", None)] {
        ends_after(signal, code);
    }
}
