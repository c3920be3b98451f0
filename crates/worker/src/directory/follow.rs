//! The watches that feed the directory.

use std::time::Duration;

use quorate_client::{
    Client, Error, Start, WatchEvent, WatchOptions, dataflow::definition::options_key,
};
use quorate_core::{Filter, Key, Kind, Name, Revision};
use tokio::{sync::mpsc, time::sleep};
use tokio_util::task::AbortOnDropHandle;

use super::Feed;
use crate::denial::{Denials, is_denial};

/// Delay before a watch restarts after an error.
const RETRY_AFTER: Duration = Duration::from_millis(200);

/// A watch event, with the feed that it came from.
pub(crate) type WatchedNews = (Feed, WatchEvent);

/// Spawns a task that forwards all events of `feed` to `tell`, until the handle is dropped.
pub(crate) fn follow(
    client: &Client,
    feed: &Feed,
    tell: &mpsc::Sender<WatchedNews>,
) -> AbortOnDropHandle<()> {
    let (client, feed, tell) = (client.clone(), feed.clone(), tell.clone());
    let task = async move {
        let mut denials = Denials::default();
        loop {
            let followed = match &feed {
                Feed::Definition(network) => {
                    follow_definition(&client, &feed, network, &tell).await
                }
                _ => forward(&client, &feed, &tell).await,
            };
            let Err(error) = followed else { return };
            if !is_denial(&error) || denials.record() {
                tracing::warn!(%error, ?feed, "cannot follow the cluster");
            }
            sleep(RETRY_AFTER).await;
        }
    };
    AbortOnDropHandle::new(tokio::spawn(task))
}

fn from_snapshot(filter: Filter) -> WatchOptions {
    WatchOptions { start: Start::Snapshot, filter, resync: true, ..WatchOptions::default() }
}

async fn forward(
    client: &Client,
    feed: &Feed,
    tell: &mpsc::Sender<WatchedNews>,
) -> Result<(), Error> {
    let mut watch = client.watch(from_snapshot(feed.filter()));
    // The feed's previous watch may have ended in the middle of a snapshot.
    let mut event = WatchEvent::Resync { revision: Revision(0) };
    while tell.send((feed.clone(), event)).await.is_ok() {
        event = watch.next().await?;
    }
    Ok(())
}

/// No filter covers both records of a definition, and two watches can be at different revisions: a keyed edge without its
/// options would get a copy of every message. So the watches only trigger a consistent read.
async fn follow_definition(
    client: &Client,
    feed: &Feed,
    network: &Name,
    tell: &mpsc::Sender<WatchedNews>,
) -> Result<(), Error> {
    let filter =
        Filter { kinds: vec![Kind::Network], network: Some(network.clone()), ..Filter::default() };
    let [mut first, mut second] = [filter, feed.filter()].map(|it| client.watch(from_snapshot(it)));
    let (record_key, options_key) = (Key::network(network), Key::entry(options_key(network)));
    loop {
        let event =
            tokio::select! { event = first.next() => event?, event = second.next() => event? };
        let (WatchEvent::Changes { revision, .. } | WatchEvent::SnapshotEnd { revision }) = event
        else {
            continue;
        };
        let options = client.get(&options_key).at_least(revision).await?;
        let record = client.get(&record_key).at_least(options.revision()).await?;
        let revision = record.revision();
        if client.get(&options_key).at_least(revision).await?.value != options.value {
            // That change triggers the next read.
            continue;
        }
        let found = [(&record_key, record.value), (&options_key, options.value)];
        let records = found.into_iter().filter_map(|(key, it)| Some((key.clone(), it?))).collect();
        if tell.send((feed.clone(), WatchEvent::Snapshot { revision, records })).await.is_err() {
            return Ok(());
        }
    }
}
