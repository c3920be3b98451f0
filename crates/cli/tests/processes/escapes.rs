//! Users' control characters never reach a terminal, while JSON and values stay byte-exact.

use std::fs;

use quorate_testkit::internal::until_blocking;

use crate::harness::{Cluster, Running, command};

const TEXT: &str = "\x1b[31mred\r\u{9b}\u{202e}\nforged";

/// A cluster with [`TEXT`] in a key, a value, a component and a program's failure.
fn cluster_with_text() -> (Cluster, Running) {
    let cluster = Cluster::start();
    let quoted = serde_json::to_string(TEXT).unwrap();
    let write = |name: &str, text: String| {
        fs::write(cluster.dir().join(name), text).unwrap();
        cluster.dir().join(name).display().to_string()
    };
    write("reply", format!("{{\"why\": {quoted}, \"failed\": "));
    let script = r#"while read -r it; do it=${it#*\"id\":}; printf '%s%s}\n' "$(cat reply)" "${it%%[,\}]*}"; done"#;
    write("components.toml", format!("[refuse]\ncommand = ['sh', '-c', '''{script}''']"));
    for (name, component) in [("net.toml", "'refuse'"), ("odd.toml", &quoted)] {
        let file = write(name, format!("[[processes]]\nid = 'p'\ncomponent = {component}"));
        cluster.run(&["network", "apply", &file]).text(0);
    }
    cluster.run(&["kv", "put", TEXT, TEXT]).text(0);
    let worker = Running::start(
        command()
            .current_dir(cluster.dir())
            .args(["--endpoints", &cluster.endpoints, "worker", "run", "--name", "w"])
            .args(["--listen", "127.0.0.1:0", "--components", "components.toml"]),
    );
    (cluster, worker)
}

#[test]
#[ignore = "slow"]
fn text_is_escaped_for_people_and_exact_for_programs() {
    let (cluster, _worker) = cluster_with_text();
    let refused = cluster.run(&["network", "request", "net", "p", "x"]);
    refused.fails(1, &["·[31mred···\n  forged"]);
    let sent = cluster.run_with(&["network", "send", "net", "p"], b"x\n");
    assert!(sent.stderr.contains("·[31mred···\n  forged"), "{sent:?}");

    for line in ["kv list", "history", "network get odd", "network failed net", "network top net"] {
        let words: Vec<_> = line.split(' ').chain(["--wide"]).collect();
        let shown = until_blocking(line, || {
            Some(cluster.run(&words).text(0).to_owned()).filter(|it| it.contains("[31m"))
        });
        assert!(
            !shown.contains(['\x1b', '\r', '\u{9b}', '\u{202e}']) && !shown.contains("\nforged"),
            "{line}: {shown:?}"
        );
    }

    assert_eq!(cluster.json(&["kv", "get", TEXT])[0]["value"], TEXT);
    assert_eq!(cluster.json(&["network", "failed", "net"])[0]["why"], TEXT);
    assert_eq!(cluster.run(&["kv", "get", TEXT]).text(0), format!("{TEXT}\n"));
    let file = cluster.run(&["network", "get", "odd", "--output", "toml"]);
    let file: toml::Table = file.text(0).parse().unwrap();
    assert_eq!(file["processes"][0]["component"].as_str(), Some(TEXT));
}

#[test]
#[ignore = "slow"]
fn a_terminal_gets_a_value_escaped_unless_it_is_raw() {
    if quorate_skip::missing_programs(&["script"]) {
        return;
    }
    let cluster = Cluster::start();
    cluster.run(&["kv", "put", "k", "\x1b[31ma\nb"]).text(0);
    for (option, expected) in [("", "·[31ma\r\nb\r\n"), ("--raw", "\x1b[31ma\r\nb")] {
        let line = format!("\"$QUORATE\" kv get k --timeout 60s {option}");
        let mut script = std::process::Command::new("script");
        script.env("QUORATE", env!("CARGO_BIN_EXE_quorate"));
        script.env("QUORATE_ENDPOINTS", &cluster.endpoints);
        let ran = script.args(["--quiet", "--command", &line, "/dev/null"]).output().unwrap();
        assert_eq!(String::from_utf8_lossy(&ran.stdout), expected);
    }
}
