//! Problems of running processes: what is stuck, retried or dropped, and why.
//!
//! Code that meets a problem records it here, without IO. [`publish`] mirrors the current problems to the store, where
//! the leader's health checks turn them into alerts.

mod publish;

use std::{
    collections::BTreeMap,
    fmt::Display,
    sync::{Arc, Weak},
    time::Duration,
};

use parking_lot::Mutex;
use quorate_core::internal::network_key;
use tokio::time::Instant;

pub(crate) use self::publish::publish;
pub use self::publish::{ReportedProblem, reported_lag, reported_problems};
use crate::flow::ProcessName;

/// How long an operation may be retried before that is a problem.
const RETRY_GRACE: Duration = Duration::from_secs(10);
/// How often a recurring problem is logged.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
/// Leaves space for the names of network, process and worker in an alert.
const TEXT_BYTES_MAX: usize = 400;

/// Each kind has a health check of the same name in `store/control/src/health/builtin/pipeline.rs`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ProblemKind {
    Stuck,
    Source,
    Link,
    DeadLetters,
    Input,
    Output,
    Corrupt,
    Lag,
}

impl ProblemKind {
    fn name(self) -> &'static str {
        match self {
            Self::Stuck => "process_stuck",
            Self::Source => "source_failing",
            Self::Link => "link_failing",
            Self::DeadLetters => "dead_letters_growing",
            Self::Input => "input_skipped",
            Self::Output => "output_dropped",
            Self::Corrupt => "state_corrupt",
            Self::Lag => "source_lagging",
        }
    }

    /// Returns how long a problem stays reported after it was last noted.
    fn lifetime(self) -> Duration {
        Duration::from_secs(match self {
            // Noted every second while they last.
            Self::Stuck | Self::Link => 3,
            // Longer than the backoff of a source.
            Self::Source => 15,
            Self::Lag => 10,
            _ => 60,
        })
    }
}

/// The problems of all processes of a worker.
#[derive(Debug, Clone, Default)]
pub(crate) struct Problems(Arc<Mutex<Vec<Weak<Registry>>>>);

/// The problems of one process. They are cleared when the last clone is dropped.
#[derive(Debug, Clone)]
pub(crate) struct ProcessProblems(Arc<Registry>);

#[derive(Debug)]
struct Registry {
    name: ProcessName,
    notes: Mutex<BTreeMap<ProblemKind, Note>>,
    retries: Mutex<Vec<Weak<RetryState>>>,
    /// Observations that raise no alert, by name.
    status: Mutex<BTreeMap<&'static str, String>>,
}

#[derive(Debug)]
struct Note {
    text: String,
    noted_at: Instant,
    logged_at: Instant,
}

/// An operation that is being retried. After [`RETRY_GRACE`] its process counts as stuck, until
/// this is dropped.
#[derive(Debug, Default)]
pub(crate) struct Retrying(Option<Arc<RetryState>>);

#[derive(Debug)]
struct RetryState {
    since: Instant,
    note: Mutex<Note>,
}

impl Problems {
    pub(crate) fn of_process(&self, name: ProcessName) -> ProcessProblems {
        let registry = Arc::new(Registry {
            name,
            notes: Mutex::default(),
            retries: Mutex::default(),
            status: Mutex::default(),
        });
        self.0.lock().push(Arc::downgrade(&registry));
        ProcessProblems(registry)
    }

    pub(crate) fn current(&self) -> BTreeMap<(ProcessName, ProblemKind), String> {
        let mut current = BTreeMap::new();
        for process in alive(&self.0) {
            let mut notes = process.notes.lock();
            notes.retain(|kind, note| note.noted_at.elapsed() < kind.lifetime());
            for (kind, note) in notes.iter() {
                current.insert((process.name.clone(), *kind), note.text.clone());
            }
            let retries = alive(&process.retries);
            if let Some(oldest) = retries.first().filter(|it| it.since.elapsed() >= RETRY_GRACE) {
                let text = oldest.note.lock().text.clone();
                current.insert((process.name.clone(), ProblemKind::Stuck), text);
            }
        }
        current
    }

