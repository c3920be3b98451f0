//! Reads a range from the snapshot with which a watch begins.
//!
//! The coordinator keeps that state for as long as the stream lasts, so the read finishes even if
//! writes outrun the history and no page token lives long enough. It is the fallback of `pages`: it
//! counts against `limits.watchers_max`, and transfers the values of a whole prefix.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::{Filter, KeyRange};
use quorate_proto::{
    Reason,
    convert::{Header, Start, WatchEvent},
};
use tokio::time::{Instant, sleep, timeout_at};

use super::{Call, Operation, Response, pages::Continued};
use crate::{
    call::endpoint_pool::delay,
    error::{Effect, Error},
    keys::records::prefix_end,
    streams::watch::{Watch, WatchOptions},
};

/// How often the read starts. A coordinator ends snapshots if too many have fallen behind its history.
const STARTS_MAX: u32 = 8;

/// Reads the first `items_max` items of a list at one revision. The call's timeout applies to each
/// message.
pub(super) async fn read<O: Operation, T: Continued<O>>(
    call: &Call<O, T>,
    items_max: usize,
) -> Result<Response<Vec<T::Item>>, Error> {
    for round in 0..STARTS_MAX {
        match attempt(call, items_max).await {
            Ok(Some(response)) => return Ok(response),
            Err(error) if error.reason() != Some(Reason::Compacted) => return Err(error),
            _ => sleep(delay(call.client.config().backoff, round)).await,
        }
    }
    Err(Error::compacted(
        "the list cannot be read at one revision, because the history is compacted while it is \
         read: list a smaller range, or raise the setting history_bytes_max",
    ))
}

/// Returns `None` if the snapshot was interrupted.
async fn attempt<O: Operation, T: Continued<O>>(
    call: &Call<O, T>,
    items_max: usize,
) -> Result<Option<Response<Vec<T::Item>>>, Error> {
    let (range, mut items) = (T::range(&call.operation), Vec::new());
    let timeout = call.options.timeout.unwrap_or(call.client.config().timeout);
    let key_prefix = covering_prefix(&range);
    let options = WatchOptions {
        start: Start::Snapshot,
        filter: Filter { kinds: vec![range.kind()], key_prefix, ..Filter::default() },
        // Reveals the cause of a failure before the timeout does.
        give_up_after: Some(timeout / 2),
        ..WatchOptions::default()
    };
    let via = call.options.via.as_ref().and_then(|it| call.client.channels().find(it));
    let mut watch = call.client.watch(options).only_on(via);
    loop {
        let (revision, is_complete) = match next(&mut watch, timeout).await? {
            WatchEvent::Snapshot { revision, records } => {
                let within = records.into_iter().filter(|(key, _)| range.contains(key));
                items.extend(within.filter_map(|record| T::item(&call.operation, record)));
                (revision, items.len() >= items_max)
            }
            WatchEvent::SnapshotEnd { revision } => (revision, true),
            _ => return Ok(None),
        };
        if is_complete {
            items.truncate(items_max);
            let header = watch.header().expect("an event comes in a message");
            return Ok(Some(Response { header: Header { revision, ..header }, value: items }));
        }
    }
}

async fn next(watch: &mut Watch, timeout: Duration) -> Result<WatchEvent, Error> {
    let (deadline, mut cause) = (Instant::now() + timeout, None);
    loop {
        match timeout_at(deadline, watch.next()).await {
            Ok(Err(error)) if error.is_retryable() => cause = Some(error),
            Ok(result) => return result,
            Err(_) => {
                return Err(Error::timed_out(Effect::None, timeout).or_more_informative(cause));
            }
        }
    }
}

/// Returns the longest prefix of all keys in a range. A permission that covers the range covers it too.
fn covering_prefix(range: &KeyRange) -> Bytes {
    match range {
        KeyRange::Single(key) => key.bytes.clone(),
        KeyRange::Prefix(_, prefix) => prefix.clone(),
        KeyRange::Bounds { start, end, .. } => {
            let covers = |prefix: &Bytes| {
                let after = prefix_end(prefix);
                after.is_empty() || !end.is_empty() && *end <= after
            };
            (0..=start.len()).rev().map(|len| start.slice(..len)).find(covers).unwrap_or_default()
        }
    }
}
