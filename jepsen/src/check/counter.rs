//! Checks that a counter is linearizable, where each increment returns the new count.
//!
//! The counts fix the only possible order, so no search is needed. It must agree with real time, and
//! each count that nobody received needs an increment of unknown outcome that began early enough.
//! That increment may really have been lost, and another applied twice: a counter cannot tell.

use std::fmt;

use super::{Check, Finding, Work};
use crate::history::{
    Nanos,
    pair::{End, Paired},
};

/// The summary's name for the counts that no increment returned.
pub(super) const HIDDEN_DUPLICATES: &str = "duplicates that counters could hide";

/// An increment or a read.
pub(super) trait Counted {
    fn is_read(&self) -> bool;
    /// The count that it returned, if it was acknowledged.
    fn count(&self) -> Option<u64>;
}

/// The acknowledged requests as (count, time of the response, request). The reads of a count follow
/// the increment that returned it, in the order of their invocation.
pub(super) fn by_count<'a, C, A>(
    requests: &[&'a Paired<C, A>],
) -> Vec<(u64, Nanos, &'a Paired<C, A>)>
where
    Paired<C, A>: Counted,
{
    let mut sorted: Vec<_> =
        requests.iter().filter_map(|it| Some((it.count()?, it.answered()?, *it))).collect();
    sorted.sort_by_key(|(count, _, request)| (*count, request.is_read()));
    sorted
}

/// The counts that no increment returned. Each is an increment of unknown outcome, or a duplicate.
pub(super) fn unconfirmed<C, A>(requests: &[&Paired<C, A>]) -> u64
where
    Paired<C, A>: Counted,
{
    let sorted = by_count(requests);
    let returned = sorted.iter().filter(|(_, _, request)| !request.is_read()).count();
    sorted.last().map_or(0, |(highest, ..)| highest.saturating_sub(returned as u64))
}

pub(super) const fn hidden_duplicates(unconfirmed: u64) -> Work {
    Work { name: HIDDEN_DUPLICATES, done: unconfirmed, needed: 0 }
}

/// The earliest violation in one counter's requests, which are ordered by invocation.
pub(super) fn check<C, A>(check: Check, requests: &[&Paired<C, A>]) -> Option<Finding>
where
    Paired<C, A>: Counted + fmt::Display,
{
    // Each has the time of the response that proves it, a message, and the requests that show it.
    let mut violations = Vec::new();
    let sorted = by_count(requests);
    let written: Vec<_> = sorted.iter().filter(|it| !it.2.is_read()).collect();
    if let Some((0, at, request)) = written.first() {
        violations.push((
            *at,
            "an increment returned no positive count".to_owned(),
            vec![*request],
        ));
    }
    for pair in written.windows(2).filter(|pair| pair[0].0 == pair[1].0) {
        let at = pair[0].1.max(pair[1].1);
        violations.push((at, "a count was returned twice".to_owned(), vec![pair[0].2, pair[1].2]));
    }

    let unknown = requests.iter().filter(|it| matches!(it.end, End::Unknown) && !it.is_read());
    let unknown: Vec<Nanos> = unknown.map(|it| it.invoked).collect();
    // The first to be acknowledged among those with at least the current count.
    let (_, mut first_at, mut first) = *sorted.last()?;
    let mut surplus = None;
    for (index, &(count, at, request)) in sorted.iter().enumerate().rev() {
        if at < first_at {
            (first_at, first) = (at, request);
        }
        if first_at < request.invoked {
            violations.push((at, "a counter went back".to_owned(), vec![first, request]));
        }
        let known = written.partition_point(|it| it.0 <= count);
        let possible = known + unknown.partition_point(|invoked| *invoked <= first_at);
        if count > possible as u64 {
            // The surplus arose after the count before this one.
            let previous = sorted[..index].last().map(|(.., previous)| *previous);
            let message = format!("a count exceeds the {possible} increments that can precede it");
            surplus = Some((at, message, previous.into_iter().chain([request]).collect()));
        }
    }
    // A surplus stays in all higher counts. The lowest one is where it began.
    violations.extend(surplus);

    let (_, message, shown) = violations.into_iter().min_by_key(|(at, ..)| *at)?;
    Some(Finding::about(check, message, &shown))
}
