//! Counts the work of any workload by kind: before the faults, during them and after them.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::MemberId;
use serde::Serialize;

use super::chance::Baseline;
use crate::check::program::service::Service;
use crate::history::{
    Answer, Call, FaultId, Line, Nanos, Stage, Step, What,
    kv::KvCall,
    message::MessageEvent,
    once::OnceCall,
    program::{Function, ProgramEvent},
    set::SetCall,
    shards::CartCall,
};

pub(crate) const ACT: &str = "act";
pub(crate) const READ: &str = "read";
/// It also fails in a healthy service, by a mismatch.
pub(crate) const CAS: &str = "cas";

/// This many failures without any success are worth a note.
pub(super) const PERSISTENT_FAILURES: usize = 10;

/// In other workloads, only the harness uses registers.
const REGISTER_WORKLOADS: [&str; 4] = ["register", "etcd-register", "allocation", "messages"];

/// The work up to some line of a history.
#[derive(Default)]
pub(crate) struct Activity {
    pub(crate) kinds: BTreeMap<&'static str, Tally>,
    /// By key and kind, for the user's program.
    pub(super) keys: BTreeMap<(String, &'static str), Streak>,
    /// When its writes failed, in ascending order.
    pub(super) failed_writes: Vec<Nanos>,
    /// When an operation last began or ended.
    pub(super) last_operation: Option<Nanos>,
    has_faults: bool,
    active_faults: BTreeSet<FaultId>,
    has_registers: bool,
}

/// How often one kind of work succeeded.
#[derive(Debug, Clone, Default, Serialize)]
pub(crate) struct Tally {
    /// Before the first fault.
    pub(crate) before: u64,
    /// From then until the last one ended.
    pub(crate) during: u64,
    pub(crate) after: u64,
    /// Failures and unknown outcomes, in the whole run.
    pub(crate) unsuccessful: u64,
    #[serde(skip)]
    unsuccessful_before: usize,
    /// Whether it failed before the faults, while all shards were served and none was moved.
    #[serde(skip)]
    pub(super) fails_by_itself: bool,
    #[serde(skip)]
    pub(super) streak: Streak,
}

/// The latest success, and when attempts began since. One that hangs counts like one that fails.
#[derive(Debug, Clone, Default)]
pub(super) struct Streak {
    pub(super) last_success: Option<Nanos>,
    attempts: Vec<Nanos>,
}

/// A successful operation.
pub(super) struct Response {
    pub(super) at: Nanos,
    pub(super) host: Option<MemberId>,
    pub(super) is_write: bool,
}

impl Activity {
    /// Counts a line, and returns it if it is a successful operation.
    pub(super) fn apply(&mut self, line: &Line, service: &Service) -> Option<Response> {
        match &line.what {
            What::Start(start) => {
                self.has_registers = REGISTER_WORKLOADS.contains(&&*start.workload)
            }
            What::Fault(fault) if !fault.bootstrap => {
                self.has_faults = true;
                self.active_faults.insert(fault.id);
                for tally in self.kinds.values_mut() {
                    tally.during += std::mem::take(&mut tally.after);
                }
            }
            What::Over(over) => drop(self.active_faults.remove(&over.id)),
            What::Heal => self.active_faults.clear(),
            // The harness's own writes follow.
            What::Healed => self.has_registers = false,
            _ => return self.count(line, service),
        }
        None
    }

    /// When any work last succeeded.
    pub(crate) fn last_success(&self) -> Option<Nanos> {
        self.kinds.values().filter_map(|it| it.streak.last_success).max()
    }

    /// Whether there is work, and each kind of it has succeeded.
    pub(crate) fn is_working(&self) -> bool {
        !self.kinds.is_empty() && self.kinds.values().all(Tally::has_succeeded)
    }

    /// Whether an operation that changes something has succeeded.
    pub(crate) fn has_writes(&self) -> bool {
        self.kinds.iter().any(|(kind, it)| ![ACT, READ].contains(kind) && it.has_succeeded())
    }

    /// Whether both a read and a write have succeeded, so that a stale read could be recognised.
    pub(crate) fn has_reads_and_writes(&self) -> bool {
        self.has_writes() && self.kinds.get(READ).is_some_and(Tally::has_succeeded)
    }

    /// The kinds that succeeded only after the faults had begun. The harness cannot wait for a kind
    /// that it has not seen, such as a final read, so that one is excused if other work was done.
    pub(super) fn missing_before(&self) -> impl Iterator<Item = &'static str> {
        let was_working = self.kinds.iter().any(|(kind, it)| *kind != READ && it.before > 0);
        self.kinds_where(move |kind, it| {
            let is_rare = it.unsuccessful_before < PERSISTENT_FAILURES;
            let is_excused = was_working && is_rare && (kind == READ || it.during > 0);
            it.before == 0 && !is_excused
        })
    }

