//! The cluster serves whenever a majority is connected.
//!
//! Considers every window of [`BOUND`] throughout which one majority runs, has working disks and
//! reaches each other in both directions. In such a window a probe write and a probe read must
//! succeed through:
//! - a majority of the members;
//! - every member that no fault touches.
//!
//! The majority that serves need not be the connected one. In a partial partition a leader may keep
//! another majority, and Raft gives a member without a link to that leader no way to replace it.

use std::{collections::BTreeMap, time::Duration};

use quorate_core::MemberId;

use super::{Check, Finding, Found, Work, order::FINDINGS_MAX, starvation::Deadline};
use crate::{
    history::{Call, FaultEvent, Line, LineIndex, Nanos, Step, What, impairment::Impairment},
    nemesis::{fault::FaultClass, topology::names},
};

/// The longest that a connected majority may go without serving.
pub(crate) const BOUND: Duration = Duration::from_secs(10);

/// Added to the bound at the start of an `mtu` fault: heartbeats still pass, and a leader needs time
/// to distinguish lost entries from slow ones.
pub(crate) const STALL_DETECTION: Duration = Duration::from_secs(5);

const BOUND_NANOS: u64 = BOUND.as_secs() * 1_000_000_000;

/// The distance between the starts of consecutive windows.
const STRIDE_NANOS: u64 = 250_000_000;

/// A fault and the time for which it was active.
pub(super) struct Active<'a> {
    line: LineIndex,
    pub(super) fault: &'a FaultEvent,
    pub(super) from: u64,
    pub(super) until: u64,
}

impl Active<'_> {
    fn may_be_undetected(&self, at: u64) -> bool {
        self.fault.fault.class() == FaultClass::Mtu
            && Duration::from_nanos(at.saturating_sub(self.from)) < STALL_DETECTION
    }
}

/// What the probes of a history achieved.
#[derive(Default)]
struct Probed {
    /// When the first and the last probe began.
    span: Option<(u64, u64)>,
    /// Ascending times of success, by member and by whether the probe was a read.
    successes: BTreeMap<(MemberId, bool), Vec<u64>>,
}

/// Reports each outage once. A history without probes has nothing to check.
pub(crate) fn check(lines: &[Line]) -> Found {
    let probed = Probed::of(lines);
    let (Some(What::Start(start)), Some((first, last))) =
        (lines.first().map(|line| &line.what), probed.span)
    else {
        return Found::default();
    };
    // A service is probed only during holds, so a gap between its probes is no outage.
    if start.workload == "shards" {
        return Found::default();
    }
    let faults = faults(lines);
    let (mut findings, mut windows, mut is_reported) = (Vec::new(), 0, false);
    let starts = (0..).map(|step| first + step * STRIDE_NANOS);
    for from in starts.take_while(|from| from + BOUND_NANOS <= last) {
        let active: Vec<&Active<'_>> =
            faults.iter().filter(|it| it.from < from + BOUND_NANOS && from < it.until).collect();
        if active.iter().any(|it| it.may_be_undetected(from)) {
            continue;
        }
        let impaired = impairment(&active);
        let Some(majority) = impaired.connected_majority(start.nodes) else {
            is_reported = false;
            continue;
        };
        windows += 1;
        let members = (1..=start.nodes).map(MemberId);
        let failing: Vec<MemberId> = members.filter(|it| !probed.serves(*it, from)).collect();
        let is_outage = 2 * failing.len() as u64 >= start.nodes
            || failing.iter().any(|member| impaired.spares(*member));
        if is_outage && !is_reported && findings.len() < FINDINGS_MAX {
            findings.push(outage(from, &majority, &failing, &active));
        }
        is_reported = is_outage;
    }
    Found { findings, work: vec![Work { name: "liveness windows", done: windows, needed: 0 }] }
}

pub(super) fn faults(lines: &[Line]) -> Vec<Active<'_>> {
    let mut faults = Vec::new();
    for line in lines {
        match &line.what {
            What::Fault(fault) => {
                faults.push(Active { line: line.index, fault, from: line.time.0, until: u64::MAX });
            }
            What::Over(over) => {
                if let Some(active) = faults.iter_mut().rfind(|it| it.fault.id == over.id) {
                    active.until = line.time.0;
                }
            }
            _ => {}
        }
    }
    faults
}

