//! The line protocol and the components file: the programs in `tests/data/released/lines` run unchanged.

use std::fs;

use anyhow::{Context as _, Result, ensure};
use quorate_tests::wait::until_ok;

use crate::released::{
    Release,
    answers::{self, Compare, replay},
    exceptions::check,
    member::Member,
};

/// Commands that need a running network.
const LIST: &str = "messages.txt";

/// Key and data of a request, and the response. The program echoes what it received in Python's
/// notation, and sends the fields under `reply` as its reply.
const REQUESTS: &[(&str, &str, &str)] = &[
    ("k", "grüße", "'k' 'grüße'"),
    ("", "12", "'' '12'"),
    ("k", "{no json", "'k' '{no json'"),
    ("[1]", r#"{"a": [1, null]}"#, "[1] {'a': [1, None]}"),
    ("k", "environment", "lines lines/0 {'sizes': [1, 2]}"),
    ("k", "noise", "'k' 'noise'"),
    ("k", "retry", "'k' 'retry'"),
    ("k", r#"{"reply": {"answer": {"a": [1, 2]}}}"#, r#"{"a":[1,2]}"#),
    ("k", r#"{"reply": {"answer": {"base64": "aGk="}, "unknown": 1}}"#, "hi"),
    ("k", r#"{"reply": {"out": [{"data": 5}]}}"#, "out: '' '5'"),
    ("k", r#"{"reply": {"out": [{"data": null, "key": 3}]}}"#, "out: '3' ''"),
    ("k", r#"{"reply": {"out": [{"data": [1], "key": "j", "port": "side"}]}}"#, "side: 'j' [1]"),
    ("k", r#"{"reply": {"out": [{"data": {"base64": "/wA="}}]}}"#, "out: '' {'base64': '/wA='}"),
    ("k", r#"{"reply": {"out": [{"data": 1, "port": "unused"}, {"data": 2}]}}"#, "out: '' '2'"),
    ("k", "state", "'absent'"),
    ("k", r#"{"reply": {"save": 4, "answer": "saved"}}"#, "saved"),
    ("j", r#"{"reply": {"save": {"n": 4}, "answer": "saved"}}"#, "saved"),
    ("k", "state", "'4'"),
    ("j", "state", "{'n': 4}"),
];

#[test]
#[ignore = "slow"]
fn a_released_line_protocol_program_runs() -> Result<()> {
    let member = start()?;
    let worker = member.worker("w1")?;
    let requests = REQUESTS.iter().map(|(key, data, _)| [key, "\t", data, "\n"].concat());
    fs::write(member.folder().join("requests.txt"), requests.collect::<String>())?;
    let ran = member.succeed("network send lines first requests.txt --keyed --answers");
    let responses = ran.with_context(|| worker.log())?.stdout;
    let expected: Vec<&str> = REQUESTS.iter().map(|(.., response)| *response).collect();
    assert_eq!(responses.lines().collect::<Vec<_>>(), expected);

    let refused = member.run("network request lines first refuse --timeout 60s")?;
    assert!(refused.code == 1 && refused.stderr.contains("refused on request"), "{refused:?}");
    let crashed = member.run("network request lines first crash --timeout 60s")?;
    assert_eq!(crashed.code, 1, "{crashed:?}");
    let read = |file: &str| fs::read_to_string(member.folder().join(file));
    assert_eq!(read("crashes.txt")?.lines().count(), 2, "the network allows two attempts");

    member.succeed("network send lines filter input.txt")?;
    assert_eq!(read("output.txt")?, "keep 1\nkeep 5\n");
    worker.stop()
}

#[test]
#[ignore = "slow"]
fn released_message_commands_do_what_they_did() -> Result<()> {
    for release in Release::WITH_WORKERS {
        let member = start()?;
        let worker = member.worker("w1")?;
        let list = release.read(LIST)?;
        let (before, rest) = list.split_at(list.find("$ network top").unwrap_or(list.len()));
        let mut broken = replay(&member, before, Compare::Types)?;
        // Workers report their problems once a second.
        until_ok(|| {
            let top = member.succeed("network top lines --once")?.stdout;
            ensure!(
                top.contains("messages fail") || !rest.contains("messages fail"),
                "no problem yet: {top}"
            );
            Ok(())
        })?;
        broken.extend(replay(&member, rest, Compare::Types)?);
        check(*release, "message commands", "restore the exit code and the JSON fields.", broken);
        worker.stop()?;
    }
    Ok(())
}

/// Records the responses to the commands of [`LIST`].
pub(crate) fn record(release: Release) -> Result<()> {
    let member = start()?;
    let worker = member.worker("w1")?;
    fs::write(release.path(LIST), answers::record(&member, &release.read(LIST)?)?)?;
    worker.stop()
}

fn start() -> Result<Member> {
    let mut member = Member::prepare_with(&["lines"])?;
    member.start()?;
    member.wait_newest_level()?;
    member.succeed("network apply lines.toml")?;
    Ok(member)
}