    /// Returns the entries that mirror all problems and observations, without the worker name that
    /// ends each key.
    fn entries(&self) -> Vec<(String, String)> {
        let key = |name: &ProcessName, area, kind| {
            network_key(&name.network, format_args!("{area}/{kind}/{}/", name.process))
        };
        let problems = self.current().into_iter();
        let mut entries: Vec<_> = problems
            .map(|((name, kind), text)| (key(&name, "problems", kind.name()), text))
            .collect();
        for process in alive(&self.0) {
            let status = process.status.lock();
            entries.extend(
                status
                    .iter()
                    .map(|(kind, text)| (key(&process.name, "status", kind), text.clone())),
            );
        }
        entries
    }
}

impl ProcessProblems {
    /// Logs a problem and reports it for the lifetime of its kind.
    pub(crate) fn note(&self, kind: ProblemKind, text: impl Display) {
        let mut notes = self.0.notes.lock();
        let note = self.next_note(notes.get(&kind), &text);
        notes.insert(kind, note);
    }

    /// Sets or clears an observation.
    pub(crate) fn set_status(&self, name: &'static str, text: Option<String>) {
        let mut status = self.0.status.lock();
        status.remove(name);
        status.extend(text.map(|text| (name, text)));
    }

    fn next_note(&self, previous: Option<&Note>, text: &impl Display) -> Note {
        let (text, now) = (text.to_string().replace(char::is_control, " "), Instant::now());
        let recently = previous.map(|it| it.logged_at).filter(|at| now - *at < LOG_INTERVAL);
        if recently.is_none() {
            let ProcessName { network, process } = &self.0.name;
            tracing::warn!(%network, %process, "{text}");
        }
        Note {
            text: shortened(&text, TEXT_BYTES_MAX),
            noted_at: now,
            logged_at: recently.unwrap_or(now),
        }
    }
}

impl Retrying {
    /// Records why the latest attempt failed.
    pub(crate) fn failed(&mut self, problems: &ProcessProblems, cause: impl Display) {
        if let Some(state) = &self.0 {
            let mut note = state.note.lock();
            *note = problems.next_note(Some(&note), &cause);
        } else {
            let note = Mutex::new(problems.next_note(None, &cause));
            let state = self.0.insert(Arc::new(RetryState { since: Instant::now(), note }));
            problems.0.retries.lock().push(Arc::downgrade(state));
        }
    }
}

/// Removes dead references, and returns the others.
fn alive<T>(all: &Mutex<Vec<Weak<T>>>) -> Vec<Arc<T>> {
    let mut all = all.lock();
    all.retain(|it| it.strong_count() > 0);
    all.iter().filter_map(Weak::upgrade).collect()
}

/// Cuts the middle out of a long text: a traceback ends with its cause.
pub(crate) fn shortened(text: &str, bytes_max: usize) -> String {
    if text.len() <= bytes_max {
        return text.to_owned();
    }
    let boundary = |at: usize| (0..=at).rfind(|at| text.is_char_boundary(*at)).unwrap_or(0);
    let half = bytes_max / 2 - 4;
    format!("{} ... {}", &text[..boundary(half)], &text[boundary(text.len() - half)..])
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn problems_last_as_long_as_their_cause() {
        let all = Problems::default();
        let name = ProcessName { network: "n".parse().unwrap(), process: "p".parse().unwrap() };
        let (process, mut retrying) = (all.of_process(name), Retrying::default());
        let texts = || all.current().into_values().collect::<Vec<_>>();
        process.note(ProblemKind::Input, "skipped\x1b[2J");
        retrying.failed(&process, "first");
        assert_eq!(texts(), ["skipped [2J"], "a short retry is no problem");
        advance(Duration::from_secs(60)).await;
        retrying.failed(&process, "latest");
        assert_eq!(texts(), ["latest"]);
        drop(retrying);
        assert!(texts().is_empty());
        process.note(ProblemKind::Input, "é".repeat(999));
        assert!(texts()[0].len() <= TEXT_BYTES_MAX);
        drop(process);
        assert!(texts().is_empty());
    }
}
