//! Judges a seed by what the service's own code and its operator have seen.
//!
//! It knows the documented defaults of the TTL and the handoff timeout, and nothing else of the library.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use quorate::store::Epoch;
use tokio::time::Instant;

use crate::{
    plan::{Callback, Fault},
    world::{Counters, Place},
};

pub(crate) const TTL: Duration = Duration::from_secs(10);
const HANDOFF_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(crate) struct Verdict {
    /// The first violation of each rule.
    pub(crate) findings: BTreeMap<&'static str, String>,
    /// How often each feature, action and misbehaviour ran.
    pub(crate) counts: BTreeMap<String, u64>,
    /// For each fault: the time from its end until the fleet was even, ready and free of alerts.
    pub(crate) recoveries: Vec<Duration>,
    /// The share of the keys that no copy served, averaged over the seed.
    pub(crate) unserved: f64,
}

/// One run of a copy's process. Times count from the start of the seed.
#[derive(Debug, Default)]
pub(crate) struct Run {
    pub(crate) is_killed: bool,
    /// When it began a stop with a time limit. Any other stop must lose nothing.
    pub(crate) forced_stop_at: Option<Duration>,
    /// When it was evicted, or cut off from a working cluster.
    pub(crate) cut_off_at: Vec<Duration>,
    /// The losses that the library has reported: the shard, the time and the cause.
    pub(crate) reports: Vec<(u32, Duration, String)>,
    /// The shards that it has failed to load since its last success.
    pub(crate) failed_loads: Vec<u32>,
}

/// The result of one `load`.
#[derive(Debug)]
pub(crate) struct Memory {
    place: Place,
    epoch: Epoch,
    loaded_at: Duration,
    pub(crate) given_back_at: Option<Duration>,
    pub(crate) dropped_at: Option<Duration>,
    /// Whether a later `load` has missed some of its hits.
    is_lost: bool,
}

struct BadCall {
    callback: Callback,
    place: Place,
    returned_at: Duration,
}

#[derive(Default)]
struct Key {
    hits: u64,
    /// The memory with the highest epoch.
    memory: Option<usize>,
    /// The memory that has counted the last hit.
    counted_in: usize,
}

pub(crate) struct Oracle {
    began: Instant,
    pub(crate) runs: Vec<Run>,
    pub(crate) memories: Vec<Memory>,
    /// When the coordinators went down, and when they served again.
    pub(crate) outages: Vec<(Duration, Duration)>,
    keys: BTreeMap<String, Key>,
    bad_calls: Vec<BadCall>,
    /// Those of them that have neither returned nor been cancelled.
    running_calls: BTreeSet<usize>,
    /// The share of the keys that no copy served, at regular times.
    pub(crate) unserved: Vec<f64>,
    pub(crate) has_alerted_loss: bool,
    /// The highest epoch that has acted for the singleton, and for the grant.
    holders: BTreeMap<&'static str, Epoch>,
    verdict: Verdict,
}

impl Oracle {
    pub(crate) fn new() -> Self {
        Self {
            began: Instant::now(),
            runs: Vec::new(),
            memories: Vec::new(),
            outages: Vec::new(),
            keys: BTreeMap::new(),
            bad_calls: Vec::new(),
            running_calls: BTreeSet::new(),
            unserved: Vec::new(),
            has_alerted_loss: false,
            holders: BTreeMap::new(),
            verdict: Verdict::default(),
        }
    }

    pub(crate) fn now(&self) -> Duration {
        self.began.elapsed()
    }

    pub(crate) fn count(&mut self, what: impl Into<String>) {
        *self.verdict.counts.entry(what.into()).or_default() += 1;
    }

    pub(crate) fn counted(&self, what: &str) -> u64 {
        self.verdict.counts.get(what).copied().unwrap_or(0)
    }

    pub(crate) fn find(&mut self, rule: &'static str, what: String) {
        let finding = format!("at {:?}, {what}", self.now());
        self.verdict.findings.entry(rule).or_insert(finding);
    }

    pub(crate) fn misbehaves(&mut self, callback: Callback, fault: Fault, place: Place) -> usize {
        tracing::debug!(at = ?self.now(), ?callback, ?fault, ?place);
        self.count(format!("{callback:?} {fault:?}"));
        self.bad_calls.push(BadCall { callback, place, returned_at: Duration::MAX });
        let call = self.bad_calls.len() - 1;
        // A destructor takes no time.
        if callback != Callback::Drop {
            self.running_calls.insert(call);
        }
        call
    }

    pub(crate) fn ends(&mut self, call: usize) {
        self.running_calls.remove(&call);
    }

