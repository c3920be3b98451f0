//! `network send`: many messages, one a line.

use std::{
    collections::VecDeque,
    io::{self, Write as _},
    os::fd::AsFd as _,
    path::Path,
    time::Duration,
};

use anyhow::{Context as _, Result};
use bytes::Bytes;
use quorate_worker::{Caller, RequestError, Sending};
use serde::Serialize;
use tokio::{
    fs::File,
    io::{AsyncBufRead, AsyncBufReadExt as _, BufReader},
    time::{Instant, MissedTickBehavior, interval_at},
};

use super::caller;
use crate::{args::NetworkSend, commands::Context, failure::Failure, output::text};

/// How often progress is told.
const TELL_EVERY: Duration = Duration::from_secs(3);
/// How many failures are told one by one.
const TOLD_MAX: u64 = 10;

#[derive(Debug, Default, Serialize)]
struct SentRow {
    sent: u64,
    done: u64,
    failed: u64,
}

/// Hands in the lines of a file.
pub(in crate::commands) async fn send(context: &Context, args: NetworkSend) -> Result<()> {
    let caller = caller(context, &args.network, &args.process).await?;
    let (network, process) = (args.network.clone(), args.process.clone());
    let _stalls =
        super::waiting::explain_stalls(context.client()?, caller.clone(), network, process);
    let mut lines = open(&args.file).await?;
    let mut row = SentRow::default();
    let (mut under_way, mut has_more) = (VecDeque::new(), true);
    let mut ticks = interval_at(Instant::now() + TELL_EVERY, TELL_EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let mut line = Vec::new();
    while has_more || !under_way.is_empty() {
        tokio::select! {
            read = lines.read_until(b'\n', &mut line), if has_more => {
                has_more = read.with_context(|| format!("cannot read {}", args.file.display()))? > 0;
                if has_more {
                    let message = take_line(&mut line, args.keyed, row.sent + 1)?;
                    under_way.push_back(hand_in(&caller, message).await?);
                    row.sent += 1;
                }
            }
            // In the order in which they were handed in.
            result = end(&mut under_way), if !under_way.is_empty() => {
                under_way.pop_front();
                told(context, result, args.answers, &mut row)?;
            }
            _ = ticks.tick() => {
                // Nobody may be reading.
                let _ = writeln!(io::stderr(), "{} sent, {} finished", row.sent, row.done + row.failed);
            }
        }
    }
    let SentRow { sent, failed, .. } = row;
    if !args.answers {
        let messages = text::count(sent, "message");
        context.output.one(&format!("{messages} finished, {failed} failed"), &row)?;
    }
    if failed > 0 {
        let hint = format!("`quorate network failed {}` shows them", args.network);
        return Err(Failure::rejected(format!("{failed} of {sent} messages failed"))
            .hint(hint)
            .into());
    }
    Ok(())
}

async fn open(file: &Path) -> Result<Box<dyn AsyncBufRead + Unpin + Send>> {
    if file == Path::new("-") {
        let stdin =
            io::stdin().as_fd().try_clone_to_owned().context("cannot read standard input")?;
        return Ok(Box::new(BufReader::new(File::from_std(stdin.into()))));
    }
    let opened = File::open(file)
        .await
        .map_err(|error| Failure::usage(format!("cannot read {}: {error}", file.display())))?;
    Ok(Box::new(BufReader::new(opened)))
}

/// Key and data of a line.
fn take_line(line: &mut Vec<u8>, is_keyed: bool, number: u64) -> Result<(Bytes, Bytes)> {
    let mut line = std::mem::take(line);
    if line.ends_with(b"\n") {
        line.pop();
    }
    if line.ends_with(b"\r") {
        line.pop();
    }
    let line = Bytes::from(line);
    if !is_keyed {
        return Ok((Bytes::new(), line));
    }
    let Some(tab) = line.iter().position(|byte| *byte == b'\t') else {
        let message = format!("line {number} has no tab: with --keyed, a key comes before it");
        return Err(Failure::usage(message).into());
    };
    Ok((line.slice(..tab), line.slice(tab + 1..)))
}

async fn hand_in(caller: &Caller, (key, data): (Bytes, Bytes)) -> Result<Sending> {
    Ok(caller.send(key, data).await.map_err(|error| Failure::rejected(error.to_string()))?)
}

/// How the oldest message ended. May be given up and called again.
async fn end(under_way: &mut VecDeque<Sending>) -> Result<Option<Bytes>, RequestError> {
    let Some(first) = under_way.front_mut() else { return Ok(None) };
    first.ended().await
}

fn told(
    context: &Context,
    result: Result<Option<Bytes>, RequestError>,
    wants_answers: bool,
    row: &mut SentRow,
) -> Result<()> {
    match result {
        Ok(answer) => {
            row.done += 1;
            if wants_answers {
                context.output.bytes(&[&answer.unwrap_or_default()[..], b"\n"].concat())?;
            }
        }
        Err(error) => {
            row.failed += 1;
            if wants_answers {
                context.output.bytes(b"\n")?;
            }
            if row.failed <= TOLD_MAX {
                let number = row.done + row.failed;
                let _ = writeln!(io::stderr(), "message {number}: {error}");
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
        let take = |line: &str, is_keyed| take_line(&mut line.into(), is_keyed, 3);
        assert_eq!(take("a\tb\tc\r\n", true).unwrap(), ("a".into(), "b\tc".into()));
        assert_eq!(take("a\tb", false).unwrap(), (Bytes::new(), "a\tb".into()));
        assert!(take("ab", true).unwrap_err().to_string().starts_with("line 3 has no tab"));
    }
}
