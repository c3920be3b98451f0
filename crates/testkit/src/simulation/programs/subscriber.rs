//! Follows a watch: from the first revision, from a snapshot, or from now. It reads slowly at times.
//!
//! It stores its resume token with each event, atomically, as a consumer with a database does. A new
//! watch, in this run or the next, continues from that token.

use quorate_client::{Start, WatchEvent, WatchOptions};
use quorate_core::{Filter, Kind, Revision};
use rand::RngExt;
use tokio::time::{Instant, timeout_at};

use super::{Run, spread};
use crate::simulation::story::StreamStory;

pub(super) async fn main(mut run: Run) {
    let (first, kinds) = match run.number {
        0 => (Start::From(Revision(1)), vec![]),
        1 => (Start::Snapshot, vec![Kind::Entry]),
        2 => (Start::Now, vec![Kind::Partition, Kind::Worker]),
        _ => (Start::Snapshot, vec![Kind::Route, Kind::Grant, Kind::Path]),
    };
    let (number, story) = (run.number, run.scene.story.clone());
    let filter = Filter { kinds, ..Filter::default() };
    let after = matches!(first, Start::From(_)).then_some(Revision(0));
    story.told().streams.entry(number).or_insert_with(|| StreamStory::new(filter.clone(), after));
    let client = run.program.client_with(spread);
    loop {
        let start = story.stream(number, |stream| restart(stream, first));
        let (filter, with_previous) = (filter.clone(), number.is_multiple_of(2));
        let options =
            WatchOptions { start, filter, with_previous, resync: true, ..Default::default() };
        let (mut watch, leave) = (client.watch(options), Instant::now() + run.draw(5_000..40_000));
        while let Ok(next) = timeout_at(leave, watch.next()).await {
            let event = match next {
                Ok(event) => event,
                Err(error) => {
                    story.fail(format!("the watch of subscriber {number} failed: {error}"));
                    return std::future::pending().await;
                }
            };
            story.stream(number, |stream| {
                stream.told.push(event);
                (stream.token, stream.position) = (watch.token(), watch.position().revision());
            });
            if run.is_under_load() && run.random.random_ratio(1, 100) {
                run.rest(0..2_000).await;
            }
        }
    }
}

/// Returns where a new watch starts.
fn restart(stream: &mut StreamStory, first: Start) -> Start {
    match stream.token {
        Some(token) => Start::Resume(token),
        None if stream.told.is_empty() => first,
        // An interrupted snapshot is discarded.
        None => {
            stream.told.push(WatchEvent::Resync { revision: stream.position });
            Start::Snapshot
        }
    }
}
