//! Invariants that hold in every state.
//!
//! They are checked after every command in tests, and whenever a state is loaded. The checks use
//! only the records and share no code with apply, so that they catch its bugs. The invariants:
//!
//! - revisions: `1 <= created <= modified <= revision`, `1 <= version`; keys are canonical and
//!   match their record's kind; settings are within their bounds and in effect;
//! - totals: the incremental state hash and quota usage match a recomputation;
//! - history: it is contiguous, ends at the state's revision, is within its limits, and agrees with
//!   the current records;
//! - sessions: records are bound only to live sessions, and cached replies are within the window
//!   (see `sessions::invariant`);
//! - networks: specs, partitions, connections and owners are consistent (see `registry::invariant`);
//! - connections: statuses follow from the owners of their ends (see `connections::invariant`);
//! - links: they follow from the connections and the workers (see `connections::invariant`);
//! - policy records: each belongs to a partition that exists;
//! - statuses: each belongs to a partition that exists, and is failed only if that has no owner;
//! - deadlines: each belongs to an entry that exists;
//! - pools: grants are within capacity (see `allocations::invariant`).

#[cfg(test)]
pub(crate) mod tests;

use std::{collections::BTreeSet, fmt, sync::Arc};

use crate::{
    allocations,
    base::{
        id::Revision,
        key::{Key, Kind},
        level::{Level, WITH_GAPS},
    },
    cluster::setting::{self, Settings},
    connections::invariant::{connection, link},
    dataflow::network::invariant as network,
    registry::{
        invariant::{partitions, standbys},
        status::{OwnerState, PartitionStatus},
    },
    sessions,
    store::{
        hash,
        history::gaps::is_gap,
        record::{Partition, PartitionState, Record, Versioned},
        state::State,
    },
    streams::event::Event,
};

/// A violated invariant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// The key or the part of the state that violates it.
    pub subject: String,
    /// The invariant, and how it is violated.
    pub detail: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.subject, self.detail)
    }
}

/// Maximum number of violations that a check reports.
const VIOLATIONS_MAX: usize = 100;

impl State {
    /// Checks every invariant. Reads the whole state.
    ///
    /// # Errors
    /// Fails with the first 100 violations.
    pub fn check(&self) -> Result<(), Vec<Violation>> {
        let mut report = Report::default();
        check_totals(self, &mut report);
        self.check_into(report)
    }

    /// Like [`State::check`], but does not recompute hashes and totals.
    pub(crate) fn check_rules(&self) -> Result<(), Vec<Violation>> {
        self.check_into(Report::default())
    }

    fn check_into(&self, mut report: Report) -> Result<(), Vec<Violation>> {
        check_records(self, &mut report);
        check_history(self, &mut report);
        partitions::check(self, &mut report);
        network::check(self, &mut report);
        connection::check(self, &mut report);
        link::check(self, &mut report);
        sessions::invariant::check(self, &mut report);
        allocations::invariant::check(self, &mut report);
        standbys::check(self, &mut report);
        for (id, facts) in crate::registry::policy::of_partitions(self) {
            // A partition that was removed is remembered only for the deadline of its release.
            let is_kept =
                |it: &Arc<Partition>| it.state != PartitionState::Deleted || facts.must_release;
            report.require(
                self.partition(&id).is_some_and(is_kept),
                &id,
                format_args!("a policy record has its partition"),
            );
            let is_asked = self.partition(&id).is_some_and(|it| {
                matches!(it.state, PartitionState::Releasing | PartitionState::Deleted)
            });
            report.require(is_asked || !facts.must_release, &id, format_args!("its removal lasts"));
            let holds = facts.handoff_in_progress().is_none()
                || !crate::registry::policy::is_served(self, &id);
            report.require(holds, &id, format_args!("its handoff ends when it is served"));
        }
        for (id, status) in self.all::<PartitionStatus>() {
            // A removed partition has a status only for the error of its save.
            let is_removed = self.policy(&id).is_some_and(|facts| facts.must_release);
            let partition =
                self.partition(&id).filter(|it| it.state != PartitionState::Deleted || is_removed);
            let fits = partition
                .is_some_and(|it| it.owner.is_none() == (status.state == OwnerState::Failed));
            report.require(fits, &id, format_args!("its status {} fits it", status.state));
        }
        if report.violations.is_empty() { Ok(()) } else { Err(report.violations) }
    }
}

/// Collects violations.
#[derive(Default)]
pub(crate) struct Report {
    violations: Vec<Violation>,
}

impl Report {
    /// Records a violation unless `holds` is true.
    pub(crate) fn require(
        &mut self,
        holds: bool,
        subject: &dyn fmt::Display,
        detail: fmt::Arguments<'_>,
    ) {
        if !holds && self.violations.len() < VIOLATIONS_MAX {
            let (subject, detail) = (subject.to_string(), detail.to_string());
            self.violations.push(Violation { subject, detail });
        }
    }
}

/// Returns the records of all kinds except entries, of which there may be millions.
pub(crate) fn non_entry_records(
    state: &State,
) -> impl Iterator<Item = (&Key, &Arc<Versioned<Record>>)> {
    Kind::ALL
        .into_iter()
        .filter(|kind| *kind != Kind::Entry)
        .flat_map(|kind| state.records_of(kind))
}

