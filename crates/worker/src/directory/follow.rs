//! The watches that feed the directory.

use quorate_client::{
    Client, Error, WatchEvent, dataflow::definition::options_key, internal::LiveWatch,
};
use quorate_core::{Filter, Key, Kind, Name, Revision};
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

use super::Feed;

/// A watch event, with the feed that it came from.
pub(crate) type WatchedNews = (Feed, WatchEvent);

/// Spawns a task that forwards all events of `feed` to `tell`, until the handle is dropped.
pub(crate) fn follow(
    client: &Client,
    feed: &Feed,
    tell: &mpsc::Sender<WatchedNews>,
) -> AbortOnDropHandle<()> {
    let client = client.clone();
    let feed = feed.clone();
    let tell = tell.clone();
    AbortOnDropHandle::new(tokio::spawn(async move {
        let mut watch = LiveWatch::new(&client, feed.filter());
        if let Feed::Definition(network) = &feed {
            return follow_definition(&client, network, watch, &tell).await;
        }
        while tell.send((feed.clone(), watch.next().await)).await.is_ok() {}
    }))
}

/// No filter covers both records of a definition, and two watches can be at different revisions: a keyed edge without its
/// options would get a copy of every message. So the watches only trigger a consistent read.
async fn follow_definition(
    client: &Client,
    network: &Name,
    mut options: LiveWatch,
    tell: &mpsc::Sender<WatchedNews>,
) {
    let filter =
        Filter { kinds: vec![Kind::Network], network: Some(network.clone()), ..Filter::default() };
    let mut record = LiveWatch::new(client, filter);
    while !tell.is_closed() {
        let (revision, trigger) = tokio::select! {
            revision = record.next_revision() => (revision, &mut record),
            revision = options.next_revision() => (revision, &mut options),
        };
        match read_definition(client, network, revision).await {
            Ok(Some(event)) => drop(tell.send((Feed::Definition(network.clone()), event)).await),
            // That change triggers the next read.
            Ok(None) => {}
            Err(error) => trigger.restart(&error),
        }
    }
}

/// Reads both records as of one revision, which is at least `revision`. Returns `None` if the options have changed meanwhile.
async fn read_definition(
    client: &Client,
    network: &Name,
    revision: Revision,
) -> Result<Option<WatchEvent>, Error> {
    let record_key = Key::network(network);
    let options_key = Key::entry(options_key(network));

    let options = client.get(&options_key).at_least(revision).await?;
    let record = client.get(&record_key).at_least(options.revision()).await?;
    let revision = record.revision();
    if client.get(&options_key).at_least(revision).await?.value != options.value {
        return Ok(None);
    }

    let found = [(record_key, record.value), (options_key, options.value)];
    let records = found.into_iter().filter_map(|(key, record)| Some((key, record?))).collect();
    Ok(Some(WatchEvent::Snapshot { revision, records }))
}
