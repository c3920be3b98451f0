//! The results of one instance that wait for a commit, in the order in which they were handled. Pure.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};

use bytes::Bytes;

use super::Save;
use crate::{
    flow::{Outgoing, Work},
    message::Cause,
};

/// The number of saves that triggers a commit without waiting for more. Below a connection's
/// default window, so that the sender can continue while they are in flight.
const SAVES_ENOUGH: usize = 640;
/// The size limit of a transaction, which only a single result may exceed. A packed record must fit
/// into one entry.
const COMMIT_BYTES: usize = 512 << 10;
/// A message's size in a record, excluding its outputs.
const MEMBER_BYTES: usize = 16;
/// Below the default limit of a transaction, leaving space for the extra deletes and the step of a
/// time to live.
const OPERATIONS_MAX: usize = 1_000;
/// The backlog size at which the instance blocks until the store catches up.
const BYTES_MAX: usize = 8 << 20;

/// A handled message whose outputs and response have not been sent yet.
#[derive(Debug)]
pub(in crate::process) struct Done {
    pub(in crate::process) work: Work,
    pub(in crate::process) sent: Vec<Outgoing>,
    pub(in crate::process) answer: Option<Bytes>,
    /// `None` if there is nothing to commit. The result still waits, since it may have read
    /// uncommitted state.
    pub(in crate::process) save: Option<Save>,
    pub(in crate::process) lane: usize,
}

impl Done {
    /// Returns the size in a transaction or, without a save, in memory.
    pub(in crate::process) fn size(&self) -> usize {
        let sent = || self.sent.iter().map(|it| it.message.key.len() + it.message.data.len()).sum();
        MEMBER_BYTES + self.save.as_ref().map_or_else(sent, |it| it.size)
    }
}

/// The queue of results that wait for a group commit.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    waiting: VecDeque<Done>,
    /// The number of saves and the total size in `waiting`.
    saves: usize,
    bytes: usize,
    /// Whether a flush or a response is waiting for the next commit.
    is_urgent: bool,
    /// How many results of each lane wait or are in flight.
    unreported: BTreeMap<usize, usize>,
    /// Why the cluster rejected the first result. Nothing is committed until its lane has taken it
    /// back.
    refusal: Option<Cause>,
}

impl Backlog {
    pub(super) fn push(&mut self, lane: usize, done: &mut Vec<Done>) {
        if !done.is_empty() {
            *self.unreported.entry(lane).or_default() += done.len();
        }
        for one in done.drain(..) {
            self.count(&one);
            self.is_urgent |= one.answer.is_some();
            self.waiting.push_back(one);
        }
    }

    fn count(&mut self, done: &Done) {
        self.saves += usize::from(done.save.is_some());
        self.bytes += done.size();
    }

    fn discount(&mut self, done: &Done) {
        self.saves -= usize::from(done.save.is_some());
        self.bytes -= done.size();
    }

    pub(super) fn hurry(&mut self) {
        self.is_urgent = !self.waiting.is_empty();
    }

    /// Returns how many results could be committed.
    pub(super) fn ready(&self) -> usize {
        if self.refusal.is_some() { 0 } else { self.waiting.len() }
    }

    /// Returns whether to commit without waiting for more results.
    pub(super) fn is_due(&self) -> bool {
        self.is_urgent || !(1..SAVES_ENOUGH).contains(&self.saves) || self.bytes >= COMMIT_BYTES
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes >= BYTES_MAX
    }

    pub(super) fn is_reported(&self, lane: usize) -> bool {
        !self.unreported.contains_key(&lane)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.unreported.is_empty()
    }

    /// Takes the oldest results, at most `max` and as many as fit into one transaction.
    pub(super) fn take(&mut self, max: usize) -> Vec<Done> {
        let (mut keys, mut records) = (HashSet::new(), HashSet::new());
        let (mut count, mut bytes, mut timers) = (0, 0, HashSet::new());
        for one in self.waiting.iter().take(max) {
            let message = &one.work.message;
            if let Some(save) = &one.save {
                keys.extend(save.value.as_ref().map(|_| &message.key));
                timers.extend(save.timers.slots());
                records.insert(message.origin.source);
                bytes += one.size();
            }
            // A commit deletes as many records as it adds.
            if count > 0
                && (bytes > COMMIT_BYTES
                    || keys.len() + timers.len() + 2 * records.len() > OPERATIONS_MAX)
            {
                break;
            }
            count += 1;
        }
        let taken: Vec<_> = self.waiting.drain(..count).collect();
        taken.iter().for_each(|it| self.discount(it));
        self.is_urgent &= !self.waiting.is_empty();
        taken
    }

    /// Moves the results that a full quota must not block to the front, and returns their number.
    /// Each key keeps its order.
    ///
    /// These are the runs of a key's results that free space, or that end in a firing and never
    /// grow, followed by the oldest results for as long as they need no space. A run that saves and
    /// then forgets must wait: it leaves its firing's outputs in the store, in the space that
    /// downstream state needs to accept them.
    pub(super) fn prioritize(&mut self) -> usize {
        // By key: the growth since the end of its last run, and the positions since then.
        let (mut open, mut order) = (HashMap::<_, (isize, Vec<_>)>::new(), Vec::new());
        let growth = |done: &Done| done.save.as_ref().map_or(0, |it| it.growth);
        for (at, one) in self.waiting.iter().enumerate() {
            let (sum, run) = open.entry(&one.work.message.key).or_default();
            *sum += growth(one);
            run.push(at);
            let never_grows = || run.iter().all(|at| growth(&self.waiting[*at]) <= 0);
            if *sum < 0 || *sum == 0 && one.work.message.hops == 0 && never_grows() {
                *sum = 0;
                order.append(run);
            }
        }
        let mut all: Vec<_> = self.waiting.drain(..).map(Some).collect();
        self.waiting.extend(order.iter().filter_map(|at| all[*at].take()));
        self.waiting.extend(all.into_iter().flatten());
        order.len() + self.waiting.range(order.len()..).take_while(|it| growth(it) <= 0).count()
    }

    pub(super) fn reported(&mut self, lanes: impl IntoIterator<Item = usize>) {
        for lane in lanes {
            let count = self.unreported.entry(lane).or_insert(1);
            *count -= 1;
            if *count == 0 {
                self.unreported.remove(&lane);
            }
        }
    }

    /// Puts back results that the cluster has rejected. A single result with a reason is rejected
    /// permanently.
    pub(super) fn refuse(&mut self, taken: Vec<Done>, why: Option<Cause>) {
        (self.refusal, self.is_urgent) = (why.filter(|_| taken.len() == 1), true);
        for one in taken.into_iter().rev() {
            self.count(&one);
            self.waiting.push_front(one);
        }
    }

    pub(super) fn has_refusal(&self, lane: usize) -> bool {
        self.refusal.is_some() && self.waiting.front().is_some_and(|it| it.lane == lane)
    }

    /// Takes back a lane's rejected result, and the later ones of its key, which depend on it.
    pub(super) fn take_refused(&mut self, lane: usize) -> Option<(Cause, Vec<Done>)> {
        let key = self.waiting.front().filter(|it| it.lane == lane)?.work.message.key.clone();
        let why = self.refusal.take()?;
        let (taken, others): (Vec<_>, Vec<_>) =
            self.waiting.drain(..).partition(|it| it.work.message.key == key);
        self.waiting.extend(others);
        taken.iter().for_each(|it| self.discount(it));
        self.reported(taken.iter().map(|it| it.lane));
        Some((why, taken))
    }
}