    /// Returns whether code that began to misbehave is still running.
    pub(crate) fn has_running_faults(&self) -> bool {
        let callbacks = self.running_calls.iter().map(|call| self.bad_calls[*call].callback);
        callbacks.into_iter().any(|callback| callback != Callback::Job)
    }

    pub(crate) fn recovered(&mut self, after: Duration) {
        self.verdict.recoveries.push(after);
    }

    /// Returns the mean share of unserved keys, from this sample on.
    pub(crate) fn unserved_since(&self, sample: usize) -> f64 {
        let samples = &self.unserved[sample..];
        samples.iter().sum::<f64>() / samples.len() as f64
    }

    pub(crate) fn returns(&mut self, call: usize) {
        self.bad_calls[call].returned_at = self.now();
    }

    /// Compares what a load has read with the hits so far. Returns the number of the new memory.
    pub(crate) fn loaded(&mut self, place: Place, epoch: Epoch, counters: &Counters) -> usize {
        tracing::info!(at = ?self.now(), ?place, %epoch, "loaded");
        self.count("loads");
        self.runs[place.run].failed_loads.clear();
        let number = self.memories.len();
        self.memories.push(Memory {
            place,
            epoch,
            loaded_at: self.now(),
            given_back_at: None,
            dropped_at: None,
            is_lost: false,
        });
        for (name, hits) in counters {
            let key = self.keys.entry(name.clone()).or_default();
            if key.memory.is_none_or(|it| self.memories[it].epoch <= epoch) {
                self.memories[key.counted_in].is_lost |= key.hits != *hits;
                key.hits = *hits;
                key.memory = Some(number);
            }
        }
        number
    }

    /// A request or a task counts a hit.
    pub(crate) fn hit(&mut self, memory: usize, name: &str) {
        self.count("hits");
        let place = self.memories[memory].place;
        let key = self.keys.get_mut(name).unwrap();
        if key.memory != Some(memory) {
            return self.find("two owners", format!("{place:?} acts after its successor's load"));
        }
        key.hits += 1;
        key.counted_in = memory;

        let now = self.now();
        if self.outages.iter().any(|(from, until)| (*from + TTL..*until).contains(&now)) {
            self.find("acts without a lease", format!("{place:?}"));
        }
    }

    /// The holder of the singleton or the grant acts.
    pub(crate) fn holds(&mut self, what: &'static str, epoch: Epoch) {
        self.count(what);
        if self.holders.insert(what, epoch).is_some_and(|before| before > epoch) {
            self.find("two holders", format!("of the {what}"));
        }
    }

    pub(crate) fn finish(&mut self) -> Verdict {
        let mut findings = Vec::new();
        for memory in self.memories.iter().filter(|it| it.is_lost) {
            let run = &self.runs[memory.place.run];
            let mut reports = run.reports.iter();
            let report = reports.find(|it| it.0 == memory.place.shard && it.1 >= memory.loaded_at);
            match report {
                None if run.is_killed && memory.dropped_at.is_none() => {}
                None => findings.push(("silent loss", format!("{memory:?}"))),
                Some((_, at, _)) if self.may_be_lost(memory, *at) => {}
                Some((.., cause)) => {
                    findings.push(("needless loss", format!("{cause}: {memory:?}")))
                }
            }
        }
        if let Some(memory) = self.memories.iter().find(|memory| memory.is_lost)
            && !self.has_alerted_loss
        {
            findings.push(("loss without an alert", format!("{memory:?}")));
        }
        let may_have_lost =
            |run: &Run| run.is_killed || !run.cut_off_at.is_empty() || !run.reports.is_empty();
        if self.has_alerted_loss && !self.runs.iter().any(may_have_lost) {
            findings.push(("false claim", "an alert says that state was lost".to_owned()));
        }

        self.verdict.unserved = self.unserved_since(0);
        for (rule, what) in findings {
            self.find(rule, what);
        }
        std::mem::take(&mut self.verdict)
    }

    /// A live process may lose state if its session has ended, or if it insists on a handoff that cannot finish in time.
    fn may_be_lost(&self, memory: &Memory, lost_at: Duration) -> bool {
        let run = &self.runs[memory.place.run];
        if run.cut_off_at.iter().any(|at| *at <= lost_at && memory.loaded_at < *at + TTL) {
            return true;
        }
        let Some(insisted_at) = run.forced_stop_at.into_iter().chain(memory.given_back_at).min()
        else {
            return false;
        };
        let hinders = |it: &BadCall| {
            [Callback::Save, Callback::Request].contains(&it.callback)
                && it.place == memory.place
                && it.returned_at >= insisted_at
        };
        let has_outage = self.outages.iter().any(|it| it.0 <= lost_at && insisted_at <= it.1);
        lost_at >= insisted_at + HANDOFF_TIMEOUT
            && (has_outage || self.bad_calls.iter().any(hinders))
    }
}
