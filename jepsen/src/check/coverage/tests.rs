//! Runs that look healthy and prove nothing, and unusual ones that are correct.

use quorate_core::Epoch;
use serde_json::{Value, json};

use super::*;
use crate::{
    check::{
        Verdict, judge,
        sample::{History, absent, ok_read},
    },
    history::{
        self, Call, FaultEvent, FaultId, LineIndex, Observation, OverEvent,
        program::{Copies, Holder, Shard},
    },
    nemesis::{
        aim::busy_owner,
        fault::{FaultClass, FaultKind, Target},
    },
    program::log::Parser,
};

const HOSTS: [MemberId; 3] = [MemberId(4), MemberId(5), MemberId(6)];
const PARTITION: FaultKind = FaultKind::Worker(FaultClass::Partition);

/// No finding, and no limit but the scenarios.
const NO_REMARK: &str = "[] [\"scenarios not reached";

/// What happens in each second.
type Work = fn(&mut Run);
const IDLE: Work = |_| {};
const ACTS: Work = |run| (0..2).for_each(|shard| run.act(shard));
const SERVES: Work = |run| ["add", "read"].into_iter().for_each(|f| run.operate(f, "k", "ok"));

/// A run under partitions, which begins with shard 0 on host4 and shard 1 on host5.
struct Run {
    lines: Vec<Line>,
    now: Nanos,
    parser: Parser,
    epochs: [usize; 2],
}

impl Run {
    fn new() -> Self {
        let mut lines = History::started(0, 1, 0).lines;
        if let What::Start(start) = &mut lines[0].what {
            start.workload = "program".to_owned();
            start.nemeses = vec![FaultClass::Partition];
            start.copies = Some(Copies {
                hosts: HOSTS.into(),
                embedded: false,
                unserved_ms_max: Some(12_000),
            });
        }
        let mut run = Self { lines, now: Nanos(0), parser: Parser::new(0.0), epochs: [0; 2] };
        run.grant(0, 4);
        run.grant(1, 5);
        run.add(What::Program(ProgramEvent::Started));
        run
    }

    /// The victim is cut off, and shard 0 goes to host5 meanwhile.
    fn struck(before: Work, victim: u64) -> Self {
        let mut run = Self::new();
        run.pass(10, before);
        run.fault(PARTITION, &[victim]);
        run.pass(10, IDLE);
        run.grant(0, 5);
        run.heal();
        run
    }

    fn add(&mut self, what: What) {
        self.now = self.now.plus(Duration::from_millis(1));
        let line = Line { index: LineIndex(self.lines.len() as u64), time: self.now, what };
        self.lines.push(serde_json::from_value(json!(line)).unwrap());
    }

    fn pass(&mut self, seconds: u64, work: Work) {
        for _ in 0..seconds {
            self.now = self.now.plus(Duration::from_secs(1));
            work(self);
        }
    }

    fn grant(&mut self, shard: usize, host: u64) {
        self.epochs[shard] = self.lines.len();
        let holder = Holder {
            worker: format!("test.host{host}"),
            session: host.to_string(),
            epoch: Epoch::parse(&format!("0.{}", self.epochs[shard])).unwrap(),
            host: Some(MemberId(host)),
        };
        self.register(shard, Some(holder));
    }

    fn register(&mut self, shard: usize, holder: Option<Holder>) {
        let now = Some(Shard { holder, not_served: None });
        self.add(What::Program(ProgramEvent::Registry { partition: format!("test/{shard}"), now }));
    }

    fn fault(&mut self, fault: FaultKind, hosts: &[u64]) {
        let nodes = hosts.iter().copied().map(MemberId).collect();
        self.add(What::Fault(FaultEvent {
            id: FaultId(1),
            fault,
            detail: String::new(),
            nodes,
            bootstrap: false,
            impairs: None,
        }));
    }

    fn heal(&mut self) {
        self.add(What::Over(OverEvent { id: FaultId(1) }));
    }

    fn log(&mut self, line: &Value) {
        let what = self.parser.parse(line.to_string().as_bytes(), self.now).unwrap();
        self.add(what);
    }

