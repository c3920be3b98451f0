//! How much was done, and whether that is enough for a verdict to mean something.
//!
//! Owns the counts and the minimum. Must not know whether answers are right.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{LogIndex, MemberId, Term};
use serde::Serialize;

use super::{Check, Finding, seconds};
use crate::{
    history::{Line, Stage, Start, StatusEvent, What, program::ProgramEvent},
    nemesis::fault::FaultClass,
};

/// So long a class must have had for all of its first kinds to come.
const SECONDS_OF_A_CLASS: u64 = 60;

/// What was done.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub(crate) struct Counts {
    /// Operations that were answered.
    pub(crate) ok: u64,
    /// Operations that never happened.
    pub(crate) fail: u64,
    /// Operations of unknown outcome.
    pub(crate) info: u64,
    /// Operations without an answer, by the first two words of why: code and reason.
    pub(crate) errors: BTreeMap<String, u64>,
    /// Faults made.
    pub(crate) faults: u64,
    /// Faults made, by kind.
    pub(crate) faults_by_kind: BTreeMap<String, u64>,
    /// How often a leader followed another, or itself in a later term.
    pub(crate) leader_changes: u64,
    /// How often a coordinator had a newer checkpoint than before.
    pub(crate) checkpoints: u64,
    /// What else the workload did, by name.
    pub(crate) work: BTreeMap<&'static str, u64>,
    /// How many checkpoints coordinators installed from their leader, as far as they lived to tell.
    pub(crate) installs: u64,
    /// The newest checkpoint of each coordinator.
    #[serde(skip)]
    pub(crate) checkpoint: BTreeMap<MemberId, LogIndex>,
    /// Whether only what the user's program logs counts as an operation.
    #[serde(skip)]
    pub(crate) is_of_program: bool,
    /// The newest leader and its term.
    #[serde(skip)]
    pub(crate) leader: Option<(Term, MemberId)>,
}

impl Counts {
    /// All operations that ended.
    pub(crate) const fn ops(&self) -> u64 {
        self.ok + self.fail + self.info
    }

    /// Counts one more line.
    pub(crate) fn add(&mut self, line: &Line) {
        let is_probe = matches!(&line.what, What::Op(event) if event.probe || self.is_of_program);
        if let Some(part) = line.what.operation().filter(|_| !is_probe) {
            self.add_stage(part.stage);
        }
        match &line.what {
            What::Fault(event) => {
                // Faults during bootstrap do not count towards a run's minimum.
                self.faults += u64::from(!event.bootstrap);
                let phase = if event.bootstrap { "bootstrap:" } else { "" };
                *self.faults_by_kind.entry(format!("{phase}{}", event.fault)).or_default() += 1;
            }
            What::Status(status) => self.add_status(status),
            What::Start(start) => self.is_of_program = start.copies.is_some(),
            What::Program(ProgramEvent::Act { .. }) => self.ok += 1,
            What::Installs(event) => self.installs += event.more,
            _ => {}
        }
    }

    fn add_stage(&mut self, stage: Stage<'_>) {
        let error = match stage {
            Stage::Invoke => return,
            Stage::Ok => {
                self.ok += 1;
                return;
            }
            Stage::Fail(error) => {
                self.fail += 1;
                error
            }
            Stage::Info(error) => {
                self.info += 1;
                error
            }
        };
        let kind: Vec<&str> = error.split_whitespace().take(2).collect();
        *self.errors.entry(kind.join(" ")).or_default() += 1;
    }

    fn add_status(&mut self, status: &StatusEvent) {
        if status.leads && self.leader.is_none_or(|(term, _)| term < status.term) {
            self.leader_changes += u64::from(self.leader.is_some());
            self.leader = Some((status.term, status.node));
        }
        let newest = self.checkpoint.entry(status.node).or_default();
        if status.checkpoint > *newest {
            *newest = status.checkpoint;
            self.checkpoints += 1;
        }
    }
}

/// Counts a whole history.
pub(crate) fn count(lines: &[Line]) -> Counts {
    let mut counts = Counts::default();
    for line in lines {
        counts.add(line);
    }
    counts
}