fn impairment(active: &[&Active<'_>]) -> Impairment {
    let mut all = Impairment::default();
    for Active { fault, .. } in active {
        match &fault.impairs {
            Some(impairs) => all.merge(impairs),
            None => all.members.extend(&fault.nodes),
        }
    }
    all
}

fn outage(
    from: u64,
    majority: &[MemberId],
    failing: &[MemberId],
    active: &[&Active<'_>],
) -> Finding {
    let faults: String =
        active.iter().map(|it| format!("\n    {} {}", it.fault.fault, it.fault.detail)).collect();
    let message = format!(
        "for {BOUND:?} from {:.1}s, writes or reads failed through {} although {} were connected{faults}",
        Nanos(from).seconds(),
        names(failing),
        names(majority),
    );
    Finding::invalid(Check::Liveness, message)
        .shown_by(active.iter().map(|it| it.line))
        .due(Deadline::Between(Nanos(from), Nanos(from + BOUND_NANOS)))
}

impl Probed {
    fn of(lines: &[Line]) -> Self {
        let mut probed = Self::default();
        for Line { time: Nanos(time), what, .. } in lines {
            let What::Op(event) = what else { continue };
            match event.step {
                Step::Invoke if event.probe => probed.span.get_or_insert((*time, *time)).1 = *time,
                Step::Ok { .. } if event.probe => {
                    let key = (event.node, event.call == Call::Read);
                    probed.successes.entry(key).or_default().push(*time);
                }
                _ => {}
            }
        }
        probed
    }

    /// Whether both a write and a read succeeded in the window that starts at `from`.
    fn serves(&self, member: MemberId, from: u64) -> bool {
        [false, true].into_iter().all(|is_read| {
            let times = self.successes.get(&(member, is_read)).map_or(&[][..], Vec::as_slice);
            let next = times.get(times.partition_point(|time| *time < from));
            next.is_some_and(|time| *time <= from + BOUND_NANOS)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;
    use crate::{
        check::sample::{History, stamp},
        history::{Answer, FaultId, KeyId, OpEvent, OverEvent, Process, Value},
        nemesis::fault::{FaultKind, Target},
    };

    /// The findings on 40 s of three members. The fault is active during `seconds`, and `fails`
    /// selects the probes that do not succeed meanwhile.
    fn findings(
        impairs: &Impairment,
        seconds: Range<u64>,
        fails: impl Fn(u64, Call) -> bool,
    ) -> Vec<String> {
        let mut history = History::started(0, 0, 0);
        for second in 0..40 {
            let first = history.lines.len();
            if second == seconds.start {
                history.add(What::Fault(FaultEvent {
                    id: FaultId(1),
                    fault: FaultKind::Kill(Target::One),
                    detail: String::new(),
                    nodes: Vec::new(),
                    bootstrap: false,
                    impairs: Some(impairs.clone()),
                }));
            } else if second == seconds.end {
                history.add(What::Over(OverEvent { id: FaultId(1) }));
            }
            let calls = [Call::Read, Call::Write { value: Value(1) }];
            for (id, call) in (1..=3).flat_map(|id| calls.map(|call| (id, call))) {
                let (process, node, key) = (Process(id), MemberId(id), KeyId(0));
                let line = |step| What::Op(OpEvent { process, node, key, call, step, probe: true });
                history.add(line(Step::Invoke));
                if !(seconds.contains(&second) && fails(id, call)) {
                    history.add(line(Step::Ok { answer: Answer::Written, stamp: stamp(1) }));
                }
            }
            for line in &mut history.lines[first..] {
                line.time = Nanos(second * 1_000_000_000);
            }
        }
        check(&history.lines).findings.into_iter().map(|finding| finding.message).collect()
    }

    fn cut(links: &[(u64, u64)]) -> Impairment {
        let links = links.iter().map(|(from, to)| (MemberId(*from), MemberId(*to))).collect();
        Impairment { links, ..Impairment::default() }
    }

    #[test]
    fn an_outage_of_a_connected_majority_is_reported_once_it_exceeds_the_bound() {
        let one_down = Impairment::of_members(&[MemberId(1)]);
        assert!(findings(&one_down, 5..13, |_, _| true).is_empty());
        let found = findings(&one_down, 5..20, |_, _| true);
        assert_eq!(found.len(), 1, "{found:?}");
        assert!(found[0].contains("through {1,2,3} although {2,3} were connected"), "{found:?}");
        assert!(findings(&one_down, 5..20, |id, _| id == 1).is_empty());
    }

    #[test]
    fn both_reads_and_writes_must_succeed() {
        let none = Impairment::default();
        assert_eq!(findings(&none, 5..20, |_, call| call == Call::Read).len(), 1);
        assert_eq!(findings(&none, 5..20, |_, call| call != Call::Read).len(), 1);
    }

    #[test]
    fn nothing_is_required_without_a_connected_majority() {
        assert!(findings(&cut(&[(1, 2), (2, 3), (3, 1)]), 5..30, |_, _| true).is_empty());
        let two_down = Impairment::of_members(&[MemberId(1), MemberId(3)]);
        assert!(findings(&two_down, 5..30, |_, _| true).is_empty());
    }

    #[test]
    fn a_leader_that_serves_only_its_own_clients_is_not_enough() {
        assert_eq!(findings(&cut(&[(2, 1), (3, 1)]), 5..20, |id, _| id != 1).len(), 1);
    }

    #[test]
    fn only_a_member_that_a_fault_touches_may_fail_while_a_majority_serves() {
        assert!(findings(&cut(&[(1, 3)]), 5..20, |id, _| id == 3).is_empty());
        assert_eq!(findings(&cut(&[(1, 3)]), 5..20, |id, _| id == 2).len(), 1);
    }
}
