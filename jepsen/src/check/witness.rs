//! Picks the shortest proof of a run's earliest violation, and groups findings that say the same.

use std::fmt::{self, Display};

use super::{Finding, Judgement, Verdict, liveness};
use crate::history::{
    FaultId, Line, LineIndex, Nanos, Stage, Step, What,
    program::{ProgramEvent, Shard, abridged},
};

/// A longer witness shows only its last events, where the contradiction arises.
const EVENTS_MAX: usize = 20;
const FAULTS_MAX: usize = 8;
const MOVES_MAX: usize = 4;

/// A few events that cannot all be right.
pub(crate) struct Witness {
    pub(crate) title: String,
    /// In the order of their beginnings.
    pub(crate) events: Vec<Shown>,
    /// The faults that were active meanwhile, or else the last one before.
    pub(crate) faults: Vec<(FaultId, Shown)>,
    /// The harness's last moves of shards meanwhile. A handoff exposes many mistakes without any fault.
    pub(crate) moves: Vec<Shown>,
}

/// An operation, or an event without a duration.
pub(crate) struct Shown {
    pub(crate) from: Nanos,
    /// `None`: its outcome is unknown, so it can take effect at any later time.
    pub(crate) until: Option<Nanos>,
    pub(crate) text: String,
}

impl Witness {
    /// `None` if no violation names lines of the history.
    pub(crate) fn of(lines: &[Line], judgement: &Judgement) -> Option<Self> {
        let register = judgement.evidence.iter().map(|evidence| {
            let shown: Vec<LineIndex> = evidence.operations.iter().map(|it| it.id).collect();
            (format!("{}: no order explains these", evidence.key), shown)
        });
        let others = judgement
            .findings
            .iter()
            .filter(|it| it.verdict == Verdict::Invalid && !it.lines.is_empty())
            .map(|finding| (headline(finding).to_owned(), finding.lines.clone()));
        let (mut title, shown) =
            register.chain(others).min_by_key(|(_, shown)| shown.iter().max().copied())?;
        let from = |index: &LineIndex| &lines[lines.partition_point(|line| line.index < *index)..];
        let mut events: Vec<Shown> = shown.iter().filter_map(|index| show(from(index))).collect();
        events.sort_by_key(|event| event.from);
        if events.len() > EVENTS_MAX {
            title = format!("{title} (the last {EVENTS_MAX} of {})", events.len());
            events.drain(..events.len() - EVENTS_MAX);
        }
        let first = events.first()?.from;
        let last = events.iter().map(|event| event.until.unwrap_or(event.from)).max()?;
        let faults = faults_around(lines, first, last);
        Some(Self { title, events, faults, moves: moves_between(lines, first, last) })
    }
}

fn moves_between(lines: &[Line], first: Nanos, last: Nanos) -> Vec<Shown> {
    let mut moves = Vec::new();
    for line in lines.iter().filter(|line| (first..=last).contains(&line.time)) {
        if let What::Program(ProgramEvent::Move { partitions }) = &line.what {
            let text = format!("planned move of {}", abridged(&partitions.join(", ")));
            moves.push(Shown { from: line.time, until: Some(line.time), text });
        }
    }
    moves.split_off(moves.len().saturating_sub(MOVES_MAX))
}

fn faults_around(lines: &[Line], first: Nanos, last: Nanos) -> Vec<(FaultId, Shown)> {
    let mut faults = liveness::faults(lines);
    faults.retain(|fault| fault.from <= last.0);
    // The damage may show only after its cause has ended.
    let latest_end = faults.iter().map(|fault| fault.until).max().unwrap_or_default();
    faults.retain(|fault| fault.until >= first.0.min(latest_end));

    let latest = &faults[faults.len().saturating_sub(FAULTS_MAX)..];
    let show = |active: &liveness::Active<'_>| {
        let until = (active.until < u64::MAX).then_some(Nanos(active.until));
        let text = format!("{} {}", active.fault.fault, active.fault.detail);
        (active.fault.id, Shown { from: Nanos(active.from), until, text })
    };
    latest.iter().map(show).collect()
}

