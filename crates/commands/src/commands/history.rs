//! `history`: shows the retained changes up to the current revision.

use anyhow::Result;
use quorate_client::WatchEvent;
use quorate_core::{Filter, Kind};
use quorate_json::changes::Step;

use super::{
    Context,
    changes::{self, Changes},
};
use crate::{args::History, output::events::line};

pub(super) async fn run(context: &Context, args: History) -> Result<()> {
    let client = context.client()?;
    let end = changes::now(&client).await.map_err(|error| context.explain(&error))?;
    let filter = filter(&args);
    let with_previous = args.key.is_some() || args.prefix.is_some();
    let kept = Changes { from: args.from, end: Some(end), filter, with_previous };
    let show = |mut event: WatchEvent| {
        let WatchEvent::Changes { changes, .. } = &mut event else { return Ok(()) };
        if let Some(key) = &args.key {
            changes.retain(|change| change.key.bytes == key.as_bytes());
        }
        // The put that wrote a deleted value may have left the history long ago.
        let puts = changes.iter_mut().filter(|change| change.current.is_some());
        puts.for_each(|put| put.previous = None);
        if changes.is_empty() { Ok(()) } else { write(context, &event) }
    };
    kept.each(context, &client, show).await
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

fn write(context: &Context, event: &WatchEvent) -> Result<()> {
    let step = Step::from(event);
    if context.output.is_json() {
        return context.output.one("", &step);
    }
    context.output.text(&line(&step))
}
