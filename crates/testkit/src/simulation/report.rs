//! What a simulation did, and what did not hold.
//!
//! Invariant: a simulation that did too little to mean something has not passed.

use std::{collections::BTreeSet, fmt, time::Duration};

use super::{
    Simulation,
    faults::Faults,
    invariant::{self, Invariant},
    story::{Claim, End, Told},
};
use crate::course::escaped_tasks;

/// What one simulation did.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Report {
    /// The seed.
    pub seed: u64,
    /// Calls that were answered.
    pub answered: u64,
    /// Calls that were refused, or whose outcome is unknown.
    pub unanswered: u64,
    /// Writes that a client sent again with the same sequence number.
    pub repeated: u64,
    /// Injected faults.
    pub faults: u64,
    /// Different kinds of them.
    pub kinds: u64,
    /// Power losses.
    pub crashes: u64,
    /// Terms with an observed leader.
    pub leaders: u64,
    /// Sessions that were opened.
    pub sessions: u64,
    /// Revisions that were applied.
    pub revisions: u64,
    /// Events delivered to watchers.
    pub told: u64,
    /// Messages between members.
    pub messages: u64,
    /// A hash of all messages between members, with their times.
    pub trace: u64,
    /// The violations; empty if it passed.
    pub violations: Vec<Violation>,
}

/// A violation of an invariant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// The rule.
    pub invariant: Invariant,
    /// What was found.
    pub what: String,
}

impl Report {
    /// A report of a simulation that ended before it began.
    pub(super) fn failed(simulation: Simulation, what: String) -> Self {
        let violations = vec![Violation { invariant: Invariant::Progress, what }];
        Self { violations, ..Self::empty(simulation) }
    }

    fn empty(simulation: Simulation) -> Self {
        Self {
            seed: simulation.seed,
            answered: 0,
            unanswered: 0,
            repeated: 0,
            faults: 0,
            kinds: 0,
            crashes: 0,
            leaders: 0,
            sessions: 0,
            revisions: 0,
            told: 0,
            messages: 0,
            trace: 0,
            violations: Vec::new(),
        }
    }

    /// What it did too little of to mean something.
    fn too_little(&self, length: Duration, told: &Told) -> Option<String> {
        let seconds = length.as_secs();
        let owned = told.beliefs.iter().filter(|it| matches!(it.claim, Claim::Partition(..)));
        let minimums = [
            ("answered calls", self.answered, 5 * seconds),
            ("faults", self.faults, seconds / 15),
            ("events on streams", self.told, seconds),
            ("sessions", self.sessions, 4),
            ("owned partitions", owned.count() as u64, 1),
        ];
        let low = minimums.into_iter().find(|(_, did, minimum)| did < minimum);
        low.map(|(what, did, minimum)| format!("only {did} {what}, at least {minimum} are needed"))
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "seed={} answered={} unanswered={} repeated={} faults={} kinds={} crashes={} \
             leaders={} sessions={} revisions={} told={} messages={} trace={:016x} violations={}",
            self.seed,
            self.answered,
            self.unanswered,
            self.repeated,
            self.faults,
            self.kinds,
            self.crashes,
            self.leaders,
            self.sessions,
            self.revisions,
            self.told,
            self.messages,
            self.trace,
            self.violations.len()
        )
    }
}

/// Ends a simulation: stops its members, checks its story.
pub(super) async fn finish(simulation: Simulation, faults: Faults, wrong: Vec<String>) -> Report {
    let Faults { cluster, story, made, crashes, .. } = faults;
    let network = cluster.network().clone();
    let broken: Vec<String> = cluster
        .running()
        .filter_map(|id| cluster.coordinator(id).ok())
        .filter_map(|it| {
            Some(format!("member {}: {:?}", it.member_id(), it.view().state.check().err()?))
        })
        .collect();
    let (messages, trace) = (network.counts().delivered, network.trace());
    let fatal = cluster.fatal_errors();
    cluster.shutdown().await;
    let told = story.told();
    let mut report = Report {
        faults: made.len() as u64,
        kinds: made.iter().collect::<BTreeSet<_>>().len() as u64,
        repeated: network.transcript().resent(),
        crashes,
        messages,
        trace,
        ..count(simulation, &told)
    };
    let escaped =
        escaped_tasks().into_iter().map(|at| format!("no pause stops the task from {at}"));
    let found = fatal.into_iter().chain(wrong).chain(told.failures.iter().cloned()).chain(escaped);
    let found = found.map(|what| (Invariant::Progress, what));
    let found = found.chain(broken.into_iter().map(|what| (Invariant::Agreement, what)));
    let found = found.chain(invariant::check(&told));
    let found = found
        .chain(report.too_little(simulation.length, &told).map(|it| (Invariant::Progress, it)));
    report.violations = found.map(|(invariant, what)| Violation { invariant, what }).collect();
    report
}

fn count(simulation: Simulation, told: &Told) -> Report {
    let answered = told.calls.iter().filter(|call| matches!(call.end, End::Done { .. }));
    let answered = answered.count() as u64;
    let changes = told.events.values().flat_map(|applied| &applied.event.changes);
    let sessions: BTreeSet<_> = changes.filter_map(|change| change.key.as_session()).collect();
    Report {
        answered,
        unanswered: told.calls.len() as u64 - answered,
        leaders: told.leaders.len() as u64,
        sessions: sessions.len() as u64,
        revisions: told.events.len() as u64,
        told: told.streams.values().map(|stream| stream.told.len() as u64).sum(),
        ..Report::empty(simulation)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep};

    use super::*;
    use crate::{SimCluster, SimOptions, put, simulate, simulation::story::Story};

    #[test]
    fn a_fatal_error_is_a_violation_even_after_the_member_restarts() {
        let patience = Duration::from_secs(10);
        let run = async {
            let mut cluster = SimCluster::start(SimOptions::default()).await.unwrap();
            let leader = cluster.leader(patience).await.unwrap();
            let follower = cluster.members().find(|id| *id != leader).unwrap();
            cluster.fail_disk(follower);
            let coordinator = cluster.coordinator(leader).unwrap();
            coordinator.propose(put("a", "b"), Instant::now() + patience).await.unwrap();
            sleep(patience).await;
            assert_eq!(cluster.fatal_errors().len(), 1);
            cluster.crash(follower);
            cluster.restart(follower).await.unwrap();
            cluster.converge(patience).await.unwrap();
            let simulation = Simulation { seed: 1, length: Duration::ZERO, members: 3 };
            finish(simulation, Faults::new(cluster, Story::begin(), 1), Vec::new()).await
        };
        let violations = simulate(1, run).unwrap().violations;
        let fatal = violations.iter().filter(|violation| violation.what.contains("fatal error"));
        assert_eq!(fatal.count(), 1, "{violations:?}");
    }
}
