//! Checks the logged operations of each key as a register, a counter, a set or a list.

use std::collections::{BTreeMap, HashMap, HashSet};

use quorate_core::{MemberId, Revision};

use super::list;
use crate::{
    check::{
        Check, Finding,
        counter::{self, Counted},
        order::FINDINGS_MAX,
        register, shrink,
        wgl::{self, Linearity, Steps},
    },
    history::{
        Answer, Call, KeyId, Nanos, Seen, Value,
        pair::{End, Operation, Paired},
        program::{Function, LoggedAnswer, LoggedCall, abridged},
    },
};

pub(super) type Logged = Paired<LoggedCall, LoggedAnswer>;

/// Bounds the memory of one search, which keeps one bit per operation for each step.
const SEARCH_BITS_MAX: usize = 8 * (256 << 20);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Model {
    Register,
    Counter,
    Set,
    List,
}

impl Counted for Logged {
    fn is_read(&self) -> bool {
        self.call.function == Function::Read
    }

    fn count(&self) -> Option<u64> {
        let count: Option<u64> = serde_json::from_str(&self.answer()?.0.value).ok()?;
        Some(count.unwrap_or(0))
    }
}

/// At most one finding per key, the earliest violations first.
pub(super) fn check(operations: &[Logged]) -> Vec<Finding> {
    let keys = by_key(operations);
    let mut findings: Vec<_> =
        keys.iter().filter_map(|(key, operations)| check_key(key, operations)).collect();
    findings.sort_by_key(Finding::rank);
    findings.truncate(FINDINGS_MAX);
    findings
}

/// How many duplicates the counters could hide. `None`: there is no counter.
pub(super) fn unconfirmed_counts(operations: &[Logged]) -> Option<u64> {
    let keys = by_key(operations).into_values();
    let counters = keys.filter(|key| key.iter().any(|it| it.call.function == Function::Increment));
    counters.map(|counter| counter::unconfirmed(&counter)).reduce(u64::saturating_add)
}

fn by_key(operations: &[Logged]) -> BTreeMap<&str, Vec<&Logged>> {
    let mut keys: BTreeMap<&str, Vec<&Logged>> = BTreeMap::new();
    for operation in operations {
        keys.entry(&operation.call.key).or_default().push(operation);
    }
    keys
}

pub(super) fn undecided(key: &str, reason: &str) -> Option<Finding> {
    Some(Finding::unknown(Check::Program, format!("key {}: {reason}", abridged(key))))
}

fn check_key(key: &str, operations: &[&Logged]) -> Option<Finding> {
    let mut models = operations.iter().filter_map(|it| match it.call.function {
        Function::Read => None,
        Function::Write { .. } | Function::Cas { .. } => Some(Model::Register),
        Function::Increment => Some(Model::Counter),
        Function::Add { .. } => Some(Model::Set),
        Function::Append { .. } => Some(Model::List),
    });
    let Some(model) = models.next() else {
        let has_value = |it: &&&Logged| {
            it.answer().is_some_and(|it| !["null", "0", "[]"].contains(&&*it.0.value))
        };
        let read = *operations.iter().find(has_value)?;
        return Some(Finding::about(
            Check::Linearizability,
            "a key that nobody wrote has a value".to_owned(),
            &[read],
        ));
    };
    if models.any(|other| other != model) {
        return undecided(key, "its operations mix register, counter, set and list");
    }
    match model {
        Model::Register => check_register(key, operations),
        Model::Set => check_set(key, operations),
        Model::List => list::check(key, operations),
        Model::Counter
            if operations.iter().any(|it| it.answered().is_some() && it.count().is_none()) =>
        {
            undecided(key, "a counter's value must be a whole number")
        }
        Model::Counter => counter::check(Check::Linearizability, operations),
    }
}

