//! Finds processes in `/proc`: the descendants of a process, the stopped ones, and those that carry a mark in their environment.

use std::collections::{BTreeMap, BTreeSet};

use quorate_platform::other_processes::{self, pids};
use rustix::process::{Pid, Signal};

use super::process::GUARD;

/// A process, as `/proc/PID/stat` describes it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Descendant {
    /// Its id.
    pub pid: Pid,
    /// The name of its program.
    pub name: String,
    /// The CPU time of it and of the children that it has reaped, in clock ticks.
    pub cpu_ticks: u64,
    parent: i32,
    pub(super) group: i32,
    /// Bit N - 1 is set if it ignores signal N.
    ignored: u64,
    /// The signal that has stopped it. Linux shows it since 5.17, until the parent waits for the stop.
    stopped_by: Option<Signal>,
}

impl Descendant {
    /// Returns whether its disposition of a standard signal is to ignore it.
    pub(super) fn ignores(&self, signal: Signal) -> bool {
        self.ignored & (1 << (signal.as_raw() - 1)) != 0
    }

    /// Returns whether it is a guard too, as under a nested `quorate lock`.
    pub(super) fn is_guard(&self) -> bool {
        let line = other_processes::arguments(self.pid);
        line.is_some_and(|it| it.split(|it| *it == 0).nth(1) == Some(GUARD.as_bytes()))
    }

    fn read(pid: Pid) -> Option<Self> {
        let stat = other_processes::stat(pid)?;
        Self::parse(pid, &String::from_utf8_lossy(&stat))
    }

    /// The numbers of the fields are those of `proc_pid_stat(5)`.
    fn parse(pid: Pid, stat: &str) -> Option<Self> {
        // The name may contain spaces and parentheses.
        let (name, rest) = stat.split_once('(')?.1.rsplit_once(')')?;
        let fields: Vec<&str> = rest.split_whitespace().collect();
        let field = |number: usize| fields.get(number - 3).copied();
        let times = (14..=17).map(|number| field(number)?.parse::<u64>().ok());
        let stop_code = field(52).filter(|_| field(3) == Some("T"));
        Some(Self {
            pid,
            name: name.to_owned(),
            cpu_ticks: times.sum::<Option<u64>>()?,
            parent: field(4)?.parse().ok()?,
            group: field(5)?.parse().ok()?,
            ignored: field(33)?.parse().ok()?,
            stopped_by: stop_code.and_then(|code| Signal::from_named_raw(code.parse().ok()?)),
        })
    }
}

/// Returns the descendants of a process, parents first. `None` if there is no `/proc` of this PID namespace.
#[must_use]
pub fn descendants(root: Pid) -> Option<Vec<Descendant>> {
    let mut children = BTreeMap::<i32, Vec<Descendant>>::new();
    for process in pids()?.filter_map(Descendant::read) {
        children.entry(process.parent).or_default().push(process);
    }

    let mut found = children.remove(&root.as_raw_nonzero().get()).unwrap_or_default();
    let mut next = 0;
    while let Some(parent) = found.get(next).map(|it| it.pid.as_raw_nonzero().get()) {
        found.extend(children.remove(&parent).unwrap_or_default());
        next += 1;
    }
    Some(found)
}

/// Removes the processes that pass `is_root`, with their descendants, and returns them. Parents must come first.
pub(super) fn extract_subtrees(
    all: &mut Vec<Descendant>,
    is_root: impl Fn(&Descendant) -> bool,
) -> Vec<Descendant> {
    let mut parents = BTreeSet::new();
    let is_inside = |it: &mut Descendant| {
        (parents.contains(&it.parent) || is_root(it))
            && parents.insert(it.pid.as_raw_nonzero().get())
    };
    all.extract_if(.., is_inside).collect()
}

/// Returns the signals that have stopped the selected processes, unless their parents have waited for those stops.
pub fn stop_signals(is_selected: impl Fn(Pid) -> bool) -> Vec<Signal> {
    let selected = pids().into_iter().flatten().filter(|pid| is_selected(*pid));
    selected.filter_map(|pid| Descendant::read(pid)?.stopped_by).collect()
}

/// Returns the live processes that were started with this `NAME=VALUE` in their environment.
pub(super) fn marked(variable: &str) -> Vec<Pid> {
    let has_mark = |pid: &Pid| {
        let environment = other_processes::environment(*pid);
        environment.is_some_and(|all| all.split(|it| *it == 0).any(|it| it == variable.as_bytes()))
    };
    pids().into_iter().flatten().filter(has_mark).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_with_spaces_and_parentheses_shifts_no_field() {
        let stat =
            "7 (a) R 9 (b) S 5 6 6 0 -1 0 0 0 0 0 1 2 3 4 20 0 1 0 0 0 0 0 0 0 0 0 0 0 0 2 0 0";
        let found = Descendant::parse(Pid::INIT, stat).unwrap();
        assert_eq!(
            (&*found.name, found.parent, found.group, found.cpu_ticks),
            ("a) R 9 (b", 5, 6, 10)
        );
        assert!(found.ignores(Signal::INT) && !found.ignores(Signal::TERM));
    }
}
