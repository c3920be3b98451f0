//! Watches that feed a [`Mirror`], such as those of a view's rows.

use quorate_core::{Filter, Kind, Name, Revision};
use quorate_proto::convert::Start;

use crate::{
    client::Client,
    error::Error,
    streams::{
        mirror::Mirror,
        watch::{Watch, WatchOptions},
    },
};

/// Returns the filter for the rows of a view in one network or pool, or in all.
#[must_use]
pub fn view_filter(kind: Kind, parent: Option<&Name>) -> Filter {
    let all = Filter { kinds: vec![kind], ..Filter::default() };
    match parent {
        Some(pool) if kind == Kind::Grant => {
            Filter { key_prefix: format!("{pool}/").into(), ..all }
        }
        network => Filter { network: network.cloned(), ..all },
    }
}

/// Returns a watch that starts with a snapshot, resyncs, and gives up after the client's timeout.
#[must_use]
pub fn watch_from_snapshot(client: &Client, filter: Filter) -> Watch {
    client.watch(WatchOptions {
        start: Start::Snapshot,
        filter,
        resync: true,
        give_up_after: Some(client.config().timeout),
        ..WatchOptions::default()
    })
}

/// Reads the first snapshot of a watch into a mirror, and returns its revision.
///
/// # Errors
/// Fails like [`Watch::next`].
pub async fn load_snapshot(watch: &mut Watch, mirror: &mut Mirror) -> Result<Revision, Error> {
    loop {
        let event = watch.next().await?;
        let revision = event.revision();
        if mirror.apply(event, |_, _, _| {}).is_some() {
            return Ok(revision);
        }
    }
}
