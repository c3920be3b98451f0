//! What a run leaves behind, and what it says at its end.
//!
//! Owns the files of the results directory besides the history, the summary for people and the last
//! line for programs. Must not know how the verdict came about.

use std::{
    collections::BTreeSet,
    fs,
    io::{self, Write},
    path::Path,
};

use anyhow::Context;
use quorate_core::MemberId;
use serde::Serialize;

use crate::{
    check::{
        Finding, Judgement, Verdict,
        coverage::Coverage,
        progress::Counts,
        starvation,
        witness::{Witness, grouped},
    },
    history::{EndedEvent, Line, Start, What, edn},
    nemesis::fault::FaultClass,
    page::{
        self, Content, coverage,
        series::{self, Numbers},
    },
};

/// How many findings the summary shows in full.
const FINDINGS_SHOWN: usize = 10;

/// results.json has the rest of a longer finding.
const FINDING_LINES_MAX: usize = 40;

/// What a sidecar says when it has killed its program, for its lease or for a missing reply.
const PROGRAM_KILLED: &str = "error: the program was killed";

/// The content of results.json.
#[derive(Serialize)]
struct Results<'a> {
    verdict: Verdict,
    run: Option<&'a Start>,
    counts: &'a Counts,
    coverage: &'a Coverage,
    registers: usize,
    findings: &'a [Finding],
    evidence: Vec<String>,
    notes: &'a [String],
    numbers: Numbers,
}

/// Writes results.json, report.html and nemesis.log.
pub(crate) fn save(
    dir: &Path,
    lines: &[Line],
    judgement: &Judgement,
    notes: &[String],
) -> anyhow::Result<()> {
    let run = lines.iter().find_map(|line| match &line.what {
        What::Start(start) => Some(start),
        _ => None,
    });
    let (series, witness) = (series::read(lines), Witness::of(lines, judgement));
    let notes = &[notes, starvation::note(lines).as_slice()].concat();
    let content = Content {
        verdict: judgement.verdict.to_string(),
        title: run.map_or_else(|| "a run".to_owned(), title),
        command: run.map(|run| run.command.clone()).unwrap_or_default(),
        counts: &judgement.counts,
        coverage: &judgement.coverage,
        findings: findings(judgement, witness.as_ref()),
        witness: witness.as_ref(),
        notes,
    };
    write(&dir.join("report.html"), &page::render(&content, &series))?;
    let results = Results {
        verdict: judgement.verdict,
        run,
        counts: &judgement.counts,
        coverage: &judgement.coverage,
        registers: judgement.registers,
        findings: &judgement.findings,
        evidence: evidence(judgement, witness.as_ref()),
        notes,
        numbers: series.numbers(),
    };
    let text = serde_json::to_string_pretty(&results).context("encode the results")?;
    write(&dir.join("results.json"), &text)?;
    write(&dir.join("nemesis.log"), &nemesis_log(lines))
}

/// Notes on the first workers that exited. That is safe, but may be a bug.
pub(crate) fn exits(lines: &[Line], coordinators: u64) -> Vec<String> {
    let mut notes = Vec::new();
    let mut expected = Vec::new();
    // The hosts whose last fault was a pause.
    let mut paused: BTreeSet<MemberId> = BTreeSet::new();
    for line in lines {
        match &line.what {
            What::Fault(fault) if fault.fault.class() == FaultClass::Pause => {
                paused.extend(&fault.nodes)
            }
            What::Fault(fault) => paused.retain(|it| !fault.nodes.contains(it)),
            What::Ended(EndedEvent { node, detail }) if node.get() > coordinators => {
                let seconds = line.time.seconds();
                let was_killed =
                    detail.lines().last().is_some_and(|it| it.contains(PROGRAM_KILLED));
                if paused.remove(node) && was_killed {
                    expected.push(format!("host{node} at {seconds:.1}s"));
                } else {
                    notes.push(format!("the copy on host{node} exited at {seconds:.1}s (see hosts/host{node}/log), {detail}"));
                }
            }
            _ => {}
        }
    }

    notes.truncate(FINDINGS_SHOWN / 2);
    if !expected.is_empty() {
        notes.push(format!("as expected, a sidecar that was paused beyond its session stopped its program, and was restarted: {}", expected.join(", ")));
    }
    notes
}

