//! Turns events into lines of the log: one for each decision, at its severity. No IO.
//!
//! A decision about thousands of partitions takes many revisions, so events that say the same are collected into one line.
//! The history still has each of them.

use std::collections::BTreeMap;

use quorate_core::{
    Alert, Event, Name, Notice, NoticeKind, RecordValue as _, Severity, streams::notice,
};

/// How many of a line's subjects it names.
const SUBJECTS_MAX: usize = 3;

/// The severity of a line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum LineLevel {
    Debug,
    Info,
    Warn,
    Error,
}

/// One event, or several that say the same.
#[derive(Debug)]
pub(super) struct Line {
    pub(super) level: LineLevel,
    /// The first event.
    pub(super) notice: Notice,
    pub(super) count: usize,
    subjects: Vec<String>,
}

/// What the events of one line have in common.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Topic {
    kind: NoticeKind,
    level: LineLevel,
    network: Option<Name>,
    author: String,
    /// The text or, for an alert, its check.
    about: String,
}

/// The lines that have not been written yet, in the order of their first events.
#[derive(Debug, Default)]
pub(super) struct Lines {
    lines: Vec<Line>,
    topics: BTreeMap<Topic, usize>,
    is_due: bool,
}

impl Lines {
    /// Adds the events of a revision, and returns their kinds.
    pub(super) fn add(&mut self, event: &Event) -> Vec<NoticeKind> {
        let mut severities = BTreeMap::new();
        for change in &event.changes {
            if let Some(alert) = change.current.as_ref().and_then(|it| Alert::of(&it.value)) {
                severities.insert(change.key.text(), alert.severity);
            }
        }

        let notices = notice::of_event(event);
        let kinds = notices.iter().map(|notice| notice.kind).collect();
        for notice in notices {
            let level = level_of(notice.kind, severities.get(notice.subject.as_str()).copied());
            self.add_notice(notice, level);
        }
        kinds
    }

    pub(super) fn is_empty(&self) -> bool {
        self.lines.is_empty()
    }

    /// Whether a line should not wait for further events.
    pub(super) const fn is_due(&self) -> bool {
        self.is_due
    }

    pub(super) fn take(&mut self) -> Vec<Line> {
        std::mem::take(self).lines
    }

    fn add_notice(&mut self, notice: Notice, level: LineLevel) {
        match topic_of(&notice, level) {
            Some(topic) => {
                let index = *self.topics.entry(topic).or_insert(self.lines.len());
                if let Some(line) = self.lines.get_mut(index) {
                    line.count += 1;
                    if line.subjects.len() < SUBJECTS_MAX {
                        line.subjects.push(notice.subject);
                    }
                    return;
                }
            }
            None => self.is_due = true,
        }
        let subjects = vec![notice.subject.clone()];
        self.lines.push(Line { level, notice, count: 1, subjects });
    }
}

impl Line {
    /// Such as `carts/0, carts/3, carts/6 and 497 more`.
    pub(super) fn subjects(&self) -> String {
        match self.count - self.subjects.len() {
            0 => self.subjects.join(", "),
            more => format!("{} and {more} more", self.subjects.join(", ")),
        }
    }
}

fn level_of(kind: NoticeKind, severity: Option<Severity>) -> LineLevel {
    match kind {
        NoticeKind::AlertRaised if severity == Some(Severity::Critical) => LineLevel::Error,
        NoticeKind::AlertRaised
        | NoticeKind::LeaderElected
        | NoticeKind::PartitionError
        | NoticeKind::PartitionFailed
        | NoticeKind::SessionEvicted
        | NoticeKind::WorkerLost => LineLevel::Warn,
        // These are the steps between a move's plan and its grant.
        NoticeKind::PartitionReleaseRequested | NoticeKind::PartitionReleased => LineLevel::Debug,
        _ => LineLevel::Info,
    }
}

/// `None` for an event that always gets a line of its own, such as an operator's action.
fn topic_of(notice: &Notice, level: LineLevel) -> Option<Topic> {
    let about = match notice.kind {
        NoticeKind::AlertRaised | NoticeKind::AlertCleared => notice.subject.split('/').next()?,
        NoticeKind::PartitionAssigned
        | NoticeKind::PartitionError
        | NoticeKind::PartitionFailed
        | NoticeKind::PartitionKept
        | NoticeKind::PartitionMovePlanned
        | NoticeKind::PartitionRecovered
        | NoticeKind::PartitionReleaseRequested
        | NoticeKind::PartitionReleased
        | NoticeKind::SessionEnded => &notice.text,
        _ => return None,
    };
    Some(Topic {
        kind: notice.kind,
        level,
        network: notice.network.clone(),
        author: notice.origin.label.to_string(),
        about: about.to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use quorate_core::{
        Command, Grant, State,
        fixtures::{accept, chain, empty_state, partition, register_worker},
    };

    use super::*;

    fn lines_of(state: &State) -> Vec<(LineLevel, String)> {
        let mut lines = Lines::default();
        for event in state.history().from(state.history().oldest()) {
            lines.add(event);
        }
        let show = |line: Line| (line.level, format!("{}: {}", line.subjects(), line.notice.text));
        lines.take().into_iter().map(show).collect()
    }

    #[test]
    fn the_same_decision_about_many_partitions_is_one_line_at_its_severity() {
        let mut state = empty_state();
        let owner = register_worker(&mut state, "a");
        accept(&mut state, &Command::ApplyNetwork(chain("n", 9)));
        for index in 0..9 {
            let grant = Grant { partition: partition(&format!("n/{index}")), owner: owner.clone() };
            accept(&mut state, &Command::AssignPartitions { grants: vec![grant] });
        }
        accept(&mut state, &Command::CloseSession { id: owner.session });

        let lines = lines_of(&state);
        let of_partitions: Vec<_> = lines.iter().filter(|line| line.1.starts_with("n/")).collect();
        let subjects = "n/0, n/1, n/2 and 6 more";
        assert_eq!(
            of_partitions,
            [
                &(LineLevel::Info, format!("{subjects}: granted to worker a")),
                &(LineLevel::Warn, format!("{subjects}: worker a was lost; it has no owner")),
            ]
        );
    }
}
