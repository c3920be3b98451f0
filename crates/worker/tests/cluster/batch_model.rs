//! Exhaustive search over a small model of `source -> opaque batch -> counter`, with each rule of
//! `src/process/batch_log.rs` as a switch. Batch boundaries, crashes and the timing of stored offsets are arbitrary.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

const MESSAGES: usize = 4;
const CRASHES: u8 = 2;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Flaw {
    NoRecord,
    SendsBeforeRecording,
    OriginOfOldestMember,
    /// A redelivered member is acknowledged without resending its batch's outputs.
    NoResend,
}

/// Its first and last member.
type Batch = (usize, usize);

#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct World {
    crashes: u8,
    /// The source: the stored offset, and up to which message all are finished, and taken by the batch process.
    stored: usize,
    finished: usize,
    taken: usize,
    records: BTreeSet<Batch>,
    unrecorded: BTreeSet<Batch>,
    /// Outputs on their way: the batch, and the message that the output stands for. None acknowledges that message.
    wire: VecDeque<(Option<Batch>, usize)>,
    /// The counter's marks: the origin number by output id.
    marks: BTreeMap<(usize, usize), usize>,
    counts: [u8; MESSAGES],
}

impl World {
    fn successors(&self, flaw: Option<Flaw>) -> Vec<Self> {
        let mut all = Vec::new();
        let mut step = |change: &dyn Fn(&mut Self)| {
            let mut next = self.clone();
            change(&mut next);
            all.push(next);
        };
        for last in self.taken + 1..=MESSAGES {
            step(&|it| it.take(last, flaw));
        }
        step(&|it| it.records.append(&mut it.unrecorded));
        step(&|it| it.deliver(flaw));
        step(&|it| {
            it.stored = it.finished;
            it.marks.retain(|_, number| *number > it.stored);
            it.records.retain(|(_, last)| *last > it.stored);
        });
        // The batch process is lost, alone or with the source.
        for from in [self.finished, self.stored].into_iter().filter(|_| self.crashes < CRASHES) {
            step(&|it| {
                (it.crashes, it.finished, it.taken) = (it.crashes + 1, from, from);
                it.wire.clear();
                it.unrecorded.clear();
            });
        }
        all
    }

    fn take(&mut self, last: usize, flaw: Option<Flaw>) {
        let record_of =
            |message| self.records.iter().copied().find(|(a, b)| (*a..=*b).contains(&message));
        let (first, recorded) = (self.taken + 1, record_of(self.taken + 1));
        if (first..=last).any(|message| record_of(message) != recorded) {
            return;
        }
        let batch = recorded.unwrap_or((first, last));
        match flaw {
            Some(Flaw::NoRecord) => {}
            Some(Flaw::SendsBeforeRecording) => self.unrecorded.extend([batch]),
            _ => self.records.extend([batch]),
        }
        if recorded.is_none() || flaw != Some(Flaw::NoResend) {
            self.wire.extend((batch.0..=batch.1).map(|message| (Some(batch), message)));
        }
        self.wire.extend((first..=last).map(|message| (None, message)));
        self.taken = last;
    }

    fn deliver(&mut self, flaw: Option<Flaw>) {
        match self.wire.pop_front() {
            Some((Some((first, last)), message)) => {
                let number = if flaw == Some(Flaw::OriginOfOldestMember) { first } else { last };
                self.counts[message - 1] +=
                    u8::from(self.marks.insert((first, message), number).is_none());
            }
            Some((None, message)) => self.finished = message,
            None => {}
        }
    }
}

/// The counts with which a run can end.
fn outcomes(flaw: Option<Flaw>) -> BTreeSet<[u8; MESSAGES]> {
    let (mut seen, mut open, mut ends) = (BTreeSet::new(), vec![World::default()], BTreeSet::new());
    while let Some(world) = open.pop().filter(|_| ends.len() < 2) {
        ends.extend((world.stored == MESSAGES).then_some(world.counts));
        open.extend(world.successors(flaw).into_iter().filter(|next| seen.insert(next.clone())));
    }
    ends
}

#[test]
#[ignore = "slow"]
fn recorded_batches_count_each_message_once_and_need_every_rule() {
    let exact = BTreeSet::from([[1; MESSAGES]]);
    assert_eq!(outcomes(None), exact);
    for flaw in
        [Flaw::NoRecord, Flaw::SendsBeforeRecording, Flaw::OriginOfOldestMember, Flaw::NoResend]
    {
        assert!(!outcomes(Some(flaw)).is_subset(&exact), "{flaw:?} does no harm");
    }
}