    fn act(&mut self, shard: usize) {
        let epoch = [0, self.epochs[shard]];
        self.log(&json!({"type": "act", "shard": shard, "epoch": epoch, "at_ms": self.now.seconds() * 1e3}));
    }

    fn operate(&mut self, f: &str, key: &str, end: &str) {
        self.log(&json!({"type": "invoke", "id": 1, "f": f, "key": key, "value": 1}));
        self.log(&json!({"type": end, "id": 1, "value": [1]}));
    }

    /// Heals, and waits for work as a real run does.
    fn end(mut self, after: Work) -> Self {
        let mut healing = History::new();
        healing.converge();
        healing.lines.into_iter().for_each(|line| self.add(line.what));
        self.pass(4, after);
        self.add(What::Program(ProgramEvent::Recovered));
        let observation = Observation { since: self.now, is_last: true };
        self.pass(Tracker::of(&self.lines).patience().as_secs() + 1, after);
        self.add(What::Observed(observation));
        self
    }

    #[track_caller]
    fn is(&self, verdict: Verdict, text: &str) {
        let judgement = judge(&self.lines);
        let said = format!("{:#?} {:?}", judgement.findings, judgement.coverage.limits);
        assert!(judgement.verdict == verdict && said.contains(text), "{said}");
    }
}

#[test]
fn valid_needs_a_working_owner_that_was_struck() {
    let missed = "no fault of the class partition struck a working owner";
    Run::struck(ACTS, 4).end(ACTS).is(Verdict::Valid, NO_REMARK);
    Run::struck(ACTS, 6).end(ACTS).is(Verdict::Unknown, missed);
    Run::struck(|run| run.act(1), 4).end(ACTS).is(Verdict::Unknown, missed);
    assert_eq!(
        Tracker::of(&Run::struck(ACTS, 6).lines).uncovered_classes(),
        [FaultClass::Partition]
    );
}

#[test]
fn rebalancing_is_no_failover() {
    assert_eq!(Tracker::of(&Run::struck(ACTS, 4).lines).failovers(), 1);
    assert_eq!(Tracker::of(&Run::struck(ACTS, 6).lines).failovers(), 0);
}

#[test]
fn a_program_that_logs_nothing_is_judged_on_ownership() {
    Run::struck(IDLE, 4).end(IDLE).is(Verdict::Valid, "only ownership was checked");
    Run::struck(IDLE, 6).end(IDLE).is(Verdict::Unknown, "struck a working owner");
}

#[test]
fn each_kind_must_succeed_before_and_after_the_faults() {
    let refuses: Work = |run| {
        SERVES(run);
        run.operate("write", "other", "fail");
    };
    Run::struck(refuses, 4)
        .end(refuses)
        .is(Verdict::Unknown, "no write succeeded in the whole run");
    Run::struck(IDLE, 4).end(ACTS).is(Verdict::Unknown, "no act succeeded before");
    Run::struck(SERVES, 4)
        .end(|run| run.operate("read", "k", "ok"))
        .is(Verdict::Unknown, "no add succeeded after");
    // A set may be read only at the end.
    Run::struck(|run| run.operate("add", "k", "ok"), 4).end(SERVES).is(Verdict::Valid, "`host`");
}

#[test]
fn work_that_stops_for_good_is_invalid() {
    Run::struck(ACTS, 4).end(IDLE).is(Verdict::Invalid, "work stopped");
    Run::struck(ACTS, 4).end(|run| run.act(1)).is(Verdict::Invalid, "test/0 belongs to host5");
    Run::struck(SERVES, 4)
        .end(|run| run.operate("add", "k", "info"))
        .is(Verdict::Invalid, "no add succeeds any more");
    let hangs: Work =
        |run| run.log(&json!({"type": "invoke", "id": run.now, "f": "read", "key": "k"}));
    Run::struck(SERVES, 4).end(hangs).is(Verdict::Invalid, "no read succeeds any more");
    let loses_key: Work = |run| {
        run.operate("add", "other", "ok");
        run.operate("read", "k", "ok");
        run.operate("add", "k", "fail");
    };
    Run::struck(SERVES, 4).end(loses_key).is(Verdict::Invalid, "every add on key k fails");
}

