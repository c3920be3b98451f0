//! Replicas agree, and everybody comes back.
//!
//! Owns the rules over what coordinators say of themselves:
//! - equal log index, equal revision and state hash, at any time, on any two coordinators;
//! - at most one leader in a term;
//! - none ends or panics without having been asked to;
//! - once everything is healed, each takes a fresh write, and then all reach the same index and hash.
//!
//! Must not know how statuses are obtained.

use std::collections::{BTreeMap, BTreeSet};

use quorate_check::agreement::contradicted;
use quorate_core::{LogIndex, MemberId};

use super::{Check, Finding, starvation::Deadline};
use crate::history::{Answer, Line, LineIndex, StatusEvent, Step, What};

/// All rules.
pub(crate) fn check(lines: &[Line]) -> Vec<Finding> {
    let mut findings = agreement(lines);
    findings.extend(one_leader_a_term(lines));
    findings.extend(crashes(lines));
    findings.extend(come_back(lines));
    findings
}

/// The last index at which all coordinators were the same after healing, if it includes every fresh
/// write and none fell behind it. Background entries may follow, of which the history has a part.
pub(crate) fn same(lines: &[Line], nodes: u64) -> Option<LogIndex> {
    let (mut last, mut same) = (BTreeMap::new(), None);
    for (_, status) in statuses(after_healing(lines)?) {
        let state = (status.log_index, status.state_hash);
        last.insert(status.node, state);
        if (1..=nodes).all(|node| last.get(&MemberId(node)) == Some(&state)) {
            same = Some(status.log_index);
        }
    }
    same.filter(|same| last.values().all(|(index, _)| index >= same))
        .filter(|same| fresh_writes(lines).all(|(_, index)| index <= *same))
}

/// The coordinators that took a fresh write after everything was healed.
pub(crate) fn refreshed(lines: &[Line]) -> BTreeSet<MemberId> {
    fresh_writes(lines).map(|(node, _)| node).collect()
}

fn fresh_writes(lines: &[Line]) -> impl Iterator<Item = (MemberId, LogIndex)> {
    after_healing(lines).unwrap_or_default().iter().filter_map(|line| match &line.what {
        What::Op(event) => match &event.step {
            Step::Ok { answer: Answer::Written, stamp } => Some((event.node, stamp.log_index)),
            _ => None,
        },
        _ => None,
    })
}

fn statuses(lines: &[Line]) -> impl Iterator<Item = (LineIndex, &StatusEvent)> {
    lines.iter().filter_map(|line| match &line.what {
        What::Status(status) => Some((line.index, status)),
        _ => None,
    })
}

fn agreement(lines: &[Line]) -> Vec<Finding> {
    let mut at_index = BTreeMap::new();
    for (line, status) in statuses(lines) {
        let state = |(_, it): (LineIndex, &StatusEvent)| (it.state_hash, it.revision);
        let first = contradicted(&mut at_index, status.log_index, (line, status), state);
        if let Some((first_line, first)) = first {
            let message = format!(
                "coordinators {} and {} differ at log index {}: revision {} hash {:016x}, revision {} hash {:016x}",
                first.node,
                status.node,
                status.log_index,
                first.revision,
                first.state_hash,
                status.revision,
                status.state_hash,
            );
            let finding = Finding::invalid(Check::Convergence, message);
            return vec![finding.shown_by([first_line, line])];
        }
    }
    Vec::new()
}

fn one_leader_a_term(lines: &[Line]) -> Vec<Finding> {
    let mut leaders = BTreeMap::new();
    for (line, status) in statuses(lines).filter(|(_, status)| status.leads) {
        let first = contradicted(&mut leaders, status.term, (line, status.node), |it| it.1);
        if let Some((first_line, first)) = first {
            let message = format!(
                "coordinators {first} and {} both lead in term {}",
                status.node, status.term
            );
            return vec![
                Finding::invalid(Check::Convergence, message).shown_by([first_line, line]),
            ];
        }
    }
    Vec::new()
}

fn crashes(lines: &[Line]) -> Vec<Finding> {
    lines
        .iter()
        .filter_map(|line| match &line.what {
            What::Crash(crash) => {
                let message = format!("host{}: {}", crash.node, crash.detail);
                Some(Finding::invalid(Check::Convergence, message).shown_by([line.index]))
            }
            _ => None,
        })
        .collect()
}