fn check_totals(state: &State, report: &mut Report) {
    let hashes = state.records().map(|(key, record)| hash::record(key, record));
    let sum = hashes.fold(0, u64::wrapping_add);
    report.require(sum == state.sum, &"state", format_args!("the records' sum is recomputed"));
    report.require(state.is_usage_counted(), &"state", format_args!("the usage is recomputed"));
    for key in state.deadlines.due(u64::MAX).cloned().map(Key::entry) {
        report.require(state.get(&key).is_some(), &key, format_args!("a deadline has its entry"));
    }
    let same = state.history.recomputed_totals() == state.history.totals();
    report.require(same, &"history", format_args!("bytes and hash are recomputed"));
}

fn check_records(state: &State, report: &mut Report) {
    let mut settings = Settings::defaults_at(state.level());
    for (key, versioned) in state.records() {
        let Versioned { created, modified, version, value } = versioned.as_ref();
        report.require(
            Revision(1) <= *created && created <= modified && *modified <= state.revision,
            key,
            format_args!("1 <= created {created} <= modified {modified} <= {}", state.revision),
        );
        let versions = 1..=modified.0.saturating_sub(created.0).saturating_add(1);
        report.require(
            versions.contains(version),
            key,
            format_args!("version {version} within {versions:?}"),
        );
        report.require(is_canonical(key), key, format_args!("the key is canonical"));
        report.require(
            value.kind() == key.kind,
            key,
            format_args!("holds its kind, not {}", value.kind()),
        );
        if let Record::Setting(text) = value {
            let valid = setting::definition_of(&key.bytes).map(|setting| setting.parse(text));
            report.require(matches!(valid, Some(Ok(_))), key, format_args!("{text:?} is valid"));
            settings.set(state.level(), &key.bytes, Some(value));
        }
    }
    let in_force = *state.settings == settings;
    report.require(in_force, &"state", format_args!("the settings are those of the records"));
}

/// Returns whether a key is valid in the record map. Internal kinds are stored separately, and no
/// connection is a self-loop.
fn is_canonical(key: &Key) -> bool {
    let loops = key.as_connection().is_some_and(|id| id.from == id.to);
    let has_id = key.kind == Kind::Entry || key.kind.has_id(&key.bytes);
    !key.kind.is_internal() && !key.kind.is_view() && !key.bytes.is_empty() && has_id && !loops
}

fn check_history(state: &State, report: &mut Report) {
    let history = state.history();
    let oldest = history.first();
    let mut require = |holds: bool, detail: fmt::Arguments<'_>| {
        report.require(holds, &"history", detail);
    };
    let last = oldest.0.saturating_add(history.len() as u64).saturating_sub(1);
    require(last == state.revision.0, format_args!("ends at the revision, not at {last}"));
    let limit = state.settings().history_bytes_max;
    let spared =
        history.large(0).map(|(bytes, _)| bytes).max().filter(|_| state.level >= WITH_GAPS);
    require(
        history.len() <= 1 || history.bytes() - spared.unwrap_or(0) <= limit,
        format_args!("{} bytes are within {limit}", history.bytes()),
    );
    let age_max = state.settings().history_age_ms_max;
    let first_ms = history.from(oldest).map(|event| event.time_ms).min();
    let age = first_ms.map_or(0, |first_ms| state.time_ms.saturating_sub(first_ms));
    require(
        history.len() <= 1 || age <= age_max,
        format_args!("an age of {age} ms is within {age_max}"),
    );
    let contiguous = history.from(oldest).map(|event| event.revision.0);
    require(contiguous.eq(oldest.0..=last), format_args!("its revisions are {oldest} to {last}"));
    let times = history.from(oldest).map(|event| event.time_ms).chain([state.time_ms]);
    // Above the first release's level the clock can be set back, so times need not be sorted.
    let ordered = times.is_sorted() || state.level > Level::OLDEST;
    require(ordered, format_args!("its times are in order, up to the clock"));
    history
        .from(Revision(0))
        .skip_while(|event| event.revision < oldest && event.changes.is_empty())
        .filter(|event| !is_gap(event))
        .for_each(|event| check_event(event, report));
    check_newest_changes(state, report);
}

fn check_event(event: &Event, report: &mut Report) {
    let revision = event.revision;
    let mut keys = BTreeSet::new();
    report.require(!event.changes.is_empty(), &"history", format_args!("{revision} has changes"));
    for change in &event.changes {
        let key = &change.key;
        let (current, previous) = (change.current.as_deref(), change.previous.as_deref());
        let once = keys.insert(key);
        report.require(once, key, format_args!("changes once at {revision}"));
        let some = current.is_some() || previous.is_some();
        report.require(some, key, format_args!("changes at {revision}"));
        let now = current.is_none_or(|record| record.modified == revision);
        let before = previous.is_none_or(|record| record.modified < revision);
        report.require(now && before, key, format_args!("is modified at {revision}"));
        if let (Some(previous), Some(current)) = (previous, current) {
            let continues = current.created == previous.created
                && previous.version.checked_add(1) == Some(current.version);
            report.require(continues, key, format_args!("continues at {revision}"));
        }
        let created = current.is_none_or(|record| (record.created == revision) == change.created());
        report.require(created, key, format_args!("is created at {revision} if it was absent"));
    }
}

/// Checks that each key's newest change in the history matches its current record.
#[expect(clippy::disallowed_types, reason = "nobody sees its order, and it is quicker")]
fn check_newest_changes(state: &State, report: &mut Report) {
    let mut seen = std::collections::HashSet::new();
    let events: Vec<_> = state.history().from(state.history().oldest()).collect();
    for change in events.into_iter().rev().flat_map(|event| &event.changes) {
        if seen.insert(&change.key) {
            let same = state.get(&change.key) == change.current.as_ref();
            report.require(same, &change.key, format_args!("is as its newest change says"));
        }
    }
}
