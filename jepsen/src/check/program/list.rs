//! Checks that a list is linearizable, where each append has a value of its own and a read returns the whole list.
//!
//! Unique values leave an unknown outcome no room: its value may be in the list once, or not at all. The longest read
//! shows the only possible order, so no search is needed.

use std::collections::{HashMap, HashSet};

use super::objects::{Logged, undecided};
use crate::{
    check::{Check, Finding},
    history::{
        Nanos,
        pair::End,
        program::{Function, abridged},
    },
};

/// A successful read.
struct Read<'a> {
    operation: &'a Logged,
    answered: Nanos,
    values: Vec<String>,
}

/// What the reads so far have shown.
struct List<'a> {
    appends: HashMap<&'a str, &'a Logged>,
    /// The acknowledged appends, in the order of their responses.
    acknowledged: Vec<(Nanos, &'a str)>,
    /// For each of the first of these, the length that the list needs to have it and all before it.
    lengths: Vec<usize>,
    /// The index of each value that was read.
    positions: HashMap<&'a str, usize>,
    /// The reads that were longer than all before them.
    longest: Vec<&'a Read<'a>>,
}

/// The violation that the earliest response proves. The operations are ordered by invocation.
pub(super) fn check(key: &str, operations: &[&Logged]) -> Option<Finding> {
    let mut appends = HashMap::new();
    let mut acknowledged = Vec::new();
    let mut reads = Vec::new();
    for &operation in operations {
        if let Function::Append { value } = &operation.call.function {
            if appends.insert(value.as_str(), operation).is_some() {
                let value = abridged(value);
                return undecided(
                    key,
                    &format!("{value} is in two appends; values must be unique"),
                );
            }
            acknowledged.extend(operation.answered().map(|at| (at, value.as_str())));
        } else if let End::Ok { at, answer, .. } = &operation.end {
            let Some(values) = answer.elements() else {
                return undecided(key, "a list's value must be an array");
            };
            reads.push(Read { operation, answered: *at, values });
        }
    }
    if reads.is_empty() && !acknowledged.is_empty() {
        return undecided(key, "the list was never read");
    }
    acknowledged.sort_unstable();
    reads.sort_by_key(|read| read.answered);

    let mut list = List {
        appends,
        acknowledged,
        lengths: Vec::new(),
        positions: HashMap::new(),
        longest: Vec::new(),
    };
    reads.iter().find_map(|read| list.apply(read).err())
}

fn violation(message: String, shown: &[&Logged]) -> Result<(), Finding> {
    Err(Finding::about(Check::Append, message, shown))
}

impl<'a> List<'a> {
    fn apply(&mut self, read: &'a Read<'a>) -> Result<(), Finding> {
        self.check_values(read)?;
        self.check_earlier_reads(read)?;

        let known = self.positions.len();
        for (position, value) in read.values.iter().enumerate().skip(known) {
            self.positions.insert(value, position);
        }
        if read.values.len() > known {
            self.longest.push(read);
        }

        if let Some(missing) = self.missing_from(read.values.len(), read.operation.invoked) {
            let message = format!("{} was appended, and a later read lacks it", abridged(missing));
            return violation(message, &[self.appends[missing], read.operation]);
        }
        for (position, value) in read.values.iter().enumerate().skip(known) {
            let append = self.appends[value.as_str()];
            if let Some(earlier) = self.missing_from(position, append.invoked) {
                let message = format!(
                    "{} was appended first, but does not precede {}",
                    abridged(earlier),
                    abridged(value)
                );
                return violation(message, &[self.appends[earlier], append, read.operation]);
            }
        }
        Ok(())
    }

    /// Each value is there once, and has an append that can have happened.
    fn check_values(&self, read: &Read<'_>) -> Result<(), Finding> {
        let mut seen = HashSet::new();
        for value in &read.values {
            let append = self.appends.get(value.as_str());
            let Some(&append) = append.filter(|append| append.invoked <= read.answered) else {
                let message = format!("{} was read, but not appended", abridged(value));
                return violation(message, &[read.operation]);
            };
            if append.end == End::Fail {
                let message = format!("{} was read, although its append failed", abridged(value));
                return violation(message, &[append, read.operation]);
            }
            if !seen.insert(value) {
                let message =
                    format!("{} was appended once, and is in the list twice", abridged(value));
                return violation(message, &[append, read.operation]);
            }
        }
        Ok(())
    }

    /// Of two reads, one is the beginning of the other, and the later one is no shorter.
    fn check_earlier_reads(&self, read: &Read<'_>) -> Result<(), Finding> {
        let before = self.longest.partition_point(|it| it.answered < read.operation.invoked);
        if let Some(earlier) = self.longest[..before].last() {
            let shared = shared_length(earlier, read);
            if let Some(value) = earlier.values.get(shared).filter(|it| !read.values.contains(it)) {
                let message =
                    format!("{} was in the list, and a later read lacks it", abridged(value));
                return violation(message, &[earlier.operation, read.operation]);
            }
        }
        if let Some(other) = self.longest.last() {
            let shared = shared_length(other, read);
            if let (Some(one), Some(another)) = (other.values.get(shared), read.values.get(shared))
            {
                let message = format!(
                    "two reads disagree on element {}: {} or {}",
                    shared + 1,
                    abridged(one),
                    abridged(another)
                );
                return violation(message, &[other.operation, read.operation]);
            }
        }
        Ok(())
    }

    /// A value that was acknowledged before a time, and is not among the first `length` of the list.
    fn missing_from(&mut self, length: usize, time: Nanos) -> Option<&'a str> {
        let due = self.acknowledged.partition_point(|(at, _)| *at < time);
        while self.lengths.len() < due {
            let (_, value) = self.acknowledged[self.lengths.len()];
            let Some(position) = self.positions.get(value) else { return Some(value) };
            self.lengths.push(self.lengths.last().copied().unwrap_or(0).max(position + 1));
        }
        let first = self.lengths[..due].partition_point(|needed| *needed <= length);
        self.acknowledged[..due].get(first).map(|(_, value)| *value)
    }
}

fn shared_length(one: &Read<'_>, other: &Read<'_>) -> usize {
    one.values.iter().zip(&other.values).take_while(|(one, other)| one == other).count()
}
