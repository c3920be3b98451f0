//! The rules of messages.
//!
//! Owns them:
//! - everything that was handed in is finished in the end: at the last process, or refused and kept;
//! - no process handles a message twice at the same time, on whatever workers;
//! - messages of a key are handled in order, the first time;
//! - saved counts are exact, however often messages came again;
//! - a post that the HTTP source acknowledged is counted once, and reached its sink or was listed as failed;
//! - no post is counted twice.
//!
//! Must not know how messages travel.

use std::collections::{BTreeMap, BTreeSet};

use super::{Check, Finding, Found, Work, order, order::Place, seconds, starvation::Deadline};
use crate::history::{
    Line, LineIndex, What,
    message::{Handling, KEYS, MessageEvent, Rest, is_refused, key_of},
    pair::Malformed,
};

/// The process that refuses some, and the last one.
const PROCESSES: [&str; 3] = ["work", "count", "sink"];

/// A process that takes longer has stood still, with its worker.
const STILL_US: u64 = 1_000_000;

type Handled<'a> = (LineIndex, &'a Handling);

/// The status with which the HTTP source says that a message is in the dead-letter queue.
const FAILED: u16 = 422;

/// What the history says about the posts to the HTTP source.
#[derive(Default)]
struct Posts {
    /// Each with the status of its response.
    acknowledged: Vec<(LineIndex, u64, u16)>,
    listed: BTreeSet<u64>,
}

impl Posts {
    fn check(&self, rest_index: LineIndex, rest: &Rest, handled: &[Handled<'_>]) -> Vec<Finding> {
        let stored = handled.iter().filter(|(_, handling)| handling.process == "store");
        let stored: BTreeSet<u64> = stored.map(|(_, handling)| handling.number).collect();
        let mut findings = Vec::new();
        for (index, post, status) in &self.acknowledged {
            let is_delivered = *status != FAILED && stored.contains(post);
            let fault = if !rest.posts.contains_key(&post.to_string()) {
                "is not counted"
            } else if !is_delivered && !self.listed.contains(post) {
                "neither reached the sink nor was listed as failed"
            } else {
                continue;
            };
            let message = format!("post {post} got status {status}, and {fault}");
            findings.push(Finding::invalid(Check::Message, message).shown_by([*index, rest_index]));
        }
        for (post, count) in rest.posts.iter().filter(|(_, count)| **count > 1) {
            let message = format!("post {post} is counted {count} times");
            findings.push(Finding::invalid(Check::Message, message).shown_by([rest_index]));
        }
        findings
    }
}

/// All rules, and the order of these operations with others.
pub(crate) fn check<'a>(lines: &'a [Line], others: Vec<Place<'a>>) -> Result<Found, Malformed> {
    let events = lines.iter().filter_map(|line| match &line.what {
        What::Message(event) => Some((line.index, event)),
        _ => None,
    });
    let (mut handled, mut rest, mut struck) = (Vec::new(), None, 0);
    // The workers that have handled a message since they were last struck.
    let mut working = BTreeSet::new();
    let mut struck_working = 0;
    let mut posts = Posts::default();
    for (index, event) in events {
        match event {
            MessageEvent::Handled(handling) => {
                working.insert(&handling.worker);
                handled.push((index, handling));
            }
            MessageEvent::Struck { worker, .. } => {
                struck += 1;
                struck_working += u64::from(working.remove(worker));
            }
            MessageEvent::Posted { post, status: Some(status @ (200..300 | FAILED)) } => {
                posts.acknowledged.push((index, *post, *status));
            }
            MessageEvent::Posted { .. } => {}
            MessageEvent::Listed { posts: listed } => posts.listed.extend(listed),
            MessageEvent::Rest(found) => rest = Some((index, found)),
        }
    }
    let mut findings = order::check(&others);
    match rest {
        Some((index, rest)) => {
            findings.extend(at_rest(index, rest, &handled));
            findings.extend(posts.check(index, rest, &handled));
        }
        None => findings.push(Finding::unknown(Check::Message, "the messages never came to rest")),
    }
    findings.extend(overlaps(&handled));
    findings.extend(disorder(&handled));
    let distinct: BTreeSet<_> = handled.iter().map(|(_, it)| (&it.process, it.number)).collect();
    let (seconds, repeated) = (seconds(lines), handled.len() - distinct.len());
    let acknowledged = posts.acknowledged.len() as u64;
    let work = vec![
        Work { name: "messages handled", done: distinct.len() as u64, needed: seconds * 10 },
        Work { name: "messages handled again", done: repeated as u64, needed: 0 },
        Work { name: "posts acknowledged", done: acknowledged, needed: (seconds / 30).min(1) },
        Work { name: "posts listed as failed", done: posts.listed.len() as u64, needed: 0 },
        Work { name: "workers struck", done: struck, needed: seconds / 15 },
        Work { name: "owners struck", done: struck_working, needed: (seconds / 30).min(1) },
    ];
    Ok(Found { findings, work })
}