fn check_register(key: &str, logged: &[&Logged]) -> Option<Finding> {
    let mut values = HashMap::new();
    let operations: Vec<Operation> =
        logged.iter().filter_map(|it| on_register(it, &mut values)).collect();
    let operations: Vec<&Operation> = operations.iter().collect();
    let steps = Steps(wgl::STEPS_MAX.0.min(SEARCH_BITS_MAX / logged.len()));
    match wgl::search(&register::items(&operations), steps) {
        Linearity::Linearizable => None,
        Linearity::GaveUp => {
            undecided(key, "too many orders to search; use more keys, and write each value once")
        }
        Linearity::Broken => {
            let needed: HashSet<_> = shrink::shortest(&operations).iter().map(|it| it.id).collect();
            let shown: Vec<&Logged> =
                logged.iter().copied().filter(|it| needed.contains(&it.id)).collect();
            Some(Finding::about(
                Check::Linearizability,
                "no order of these operations explains them".to_owned(),
                &shown,
            ))
        }
    }
}

/// Numbers the values, as the register checker expects.
fn on_register<'a>(logged: &'a Logged, values: &mut HashMap<&'a str, Value>) -> Option<Operation> {
    let mut number = |text: &'a str| {
        let next = Value(values.len() as u64);
        (text != "null").then(|| *values.entry(text).or_insert(next))
    };
    let (call, answer) = match &logged.call.function {
        Function::Write { value } => (Call::Write { value: number(value)? }, Answer::Written),
        Function::Cas { expected, value } => {
            (Call::Cas { expected: number(expected), value: number(value)? }, Answer::Swapped)
        }
        _ => {
            let seen = number(&logged.answer()?.0.value).map(|value| Seen {
                value,
                modified: Revision(0),
                version: 0,
            });
            (Call::Read, Answer::Read { seen })
        }
    };
    let end = match logged.end {
        End::Ok { at, stamp, .. } => End::Ok { at, answer, stamp },
        End::Fail => End::Fail,
        End::Unknown => End::Unknown,
    };
    let Paired { id, process, invoked, .. } = *logged;
    Some(Operation { id, process, node: MemberId(0), key: KeyId(0), call, invoked, end })
}

/// A read has every element that was acknowledged or read before it began, and only elements whose
/// add began before it ended. The workload `set` judges by revisions instead, which a log does not have.
fn check_set(key: &str, operations: &[&Logged]) -> Option<Finding> {
    let (mut added, mut reads) = (HashMap::<&str, Nanos>::new(), Vec::new());
    // The earliest proof of each element.
    let mut proofs: BTreeMap<String, (Nanos, &Logged)> = BTreeMap::new();
    for &operation in operations {
        let elements = match (&operation.call.function, &operation.end) {
            (Function::Add { value }, End::Ok { .. } | End::Unknown) => {
                added.entry(value).or_insert(operation.invoked);
                HashSet::from([value.clone()])
            }
            (Function::Read, End::Ok { answer, .. }) => {
                let Some(elements) = elements(answer) else {
                    return undecided(key, "a set's value must be an array");
                };
                reads.push((operation, answer));
                elements
            }
            _ => continue,
        };
        let Some(at) = operation.answered() else { continue };
        for element in elements {
            let proof = proofs.entry(element).or_insert((at, operation));
            if at < proof.0 {
                *proof = (at, operation);
            }
        }
    }
    if reads.is_empty() && !proofs.is_empty() {
        return undecided(key, "the set was never read");
    }
    let mut proofs: Vec<_> = proofs.iter().collect();
    proofs.sort_by_key(|(_, (at, _))| *at);
    reads.into_iter().find_map(|(read, answer)| {
        let elements = elements(answer)?;
        let mut due = proofs.iter().take_while(|(_, (at, _))| *at < read.invoked);
        if let Some((element, (_, proof))) = due.find(|(element, _)| !elements.contains(*element)) {
            let message =
                format!("{} was in the set, and a later read lacks it", abridged(element));
            return Some(Finding::about(Check::Set, message, &[*proof, read]));
        }
        let is_invented =
            |it: &&String| added.get(it.as_str()).is_none_or(|at| Some(*at) > read.answered());
        let message = format!(
            "{} was read, but not added",
            abridged(elements.iter().filter(is_invented).min()?)
        );
        Some(Finding::about(Check::Set, message, &[read]))
    })
}

fn elements(answer: &LoggedAnswer) -> Option<HashSet<String>> {
    Some(answer.elements()?.into_iter().collect())
}