/// Compares what was done with the minimum that the history asks for.
pub(crate) fn check(lines: &[Line], counts: &Counts) -> Vec<Finding> {
    let mut findings = Vec::new();
    if lines.iter().any(|line| line.what == What::Interrupted) {
        return vec![Finding::unknown(Check::Progress, "the run was interrupted")];
    }
    match lines.iter().find_map(|line| match &line.what {
        What::Start(start) => Some(start),
        _ => None,
    }) {
        Some(start) => {
            findings.extend(too_little(start, counts));
            findings.extend(kinds_left_out(start, counts, seconds(lines)));
            findings.extend(without_elections(start, lines));
        }
        None => {
            findings.push(Finding::unknown(
                Check::Progress,
                "the history does not say what it was for",
            ));
        }
    }
    findings
}

/// Whether the run has had too few faults or elections so far.
pub(crate) fn lacks_faults(lines: &[Line]) -> bool {
    let Some(What::Start(start)) = lines.first().map(|line| &line.what) else { return false };
    let counts = count(lines);
    counts.faults < start.minimum.faults
        || counts.leader_changes < start.minimum.leader_changes
        || !without_elections(start, lines).is_empty()
}

fn too_little(start: &Start, counts: &Counts) -> Vec<Finding> {
    let minimum = &start.minimum;
    let rows = [
        ("successful operations", counts.ok, minimum.ops),
        ("faults", counts.faults, minimum.faults),
        ("leader changes", counts.leader_changes, minimum.leader_changes),
    ];
    let mut findings: Vec<Finding> = rows
        .into_iter()
        .filter(|(_, reached, minimum)| reached < minimum)
        .map(|(name, reached, minimum)| {
            Finding::unknown(
                Check::Progress,
                format!("{reached} {name}, at least {minimum} needed"),
            )
        })
        .collect();
    if minimum.faults > 0 {
        for class in &start.nemeses {
            if !class.is_met_by(counts.faults_by_kind.keys()) {
                let message =
                    format!("no fault of the class {} was made; raise --time", class.name());
                findings.push(Finding::unknown(Check::Progress, message));
            }
        }
    }
    findings
}

/// A class that had its time must have shown each of the kinds that come first.
fn kinds_left_out(start: &Start, counts: &Counts, seconds: u64) -> Vec<Finding> {
    let classes = start.nemeses.len() as u64;
    if start.minimum.faults == 0 || seconds < classes * SECONDS_OF_A_CLASS {
        return Vec::new();
    }
    let nodes = usize::try_from(start.nodes).unwrap_or(usize::MAX);
    let first = |class: &FaultClass| class.kinds(nodes).into_iter().take(class.first_kinds());
    // The faults of a program go to its copies first, and the coverage judges them.
    let is_aimed = |class: &FaultClass| start.copies.is_some() && class.on_worker().is_some();
    let kinds = start
        .nemeses
        .iter()
        .filter(|it| !is_aimed(it))
        .flat_map(first)
        .map(|kind| kind.to_string());
    kinds
        .filter(|kind| !counts.faults_by_kind.contains_key(kind))
        .map(|kind| Finding::unknown(Check::Progress, format!("{kind} was never made")))
        .collect()
}

