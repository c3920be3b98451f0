//! `history`: shows the retained changes up to the current revision.

use anyhow::Result;
use quorate_client::{Client, Error, Reason, WatchEvent};
use quorate_core::{Filter, Key, Kind, PartitionId, Revision};
use quorate_json::changes::Step;

use super::{
    Context,
    changes::{self, Changes, note_cut},
    internal_keys::InternalKeys,
};
use crate::{args::History, explain::explain, output::events::line};

pub(super) async fn run(context: &Context, args: History) -> Result<()> {
    replay(context, &args).await.map_err(|error| changes::explain(context, error))
}

async fn replay(context: &Context, args: &History) -> Result<()> {
    let client = context.client()?;
    let end = changes::now(&client).await?;

    // A partition and a key can have the same name. They need a stream each, since their histories are cut at
    // different revisions and need different permissions.
    let mut denial = None;
    let of_partition = match partition_changes(context, &client, args, end).await {
        Err(error) if reason(&error) == Some(Reason::PermissionDenied) => {
            denial = Some(error);
            None
        }
        // Coordinators of 0.6 accept only numbers as the names of partitions.
        Err(error) if reason(&error) == Some(Reason::InvalidField) => None,
        result => result?,
    };
    let is_partition = of_partition.is_some();
    let mut of_partition = of_partition.into_iter().flatten().peekable();

    let is_of_keys = args.key.is_some() || args.prefix.is_some();
    let from = args.from.filter(|_| !is_partition);
    let kept = Changes {
        from,
        end: Some(end),
        filter: filter(args),
        with_previous: is_of_keys,
        partitions_of: None,
    };
    let on_cut = |oldest| {
        if args.from < Some(oldest) {
            note_cut(if is_of_keys { "keys" } else { "all changes" }, oldest);
        }
    };
    let prefix = args.key.as_deref().or(args.prefix.as_deref()).unwrap_or_default();
    let mut internal_keys = InternalKeys::new(context, args.internal, prefix);
    let show = |mut event: WatchEvent| {
        while let Some(earlier) = of_partition.next_if(|it| it.revision() <= event.revision()) {
            write(context, args, earlier)?;
        }
        if internal_keys.hide(&mut event) { write(context, args, event) } else { Ok(()) }
    };
    match kept.each(context, &client, on_cut, show).await {
        Err(error) if is_partition && reason(&error) == Some(Reason::PermissionDenied) => {}
        Err(error) if reason(&error) == Some(Reason::PermissionDenied) => {
            return Err(match (denial, error.downcast_ref::<Error>()) {
                (Some(of_partition), Some(of_key)) => explain(of_key, &context.global.endpoints)
                    .hint(format!("if you mean the partition: {of_partition}"))
                    .into(),
                _ => error,
            });
        }
        result => result?,
    }
    of_partition.try_for_each(|event| write(context, args, event))
}

/// Returns the changes of the partition that the argument names, or `None` if there is no trace of one.
async fn partition_changes(
    context: &Context,
    client: &Client,
    args: &History,
    end: Revision,
) -> Result<Option<Vec<WatchEvent>>> {
    let Some(id) = args.key.as_deref().and_then(PartitionId::parse) else { return Ok(None) };
    let exists = client.get(Key::partition(&id)).await?.value.is_some();

    let filter =
        Filter { kinds: vec![Kind::Partition], partition: Some(id.clone()), ..Filter::default() };
    let kept = Changes {
        from: args.from,
        end: Some(end),
        filter,
        with_previous: true,
        partitions_of: None,
    };
    let mut cut = None;
    let mut events = Vec::new();
    let collect = |event| {
        events.extend(matches!(event, WatchEvent::Changes { .. }).then_some(event));
        Ok(())
    };
    match kept.each(context, client, |oldest| cut = Some(oldest), collect).await {
        Err(error) if !exists && reason(&error) == Some(Reason::Compacted) => {}
        result => result?,
    }

    if !exists && events.is_empty() {
        return Ok(None);
    }
    if let Some(oldest) = cut {
        note_cut(&format!("partition {id}"), oldest);
    }
    Ok(Some(events))
}

fn reason(error: &anyhow::Error) -> Option<Reason> {
    error.downcast_ref::<Error>()?.reason()
}

fn filter(args: &History) -> Filter {
    match args.key.as_ref().or(args.prefix.as_ref()) {
        None => Filter::default(),
        Some(prefix) => Filter {
            kinds: vec![Kind::Entry],
            key_prefix: prefix.clone().into(),
            ..Filter::default()
        },
    }
}

fn write(context: &Context, args: &History, mut event: WatchEvent) -> Result<()> {
    let WatchEvent::Changes { revision, changes, .. } = &mut event else { return Ok(()) };
    if let Some(key) = &args.key {
        changes.retain(|change| change.key.bytes == key.as_bytes());
    }
    if changes.is_empty() || Some(*revision) < args.from {
        return Ok(());
    }
    // The put that wrote a deleted value may have left the history long ago.
    let puts = changes.iter_mut().filter(|change| change.current.is_some());
    puts.for_each(|put| put.previous = None);

    let step = Step::from(&event);
    if context.output.is_json() {
        return context.output.one("", &step);
    }
    context.output.text(&line(&step))
}