fn title(run: &Start) -> String {
    let (workload, nodes) = (&run.workload, run.nodes);
    format!("{workload} under {}, {nodes} coordinators, seed {}", nemeses(run), run.seed)
}

fn nemeses(run: &Start) -> String {
    let names: Vec<&str> = run.nemeses.iter().map(|class| class.name()).collect();
    if names.is_empty() { "none".to_owned() } else { names.join(",") }
}

/// The verdict, checker and message of each kind of finding.
fn findings(judgement: &Judgement, witness: Option<&Witness>) -> Vec<[String; 3]> {
    let describe = |(finding, others): (&Finding, usize)| {
        let more = if others > 0 { format!("\n    and {others} similar") } else { String::new() };
        let is_shown = witness.is_some_and(|it| finding.message.starts_with(&it.title));
        let message: Vec<&str> =
            finding.message.lines().take(if is_shown { 1 } else { FINDING_LINES_MAX }).collect();
        [finding.verdict.to_string(), finding.check.to_string(), message.join("\n") + &more]
    };
    grouped(&judgement.findings).into_iter().map(describe).collect()
}

/// Writes a history as EDN.
pub(crate) fn save_edn(path: &Path, lines: &[Line]) -> anyhow::Result<()> {
    write(path, &edn::render(lines))
}

/// Tells people on standard output, and programs on its last line.
pub(crate) fn tell(lines: &[Line], judgement: &Judgement, notes: &[String]) -> io::Result<()> {
    let mut out = io::stdout().lock();
    let counts = &judgement.counts;
    let registers = if counts.is_of_program {
        String::new()
    } else {
        format!(", on {} registers", judgement.registers)
    };
    writeln!(
        out,
        "operations: {} ok, {} failed, {} unknown{registers}",
        counts.ok, counts.fail, counts.info
    )?;
    for (name, done) in &counts.work {
        writeln!(out, "{name}: {done}")?;
    }
    let kinds: Vec<String> =
        counts.faults_by_kind.iter().map(|(kind, count)| format!("{kind} x{count}")).collect();
    writeln!(out, "faults: {}", if kinds.is_empty() { "none".into() } else { kinds.join(", ") })?;
    writeln!(out, "checkpoints: {} made, {} installed", counts.checkpoints, counts.installs)?;
    for table in coverage::tables(&judgement.coverage, counts.is_of_program) {
        write!(out, "{table}")?;
    }
    let witness = Witness::of(lines, judgement);
    if let Some(witness) = &witness {
        writeln!(out, "shortest evidence, {}:", printable(&witness.title))?;
        for event in &witness.events {
            writeln!(out, "  {}", printable(&event.to_string()))?;
        }
        let mut around: Vec<_> =
            witness.faults.iter().map(|(_, fault)| fault).chain(&witness.moves).collect();
        around.sort_by_key(|event| event.from);
        if !around.is_empty() {
            writeln!(out, "faults and moves around it:")?;
        }
        for event in around {
            writeln!(out, "  {}", printable(&event.to_string()))?;
        }
    }
    let findings = findings(judgement, witness.as_ref());
    for [verdict, check, message] in findings.iter().take(FINDINGS_SHOWN) {
        writeln!(out, "{verdict} ({check}): {}", printable(message))?;
    }
    if findings.len() > FINDINGS_SHOWN {
        writeln!(out, "and {} more findings", findings.len() - FINDINGS_SHOWN)?;
    }
    for limit in &judgement.coverage.limits {
        writeln!(out, "note: {limit}")?;
    }
    for note in starvation::note(lines).iter().chain(notes) {
        writeln!(out, "note: {}", printable(note))?;
    }
    writeln!(out, "{}", last_line(judgement.verdict, counts))?;
    out.flush()
}