impl Display for Shown {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let until = match self.until {
            Some(until) if until == self.from => String::new(),
            Some(until) => format!("to {:.3}s", until.seconds()),
            None => "to ?".to_owned(),
        };
        write!(f, "{:>8.3}s {until:<12} {}", self.from.seconds(), self.text)
    }
}

/// One finding of each kind, with the number of others that differ from it only in their numbers.
pub(crate) fn grouped(findings: &[Finding]) -> Vec<(&Finding, usize)> {
    let pattern = |it: &Finding| (it.check, it.verdict, headline(it).replace(char::is_numeric, ""));
    let mut groups: Vec<(&Finding, usize)> = Vec::new();
    for finding in findings {
        match groups.iter_mut().find(|(first, _)| pattern(first) == pattern(finding)) {
            Some((_, others)) => *others += 1,
            None => groups.push((finding, 0)),
        }
    }
    groups
}

fn headline(finding: &Finding) -> &str {
    finding.message.lines().next().unwrap_or_default()
}

/// Describes the first of the lines. The others may have its end.
fn show(lines: &[Line]) -> Option<Shown> {
    let (first, rest) = lines.split_first()?;
    let Some(begun) = first.what.operation() else {
        let at = if let What::Program(ProgramEvent::Act { at, .. }) = first.what {
            at
        } else {
            first.time
        };
        return Some(Shown { from: at, until: Some(at), text: describe(&first.what)? });
    };
    let is_end = |line: &&Line| line.what.operation().is_some_and(|it| it.process == begun.process);
    let last = if begun.stage == Stage::Invoke {
        rest.iter().find(is_end).unwrap_or(first)
    } else {
        first
    };
    let ended = last.what.operation()?;
    let host = ended.node.map(|host| format!("host{host}: ")).unwrap_or_default();
    let until = matches!(ended.stage, Stage::Ok | Stage::Fail(_)).then_some(last.time);
    Some(Shown { from: first.time, until, text: format!("{host}{}", describe(&last.what)?) })
}

fn describe(what: &What) -> Option<String> {
    fn operation(call: &impl Display, step: &Step<impl Display>) -> String {
        match step {
            Step::Ok { answer, .. } => format!("{call} => {answer}"),
            Step::Fail { .. } => format!("{call} => not applied"),
            Step::Invoke | Step::Info { .. } => format!("{call} => unknown"),
        }
    }
    Some(match what {
        What::Op(it) => operation(&it.call, &it.step),
        What::Set(it) => operation(&it.call, &it.step),
        What::Append(it) => operation(&it.call, &it.step),
        What::Kv(it) => operation(&it.call, &it.step),
        What::Once(it) => operation(&it.call, &it.step),
        What::Effect(it) => operation(&it.call, &it.step),
        What::Guarded(it) => operation(&it.call, &it.step),
        What::Save(it) => operation(&it.call, &it.step),
        What::Cart(it) => operation(&it.call, &it.step),
        What::Logged(it) => operation(&it.call, &it.step),
        What::Program(ProgramEvent::Act { shard, epoch, units, .. }) => {
            let unit =
                |(resource, names): (_, &Vec<_>)| format!(", {resource} {}", names.join(" "));
            let units: String = units.iter().map(unit).collect();
            format!("act for shard {shard} with token {}{units}", epoch.token())
        }
        What::Program(ProgramEvent::Send { from, to, error }) => {
            format!(
                "send from {} to {} => {}",
                from.shard,
                to.shard,
                error.as_deref().unwrap_or("ok")
            )
        }
        What::Program(ProgramEvent::Link { from, to, state }) => {
            format!("the link {from}->{to} is {}", state.map_or("deleted", |state| state.as_str()))
        }
        What::Program(ProgramEvent::Registry { partition, now: Some(Shard { holder, .. }) }) => {
            match holder {
                Some(holder) => {
                    let token = holder.epoch.token();
                    format!("{partition} belongs to {} with token {token}", holder.name())
                }
                None => format!("{partition} has no owner"),
            }
        }
        What::Fault(it) => format!("{} {}", it.fault, it.detail),
        What::Over(_) => "the fault ends".to_owned(),
        What::Ended(it) => format!("the process on host{} exits", it.node),
        _ => return None,
    })
}
