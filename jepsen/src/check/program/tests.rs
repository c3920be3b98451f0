//! Logs as programs write them, through the parser and the checkers.

use quorate_core::{Epoch, MemberId};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use serde_json::{Value, json};

use super::*;
use crate::{
    check::{Verdict, sample::History},
    history::{
        FaultEvent, FaultId, LineIndex, Nanos,
        program::{Copies, Holder, Shard},
    },
    nemesis::fault::{FaultClass, FaultKind},
    program::log::Parser,
};

/// Line N happens at N seconds.
struct Run(Vec<Line>, Parser);

impl Run {
    fn new() -> Self {
        Self::with_limit(None)
    }

    fn with_limit(unserved_ms_max: Option<u64>) -> Self {
        let mut start = History::started(0, 0, 0).lines.remove(0).what;
        if let What::Start(start) = &mut start {
            start.copies = Some(Copies { hosts: Vec::new(), embedded: false, unserved_ms_max });
        }
        Self(Vec::new(), Parser::new(0.0)).add(start).event(ProgramEvent::Started)
    }

    fn add(mut self, what: What) -> Self {
        let index = self.0.len() as u64;
        let line = Line { index: LineIndex(index), time: Nanos(index * 1_000_000_000), what };
        // As `check` reads it from a file.
        self.0.push(serde_json::from_str(&serde_json::to_string(&line).unwrap()).unwrap());
        self
    }

    fn event(self, event: ProgramEvent) -> Self {
        self.add(What::Program(event))
    }

    fn log(mut self, line: &Value) -> Self {
        let parsed = self.1.parse(line.to_string().as_bytes(), Nanos(u64::MAX)).unwrap();
        self.add(parsed)
    }

    /// `value` is the argument of a write or an add, and otherwise the result.
    fn operate(self, f: &str, value: &Value, end: &str) -> Self {
        let argument = if f == "increment" { &Value::Null } else { value };
        self.log(&json!({"type": "invoke", "id": 1, "f": f, "key": "k", "value": argument}))
            .log(&json!({"type": end, "id": 1, "value": value}))
    }

    fn grant(self, host: u64, epoch: &str) -> Self {
        let (worker, epoch) = (format!("w{host}"), Epoch::parse(epoch).unwrap());
        let holder =
            Some(Holder { session: worker.clone(), worker, epoch, host: Some(MemberId(host)) });
        self.event(ProgramEvent::Registry {
            partition: "test/7".to_owned(),
            now: Some(Shard { holder, not_served: None }),
        })
    }

    fn act(self, epoch: &str, at_ms: u64) -> Self {
        self.log(&json!({"type": "act", "shard": 7, "epoch": epoch, "at_ms": at_ms}))
    }

    fn kill(self, host: u64) -> Self {
        let (fault, nodes) = (FaultKind::Worker(FaultClass::Kill), vec![MemberId(host)]);
        self.add(What::Fault(FaultEvent {
            id: FaultId(1),
            fault,
            detail: String::new(),
            nodes,
            bootstrap: false,
            impairs: None,
        }))
    }

    fn findings(self) -> Vec<Finding> {
        let lines = self.event(ProgramEvent::Recovered).0;
        check(&lines, &Tracker::of(&lines), &[]).unwrap().findings
    }

    #[track_caller]
    fn finds(self, verdict: Verdict, text: &str, lines: usize) {
        let findings = self.findings();
        let is_expected = |it: &Finding| {
            it.verdict == verdict && it.message.contains(text) && it.lines.len() == lines
        };
        assert!(matches!(&findings[..], [only] if is_expected(only)), "{findings:#?}");
    }
}

fn sequence(operations: &Value) -> Run {
    let operate = |run: Run, it: &Value| {
        run.operate(it[0].as_str().unwrap(), &it[1], it[2].as_str().unwrap_or("ok"))
    };
    operations.as_array().unwrap().iter().fold(Run::new(), operate)
}

#[test]
fn an_unknown_outcome_may_take_effect_late_or_never() {
    for operations in [
        json!([["write", {"a": 1, "b": 2}, "info"], ["read", null], ["read", {"b": 2, "a": 1}]]),
        json!([
            ["read", null],
            ["increment", null, "info"],
            ["increment", 1],
            ["read", 2],
            ["increment", null, "info"]
        ]),
        json!([["add", "a", "info"], ["add", "b", "info"], ["read", []], ["read", ["a"]]]),
    ] {
        assert_eq!(sequence(&operations).findings(), [], "{operations}");
    }
}