#[test]
fn failures_are_compared_with_those_before_the_faults() {
    fn write(run: &mut Run, key: usize, end: &str) {
        run.operate("write", &key.to_string(), end);
    }
    /// Each key refuses two writes of three.
    const REFUSES: Work = |run| {
        for key in 0..8 {
            for end in ["fail", "fail", "ok"] {
                write(run, key, end);
            }
        }
    };
    fn one_key_fails(run: &mut Run, per_second: usize) {
        write(run, 1, "ok");
        for _ in 0..per_second {
            write(run, 0, "fail");
        }
    }

    Run::struck(REFUSES, 4).end(|run| one_key_fails(run, 1)).is(Verdict::Valid, "");
    Run::struck(REFUSES, 4)
        .end(|run| one_key_fails(run, 3))
        .is(Verdict::Unknown, "work may have stopped: every write on key 0 fails");
}

#[test]
fn a_verdict_lists_the_scenarios_that_it_did_not_reach() {
    let mut run = Run::struck(ACTS, 4);
    for scenario in [Scenario::LostResponse, Scenario::WithCoordinator] {
        run.fault(FaultKind::Scenario(scenario), &[5]);
        run.heal();
        run.add(What::Program(ProgramEvent::Reached { scenario }));
    }
    let run = run.end(ACTS);
    run.is(Verdict::Valid, "not reached: lost peer response, held write");
    let partition = &judge(&run.lines).coverage.faults[0];
    assert_eq!(Vec::from_iter(partition.scenarios.values().copied()), [1, 0, 1]);
    assert_eq!(partition.during_work, 1);
}

#[test]
fn the_wait_for_work_counts_from_the_expiry_of_an_orphaned_session() {
    let fails: Work = |run| run.operate("add", "k", "fail");
    let depart = |run: &mut Run| {
        for is_active in [true, false] {
            let (name, host) = ("test.host6".to_owned(), Some(HOSTS[2]));
            run.add(What::Program(ProgramEvent::Worker { name, host, is_active }));
        }
    };
    let mut run = Run::struck(SERVES, 4);
    let observation = Observation { since: run.now, is_last: false };
    run.pass(9, fails);
    depart(&mut run);
    run.pass(7, fails);
    run.add(What::Observed(observation));
    assert!(!Tracker::of(&run.lines).has_stopped());

    // No fault explains this one.
    depart(&mut run);
    run.pass(9, fails);
    run.add(What::Observed(observation));
    assert!(Tracker::of(&run.lines).has_stopped());
}

#[test]
fn rare_work_and_an_ended_client_accuse_nobody() {
    let mut rare = Run::struck(|run| run.act(0), 4);
    rare.act(1);
    rare.end(|run| run.act(0)).is(Verdict::Valid, NO_REMARK);

    let mut unloaded = Run::struck(ACTS, 4);
    unloaded.add(What::Program(ProgramEvent::ClientEnded));
    unloaded.end(IDLE).is(Verdict::Unknown, "the client had stopped too");
}

#[test]
fn starvation_excuses_lateness_but_no_wrong_act() {
    let starves: Work =
        |run| run.add(What::Starved { since: run.now.minus(Duration::from_secs(1)) });
    Run::struck(ACTS, 4).end(starves).is(Verdict::Unknown, "this machine was starved");

    let mut earlier = Run::struck(ACTS, 4);
    earlier.pass(30, starves);
    earlier.end(IDLE).is(Verdict::Invalid, "work stopped");

    let mut stale = Run::struck(ACTS, 4);
    stale.epochs[0] = 1;
    stale.pass(1, ACTS);
    stale.end(starves).is(Verdict::Invalid, "host4 acted");
}

#[test]
fn outages_and_planned_moves_do_not_count_as_unserved() {
    let after = |cause: Work| {
        let mut run = Run::struck(IDLE, 4);
        cause(&mut run);
        run.register(0, None);
        run.pass(13, IDLE);
        run.heal();
        run.grant(0, 6);
        run.end(IDLE)
    };
    after(IDLE).is(Verdict::Invalid, "--max-unserved");
    after(|run| run.fault(FaultKind::Outage(FaultClass::Partition), &[1, 2, 3]))
        .is(Verdict::Valid, "");
    after(|run| {
        run.add(What::Program(ProgramEvent::Move { partitions: vec!["test/0".to_owned()] }))
    })
    .is(Verdict::Valid, "");
}