/// Everything is finished, nothing is lost, and every message counts once.
fn at_rest(index: LineIndex, rest: &Rest, handled: &[Handled<'_>]) -> Vec<Finding> {
    let Rest { handed_in, position, counts, failed, .. } = rest;
    let mut findings = Vec::new();
    if position != handed_in {
        let message = format!("only {position} of {handed_in} messages are finished");
        findings.push(
            Finding::invalid(Check::Message, message).shown_by([index]).due(Deadline::Recovery),
        );
    }
    let mut found = |message: String| {
        findings.push(Finding::invalid(Check::Message, message).shown_by([index]))
    };
    let known: BTreeSet<(&str, u64)> =
        handled.iter().map(|(_, it)| (it.process.as_str(), it.number)).collect();
    let (mut expected, mut refused) = (BTreeMap::new(), 0);
    for number in 1..=*position {
        let ways = if is_refused(number) { &PROCESSES[..1] } else { &PROCESSES[..] };
        if let Some(process) = ways.iter().find(|process| !known.contains(&(**process, number))) {
            found(format!("message {number} is finished, and {process} never handled it"));
        }
        refused += u64::from(is_refused(number));
        if !is_refused(number) {
            *expected.entry(key_of(number)).or_insert(0) += 1;
        }
    }
    if position == handed_in && *counts != expected {
        found(format!("the saved counts are {counts:?}, not {expected:?}"));
    }
    if position == handed_in && *failed != refused {
        found(format!("{failed} failed messages are kept, and {refused} were refused"));
    }
    findings
}

/// The same message twice at the same time.
fn overlaps(handled: &[Handled<'_>]) -> Vec<Finding> {
    let mut by_message: BTreeMap<(&str, u64), Vec<Handled<'_>>> = BTreeMap::new();
    // Whoever stood still with a message had begun it when nobody else could.
    for one in handled.iter().filter(|(_, it)| it.until_us - it.from_us < STILL_US) {
        by_message.entry((&one.1.process, one.1.number)).or_default().push(*one);
    }
    let mut findings = Vec::new();
    for ((process, number), mut times) in by_message {
        times.sort_by_key(|(_, it)| it.from_us);
        for pair in times.windows(2) {
            let [(first, before), (second, after)] = pair else { continue };
            if after.from_us < before.until_us {
                let message = format!(
                    "{process} handles message {number} on {} and on {} at the same time",
                    before.worker, after.worker
                );
                let finding = Finding::invalid(Check::Message, message);
                findings.push(finding.shown_by([*first, *second]));
            }
        }
    }
    findings
}

/// A message that begins first after a later one of its key.
fn disorder(handled: &[Handled<'_>]) -> Vec<Finding> {
    let mut times: Vec<Handled<'_>> = handled.to_vec();
    // Each post has a key of its own.
    times.retain(|(_, handling)| PROCESSES.contains(&handling.process.as_str()));
    times.sort_by_key(|(_, it)| it.from_us);
    let (mut begun, mut last) = (BTreeSet::new(), BTreeMap::new());
    let mut findings = Vec::new();
    for (index, Handling { process, number, .. }) in times {
        if !begun.insert((process, *number)) {
            continue;
        }
        let before = last.insert((process, number % KEYS), *number).unwrap_or(0);
        if before > *number {
            let message =
                format!("{process} handles message {number} after {before} of the same key");
            findings.push(Finding::invalid(Check::Message, message).shown_by([index]));
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::{Verdict, sample::History};

    fn handled(history: &mut History, process: &str, number: u64, from_us: u64) {
        let (process, worker) = (process.to_owned(), format!("w{}", from_us % 3));
        let handling = Handling { process, number, worker, from_us, until_us: from_us + 10 };
        history.add(What::Message(MessageEvent::Handled(handling)));
    }

    fn rest(history: &mut History, handed_in: u64, position: u64) {
        let mut counts = BTreeMap::new();
        for number in 1..=handed_in {
            *counts.entry(key_of(number)).or_insert(0) += 1;
        }
        let rest = Rest { handed_in, position, counts, failed: 0, posts: BTreeMap::new() };
        history.add(What::Message(MessageEvent::Rest(rest)));
    }

    /// Two messages, all the way.
    fn both() -> History {
        let mut history = History::new();
        for (at, process) in (0..).zip(PROCESSES) {
            handled(&mut history, process, 1, 100 * at);
            handled(&mut history, process, 2, 100 * at + 50);
        }
        history
    }

    #[test]
    fn what_comes_again_after_its_end_is_fine() {
        let mut history = both();
        handled(&mut history, "count", 1, 1_000);
        rest(&mut history, 2, 2);
        assert_eq!(history.findings(check), []);
    }

    #[test]
    fn what_is_missing_is_found() {
        let mut history = both();
        rest(&mut history, 3, 3);
        history.expect(check, Verdict::Invalid, "message 3 is finished, and work never handled it");
        let mut history = both();
        rest(&mut history, 3, 2);
        history.expect(check, Verdict::Invalid, "only 2 of 3 messages are finished");
    }

    #[test]
    fn a_copy_beside_its_repeat_is_found() {
        let mut history = both();
        handled(&mut history, "count", 1, 105);
        rest(&mut history, 2, 2);
        history.expect(check, Verdict::Invalid, "at the same time");
    }

    #[test]
    fn a_wrong_count_and_a_wrong_order_are_found() {
        let mut history = both();
        history.add(What::Message(MessageEvent::Rest(Rest {
            handed_in: 2,
            position: 2,
            counts: [(key_of(1), 2), (key_of(2), 1)].into(),
            failed: 0,
            posts: BTreeMap::new(),
        })));
        history.expect(check, Verdict::Invalid, "the saved counts are");
        let mut history = both();
        handled(&mut history, "sink", 1 + KEYS, 10);
        rest(&mut history, 2, 2);
        history.expect(check, Verdict::Invalid, "of the same key");
    }

    #[test]
    fn an_acknowledged_post_is_counted_once_and_stored_or_listed() {
        for (status, count, is_stored, is_listed, fault) in [
            (Some(200), 1, true, false, ""),
            (Some(FAILED), 1, false, true, ""),
            (Some(503), 0, false, false, ""),
            (Some(202), 0, false, false, "is not counted"),
            (Some(200), 1, false, false, "neither reached the sink"),
            (Some(FAILED), 1, false, false, "neither reached the sink"),
            (None, 2, true, false, "is counted 2 times"),
        ] {
            let mut history = History::new();
            history.add(What::Message(MessageEvent::Posted { post: 9, status }));
            if is_stored {
                handled(&mut history, "store", 9, 0);
            }
            if is_listed {
                history.add(What::Message(MessageEvent::Listed { posts: vec![9] }));
            }
            let posts = BTreeMap::from_iter((count > 0).then(|| ("9".to_owned(), count)));
            let rest =
                Rest { handed_in: 0, position: 0, counts: BTreeMap::new(), failed: 0, posts };
            history.add(What::Message(MessageEvent::Rest(rest)));
            if fault.is_empty() {
                assert_eq!(history.findings(check), []);
            } else {
                history.expect(check, Verdict::Invalid, fault);
            }
        }
    }

    #[test]
    fn without_an_end_nothing_is_decided() {
        both().expect(check, Verdict::Unknown, "never came to rest");
    }
}
