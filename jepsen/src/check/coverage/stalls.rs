//! Finds work that has stopped for good.
//!
//! Between the faults and after them, the run waits for work, and records each wait as an [`Observation`]. What is
//! still stalled at the end of a wait of [`Tracker::patience`] has stopped. Silence alone proves
//! little, because work can be rare, so a program is compared with its own earlier pace, and failures with its own
//! earlier rate.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use quorate_core::MemberId;

use super::{
    Tracker,
    activity::{ACT, CAS, PERSISTENT_FAILURES},
    chance::SUSPICIOUS_BELOW,
};
use crate::{
    check::{Check, Finding, Verdict, order::FINDINGS_MAX, starvation::Deadline},
    history::{Nanos, Observation, program::abridged},
};

/// Longer than the session TTL.
const PATIENCE_MIN: Duration = Duration::from_secs(15);
const PATIENCE_MAX: Duration = Duration::from_secs(60);
/// A steady shard has acts in at least every third second.
const STEADY_PERIOD_SECONDS: u64 = 3;
/// A program is steady if most of its shards have been for this many seconds with acts.
const STEADY_SECONDS_MIN: usize = 5;
/// Fewer acts show no pace.
const ACTS_MIN: usize = 3;

impl Tracker {
    /// How long work must be missing to count as stopped: twice its longest pause under one owner.
    pub(crate) fn patience(&self) -> Duration {
        if !self.is_of_program() {
            return PATIENCE_MAX;
        }
        let pauses = self.service.grants().flat_map(|grant| {
            let mut last = grant.from.time;
            self.service
                .acts_of(grant)
                .map(move |act| act.at.since(std::mem::replace(&mut last, act.at)))
        });
        (2 * pauses.max().unwrap_or_default()).clamp(PATIENCE_MIN, PATIENCE_MAX)
    }

    /// How long the program has had to resume its work. A session that a fault has orphaned keeps
    /// its shards until it expires, so the time counts from then.
    pub(crate) fn waited(&self, observation: Observation, now: Nanos) -> Duration {
        let aftermath = observation.since..observation.since.plus(PATIENCE_MIN);
        let expiry = self.service.departures.iter().copied().rfind(|at| aftermath.contains(at));
        now.since(expiry.unwrap_or(observation.since))
    }

    /// The longest that a new owner has needed for its first act.
    pub(crate) fn load_time(&self) -> Duration {
        let times = self
            .service
            .grants()
            .filter_map(|it| Some(self.service.acts_of(it).next()?.at.since(it.from.time)));
        times.max().unwrap_or_default().min(PATIENCE_MAX)
    }

    /// Whether a longer wait could add evidence.
    pub(crate) fn awaits_work(&self, observation: Observation) -> bool {
        let Observation { since, is_last } = observation;
        // A program that often fails always has some failing key. Only the last wait gives each the time to show more.
        let is_failing = self.activity.keys.iter().any(|((_, kind), streak)| {
            let failures = streak.failures_since(since);
            failures > 1 && (is_last || self.rows_by_chance(kind, failures) < 1.0)
        });
        !self.find_stalls(observation).is_empty()
            || is_failing
            || self.read_only_owner(since, 2).is_some()
            || (is_last && self.activity.missing_after().next().is_some())
    }

    pub(crate) fn has_stopped(&self) -> bool {
        !self.stalls.is_empty()
    }

    /// The shards that had acts all the time, but none since a time, with the time of their last.
    pub(crate) fn silent_shards(&self, since: Nanos) -> BTreeMap<&str, Nanos> {
        let mut acts: BTreeMap<&str, Vec<Nanos>> = BTreeMap::new();
        for grant in self.service.grants() {
            acts.entry(&grant.partition)
                .or_default()
                .extend(self.service.acts_of(grant).map(|it| it.at));
        }
        acts.retain(|shard, times| !times.is_empty() && self.service.exists(shard));

        let first_fault = self.strikes.first().map(|it| it.from);
        let mut silent = BTreeMap::new();
        let mut steady = 0;
        for (shard, times) in &mut acts {
            times.sort_unstable();
            let [first, .., last] = times[..] else { continue };
            let seconds: BTreeSet<u64> = times.iter().map(|it| it.since(first).as_secs()).collect();
            let is_steady = times.len() >= ACTS_MIN
                && first_fault.is_none_or(|fault| first < fault)
                && last.since(first).as_secs() <= STEADY_PERIOD_SECONDS * seconds.len() as u64;
            steady += usize::from(is_steady && seconds.len() >= STEADY_SECONDS_MIN);
            if is_steady && last < since {
                silent.insert(*shard, last);
            }
        }
        if 2 * steady >= acts.len() { silent } else { BTreeMap::new() }
    }

