//! Affinity constraints: which processes of a network must share a partition, and which must not.
//!
//! Processes of one affinity group share a partition. Processes of one anti-affinity group are in
//! different partitions, as are processes that require different values of one label. Must not know
//! how an assignment is found.

#![expect(clippy::result_large_err, reason = "the signature of `check` is released")]

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    ops::RangeInclusive,
};

use crate::{
    base::{label, name::Name},
    store::{
        record::{NetworkSpec, Process},
        rejection::Rejection,
    },
};

/// A violated constraint between two processes.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{:?} and {:?} {rule}", first.as_str(), second.as_str())]
pub struct Conflict {
    /// The process that comes first in the input.
    pub first: Name,
    /// The other process.
    pub second: Name,
    /// The zero-based index of the second process.
    pub at: usize,
    /// The violated constraint.
    pub rule: Constraint,
}

/// A constraint between two processes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Constraint {
    /// Both are in this affinity group.
    Together(Name),
    /// Both are in this anti-affinity group.
    Apart(Name),
    /// They require different values of one label.
    Label {
        /// The label's name.
        name: String,
        /// The values that the first and the second process require.
        values: [String; 2],
    },
}

impl fmt::Display for Constraint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Together(group) => {
                write!(f, "are of affinity group {:?}: they are in one partition", group.as_str())
            }
            Self::Apart(group) => {
                let group = group.as_str();
                write!(f, "are of anti-affinity group {group:?}: they are in different partitions")
            }
            Self::Label { name, values: [first, second] } => {
                write!(
                    f,
                    "require {name:?} to be {first:?} and {second:?}: they are in different "
                )?;
                f.write_str("partitions")
            }
        }
    }
}

/// Checks that each process may be in the partition that is given for it.
///
/// # Errors
/// Fails with the first conflict.
pub fn check(processes: &[Process], partitions: &[u32]) -> Result<(), Conflict> {
    let mut groups: BTreeMap<&Name, (usize, u32)> = BTreeMap::new();
    let mut occupancy = GroupOccupancy::default();
    for (at, (process, &partition)) in processes.iter().zip(partitions).enumerate() {
        if let Some(group) = &process.affinity {
            let (first, place) = *groups.entry(group).or_insert((at, partition));
            if place != partition {
                return Err(conflict(processes, first, at, Constraint::Together(group.clone())));
            }
        }
        occupancy.join(processes, at, partition)?;
    }
    Ok(())
}

fn conflict(processes: &[Process], first: usize, at: usize, rule: Constraint) -> Conflict {
    let id = |at: usize| processes[at].id.clone();
    Conflict { first: id(first), second: id(at), at, rule }
}

