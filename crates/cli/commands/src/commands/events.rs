//! `events`: shows the cluster's history as human-readable notices.

use anyhow::Result;
use quorate_client::{Client, Reason, WatchEvent};
use quorate_core::{Filter, Key, KeyRange, Kind, Notice, streams::notice};
use quorate_json::notices::NoticeRow;

use super::{
    Context,
    changes::{self, Changes},
};
use crate::{args::Events, output::notices};

/// Prints the retained events, and with `--follow` also new ones.
pub(super) async fn run(context: &Context, args: Events) -> Result<()> {
    let client = context.client()?;
    if let Some(network) = &args.network {
        // The stream omits what the account may not read, which would look like a quiet network.
        let record = KeyRange::Single(Key::network(network));
        client.count(record).await.map_err(|error| context.explain(&error))?;
    }

    let end = match args.follow {
        true => None,
        false => Some(changes::now(&client).await.map_err(|error| context.explain(&error))?),
    };
    let filter = Filter { kinds: kinds(&client).await, ..Filter::default() };
    // The notices of a network also depend on workers, sessions, alerts and actions, which a filter for it would exclude.
    let partitions_of = args.network.clone();
    let kept = Changes { from: args.from, end, filter, with_previous: true, partitions_of };
    let show = |event: WatchEvent| {
        let found = found(&event);
        let mut wanted = found.iter().filter(|notice| is_wanted(&args, notice));
        wanted.try_for_each(|notice| write(context, notice))
    };
    let on_cut = |oldest| changes::note_cut("events", oldest);
    kept.each(context, &client, on_cut, show).await.map_err(|it| changes::explain(context, it))
}

/// Returns the kinds of records that have events. Coordinators of 0.6 would refuse a filter that names sets.
async fn kinds(client: &Client) -> Vec<Kind> {
    let nothing = KeyRange::Bounds { kind: Kind::Set, start: "a".into(), end: "a".into() };
    let is_old =
        client.count(nothing).await.is_err_and(|it| it.reason() == Some(Reason::InvalidField));
    notice::kinds().filter(|kind| !is_old || !matches!(kind, Kind::Set | Kind::Edge)).collect()
}

fn found(event: &WatchEvent) -> Vec<Notice> {
    let WatchEvent::Changes { revision, changes, origin, time_ms, .. } = event else {
        return Vec::new();
    };
    let seen = changes.iter().map(|change| notice::ChangedRecord {
        key: &change.key,
        previous: change.previous.as_deref().map(|record| &record.value),
        current: change.current.as_deref().map(|record| &record.value),
    });
    notice::of_changes((*revision, *time_ms), origin, seen)
}

fn is_wanted(args: &Events, notice: &Notice) -> bool {
    (args.kind.is_empty() || args.kind.contains(&notice.kind))
        && (args.network.is_none() || args.network == notice.network)
        && (args.worker.is_none() || args.worker == notice.worker)
}

fn write(context: &Context, notice: &Notice) -> Result<()> {
    let row = NoticeRow::new(notice);
    if context.output.is_json() {
        return context.output.one("", &row);
    }
    context.output.text(&notices::line(&row))
}