    /// The kinds that have succeeded, but not since the last fault.
    pub(super) fn missing_after(&self) -> impl Iterator<Item = &'static str> {
        self.kinds_where(|_, it| self.has_faults && it.after == 0)
    }

    fn kinds_where(
        &self,
        test: impl Fn(&str, &Tally) -> bool,
    ) -> impl Iterator<Item = &'static str> {
        let found =
            self.kinds.iter().filter(move |(kind, it)| it.has_succeeded() && test(kind, it));
        found.map(|(kind, _)| *kind)
    }

    fn count(&mut self, line: &Line, service: &Service) -> Option<Response> {
        let kind = self.kind_of(&line.what)?;
        let tally = self.kinds.entry(kind).or_default();
        let operation = line.what.operation();
        let stage = match &line.what {
            What::Op(it) if matches!(it.step, Step::Ok { answer: Answer::Mismatch { .. }, .. }) => {
                Stage::Fail("mismatch")
            }
            _ => operation.map_or(Stage::Ok, |it| it.stage),
        };
        match stage {
            Stage::Invoke => {}
            Stage::Ok if !self.has_faults => tally.before += 1,
            Stage::Ok if self.active_faults.is_empty() => tally.after += 1,
            Stage::Ok => tally.during += 1,
            Stage::Fail(_) | Stage::Info(_) => {
                tally.unsuccessful += 1;
                tally.unsuccessful_before += usize::from(!self.has_faults);
                tally.fails_by_itself |= !self.has_faults && service.is_at_rest();
            }
        }
        tally.streak.add(stage, line.time);
        if let What::Logged(event) = &line.what
            && kind != CAS
        {
            self.keys.entry((event.call.key.clone(), kind)).or_default().add(stage, line.time);
            if kind != READ && matches!(stage, Stage::Fail(_) | Stage::Info(_)) {
                self.failed_writes.push(line.time);
            }
        }

        let host = operation?.node;
        self.last_operation = Some(line.time);
        (stage == Stage::Ok).then_some(Response { at: line.time, host, is_write: kind != READ })
    }

    /// `None` also for calls that are meant to fail, or too rare to wait for. Those have minimums.
    fn kind_of(&self, what: &What) -> Option<&'static str> {
        Some(match what {
            What::Program(ProgramEvent::Act { .. }) => ACT,
            What::Logged(it) => match it.call.function {
                Function::Read => READ,
                Function::Write { .. } => "write",
                Function::Cas { .. } => CAS,
                Function::Increment => "increment",
                Function::Add { .. } => "add",
                Function::Append { .. } => "append",
            },
            What::Op(it) if self.has_registers && !it.probe => match it.call {
                Call::Read => READ,
                Call::Write { .. } => "write",
                Call::Cas { .. } => CAS,
            },
            What::Set(it) if matches!(it.call, SetCall::Add { .. }) => "add",
            What::Cart(it) if matches!(it.call, CartCall::Increment { .. }) => "increment",
            What::Set(_) | What::Cart(_) => READ,
            What::Append(_) => "transaction",
            What::Kv(it) if matches!(it.call, KvCall::Write { .. }) => "write",
            What::Once(it) if matches!(it.call, OnceCall::Put { .. }) => "write",
            What::Once(it) if matches!(it.call, OnceCall::Again { .. }) => "retried write",
            What::Effect(_) | What::Guarded(_) => "fenced write",
            What::Message(MessageEvent::Handled(_)) => "message",
            _ => return None,
        })
    }
}

impl Tally {
    pub(super) const fn baseline(&self) -> Baseline {
        Baseline { successes: self.before, failures: self.unsuccessful_before as u64 }
    }

    pub(super) const fn has_succeeded(&self) -> bool {
        self.streak.last_success.is_some()
    }
}

impl Streak {
    /// The number of attempts since a time, if earlier ones succeeded and none of these has.
    pub(super) fn failures_since(&self, since: Nanos) -> usize {
        match self.last_success {
            Some(at) if at < since => self.attempts.iter().filter(|at| **at >= since).count(),
            _ => 0,
        }
    }

    fn add(&mut self, stage: Stage<'_>, at: Nanos) {
        if stage == Stage::Ok {
            self.last_success = Some(at);
            self.attempts.clear();
        } else if stage == Stage::Invoke {
            self.attempts.push(at);
        }
    }
}
