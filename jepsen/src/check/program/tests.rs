//! Logs as programs write them, through the parser and the checkers.

use quorate_core::{Epoch, LinkState, MemberId};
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
        self.grant_of("test/7", host, epoch)
    }

    fn grant_of(self, partition: &str, host: u64, epoch: &str) -> Self {
        let (worker, epoch) = (format!("w{host}"), Epoch::parse(epoch).unwrap());
        let holder =
            Some(Holder { session: worker.clone(), worker, epoch, host: Some(MemberId(host)) });
        self.event(ProgramEvent::Registry {
            partition: partition.to_owned(),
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
        json!([
            ["append", 1, "info"],
            ["append", 2, "info"],
            ["append", 3],
            ["read", [3]],
            ["read", [3, 1]]
        ]),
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
        (json!([["append", 1, "info"], ["append", 2, "info"], ["read", [1, 1]]]), "twice", 2),
        (json!([["append", 1, "fail"], ["read", [1]]]), "although its append failed", 2),
        (json!([["read", [1]], ["append", 1]]), "not appended", 1),
        (json!([["append", 1], ["append", 2], ["read", [1]]]), "2 was appended, and a later", 2),
        (json!([["append", 1, "info"], ["read", [1]], ["read", []]]), "1 was in the list", 2),
        (json!([["append", 1], ["append", 2], ["read", [2, 1]]]), "does not precede", 3),
        (
            json!([
                ["append", 1, "info"],
                ["append", 2, "info"],
                ["read", [1, 2]],
                ["read", [2, 1]]
            ]),
            "disagree",
            2,
        ),
        (json!([["read", 5]]), "nobody wrote", 1),
    ] {
        sequence(&operations).finds(Verdict::Invalid, text, lines);
    }
    let long = (0..2_000)
        .flat_map(|it| [json!(["write", it]), json!(["read", it])])
        .chain([json!(["read", 1_500])]);
    sequence(&long.collect()).finds(Verdict::Invalid, "no order", 3);
}

/// Some order of the appends explains the reads of a list exactly if the checker finds nothing.
#[test]
fn the_list_checker_agrees_with_a_search_over_all_orders() {
    /// An operation between two lines. A write of unknown outcome has no end.
    struct Operation {
        span: (usize, usize),
        read: Option<Vec<usize>>,
    }

    fn is_explained(operations: &[Operation], done: u32, list: &[usize]) -> bool {
        let open = || (0..operations.len()).filter(move |at| done >> at & 1 == 0);
        let first_end = open().map(|at| operations[at].span.1).min().unwrap_or(usize::MAX);
        first_end == usize::MAX
            || open().filter(|at| operations[*at].span.0 < first_end).any(|at| {
                let done = done | 1 << at;
                match &operations[at].read {
                    Some(read) => read == list && is_explained(operations, done, list),
                    None => is_explained(operations, done, &[list, &[at]].concat()),
                }
            })
    }

    let mut rng = StdRng::seed_from_u64(1);
    let mut verdicts = [0; 2];
    for _ in 0..1_500 {
        let mut run = Run::new();
        let mut operations: Vec<Operation> = Vec::new();
        let mut open = Vec::new();
        while operations.len() < 6 || !open.is_empty() {
            let line = run.0.len();
            if operations.len() < 6 && (open.is_empty() || rng.random()) {
                let id = operations.len();
                let is_read = id == 5 || rng.random_bool(0.3);
                let f = if is_read { "read" } else { "append" };
                run =
                    run.log(&json!({"type": "invoke", "id": id, "f": f, "key": "k", "value": id}));
                operations
                    .push(Operation { span: (line, usize::MAX), read: is_read.then(Vec::new) });
                open.push(id);
                continue;
            }
            let id = open.swap_remove(rng.random_range(0..open.len()));
            if operations[id].read.is_some() {
                let appends = (0..operations.len()).filter(|at| operations[*at].read.is_none());
                let mut values: Vec<usize> = appends.filter(|_| rng.random_bool(0.8)).collect();
                if values.len() > 1 && rng.random_bool(0.3) {
                    let at = rng.random_range(1..values.len());
                    values.swap(at - 1, at);
                }
                operations[id].read = Some(values);
            } else if rng.random_bool(0.3) {
                continue;
            }
            operations[id].span.1 = line;
            run = run.log(&json!({"type": "ok", "id": id, "value": operations[id].read}));
        }
        let findings = run.findings();
        assert_eq!(findings.is_empty(), is_explained(&operations, 0, &[]), "{findings:#?}");
        verdicts[usize::from(findings.is_empty())] += 1;
    }
    assert!(verdicts.iter().all(|count| *count > 300), "{verdicts:?}");
}

#[test]
fn an_act_names_its_partition_by_id_or_by_any_name() {
    for (id, name) in [("test/eu/größe", json!("eu/größe")), ("test/42", json!(42))] {
        for shard in [json!(id), name] {
            let act = |at_ms| json!({"type": "act", "shard": shard, "token": 5, "at_ms": at_ms});
            let owned = || Run::new().grant_of(id, 4, "0.5").log(&act(2_500));
            assert_eq!(owned().findings(), [], "{shard}");
            let stale = owned().grant_of(id, 5, "0.9").log(&act(4_500));
            stale.finds(Verdict::Invalid, &format!("acted for {id} after"), 2);
        }
    }
}

#[test]
fn an_act_for_one_partition_does_not_count_for_another_with_a_similar_name() {
    for (other, shard) in [("test/a/b", "b"), ("test/test/b", "test/b")] {
        let run = Run::new().grant_of("test/b", 4, "0.5").grant_of(other, 4, "0.5");
        let act = json!({"type": "act", "shard": shard, "token": 5, "at_ms": 4_500});
        assert_eq!(run.grant_of(other, 5, "0.9").log(&act).findings(), [], "{other}");
    }
}

#[test]
fn a_counter_says_how_many_duplicates_it_could_hide() {
    let unknown = json!(["increment", null, "info"]);
    let lines = sequence(&json!([unknown, unknown, unknown, ["increment", 3], ["read", 3]])).0;
    let found = check(&lines, &Tracker::of(&lines), &[]).unwrap();
    assert!(found.work.contains(&counter::hidden_duplicates(2)), "{:?}", found.work);
}

#[test]
fn the_witness_is_the_earliest_violation_with_the_fault_around_it() {
    let increments = |run, counts: std::ops::Range<u64>| {
        counts.fold(run, |run: Run, count| run.operate("increment", &json!(count), "ok"))
    };
    let over = What::Over(crate::history::OverEvent { id: FaultId(1) });
    let run = increments(increments(Run::new(), 1..4).kill(4).add(over.clone()), 5..9);
    let run = increments(run.kill(5).add(over), 9..12).operate("read", &json!(1), "ok");
    let mut lines = run.0;
    if let What::Start(start) = &mut lines[0].what {
        start.workload = "program".to_owned();
    }

    let witness = crate::check::witness::Witness::of(&lines, &crate::check::judge(&lines)).unwrap();
    let events: Vec<&str> = witness.events.iter().map(|event| &*event.text).collect();
    assert_eq!(events, ["increment k => 3", "increment k => 5"]);
    let faults: Vec<f64> = witness.faults.iter().map(|(_, fault)| fault.from.seconds()).collect();
    assert_eq!(faults, [8.0]);
}

#[test]
fn what_cannot_be_judged_does_not_pass() {
    for (operations, text) in [
        (json!([]), "nothing to check"),
        (json!([["add", 1], ["write", 1]]), "mix"),
        (json!([["add", 1]]), "never read"),
        (json!([["add", 1], ["read", 1]]), "array"),
        (json!([["append", 1]]), "never read"),
        (json!([["append", 1], ["append", 1], ["read", [1, 1]]]), "unique"),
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
        (r#"{"type":"act","shard":1,"token":7,"at_ms":1.7e12,"units":["0"]}"#, "expected a map"),
        (r#"{"type":"send","shard":1,"token":7,"to":"totals/3"}"#, "to_token"),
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

impl Run {
    /// Logs an act with unit 0 of a resource, which was decided just before its line.
    fn uses(self, partition: &str, token: u64, resource: &str) -> Self {
        let at_ms = self.0.len() * 1_000 - 1;
        self.log(&json!({
            "type": "act", "shard": partition, "token": token, "at_ms": at_ms, "units": {resource: ["0"]}
        }))
    }

    fn takes_licence(self, partition: &str) -> Self {
        self.event(ProgramEvent::Pooled {
            partition: partition.to_owned(),
            pool: "licences".to_owned(),
            resources: vec!["licence".to_owned()],
        })
    }

    /// Returns a run in which `w4` sends to `w5`.
    fn connected() -> Self {
        Self::new().grant_of("ingest/a", 4, "0.5").grant_of("totals/3", 5, "0.6")
    }

    fn send(self, error: Option<&str>) -> Self {
        self.log(&json!({
            "type": "send", "shard": "a", "token": 5, "to": "totals/3", "to_token": 6, "error": error
        }))
    }

    fn link(self, state: LinkState) -> Self {
        self.event(ProgramEvent::Link { from: "w4".into(), to: "w5".into(), state: Some(state) })
    }

    /// Lets the harness wait for the map as long as it may, after `meanwhile` has happened in that wait.
    fn await_links(self, meanwhile: impl FnOnce(Self) -> Self) -> Self {
        let since = self.0.last().unwrap().time;
        let waited = (0..15).fold(meanwhile(self), |run, _| run.add(What::Heal));
        waited.event(ProgramEvent::LinksAwaited { since })
    }
}

#[test]
fn a_unit_of_a_pool_may_pass_to_another_shard_but_not_be_shared() {
    let first = || {
        let run = Run::new().takes_licence("test/a").takes_licence("test/b");
        run.grant_of("test/a", 4, "0.5").uses("test/a", 5, "licence")
    };
    let passed = || first().grant_of("test/b", 5, "0.9").uses("test/b", 9, "licence");
    assert_eq!(passed().findings(), []);

    let text = "licence 0 of pool licences had two users: test/a on host4, and test/b on host5";
    passed().uses("test/a", 5, "licence").finds(Verdict::Invalid, text, 3);
    let reported_late = first().uses("test/b", 9, "licence").uses("test/a", 5, "licence");
    reported_late.grant_of("test/b", 5, "0.9").finds(Verdict::Invalid, text, 2);
}

#[test]
fn units_of_the_same_name_are_one_unit_only_on_one_worker() {
    let both = |host| {
        let run = Run::new().grant_of("test/a", 4, "0.5").grant_of("test/b", host, "0.5");
        run.uses("test/a", 5, "gpu").uses("test/b", 5, "gpu")
    };
    assert_eq!(both(5).findings(), []);
    both(4).finds(Verdict::Invalid, "gpu 0 of worker w4 had two users", 3);
}

#[test]
fn a_link_that_stays_different_from_the_last_send_is_a_violation() {
    let recovered = || Run::connected().send(Some("refused")).link(LinkState::Broken).send(None);
    assert_eq!(recovered().await_links(|run| run.link(LinkState::Up)).findings(), []);
    let text = "from w4 to w5 succeed, but the connection map shows their link as broken";
    recovered().await_links(|run| run.send(None)).finds(Verdict::Invalid, text, 2);

    let dead = Run::connected().link(LinkState::Up).send(Some("timeout"));
    dead.await_links(|run| run).finds(Verdict::Invalid, "fail, but", 2);
    let silent = Run::connected().link(LinkState::Unknown).send(None);
    silent.await_links(|run| run).finds(Verdict::Invalid, "as unknown", 2);
    Run::connected().send(None).await_links(|run| run).finds(Verdict::Invalid, "shards connect", 1);
}

#[test]
fn a_link_need_not_show_a_recent_send_or_one_to_a_former_owner() {
    let up = || Run::connected().link(LinkState::Up).send(None);
    assert_eq!(up().await_links(|run| run.send(Some("timeout"))).findings(), []);
    let moved = up().send(Some("timeout")).grant_of("totals/3", 6, "0.9");
    assert_eq!(moved.await_links(|run| run).findings(), []);
}