    pub(super) fn judge_stalls(&self, observation: Observation, now: Nanos) -> Vec<Finding> {
        let waited = self.waited(observation, now);
        // Until the recovery, a stall can have other causes.
        let is_fair = self.service.recovered.is_some() || self.is_undisturbed(observation.since);
        if waited < self.patience() || !is_fair {
            return Vec::new();
        }
        // A program that gets no requests may have nothing to do.
        let has_no_load = self.has_client_ended
            || self.activity.last_operation.is_some_and(|at| at < observation.since);
        let mut stalls = self.find_stalls(observation);
        for stall in &mut stalls {
            stall.message += &format!("; the run waited {} s without any fault", waited.as_secs());
            stall.deadline = Some(Deadline::Between(observation.since, now));
            if has_no_load {
                stall.verdict = Verdict::Unknown;
                stall.message += ", but the client had stopped too";
            }
        }
        stalls
    }

    fn find_stalls(&self, observation: Observation) -> Vec<Finding> {
        let Observation { since, is_last } = observation;
        let stopped =
            |what: String| Finding::invalid(Check::Progress, format!("work stopped: {what}"));
        let mut stalls = Vec::new();
        // For a kind that also fails in a healthy service, even a long row is only a suspicion.
        let failing = |kind: &str, what: String| {
            if self.activity.kinds[kind].fails_by_itself {
                let message =
                    format!("work may have stopped: {what}; some failed before the faults too");
                Finding::unknown(Check::Progress, message)
            } else {
                stopped(what)
            }
        };
        for (kind, tally) in self.activity.kinds.iter().filter(|(kind, _)| **kind != CAS) {
            let failures = tally.streak.failures_since(since);
            if failures > 1 && tally.baseline().chance_of(failures) < SUSPICIOUS_BELOW {
                let what = format!("no {kind} succeeds any more, in {failures} attempts");
                stalls.push(failing(kind, what));
            }
        }
        if stalls.is_empty() {
            for ((key, kind), streak) in &self.activity.keys {
                let failures = streak.failures_since(since);
                if failures > 1 && self.rows_by_chance(kind, failures) < SUSPICIOUS_BELOW {
                    stalls.push(failing(
                        kind,
                        format!("every {kind} on key {} fails", abridged(key)),
                    ));
                }
            }
        }
        for (shard, last) in self.silent_shards(since) {
            let owner =
                self.service.owner(shard).map_or_else(|| "nobody".to_owned(), |it| it.name());
            stalls.push(stopped(format!(
                "{shard} belongs to {owner}, and has had no act since {:.1} s",
                last.seconds()
            )));
        }
        if is_last && stalls.is_empty() {
            stalls.extend(self.no_owner_acts());
        }
        if stalls.is_empty()
            && let Some(host) = self.read_only_owner(since, PERSISTENT_FAILURES)
        {
            let message =
                format!("host{host} serves reads but no writes any more, and writes fail");
            stalls.push(Finding::unknown(Check::Coverage, message));
        }
        stalls.truncate(FINDINGS_MAX);
        stalls
    }

    /// How many keys would show this many failures in a row by chance.
    fn rows_by_chance(&self, kind: &str, failures: usize) -> f64 {
        self.activity.keys.len() as f64 * self.activity.kinds[kind].baseline().chance_of(failures)
    }

    /// An owner that has served writes, and since a time only reads, while this many writes failed. It
    /// is only a suspect, for keys that are too many to be judged one by one.
    fn read_only_owner(&self, since: Nanos, failures: usize) -> Option<MemberId> {
        self.activity.failed_writes.iter().rev().nth(failures - 1).filter(|at| **at >= since)?;
        let hosts = &self.start.as_ref()?.copies.as_ref()?.hosts;
        hosts.iter().copied().find(|host| {
            let recent = self.work_of(*host, since);
            let has_read = self.responses_of(Some(*host), since).next().is_some();
            has_read && recent.writes == 0 && self.work_of(*host, Nanos(0)).writes > 0
        })
    }

    /// For acts that are too irregular to be judged by shard.
    fn no_owner_acts(&self) -> Option<Finding> {
        let last = self.activity.kinds.get(ACT)?.streak.last_success?.seconds();
        let recovered = self.service.recovered?;
        let mut current = self.service.grants().filter(|it| it.until.is_none());
        if current.any(|it| self.service.acts_since(it, recovered) > 0) {
            return None;
        }
        let message = format!("no current owner acts, and the last act was at {last:.1} s");
        let had_pace = self.service.grants().any(|it| self.service.acts_of(it).nth(1).is_some());
        Some(if had_pace {
            Finding::invalid(Check::Progress, format!("work stopped: {message}"))
        } else {
            Finding::unknown(Check::Coverage, message)
        })
    }
}
