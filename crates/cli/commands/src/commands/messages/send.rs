//! `network send`: submits one message per input line.

use std::{collections::VecDeque, time::Duration};

use anyhow::Result;
use bytes::Bytes;
use quorate_worker::{Caller, RequestError, Sending};
use serde::Serialize;
use tokio::time::{Instant, MissedTickBehavior, interval_at};

use super::{
    caller,
    input::{self, Line},
};
use crate::{
    args::NetworkSend,
    commands::Context,
    failure::{Exit, Failure},
    output::{self, text},
};

/// The interval between progress reports.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(3);
/// The maximum number of failures that are reported individually.
const REPORTED_FAILURES_MAX: u64 = 10;

/// A message in flight, or why its line could not be sent.
type Submitted = Result<Sending, RequestError>;

#[derive(Debug, Default, Serialize)]
struct SentRow {
    sent: u64,
    done: u64,
    failed: u64,
    /// Those of `failed` that may have been processed, and are not in the dead-letter queue.
    #[serde(skip)]
    unknown: u64,
}

/// Submits the lines of a file as messages, and waits until all are finished.
pub(in crate::commands) async fn send(context: &Context, args: NetworkSend) -> Result<()> {
    let caller = caller(context, &args.network, &args.process).await?;
    let (network, process) = (args.network.clone(), args.process.clone());
    let _stalls =
        super::waiting::explain_stalls(context.client()?, caller.clone(), network, process);
    // The tab after a key is not part of the message.
    let bytes_max =
        quorate_worker::CallerOptions::default().message_bytes_max + usize::from(args.keyed);
    let mut lines = input::open(&args.file, bytes_max).await?;
    let mut row = SentRow::default();
    let (mut in_flight, mut has_more) = (VecDeque::new(), true);
    let mut ticks = interval_at(Instant::now() + PROGRESS_INTERVAL, PROGRESS_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    // An input error is reported once the messages before it are finished.
    let (mut input_error, mut unsent) = (None, 0);
    while has_more || !in_flight.is_empty() {
        tokio::select! {
            line = lines.recv(), if has_more => match line {
                Some(line) => match submit(&caller, line, args.keyed, row.sent + 1).await {
                    Ok(sending) => {
                        unsent += u64::from(sending.is_err());
                        in_flight.push_back(sending);
                        row.sent += 1;
                    }
                    Err(error) => (input_error, has_more) = (Some(error), false),
                },
                None => has_more = false,
            },
            // Results are collected in submission order.
            result = oldest_result(&mut in_flight), if !in_flight.is_empty() => {
                if let Err(RequestError::Denied(why)) = &result {
                    return Err(denied(why, &row));
                }
                in_flight.pop_front();
                report_result(context, result, args.answers, &mut row)?;
            }
            _ = ticks.tick() => {
                output::note(&format!("{} sent, {} finished", row.sent, row.done + row.failed));
            }
        }
    }
    let SentRow { sent, failed, .. } = row;
    if let Some(error) = input_error {
        if sent > 0 {
            let messages = text::count(sent, "message");
            output::note(&format!("{messages} finished before the error, {failed} failed"));
        }
        return Err(error);
    }
    if !args.answers {
        let messages = text::count(sent, "message");
        context.output.one(&format!("{messages} finished, {failed} failed"), &row)?;
    }
    if row.unknown > 0 {
        let message =
            format!("{} of {sent} messages: {}", row.unknown, RequestError::OutcomeUnknown);
        return Err(Failure::new(Exit::Unknown, message).into());
    }
    if failed > 0 {
        let hint = if unsent == 0 {
            format!("`quorate network failed {}` shows those that can be retried", args.network)
        } else {
            format!(
                "{} could not be sent; `quorate network failed {}` shows any others",
                text::count(unsent, "line"),
                args.network
            )
        };
        return Err(Failure::rejected(format!("{failed} of {sent} messages failed"))
            .hint(hint)
            .into());
    }
    Ok(())
}

fn denied(why: &str, row: &SentRow) -> anyhow::Error {
    let finished = text::count(row.done + row.failed, "message");
    let hint =
        format!("{finished} finished before the error; those in flight may have been processed");
    Failure::rejected(why).hint(hint).into()
}

/// Splits a line into key and data.
fn split_line(line: Bytes, is_keyed: bool, number: u64) -> Result<(Bytes, Bytes)> {
    if !is_keyed {
        return Ok((Bytes::new(), line));
    }
    let Some(tab) = line.iter().position(|byte| *byte == b'\t') else {
        let message = format!(
            "line {number} has no tab: with --keyed, each line needs a key, a tab and the message"
        );
        return Err(Failure::usage(message).into());
    };
    Ok((line.slice(..tab), line.slice(tab + 1..)))
}

async fn submit(
    caller: &Caller,
    line: Result<Line>,
    is_keyed: bool,
    number: u64,
) -> Result<Submitted> {
    let (key, data) = match line? {
        Ok(line) => split_line(line, is_keyed, number)?,
        Err(why) => return Ok(Err(RequestError::Failed(why.into()))),
    };
    Ok(caller.send(key, data).await)
}

/// Waits for the result of the oldest message in flight. Cancel-safe.
async fn oldest_result(in_flight: &mut VecDeque<Submitted>) -> Result<Option<Bytes>, RequestError> {
    let Some(first) = in_flight.front_mut() else { return Ok(None) };
    first.as_mut().map_err(|error| error.clone())?.ended().await
}

fn report_result(
    context: &Context,
    result: Result<Option<Bytes>, RequestError>,
    wants_answers: bool,
    row: &mut SentRow,
) -> Result<()> {
    match result {
        Ok(answer) => {
            row.done += 1;
            if wants_answers {
                context.output.value(&answer.unwrap_or_default())?;
            }
        }
        Err(error) => {
            row.failed += 1;
            row.unknown += u64::from(error == RequestError::OutcomeUnknown);
            if wants_answers {
                context.output.bytes(b"\n")?;
            }
            if row.failed <= REPORTED_FAILURES_MAX {
                let number = row.done + row.failed;
                output::note(&format!("message {number}: {error}"));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_has_its_key_before_the_tab() {
        let take = |line: &'static str, is_keyed| split_line(line.into(), is_keyed, 3);
        assert_eq!(take("a\tb\tc", true).unwrap(), ("a".into(), "b\tc".into()));
        assert_eq!(take("a\tb", false).unwrap(), (Bytes::new(), "a\tb".into()));
        assert!(take("ab", true).unwrap_err().to_string().starts_with("line 3 has no tab"));
    }
}
