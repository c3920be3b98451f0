//! Checks that a counter is linearizable, where each increment returns the new count.
//!
//! The counts fix the only possible order, so no search is needed. It must agree with real time, and
//! each count that nobody received needs an increment of unknown outcome that began early enough.

use std::fmt;

use super::{Check, Finding};
use crate::history::{
    Nanos,
    pair::{End, Paired},
};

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

/// The first violation in one counter's requests, which are ordered by invocation.
pub(super) fn check<C, A>(check: Check, requests: &[&Paired<C, A>]) -> Option<Finding>
where
    Paired<C, A>: Counted + fmt::Display,
{
    let invalid = |message: &str, shown: &[&Paired<C, A>]| {
        Some(Finding::about(check, message.to_owned(), shown))
    };
    let sorted = by_count(requests);
    let written: Vec<_> = sorted.iter().filter(|it| !it.2.is_read()).collect();
    if let Some((0, _, request)) = written.first() {
        return invalid("an increment returned no positive count", &[request]);
    }
    if let Some(pair) = written.windows(2).find(|pair| pair[0].0 == pair[1].0) {
        return invalid("a count was returned twice", &[pair[0].2, pair[1].2]);
    }
    let unknown = requests.iter().filter(|it| matches!(it.end, End::Unknown) && !it.is_read());
    let unknown: Vec<Nanos> = unknown.map(|it| it.invoked).collect();
    // The first to be acknowledged among those with at least the current count.
    let (_, mut first_at, mut first) = *sorted.last()?;
    for &(count, at, request) in sorted.iter().rev() {
        if at < first_at {
            (first_at, first) = (at, request);
        }
        if first_at < request.invoked {
            return invalid("a counter went back", &[first, request]);
        }
        let known = written.partition_point(|it| it.0 <= count);
        let possible = known + unknown.partition_point(|invoked| *invoked <= first_at);
        if count > possible as u64 {
            let message = format!("a count exceeds the {possible} increments that can precede it");
            return invalid(&message, &[request]);
        }
    }
    None
}