#[test]
fn each_model_finds_its_violations_with_a_short_witness() {
    for (operations, text, lines) in [
        (json!([["write", 3, "fail"], ["read", 3]]), "no order", 1),
        (json!([["increment", 1], ["increment", 2], ["increment", 2]]), "twice", 2),
        (json!([["increment", 1], ["read", 0]]), "went back", 2),
        (json!([["add", 1], ["add", 2], ["read", [2]]]), "1 was in the set", 2),
        (json!([["add", 1, "info"], ["read", [1]], ["read", []]]), "1 was in the set", 2),
        (json!([["add", 1, "fail"], ["read", [1]]]), "not added", 1),
        (json!([["read", 5]]), "nobody wrote", 1),
    ] {
        sequence(&operations).finds(Verdict::Invalid, text, lines);
    }
    let long = (0..2_000)
        .flat_map(|it| [json!(["write", it]), json!(["read", it])])
        .chain([json!(["read", 1_500])]);
    sequence(&long.collect()).finds(Verdict::Invalid, "no order", 3);
}

#[test]
fn what_cannot_be_judged_does_not_pass() {
    for (operations, text) in [
        (json!([]), "nothing to check"),
        (json!([["add", 1], ["write", 1]]), "mix"),
        (json!([["add", 1]]), "never read"),
        (json!([["add", 1], ["read", 1]]), "array"),
        (json!([["increment", "1"]]), "whole number"),
    ] {
        sequence(&operations).finds(Verdict::Unknown, text, 0);
    }
}

#[test]
fn an_act_counts_when_it_was_decided_and_not_when_it_was_logged() {
    let moved = || Run::new().grant(4, "0.5").grant(5, "0.9");
    assert_eq!(moved().act("0.9", 3_100).act("0.5", 2_900).findings(), []);
    moved().act("0.5", 3_001).act("0.5", 3_002).finds(
        Verdict::Invalid,
        "host4 acted for test/7 after it was granted to host5",
        2,
    );
    let reported_late =
        Run::new().grant(4, "0.5").act("0.9", 2_900).act("0.5", 3_100).grant(5, "0.9");
    reported_late.finds(Verdict::Invalid, "host4 acted", 2);
    assert_eq!(
        moved().act("0.9", 2_500).act("0.5", 2_600).findings(),
        [],
        "the successor read its clock before it gained the shard"
    );
    moved().act("0.6", 2_500).finds(Verdict::Invalid, "never granted", 1);
    assert_eq!(
        Run::new().grant(4, "0.5").grant(4, "0.9").act("0.5", 3_500).findings(),
        [],
        "the same owner"
    );
}

#[test]
fn a_shard_is_unserved_from_its_owners_death() {
    Run::with_limit(Some(1)).operate("write", &json!(1), "ok").finds(
        Verdict::Unknown,
        "--max-unserved needs",
        0,
    );
    let killed = || Run::with_limit(Some(2_500)).grant(4, "0.5").kill(4).add(What::Heal);
    assert_eq!(killed().grant(5, "0.9").findings(), []);
    killed().add(What::Heal).grant(5, "0.9").finds(Verdict::Invalid, "unserved for 3000 ms", 2);
    killed().finds(Verdict::Invalid, "its owner is dead", 0);
}

#[test]
fn a_service_that_mostly_fails_after_its_recovery_does_not_pass() {
    let reads = |run, end| (0..20).fold(run, |run: Run, _| run.operate("read", &Value::Null, end));
    let recovered = || reads(Run::new(), "ok").kill(4);
    assert_eq!(reads(recovered(), "ok").findings(), []);
    reads(recovered(), "fail").finds(Verdict::Unknown, "only 0%", 0);
}

#[test]
fn bad_lines_name_their_mistake_and_never_panic() {
    let invoke = r#"{"type":"invoke","id":1,"f":"increment","key":"k"}"#;
    let mut rng = StdRng::seed_from_u64(1);
    for (line, expected) in [
        (invoke, "unique"),
        (r#"{"type":"ok","id":2}"#, "no open operation"),
        (r#"{"type":"ok","id":1}"#, "new count"),
        (r#"{"type":"invoke","id":2,"f":"put","key":"k"}"#, "read, write"),
        (r#"{"type":"invoke","id":2,"f":"write","key":"k"}"#, "needs a `value`"),
        (r#"{"type":"act","shard":1,"epoch":"0.7","at_ms":1.7e9}"#, "milliseconds"),
        (r#"{"type":"act","shard":1,"epoch":"0.7","at_ms":1.7e18}"#, "milliseconds"),
        (r#"{"type":"act","shard":1,"epoch":"0.7"}"#, "at_ms"),
    ] {
        let mut parser = Parser::new(1.7e12);
        parser.parse(invoke.as_bytes(), Nanos(0)).unwrap();
        let error = parser.parse(line.as_bytes(), Nanos(0)).unwrap_err();
        assert!(error.contains(expected), "{line}: {error}");
        for _ in 0..500 {
            let mut bytes = line.as_bytes().to_vec();
            bytes[rng.random_range(0..line.len())] = rng.random_range(b' '..=0x80);
            assert_ne!(parser.parse(&bytes, Nanos(0)), Err(String::new()));
        }
    }
}