/// The anti-affinity groups and label requirements seen so far in each numbered partition or
/// affinity group.
#[derive(Default)]
struct GroupOccupancy<'a> {
    apart: BTreeMap<(u32, &'a Name), usize>,
    labels: BTreeMap<(u32, &'a str), usize>,
}

impl<'a> GroupOccupancy<'a> {
    /// Adds the process at index `at` to `place`. Fails if it conflicts with a process already
    /// there.
    fn join(&mut self, processes: &'a [Process], at: usize, place: u32) -> Result<(), Conflict> {
        let process = &processes[at];
        if let Some(group) = &process.anti_affinity {
            let first = *self.apart.entry((place, group)).or_insert(at);
            if first != at {
                return Err(conflict(processes, first, at, Constraint::Apart(group.clone())));
            }
        }
        for (name, value) in &process.requires {
            let first = *self.labels.entry((place, name)).or_insert(at);
            let required = &processes[first].requires[name];
            if required != value {
                let values = [required.clone(), value.clone()];
                let rule = Constraint::Label { name: name.clone(), values };
                return Err(conflict(processes, first, at, rule));
            }
        }
        Ok(())
    }
}

impl NetworkSpec {
    /// Returns the range of partition counts that the constraints allow. The minimum is the size of
    /// the largest anti-affinity group or the most values required of one label, whichever is
    /// greater. The maximum is the number of processes, counting each affinity group as one. Not
    /// every count in the range is necessarily feasible.
    #[must_use]
    pub fn partitions_possible(&self) -> RangeInclusive<u32> {
        let Counts { apart, values, units } = Counts::of(&self.processes);
        let apart = apart.values().map(Vec::len).max();
        let values = values.values().map(BTreeSet::len).max();
        let count = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
        let least = apart.unwrap_or(0).max(values.unwrap_or(0)).max(1);
        count(least)..=count(units)
    }

    /// Checks that the constraints are satisfiable, as far as that can be decided without searching
    /// for an assignment.
    pub(crate) fn validate_constraints(&self) -> Result<(), Rejection> {
        let processes = &self.processes;
        for (at, process) in processes.iter().enumerate() {
            label::validate(&format!("processes[{at}].requires"), &process.requires)?;
        }
        let mut numbers: BTreeMap<&Name, u32> = BTreeMap::new();
        let mut groups = GroupOccupancy::default();
        for (at, process) in processes.iter().enumerate() {
            let Some(group) = &process.affinity else { continue };
            let next = u32::try_from(numbers.len()).unwrap_or(u32::MAX);
            let number = *numbers.entry(group).or_insert(next);
            groups
                .join(processes, at, number)
                .map_err(|conflict| contradiction(conflict, group))?;
        }
        match self.policy.count() {
            0 => Ok(()),
            partitions => self.validate_count(partitions as usize),
        }
    }

    fn validate_count(&self, partitions: usize) -> Result<(), Rejection> {
        let Counts { apart, values, units } = Counts::of(&self.processes);
        if partitions > units {
            let rule = format!("at most {units}: those of one affinity group count as one process");
            return Err(Rejection::invalid("policy.partitions", rule));
        }
        for (group, members) in apart {
            if let Some(at) = members.get(partitions) {
                let field = format!("processes[{at}].anti_affinity");
                let rule = "at most policy.partitions";
                let rule = format!("{rule}, {partitions}, processes of group {:?}", group.as_str());
                return Err(Rejection::invalid(field, rule));
            }
        }
        for (label, values) in values {
            if values.len() > partitions {
                let values = values.len();
                let rule = format!("at least {values}: so many values of {label:?} are required");
                return Err(Rejection::invalid("policy.partitions", rule));
            }
        }
        Ok(())
    }
}

/// Builds the rejection for two processes of one affinity group that may not share a partition.
fn contradiction(conflict: Conflict, group: &Name) -> Rejection {
    let (Conflict { first, at, rule, .. }, group) = (conflict, group.as_str());
    let (field, rule) = match rule {
        Constraint::Label { name, values: [wanted, found] } => {
            let rule = format!("{name:?} must be {wanted:?}, as {:?} requires,", first.as_str());
            ("requires", format!("{rule} of the same affinity group {group:?}, not {found:?}"))
        }
        Constraint::Apart(apart) | Constraint::Together(apart) => {
            let rule = format!("must not be {:?}, as that of {:?}", apart.as_str(), first.as_str());
            ("anti_affinity", format!("{rule}, of the same affinity group {group:?}"))
        }
    };
    Rejection::invalid(format!("processes[{at}].{field}"), rule)
}

/// The counts that bound the number of partitions.
struct Counts<'a> {
    /// The indices of the processes in each anti-affinity group.
    apart: BTreeMap<&'a Name, Vec<usize>>,
    /// The values that are required of each label.
    values: BTreeMap<&'a str, BTreeSet<&'a str>>,
    /// The number of processes, counting each affinity group as one.
    units: usize,
}

impl<'a> Counts<'a> {
    fn of(processes: &'a [Process]) -> Self {
        let mut counts = Self { apart: BTreeMap::new(), values: BTreeMap::new(), units: 0 };
        let mut groups = BTreeSet::new();
        for (at, process) in processes.iter().enumerate() {
            if let Some(group) = &process.anti_affinity {
                counts.apart.entry(group).or_default().push(at);
            }
            for (name, value) in &process.requires {
                counts.values.entry(name).or_default().insert(value);
            }
            let first = process.affinity.as_ref().is_none_or(|group| groups.insert(group));
            counts.units += usize::from(first);
        }
        counts
    }
}
