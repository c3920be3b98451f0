//! `watch`: streams committed changes until a stop signal arrives.

use std::num::NonZeroU64;

use anyhow::Result;
use quorate_client::{
    Error, Reason, ResumeToken, Start, WatchEvent, WatchOptions, internal::filter_problem,
};
use quorate_core::{Filter, Kind};
use quorate_json::changes::Step;

use super::{Context, contact::Contact, internal_keys::InternalKeys};
use crate::{
    args::{Selection, Watch},
    explain::explain,
    failure::Failure,
    output::{events::lines, note},
};

/// The position after the last change that was printed. It is reported when dropped, because a stop signal drops the command.
struct ResumeNote(Option<ResumeToken>);

impl Drop for ResumeNote {
    fn drop(&mut self) {
        if let Some(token) = self.0 {
            note(&format!("to continue from here, add --resume {token}"));
        }
    }
}

/// Prints the changes, until `--count` is reached or the stream fails.
pub(super) async fn run(context: &Context, mut args: Watch) -> Result<()> {
    let count = args.count.and_then(NonZeroU64::new);
    let (prefix, is_exact) = match args.selection()? {
        Selection::All => (String::new(), false),
        Selection::Key(key) => (key.to_owned(), true),
        Selection::Prefix(prefix) => (prefix.to_owned(), false),
    };
    if args.key.is_some() && args.kind.is_empty() {
        args.kind = vec![Kind::Entry];
    }
    let is_of_all_kinds = args.kind.is_empty() && !prefix.is_empty();
    let mut internal_keys = InternalKeys::new(context, args.internal, &prefix);
    let resumed = args.resume;
    let options = options(context, args, prefix.clone());
    if let Some(problem) = filter_problem(&options.filter) {
        if !can_match(&options.filter) {
            let hint = "remove a condition, or name other kinds with --kind";
            return Err(Failure::usage(problem).hint(hint).into());
        }
        note(&format!("warning: {problem}"));
    }

    let mut watch = context.client()?.watch(options);
    let mut resume = ResumeNote(resumed);
    let mut contact = Contact::default();
    let mut seen = 0;
    loop {
        let mut event = match contact.retry(async || watch.next().await).await {
            Ok(event) => event,
            Err(error) => {
                if matches!(error.reason(), Some(Reason::Compacted | Reason::WrongCluster)) {
                    resume.0 = None;
                }
                return end(context, &error, is_of_all_kinds);
            }
        };

        // If the output fails, it is unknown which changes its reader has got.
        resume.0 = None;
        let is_shown =
            (!is_exact || keep_only(&mut event, &prefix)) && internal_keys.hide(&mut event);
        if is_shown {
            show(context, &Step::from(&event))?;
            seen += u64::from(matches!(event, WatchEvent::Changes { .. }));
        }
        resume.0 = watch.token();

        if count.is_some_and(|count| seen >= count.get()) {
            return Ok(());
        }
    }
}

/// Returns whether a record of any of the filter's kinds can match its other conditions.
fn can_match(filter: &Filter) -> bool {
    let only = |kind: &Kind| Filter { kinds: vec![*kind], ..filter.clone() };
    filter_problem(filter).is_none()
        || filter.kinds.iter().any(|kind| filter_problem(&only(kind)).is_none())
}

/// A stream's filter is a prefix. This removes the longer keys, and returns false if that leaves nothing to show.
fn keep_only(event: &mut WatchEvent, key: &str) -> bool {
    match event {
        WatchEvent::Changes { changes, .. } => {
            changes.retain(|change| change.key.bytes == key);
            !changes.is_empty()
        }
        WatchEvent::Snapshot { records, .. } => {
            records.retain(|(found, _)| found.bytes == key);
            !records.is_empty()
        }
        _ => true,
    }
}

fn options(context: &Context, args: Watch, prefix: String) -> WatchOptions {
    let start = match (args.resume, args.from) {
        (Some(token), _) => Start::Resume(token),
        (None, Some(revision)) => Start::From(revision),
        (None, None) if args.snapshot => Start::Snapshot,
        (None, None) => Start::Now,
    };
    WatchOptions {
        start,
        filter: Filter {
            kinds: args.kind,
            key_prefix: prefix.into(),
            network: args.network,
            partition: args.partition,
            worker: args.worker,
        },
        with_previous: args.previous,
        resync: args.resync,
        give_up_after: Some(context.global.timeout()),
        ..WatchOptions::default()
    }
}

fn show(context: &Context, step: &Step<'_>) -> Result<()> {
    if context.output.is_json() {
        return context.output.one("", step);
    }
    match lines(step) {
        lines if lines.is_empty() => Ok(()),
        lines => context.output.text(&lines),
    }
}

/// Explains the error that ended the stream. If history was compacted, first emits a final event
/// for programs that read the output.
fn end(context: &Context, error: &Error, is_of_all_kinds: bool) -> Result<()> {
    if let (Some(Reason::Compacted), Some(oldest)) = (error.reason(), error.oldest()) {
        show(context, &Step::Compacted(oldest))?;
    }
    let failure = explain(error, &context.global.endpoints);
    Err(match error.reason() {
        Some(Reason::PermissionDenied) if is_of_all_kinds => failure
            .hint("without --kind, a prefix also matches keys: name the kinds if you need no keys"),
        _ => failure,
    }
    .into())
}
