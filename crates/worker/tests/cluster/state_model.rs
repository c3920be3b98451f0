//! Exhaustive search over a small model of `source -> diamond -> counter -> sink`, with each rule of `src/process/state` as a
//! switch. The order of arrival, commit boundaries, crashes and the timing of stored offsets are arbitrary.

use std::collections::{BTreeSet, VecDeque};

const MESSAGES: usize = 3;
const CRASHES: u8 = 2;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Flaw {
    /// Takes every message up to the highest committed one for counted.
    HighWaterMark,
    AcknowledgesBeforeCommit,
    /// A later commit overtakes an earlier one.
    ConcurrentCommits,
    /// Deletes a record when its oldest message is settled.
    OriginOfOldestMember,
    /// Acknowledges a redelivered message without resending its stored output.
    NoResend,
}

/// The messages that a value counts, each as often as it does.
type Value = [u8; MESSAGES];

#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct World {
    crashes: u8,
    /// The source's stored offset: messages below it never come again.
    offset: usize,
    arrived: BTreeSet<usize>,
    finished: BTreeSet<usize>,
    /// The counter's memory: its value, what waits for a commit, and the commits in flight.
    value: Value,
    backlog: BTreeSet<usize>,
    commits: VecDeque<(Value, BTreeSet<usize>)>,
    /// The store.
    stored: Value,
    records: BTreeSet<BTreeSet<usize>>,
    /// Outputs on their way, and at the sink.
    sent: BTreeSet<usize>,
    delivered: BTreeSet<usize>,
}

impl World {
    fn successors(&self, flaw: Option<Flaw>) -> Vec<Self> {
        let mut all = Vec::new();
        let mut step = |change: &dyn Fn(&mut Self)| {
            let mut next = self.clone();
            change(&mut next);
            all.push(next);
        };
        for message in (self.offset..MESSAGES).filter(|it| !self.arrived.contains(it)) {
            step(&|it| it.handle(message, flaw));
        }
        let may_commit = self.commits.is_empty() || flaw == Some(Flaw::ConcurrentCommits);
        if may_commit && !self.backlog.is_empty() {
            step(&|it| it.commits.push_back((it.value, std::mem::take(&mut it.backlog))));
        }
        for at in 0..self.commits.len() {
            step(&|it| {
                let (value, members) = it.commits.remove(at).unwrap();
                it.stored = value;
                it.sent.extend(&members);
                it.records.insert(members);
            });
        }
        for message in &self.sent {
            step(&|it| {
                it.sent.remove(message);
                it.delivered.insert(*message);
                it.finished.insert(*message);
            });
        }
        if self.finished.contains(&self.offset) {
            step(&|it| it.settle(flaw));
        }
        if self.crashes < CRASHES {
            step(&|it| {
                let Self { crashes, offset, stored, records, delivered, .. } = it.clone();
                let (crashes, value) = (crashes + 1, stored);
                *it =
                    Self { crashes, offset, value, stored, records, delivered, ..Self::default() };
            });
        }
        all
    }

    fn handle(&mut self, message: usize, flaw: Option<Flaw>) {
        self.arrived.insert(message);
        let covers =
            |it: &usize| *it == message || flaw == Some(Flaw::HighWaterMark) && *it > message;
        if !self.records.iter().flatten().any(covers) {
            self.value[message] += 1;
            self.backlog.insert(message);
            self.sent.extend((flaw == Some(Flaw::AcknowledgesBeforeCommit)).then_some(message));
        } else if flaw == Some(Flaw::NoResend) {
            self.finished.insert(message);
        } else {
            self.sent.insert(message);
        }
    }

    fn settle(&mut self, flaw: Option<Flaw>) {
        self.offset += 1;
        let is_by_oldest = flaw == Some(Flaw::OriginOfOldestMember);
        self.records
            .retain(|it| if is_by_oldest { it.first() } else { it.last() } >= Some(&self.offset));
    }
}

/// Whether every run ends with each message counted once and each output delivered.
fn is_exact(flaw: Option<Flaw>) -> bool {
    let (mut seen, mut open, mut ends) = (BTreeSet::new(), vec![World::default()], 0);
    while let Some(world) = open.pop() {
        if world.offset == MESSAGES && world.commits.is_empty() && world.backlog.is_empty() {
            ends += 1;
            if world.stored != [1; MESSAGES] || world.delivered.len() < MESSAGES {
                return false;
            }
        }
        open.extend(world.successors(flaw).into_iter().filter(|next| seen.insert(next.clone())));
    }
    ends > 0
}

#[test]
#[ignore = "slow"]
fn packed_commits_count_each_message_once_and_need_every_rule() {
    assert!(is_exact(None));
    for flaw in [
        Flaw::HighWaterMark,
        Flaw::AcknowledgesBeforeCommit,
        Flaw::ConcurrentCommits,
        Flaw::OriginOfOldestMember,
        Flaw::NoResend,
    ] {
        assert!(!is_exact(Some(flaw)), "{flaw:?} does no harm");
    }
}