/// The last line of a run that has nothing to judge.
pub(crate) fn tell_nothing() -> io::Result<()> {
    let mut out = io::stdout().lock();
    writeln!(out, "{}", last_line(Verdict::Unknown, &Counts::default()))?;
    out.flush()
}

fn last_line(verdict: Verdict, counts: &Counts) -> String {
    format!(
        "verdict={verdict} ops={} faults={} leader_changes={}",
        counts.ops(),
        counts.faults,
        counts.leader_changes
    )
}

fn evidence(judgement: &Judgement, witness: Option<&Witness>) -> Vec<String> {
    match &judgement.evidence {
        Some(evidence) => evidence.operations.iter().map(ToString::to_string).collect(),
        None => witness.iter().flat_map(|it| &it.events).map(ToString::to_string).collect(),
    }
}

/// Keeps a program's keys and output from controlling the terminal.
fn printable(text: &str) -> String {
    text.replace(|it: char| it.is_control() && !"\n\t".contains(it), "\u{fffd}")
}

fn nemesis_log(lines: &[Line]) -> String {
    lines
        .iter()
        .filter_map(|line| {
            let what = match &line.what {
                What::Fault(event) => {
                    format!("fault {}: {} {}", event.id.0, event.fault, event.detail)
                }
                What::Over(over) => format!("fault {} is over", over.id.0),
                What::Heal => "no fault is left".to_owned(),
                What::Healed => "healed for good".to_owned(),
                What::Interrupted => "interrupted".to_owned(),
                What::Ended(end) => format!("host{}: {}", end.node, end.detail),
                What::Crash(crash) => format!("host{}: {}", crash.node, crash.detail),
                _ => return None,
            };
            Some(format!("{:>10.3}s {what}\n", line.time.seconds()))
        })
        .collect()
}

fn write(path: &Path, text: &str) -> anyhow::Result<()> {
    fs::write(path, text).with_context(|| format!("write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        check::{judge, sample::History},
        history::{Answer, Call, Value},
    };

    #[test]
    fn the_last_line_is_for_programs() {
        let counts = Counts { ok: 5, fail: 2, info: 1, faults: 3, ..Counts::default() };
        assert_eq!(
            last_line(Verdict::Invalid, &counts),
            "verdict=invalid ops=8 faults=3 leader_changes=0"
        );
    }

    #[test]
    fn results_hold_verdict_findings_and_evidence() {
        let mut history = History::started(0, 0, 0);
        history.run(1, 1, Call::Write { value: Value(1) }, Answer::Written, 1);
        history.run(1, 1, Call::Read, Answer::Read { seen: None }, 1);
        history.converge();
        let directory = tempfile::tempdir().unwrap();
        let judgement = judge(&history.lines);
        save(directory.path(), &history.lines, &judgement, &["a note".to_owned()]).unwrap();
        let text = fs::read_to_string(directory.path().join("results.json")).unwrap();
        let results: serde_json::Value = serde_json::from_str(&text).unwrap();
        assert_eq!(results["verdict"], "invalid");
        assert_eq!(results["evidence"].as_array().unwrap().len(), 2);
        assert_eq!(results["run"]["nodes"], 3);
        assert_eq!(results["notes"][0], "a note");
        assert!(results["numbers"]["latency_ms_p99"].is_number(), "{results}");
        let page = fs::read_to_string(directory.path().join("report.html")).unwrap();
        assert!(page.contains("register under none, 3 coordinators, seed 1: invalid"), "{page}");
        let log = fs::read_to_string(directory.path().join("nemesis.log")).unwrap();
        assert!(log.contains("healed for good"), "{log}");
    }
}