#[test]
fn a_round_trip_counts_only_with_work_elsewhere() {
    for (elsewhere, expected) in [(ACTS, 1), (IDLE, 0)] {
        let mut run = Run::new();
        run.pass(1, ACTS);
        run.grant(0, 6);
        run.pass(1, elsewhere);
        run.grant(0, 4);
        assert_eq!(Tracker::of(&run.lines).round_trips(), expected);
    }
}

#[test]
fn a_fault_is_aimed_at_the_first_busy_owner() {
    let hosts = [6, 4, 5].map(MemberId);
    for (work, expected) in [(IDLE, 4), (ACTS, 4), (|run| run.act(1), 5)] {
        let mut run = Run::new();
        run.pass(3, work);
        assert_eq!(busy_owner(&Tracker::of(&run.lines), &hosts, run.now), MemberId(expected));
    }
}

#[test]
fn a_built_in_workload_does_not_pass_on_its_reads_alone() {
    let mut history = History::started(2, 1, 0);
    history.run(1, 1, Call::Read, ok_read(absent()), 0);
    history.fail(1, 1, Call::Write { value: history::Value(1) });
    history.fault(FaultKind::Kill(Target::Leader));
    history.run(1, 1, Call::Read, ok_read(absent()), 0);
    history.add(What::Observed(Observation { since: Nanos(0), is_last: true }));
    history.converge();
    let findings = judge(&history.lines).findings;
    assert!(
        matches!(&findings[..], [it] if it.message.starts_with("no write succeeded")),
        "{findings:?}"
    );
}

#[test]
fn the_report_shows_owners_acts_and_coverage() {
    let lines = Run::struck(ACTS, 4).end(ACTS).lines;
    let directory = tempfile::tempdir().unwrap();
    crate::report::save(directory.path(), &lines, &judge(&lines), &[]).unwrap();
    let page = std::fs::read_to_string(directory.path().join("report.html")).unwrap();
    for part in
        ["test/0, host4: epoch 0.1", "class=\"act\"", "Coverage of faults", "class=\"line-ok\""]
    {
        assert!(page.contains(part), "{part} in {page}");
    }
    for part in [">0 per second", "Latency of", "worker 4", "host 4", "node4"] {
        assert!(!page.contains(part), "{part} in {page}");
    }
}

#[test]
fn a_later_fault_does_not_hide_stopped_work() {
    let stalled = |meanwhile: Work| {
        let mut run = Run::struck(ACTS, 4);
        let observation = Observation { since: run.now, is_last: false };
        meanwhile(&mut run);
        run.pass(16, IDLE);
        run.add(What::Observed(observation));
        run.heal();
        run.pass(10, ACTS);
        run.end(ACTS)
    };
    stalled(IDLE).is(Verdict::Invalid, "work stopped");
    stalled(|run| run.fault(FaultKind::Kill(Target::All), &[1, 2, 3])).is(Verdict::Valid, "");
}

#[test]
fn an_owner_that_only_reads_does_not_hide_behind_many_keys() {
    fn serve(run: &mut Run, host: &str, write: &str) {
        for (f, end) in [("read", "ok"), ("write", write)] {
            run.log(&json!({"type": "invoke", "id": 1, "f": f, "key": run.now, "value": 1}));
            run.log(&json!({"type": end, "id": 1, "host": host}));
        }
    }
    let mut run = Run::struck(|run| serve(run, "host4", "ok"), 4);
    run.grant(0, 4);
    let run = run.end(|run| {
        serve(run, "host4", "fail");
        serve(run, "host5", "ok");
    });
    run.is(Verdict::Unknown, "host4 serves reads but no writes");
}

#[test]
fn a_broken_test_reports_only_its_cause() {
    let mut run = Run::new();
    run.add(What::Program(ProgramEvent::Broken { error: "line 1".to_owned() }));
    run.add(What::Interrupted);
    let judgement = judge(&run.lines);
    assert_eq!(judgement.findings, [Finding::unknown(Check::Program, "line 1")]);
    assert!(judgement.coverage.limits.is_empty());
}