/// Each class that should cause elections must cause one itself, whatever the other classes did. An
/// election is attributed to the fault that began last. `mixed` has only the minimum of the run.
fn without_elections(start: &Start, lines: &[Line]) -> Vec<Finding> {
    if start.minimum.leader_changes == 0 {
        return Vec::new();
    }
    let (mut counts, mut last, mut made) = (Counts::default(), None, BTreeSet::new());
    let mut effective = BTreeSet::new();
    for line in lines {
        match &line.what {
            What::Fault(event) if !event.bootstrap => {
                last = Some(event.fault.class());
                made.extend(last);
            }
            What::Status(status) => {
                let before = counts.leader_changes;
                counts.add_status(status);
                effective.extend(last.filter(|_| counts.leader_changes > before));
            }
            _ => {}
        }
    }
    made.difference(&effective)
        .filter(|class| start.nemeses.contains(class) && class.leader_changes(0) > 0)
        .map(|class| format!("no fault of the class {} caused an election", class.name()))
        .map(|message| Finding::unknown(Check::Progress, message))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        check::sample::{History, absent, ok_read},
        history::{Call, InstallsEvent, Nanos, Value},
        nemesis::fault::{Change, FaultKind, Target},
    };

    #[test]
    fn everything_is_counted() {
        let mut history = History::started(1, 1, 1);
        history.run(1, 1, Call::Read, ok_read(absent()), 0);
        history.fail(1, 1, Call::Read);
        history.unknown(1, 1, Call::Write { value: Value(1) });
        history.fault(FaultKind::Kill(Target::Leader));
        history.status(1, 1, 1, 1, 1);
        history.status(1, 1, 1, 1, 1);
        history.status(2, 2, 3, 1, 1);
        history.status(1, 1, 1, 1, 1);
        history.add(What::Installs(InstallsEvent { node: MemberId(1), more: 2 }));
        let counts = count(&history.lines);
        let errors = BTreeMap::from([("no quorum".to_owned(), 1), ("timeout".to_owned(), 1)]);
        assert_eq!(counts.errors, errors);
        assert_eq!((counts.checkpoints, counts.installs), (2, 2), "one by each of two nodes");
        assert_eq!((counts.ok, counts.fail, counts.info, counts.ops()), (1, 1, 1, 3));
        assert_eq!(
            (counts.faults, counts.leader_changes),
            (1, 1),
            "an old leader's claim is no change"
        );
        assert_eq!(check(&history.lines, &counts), []);
    }

    #[test]
    fn each_minimum_is_kept() {
        let history = History::started(1, 2, 3);
        let found = check(&history.lines, &count(&history.lines));
        let messages: Vec<&str> = found.iter().map(|finding| finding.message.as_str()).collect();
        assert_eq!(
            messages,
            [
                "0 successful operations, at least 1 needed",
                "0 faults, at least 2 needed",
                "0 leader changes, at least 3 needed"
            ]
        );
    }

    #[test]
    fn a_minute_of_membership_grows_and_shrinks() {
        let left_out = |met: &[Change], seconds: u64| {
            let mut history = History::started(0, 1, 0);
            if let What::Start(start) = &mut history.lines[0].what {
                start.nemeses = vec![FaultClass::Membership];
            }
            met.iter().for_each(|change| history.fault(FaultKind::Membership(*change)));
            history.add(What::Healed);
            history.lines.last_mut().unwrap().time = Nanos(seconds * 1_000_000_000);
            let found = check(&history.lines, &count(&history.lines));
            found.into_iter().map(|finding| finding.message).collect::<Vec<_>>()
        };
        let replaced = [Change::ReplaceLeader, Change::Replace];
        let missed = ["membership:grow was never made", "membership:shrink was never made"];
        assert_eq!(left_out(&replaced, 60), missed);
        assert!(left_out(&replaced, 59).is_empty(), "too short for all of them");
        let all = [Change::ReplaceLeader, Change::Grow, Change::Shrink];
        assert!(left_out(&all, 60).is_empty());
    }

    #[test]
    fn a_class_is_not_credited_with_the_elections_of_another() {
        let mut history = History::started(0, 1, 1);
        if let What::Start(start) = &mut history.lines[0].what {
            start.nemeses = vec![FaultClass::Kill, FaultClass::Pause, FaultClass::Bandwidth];
        }
        history.status(1, 1, 1, 1, 1);
        history.fault(FaultKind::Kill(Target::Leader));
        history.status(2, 2, 2, 1, 1);
        history.fault(FaultKind::Bandwidth(Target::Leader));
        history.fault(FaultKind::Pause(Target::Leader));
        let found = check(&history.lines, &count(&history.lines));
        assert_eq!(found.len(), 1, "{found:?}");
        assert_eq!(found[0].message, "no fault of the class pause caused an election");
        history.status(3, 3, 3, 1, 1);
        assert_eq!(check(&history.lines, &count(&history.lines)), []);
    }

    #[test]
    fn each_class_of_faults_must_be_met() {
        let mut history = History::started(0, 1, 0);
        if let What::Start(start) = &mut history.lines[0].what {
            start.nemeses = vec![FaultClass::Kill, FaultClass::Partition];
        }
        history.fault(FaultKind::Kill(Target::All));
        let found = check(&history.lines, &count(&history.lines));
        assert_eq!(found.len(), 1);
        assert!(found[0].message.contains("partition"), "{found:?}");
    }
}