fn come_back(lines: &[Line]) -> Vec<Finding> {
    let Some(nodes) = lines.iter().find_map(|line| match &line.what {
        What::Start(start) => Some(start.nodes),
        _ => None,
    }) else {
        return vec![Finding::unknown(
            Check::Convergence,
            "the history does not say how many nodes",
        )];
    };
    let Some(after) = after_healing(lines) else {
        let message = "the history ends before everything was healed";
        return vec![Finding::unknown(Check::Convergence, message)];
    };
    if after.iter().any(|line| line.what == What::Interrupted) {
        return vec![Finding::unknown(
            Check::Convergence,
            "the wait for convergence was interrupted",
        )];
    }
    let mut findings = Vec::new();
    let refreshed = refreshed(lines);
    let silent: Vec<String> = (1..=nodes)
        .filter(|node| !refreshed.contains(&MemberId(*node)))
        .map(|node| node.to_string())
        .collect();
    if !silent.is_empty() {
        findings.push(
            Finding::invalid(
                Check::Convergence,
                format!("after healing no fresh write through coordinator {}", silent.join(", ")),
            )
            .due(Deadline::Recovery),
        );
    }
    if same(lines, nodes).is_none() {
        let last: Vec<String> = last_statuses(after)
            .values()
            .map(|s| format!("{}: index {} hash {:016x}", s.node, s.log_index, s.state_hash))
            .collect();
        let message =
            format!("after healing the coordinators are not the same: {}", last.join("; "));
        findings.push(Finding::invalid(Check::Convergence, message).due(Deadline::Recovery));
    }
    findings
}

fn after_healing(lines: &[Line]) -> Option<&[Line]> {
    let at = lines.iter().rposition(|line| line.what == What::Healed)?;
    lines.get(at + 1..)
}

fn last_statuses(lines: &[Line]) -> BTreeMap<MemberId, &StatusEvent> {
    statuses(lines).map(|(_, status)| (status.node, status)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        check::{
            Verdict,
            sample::{self, History},
        },
        history::CrashEvent,
    };

    #[track_caller]
    fn expect(history: &History, verdict: Verdict, part: &str) {
        sample::expect(&check(&history.lines), verdict, part);
    }

    #[test]
    fn a_good_run_has_no_findings() {
        let mut history = History::started(0, 0, 0);
        history.status(1, 1, 1, 5, 50);
        history.status(2, 1, 1, 4, 40);
        history.status(2, 1, 1, 5, 50);
        history.status(2, 2, 2, 6, 60);
        history.converge();
        assert_eq!(check(&history.lines), []);
    }

    #[test]
    fn replicas_that_differ_are_found() {
        let mut history = History::started(0, 0, 0);
        history.status(1, 1, 1, 5, 50);
        history.status(2, 1, 1, 5, 51);
        history.converge();
        expect(&history, Verdict::Invalid, "coordinators 1 and 2 differ at log index 5");
    }

    #[test]
    fn two_leaders_of_a_term_are_found() {
        let mut history = History::started(0, 0, 0);
        history.status(1, 1, 3, 5, 50);
        history.status(2, 2, 3, 5, 50);
        history.converge();
        expect(&history, Verdict::Invalid, "both lead in term 3");
    }

    #[test]
    fn a_node_that_stays_behind_is_found() {
        let mut history = History::started(0, 0, 0);
        history.converge();
        history.status(2, 1, 1, 8_999, 70);
        expect(&history, Verdict::Invalid, "not the same");
    }

    #[test]
    fn a_history_may_end_within_a_round_of_statuses() {
        let mut history = History::started(0, 0, 0);
        history.converge();
        history.status(2, 1, 1, 9_001, 78);
        assert_eq!(check(&history.lines), []);
    }

    #[test]
    fn agreement_before_the_fresh_writes_is_no_convergence() {
        let mut history = History::started(0, 0, 0);
        history.converge();
        history.lines.retain(|line| !matches!(line.what, What::Status(_)));
        for node in 1..=3 {
            history.status(node, 1, 1, 9, 9);
        }
        history.status(1, 1, 1, 9_000, 77);
        expect(&history, Verdict::Invalid, "not the same");
    }

    #[test]
    fn a_node_that_takes_no_writes_is_found() {
        let mut history = History::started(0, 0, 0);
        history.add(What::Healed);
        for node in 1..=3 {
            history.status(node, 1, 1, 9, 9);
        }
        expect(&history, Verdict::Invalid, "no fresh write through coordinator 1, 2, 3");
    }

    #[test]
    fn a_crash_is_found() {
        let mut history = History::started(0, 0, 0);
        let detail = "ended by itself".to_owned();
        history.add(What::Crash(CrashEvent { node: MemberId(2), detail }));
        history.converge();
        expect(&history, Verdict::Invalid, "host2: ended by itself");
    }

    #[test]
    fn a_history_that_stops_short_is_unknown() {
        expect(&History::started(0, 0, 0), Verdict::Unknown, "before everything was healed");
        expect(&History::new(), Verdict::Unknown, "how many nodes");
    }
}
